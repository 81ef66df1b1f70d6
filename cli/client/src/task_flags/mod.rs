//! The flags that `mesos run`, `execute` and `submit` have in common.

mod rate;
mod secrets;
pub(crate) mod size;
mod volume;

use std::collections::BTreeMap;

use clap::{ArgAction, Args};
use mesos_api::gpus::GpuAmount;
use mesos_api::resources::{Entry, Name, Resources, Value as ResourceValue};
use mesos_api::v1::{Volume, environment};
use mesos_services_api::spec::{self, Command, EnvValue, TaskTemplate};
pub use rate::RateFlags;
use serde_json::Value;
pub(crate) use volume::VolumeFlag;

use crate::error::CommandError;
use crate::task_flags::secrets::SecretReferenceFlags;

#[derive(Args, Debug, Clone, Default, PartialEq)]
pub struct TaskFlags {
    /// CPUs per task, such as 2 or 0.5.
    #[arg(long = "cpus", value_name = "N", value_parser = size::cpus)]
    cpus: Option<f64>,
    /// Memory per task, such as 512M or 1.5G. A plain number is in MB.
    #[arg(long = "mem", alias = "memory", value_name = "SIZE", value_parser = size::megabytes)]
    mem: Option<f64>,
    /// Sandbox disk space per task, such as 10G. A plain number is in MB.
    #[arg(long = "disk", value_name = "SIZE", value_parser = size::megabytes)]
    disk: Option<f64>,
    /// GPUs per task. A job or a service can also have a share of one: a fraction such as 0.25, or an amount of its memory such as 4G.
    #[arg(long = "gpus", value_name = "N")]
    pub(crate) gpus: Option<GpuAmount>,
    /// Set an environment variable. Repeatable. Also accepts a JSON object of strings.
    #[arg(short = 'e', long = "env", value_name = "NAME=VALUE", action = ArgAction::Append, value_parser = variables)]
    env: Vec<BTreeMap<String, String>>,
    /// Mount a directory of the agent: /srv/data:/data, or /srv/data:/data:ro for read-only. Repeatable. A service can also
    /// have a persistent volume: data:/data, or data:/data:size=10G.
    #[arg(long = "volume", alias = "volumes", value_name = "SOURCE:TARGET", action = ArgAction::Append)]
    pub(crate) volumes: Vec<VolumeFlag>,
    #[command(flatten)]
    pub(crate) secrets: SecretReferenceFlags,
    /// Command to run. A single argument is run by the shell: 'date >> log'. Several are a program and its arguments.
    /// One plain word is a program too. A service's program follows its image's entrypoint, as in `docker run`; a job's does not.
    #[arg(value_name = "COMMAND", last = true)]
    pub arguments: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
enum VariableError {
    #[error("expected NAME=VALUE")]
    NotAPair,
    #[error("not a JSON object of strings: {0}")]
    Json(#[from] serde_json::Error),
}

/// Parses `NAME=VALUE`, or the JSON object that Apache's `mesos-execute` takes.
fn variables(text: &str) -> Result<BTreeMap<String, String>, VariableError> {
    if text.trim_start().starts_with('{') {
        return Ok(serde_json::from_str(text)?);
    }
    let (name, value) =
        text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or(VariableError::NotAPair)?;
    Ok([(name.to_owned(), value.to_owned())].into())
}

impl TaskFlags {
    /// Returns the command if it is a line for the shell. With `execs_words`, a plain word bypasses the shell, which an image
    /// need not have.
    pub fn shell_line(&self, execs_words: bool) -> Option<&str> {
        // With `{}#`, a placeholder of a sweep does not make a word need the shell.
        let is_word = |text: &str| text.chars().all(|it| it.is_alphanumeric() || "-_./=:,@+{}#".contains(it));
        match &self.arguments[..] {
            [line] if !(execs_words && is_word(line)) => Some(line),
            _ => None,
        }
    }

    /// Returns the variables of `--env`. The last value of a name wins.
    pub(crate) fn env(&self) -> BTreeMap<String, String> {
        self.env.iter().flat_map(BTreeMap::clone).collect()
    }

    /// Returns the variables for a task's command, including secrets.
    pub fn task_variables(&self) -> Vec<environment::Variable> {
        let plain = |(name, value)| environment::Variable { name, value: Some(value), ..Default::default() };
        self.env().into_iter().map(plain).chain(self.secrets.variables()).collect()
    }

    /// Returns the volumes for a task's container, including secrets.
    pub fn task_volumes(&self) -> Result<Vec<Volume>, CommandError> {
        let volumes: Vec<_> = self.volumes.iter().map(VolumeFlag::to_messages).collect::<Result<_, _>>()?;
        Ok(volumes.into_iter().flatten().chain(self.secrets.volumes()).collect())
    }

    pub(crate) fn amounts(&self) -> impl Iterator<Item = (&'static str, Value)> {
        let fractional = [("cpus", self.cpus), ("mem", self.mem), ("disk", self.disk)];
        fractional.into_iter().filter_map(|(name, amount)| Some((name, amount?.into())))
    }

    /// Parses the value of `--resources`, and replaces the amounts that have a flag of their own.
    pub fn resources(&self, list: &str) -> Result<Resources, CommandError> {
        let mut resources = self.resources_but_gpus(list)?;
        match self.gpus {
            None | Some(GpuAmount::NONE) => {}
            Some(whole @ GpuAmount::Whole(_)) => {
                resources.push(Entry::new(Name::GPUS, ResourceValue::Scalar(whole.at_least())))
            }
            Some(GpuAmount::Share(_)) => {
                return Err(CommandError::Usage(
                    "only jobs and services can share a GPU; use `mesos submit`".to_owned(),
                ));
            }
        }
        Ok(resources)
    }

    /// Like [`resources`](Self::resources), but with `--gpus` the result has no GPUs.
    pub(crate) fn resources_but_gpus(&self, list: &str) -> Result<Resources, CommandError> {
        let parse = |text: &str| {
            Resources::parse(text, "*").map_err(|error| {
                CommandError::Usage(format!(
                    "`{text}` is not a list of resources: {error}; expected for example cpus:1;mem:128"
                ))
            })
        };
        let mut resources = parse(list)?;
        resources.retain(|entry| self.gpus.is_none() || *entry.name() != Name::GPUS);
        for (name, amount) in self.amounts() {
            resources.retain(|entry| entry.name().as_str() != name);
            resources += &parse(&format!("{name}:{amount}"))?;
        }
        Ok(resources)
    }

    /// Sets the command, resources, variables, volumes and secrets in a service's template.
    pub(crate) fn apply(&self, template: &mut TaskTemplate) -> Result<(), CommandError> {
        if let Some(line) = self.shell_line(template.image.is_some()) {
            template.process.command = Some(Command::Shell(line.to_owned()));
        } else if !self.arguments.is_empty() {
            template.process.command = Some(Command::Argv(self.arguments.clone()));
        }
        let old = template.resources;
        template.resources = spec::Resources {
            cpus: self.cpus.unwrap_or(old.cpus),
            mem: self.mem.unwrap_or(old.mem),
            disk: self.disk.unwrap_or(old.disk),
            gpus: self.gpus.unwrap_or(old.gpus),
            shares_gpu_in_stack: old.shares_gpu_in_stack && self.gpus.is_none(),
        };
        template
            .process
            .env
            .extend(self.env().into_iter().map(|(name, value)| (name, EnvValue::Text(value))));
        self.volumes.iter().try_for_each(|it| it.add_to(&mut template.mounts))?;
        self.secrets.apply(template);
        Ok(())
    }
}
