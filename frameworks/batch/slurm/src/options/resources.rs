//! The resource options that depend on each other: memory, GPUs, and amounts for each GPU.

use std::mem::discriminant;

use mesos_api::gpus::{GpuShare, ONE_GPU};
use mesos_api::resources::Scalar;
use mesos_batch_api::{Gpus, Memory, Request};

use super::Options;
use crate::UsageError;
use crate::ValueError::{self, Expected};
use crate::values::{list, number, positive};

/// What the current source of options has set. A later source may override these, but one source may not contradict itself.
#[derive(Clone, Debug, Default)]
pub(super) struct SetBySource {
    memory: bool,
    gpus_per_task: bool,
    gpus: bool,
    shards: bool,
}

/// Options that become part of the [`Request`] once the number of GPUs is known.
#[derive(Clone, Debug, Default)]
pub(super) struct PerGpu {
    model: Option<String>,
    /// The latest request for the job or for each node, which `--gpus-per-task` divides into tasks.
    shared: Option<Gpus>,
    pub tasks: Option<u32>,
    pub cpus: Option<u32>,
    pub mem_mib: Option<u64>,
}

impl Options {
    /// Parses `MIN[-MAX]`.
    pub(super) fn set_nodes(&mut self, text: &str) -> Result<(), ValueError> {
        let (min, max) = text.split_once('-').unwrap_or((text, text));
        let (min, max) = (positive(min)?, positive(max)?);
        (self.spec.request.nodes, self.spec.request.nodes_max) = (Some(min), (max > min).then_some(max));
        if min <= max { Ok(()) } else { Err(Expected("an ascending range")) }
    }

    pub(super) fn set_memory(&mut self, memory: Memory) -> Result<(), ValueError> {
        let differs = self.spec.request.memory.as_ref().map(discriminant) != Some(discriminant(&memory));
        if self.set_by_source.memory && differs {
            return Err(Expected("only one of --mem and --mem-per-cpu, which are mutually exclusive"));
        }
        self.set_by_source.memory = true;
        self.spec.request.memory = Some(memory);
        Ok(())
    }

    /// Parses `[TYPE:]COUNT`.
    pub(super) fn set_gpus(&mut self, text: &str, kind: fn(u32) -> Gpus) -> Result<(), ValueError> {
        let (model, count) = text.split_once(':').map_or((None, text), |it| (Some(it.0), it.1));
        let count = number(count)?;
        self.set_by_source.gpus = true;
        self.refuse_gpus_with_shards()?;
        let is_per_task = matches!(kind(count), Gpus::PerTask(_));
        // Scripts often state the total beside --gpus-per-task, which also binds the GPUs to the tasks.
        if is_per_task || !self.set_by_source.gpus_per_task {
            self.spec.request.gpus = (count > 0).then(|| kind(count));
        }
        if !is_per_task {
            self.per_gpu.shared = Some(kind(count));
        }
        self.set_by_source.gpus_per_task |= is_per_task;
        self.per_gpu.model = model.map(str::to_owned).or(self.per_gpu.model.take());
        Ok(())
    }

    /// Parses a list of `NAME[:TYPE][:COUNT]`. Names other than `gpu` and `shard` are scalar resources of the agents.
    pub(super) fn set_gres(&mut self, text: &str) -> Result<(), ValueError> {
        for item in list(text)? {
            match item.split_once(':').unwrap_or((&item, "1")) {
                ("none" | "NONE", _) => self.spec.request.gpus = None,
                ("gpu", rest) if rest.contains(':') || rest.parse::<f64>().is_ok() => {
                    self.set_gpus(rest, Gpus::PerNode)?
                }
                ("gpu", model) => self.set_gpus(&format!("{model}:1"), Gpus::PerNode)?,
                ("shard", rest) => self.set_shards(rest)?,
                (name, count) => self.set_scalar(name, number(count)?)?,
            }
        }
        Ok(())
    }

    fn refuse_gpus_with_shards(&self) -> Result<(), ValueError> {
        let SetBySource { gpus, shards, .. } = self.set_by_source;
        if gpus && shards { Err(Expected("either GPUs or shards, but not both")) } else { Ok(()) }
    }

    /// Parses `[TYPE:]COUNT`.
    fn set_shards(&mut self, text: &str) -> Result<(), ValueError> {
        self.set_by_source.shards = true;
        self.refuse_gpus_with_shards()?;
        let (model, count) = text.split_once(':').map_or((None, text), |(model, count)| (Some(model), count));
        self.spec.request.gpus = match number(count)? {
            0 => None,
            Gpus::SHARDS => Some(Gpus::PerNode(1)),
            count @ ..Gpus::SHARDS => {
                let fraction = Scalar::from_thousandths(ONE_GPU.thousandths() * count / Gpus::SHARDS);
                Some(Gpus::Share(GpuShare::Fraction(fraction)))
            }
            _ => return Err(Expected("at most 8 shards, which are one GPU")),
        };
        self.per_gpu.model = model.map(str::to_owned).or(self.per_gpu.model.take());
        Ok(())
    }

    pub(super) fn set_scalar(&mut self, name: &str, amount: u64) -> Result<(), ValueError> {
        self.spec.request.other.insert(name.to_owned(), amount as f64);
        self.spec.request.other.retain(|_, it| *it > 0.0);
        Ok(())
    }
}

impl PerGpu {
    pub(super) fn apply(&self, request: &mut Request) -> Result<(), UsageError> {
        let nodes = request.nodes.unwrap_or(1);
        if let (Some(Gpus::PerTask(each)), None) = (&request.gpus, request.tasks.or(request.tasks_per_node)) {
            match self.shared {
                Some(Gpus::Total(count @ 1..)) => request.tasks = Some(count.div_ceil(*each)),
                Some(Gpus::PerNode(count @ 1..)) => request.tasks_per_node = Some(count.div_ceil(*each)),
                _ => {}
            }
        }
        let tasks = |it: &Request| it.tasks.unwrap_or(nodes.saturating_mul(it.tasks_per_node.unwrap_or(1)));
        let gpus = match request.gpus {
            Some(Gpus::Total(count)) => count,
            Some(Gpus::PerNode(count)) => count.saturating_mul(nodes),
            Some(Gpus::PerTask(count)) => count.saturating_mul(tasks(request)),
            Some(Gpus::Share(_)) => nodes,
            None if self.tasks.or(self.cpus).is_none() && self.mem_mib.is_none() => return Ok(()),
            None => {
                return Err(UsageError::Incomplete(
                    "an option that ends in -per-gpu needs a request for GPUs",
                ));
            }
        };
        (request.cpus_per_gpu, request.mem_per_gpu) = (self.cpus, self.mem_mib);
        if let Some(model) = &self.model {
            request.features.resize(request.features.len().max(1), Vec::new());
            request.features.iter_mut().for_each(|it| it.push(model.clone()));
        }
        if let Some(count) = self.tasks {
            derive(&mut request.tasks, count.saturating_mul(gpus), "--ntasks-per-gpu contradicts --ntasks")?;
        }
        if let Some(count) = self.cpus {
            let cpus = count.saturating_mul(gpus).div_ceil(tasks(request)).into();
            derive(&mut request.cpus_per_task, cpus, "--cpus-per-gpu contradicts --cpus-per-task")?;
        }
        if let Some(mib) = self.mem_mib {
            let memory = Memory::PerNode(mib.saturating_mul(gpus.div_ceil(nodes).into()));
            derive(
                &mut request.memory,
                memory,
                "--mem, --mem-per-cpu and --mem-per-gpu are mutually exclusive",
            )?;
        }
        Ok(())
    }
}

fn derive<T: PartialEq>(field: &mut Option<T>, value: T, conflict: &'static str) -> Result<(), UsageError> {
    let given = field.replace(value);
    if given.is_none() || given == *field { Ok(()) } else { Err(UsageError::Incomplete(conflict)) }
}
