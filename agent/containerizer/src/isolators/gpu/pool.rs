//! An agent's GPUs, which containers of both types share.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, io};

use libprocess::{Future, Promise};
use mesos_api::v1::ContainerId;
use mesos_discovery::{AgentFeatures, Defect};
use serde::{Deserialize, Serialize};

use super::assignments::{AssignmentChange, Assignments, Demand};
use super::driver::{self, Driver, Gpu};
use super::fault::Fault;
use super::files::DriverFiles;
use super::monitor::Watched;
use super::nodes::Node;
use super::{NAME, readings};
use crate::plan::{ContainerConfig, IsolatorError, Limitation};

/// How long a container waits for GPUs. A terminal task's GPUs are offered again before its container is destroyed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

/// An agent's GPUs, and the containers that hold them.
pub struct GpuPool {
    /// The GPUs that the agent offers.
    pub(super) gpus: Vec<Gpu>,
    /// See [`Driver::controls`].
    pub(super) controls: Vec<Node>,
    pub(super) files: DriverFiles,
    assignments: Mutex<Assignments>,
    watched: Mutex<Watched>,
    /// Notified when GPUs become free.
    released: Condvar,
    /// See [`RELEASE_TIMEOUT`].
    pub(super) release_timeout: Duration,
}

impl fmt::Debug for GpuPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GpuPool").field("gpus", &self.gpus).finish_non_exhaustive()
    }
}

/// What a Docker container needs in order to use its GPUs. Empty if it has none.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct GpuGrant {
    /// Indices into the `nvidia-smi` list.
    pub(crate) indices: Vec<usize>,
    pub(crate) devices: Vec<PathBuf>,
    /// The driver's binaries and libraries, each with its path in the container.
    pub(crate) driver_files: Vec<(PathBuf, PathBuf)>,
}

impl GpuPool {
    pub(super) fn new(gpus: Vec<Gpu>, driver: &Driver) -> GpuPool {
        GpuPool {
            assignments: Mutex::new(Assignments::new(gpus.iter().map(|gpu| gpu.minor).collect())),
            gpus,
            controls: driver.controls.clone(),
            files: driver.files.clone(),
            watched: Mutex::default(),
            released: Condvar::new(),
            release_timeout: RELEASE_TIMEOUT,
        }
    }

    pub(super) fn assignments(&self) -> MutexGuard<'_, Assignments> {
        self.assignments.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn watched(&self) -> MutexGuard<'_, Watched> {
        self.watched.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a container hold what it demands, and blocks while others still hold that. Also returns the lock.
    pub(super) fn assign(
        &self,
        container: &ContainerId,
        demand: &Demand,
    ) -> Result<(AssignmentChange, MutexGuard<'_, Assignments>), IsolatorError> {
        let is_taken = |assignments: &mut Assignments| assignments.choose(container, demand).is_none();
        let (mut assignments, _) = self
            .released
            .wait_timeout_while(self.assignments(), self.release_timeout, is_taken)
            .unwrap_or_else(PoisonError::into_inner);
        let change = assignments.assign(container, demand).ok_or_else(|| IsolatorError {
            isolator: NAME,
            what: format!("give {container} {demand}"),
            source: io::Error::other(format!("free GPUs: {}", assignments.free().count())),
        })?;
        // A GPU that has gained its first sharer may be what the next one waits for.
        self.released.notify_all();
        Ok((change, assignments))
    }

    /// Returns the GPUs with these minor numbers.
    pub(super) fn with_minors(&self, minors: &[u32]) -> Vec<&Gpu> {
        self.gpus.iter().filter(|gpu| minors.contains(&gpu.minor)).collect()
    }

    pub(super) fn held(&self, container: &ContainerId) -> Vec<&Gpu> {
        self.with_minors(&self.assignments().held(container))
    }

    /// Returns the nodes that a program needs in order to use these GPUs, each once.
    pub(super) fn nodes<'a>(&'a self, gpus: &[&'a Gpu]) -> Vec<&'a Node> {
        let mut nodes = Vec::new();
        for node in gpus.iter().flat_map(|gpu| &gpu.nodes).chain(&self.controls) {
            if !nodes.contains(&node) {
                nodes.push(node);
            }
        }
        nodes
    }

    /// Assigns GPUs to a Docker container.
    pub(crate) fn grant(&self, config: &ContainerConfig) -> Result<GpuGrant, IsolatorError> {
        let demand = Demand::of(&config.resources, config.shared_gpu.as_ref());
        let held = self.with_minors(&self.assign(&config.id, &demand)?.1.held(&config.id));
        if held.is_empty() {
            return Ok(GpuGrant::default());
        }
        Ok(GpuGrant {
            indices: held.iter().map(|gpu| gpu.index as usize).collect(),
            devices: self.nodes(&held).into_iter().map(|node| node.on_host.clone()).collect(),
            driver_files: self.files.for_docker(),
        })
    }

    pub(crate) fn n_held(&self, container: &ContainerId) -> usize {
        self.assignments().held(container).len()
    }

    /// See [`Isolator::busy_gpus`](crate::plan::Isolator::busy_gpus).
    pub(crate) fn busy(&self, container: &ContainerId) -> Option<f64> {
        let is_shared = self.assignments().share_of(container).is_some();
        self.sum_over_gpus(container, |device| {
            if !is_shared {
                return readings::utilization(device);
            }
            let own = self.owned_by(container, &readings::utilization_by_process(device)?);
            Some(own.into_iter().fold(0.0, |sum, part| sum + part).min(1.0))
        })
    }

    /// See [`Isolator::gpu_memory`](crate::plan::Isolator::gpu_memory).
    pub(crate) fn memory(&self, container: &ContainerId) -> Option<u64> {
        let is_shared = self.assignments().share_of(container).is_some();
        self.sum_over_gpus(container, |device| {
            let by_process = readings::memory_by_process(device)?;
            Some(if is_shared {
                self.owned_by(container, &by_process).iter().sum()
            } else {
                by_process.values().sum()
            })
        })
    }

    fn sum_over_gpus<T: std::iter::Sum>(
        &self,
        container: &ContainerId,
        read: impl Fn(&nvml_wrapper::Device<'_>) -> Option<T>,
    ) -> Option<T> {
        let held = self.held(container);
        if held.is_empty() {
            return None;
        }
        let nvml = driver::load().ok()?;
        held.iter().map(|gpu| read(&readings::working_device(&nvml, gpu.index, gpu.minor)?)).sum()
    }

    /// Returns the readings of a container's processes.
    pub(super) fn owned_by<T: Copy>(&self, container: &ContainerId, by_process: &BTreeMap<u32, T>) -> Vec<T> {
        let watched = self.watched();
        by_process
            .iter()
            .filter(|(pid, _)| watched.owns(container, **pid))
            .map(|(_, reading)| *reading)
            .collect()
    }

    /// See [`Isolator::watch`](crate::plan::Isolator::watch).
    pub(crate) fn watch(&self, container: &ContainerId) -> Option<Future<Limitation>> {
        if self.gpus.is_empty() || container.parent.is_some() {
            return None;
        }
        let (promise, limitation) = Promise::new();
        self.watched().limitations.insert(container.clone(), promise);
        Some(limitation)
    }

    /// Has a container destroyed, unless that has been asked for before.
    pub(super) fn end(&self, container: &ContainerId, limitation: Limitation) {
        if let Some(promise) = self.watched().limitations.remove(container) {
            promise.set(limitation);
        }
    }

    pub(super) fn set_broken(&self, minors: BTreeSet<u32>) {
        self.assignments().broken = minors;
        self.released.notify_all();
    }

    /// Adds the size of the GPUs and those that are broken to what the agent tells the master.
    pub fn report(&self, features: &mut AgentFeatures) {
        features.gpu_mib = self.gpus.iter().map(|gpu| gpu.memory_mib.unwrap_or(0)).min();
        let broken = Vec::from_iter(self.assignments().broken.iter().copied());
        for gpu in self.with_minors(&broken) {
            features.n_broken_gpus += 1;
            features.defects.push(Defect::new(
                format!("cannot use GPU {}", gpu.index),
                Fault::Broken(gpu.index).to_string(),
            ));
        }
    }

    /// Restores the share of a recovered container.
    pub(crate) fn resume(&self, config: &ContainerConfig) {
        if let Demand::Share(share) = Demand::of(&config.resources, config.shared_gpu.as_ref()) {
            self.assignments().restore_share(&config.id, share);
            self.released.notify_all();
        }
    }

    /// Restores the `indices` of a recovered container's [`GpuGrant`].
    pub(crate) fn restore(&self, container: &ContainerId, indices: &[usize]) {
        let gpus = self.gpus.iter().filter(|gpu| indices.contains(&(gpu.index as usize)));
        self.assignments().restore(container, gpus.map(|gpu| gpu.minor));
    }

    pub(crate) fn release(&self, container: &ContainerId) {
        self.assignments().release(container);
        let mut watched = self.watched();
        watched.first_processes.remove(container);
        watched.limitations.remove(container);
        self.released.notify_all();
    }
}
