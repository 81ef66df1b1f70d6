//! The isolators of one container.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use libprocess::Future;
use mesos_api::v1::{ContainerId, ContainerStatus, NetworkInfo, Resource, ResourceStatistics};
use mesos_process_tree::Stat;

use crate::plan::{
    ContainerConfig, Isolator, IsolatorError, Isolators, Limitation, Preparation, ResourceLimits,
};

/// Serializes the isolator calls for one container, and suppresses them after cleanup. Every method may
/// block.
pub(crate) struct Isolation {
    pub(crate) container: ContainerId,
    isolators: Isolators,
    /// Whether cleanup has run. The lock is held during isolator calls.
    is_cleaned_up: Mutex<bool>,
    is_killed: AtomicBool,
}

impl Isolation {
    pub(crate) fn new(container: ContainerId, isolators: Isolators) -> Isolation {
        Isolation {
            container,
            isolators,
            is_cleaned_up: Mutex::new(false),
            is_killed: AtomicBool::new(false),
        }
    }

    fn each(
        &self,
        call: impl FnMut(&dyn Isolator) -> Result<(), IsolatorError>,
    ) -> Result<(), IsolatorError> {
        let is_cleaned_up = self.is_cleaned_up.lock().unwrap_or_else(PoisonError::into_inner);
        if *is_cleaned_up { Ok(()) } else { self.isolators.iter().map(AsRef::as_ref).try_for_each(call) }
    }

    /// Calls `prepare` of all isolators, and merges the results.
    pub(crate) fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        let mut all = Preparation::default();
        self.each(|isolator| {
            all.add(isolator.prepare(config)?).map_err(|conflict| IsolatorError {
                isolator: isolator.name(),
                what: "prepare the container".to_owned(),
                source: io::Error::other(conflict),
            })
        })?;
        Ok(all)
    }

    pub(crate) fn isolate(&self, pid: u32) -> Result<(), IsolatorError> {
        self.each(|isolator| isolator.isolate(&self.container, pid))
    }

    /// Returns the container's own networks.
    pub(crate) fn networks(&self) -> Vec<NetworkInfo> {
        let mut status = ContainerStatus::default();
        self.isolators.iter().for_each(|isolator| isolator.status(&self.container, &mut status));
        status.network_infos
    }

    pub(crate) fn resume(&self, config: &ContainerConfig) {
        self.isolators.iter().for_each(|isolator| isolator.resume(config));
    }

    pub(crate) fn watch(&self) -> Vec<Future<Limitation>> {
        self.isolators.iter().filter_map(|isolator| isolator.watch(&self.container)).collect()
    }

    pub(crate) fn update(&self, resources: &[Resource], limits: ResourceLimits) -> Result<(), IsolatorError> {
        self.each(|isolator| isolator.update(&self.container, resources, limits))
    }

    pub(crate) fn counts_processes(&self) -> bool {
        self.isolators.iter().any(|isolator| isolator.counts_processes())
    }

    /// Adds the usage and status that the isolators report.
    pub(crate) fn measure(&self, processes: &[Stat], usage: &mut Usage) {
        // The calls cannot fail.
        let _ = self.each(|isolator| {
            isolator.usage(&self.container, processes, &mut usage.statistics);
            isolator.status(&self.container, &mut usage.status);
            usage.busy_gpus = usage.busy_gpus.or_else(|| isolator.busy_gpus(&self.container));
            usage.gpu_memory = usage.gpu_memory.or_else(|| isolator.gpu_memory(&self.container));
            Ok(())
        });
    }

    /// Kills the container without taking the lock, because another call may hang until the container is
    /// dead.
    pub(crate) fn kill(&self) {
        self.is_killed.store(true, Ordering::Relaxed);
        self.isolators.iter().for_each(|isolator| isolator.kill(&self.container));
    }

    pub(crate) fn is_populated(&self) -> bool {
        self.isolators.iter().any(|isolator| isolator.is_populated(&self.container))
    }

    /// Returns whether [`Self::kill`] has been called, which also precedes the cleanup of a container that has exited.
    pub(crate) fn is_killed(&self) -> bool {
        self.is_killed.load(Ordering::Relaxed)
    }

    pub(crate) fn limitation_at_exit(&self) -> Option<Limitation> {
        self.isolators.iter().find_map(|isolator| isolator.limitation_at_exit(&self.container))
    }

    /// Calls `cleanup` of all isolators, in reverse order. Returns the names of those that failed.
    pub(crate) fn cleanup(&self) -> Vec<&'static str> {
        let mut failed = Vec::new();
        let mut is_cleaned_up = self.is_cleaned_up.lock().unwrap_or_else(PoisonError::into_inner);
        if std::mem::replace(&mut *is_cleaned_up, true) {
            return failed;
        }
        for isolator in self.isolators.iter().rev() {
            if let Err(error) = isolator.cleanup(&self.container) {
                tracing::warn!(container = %self.container, %error, "cleaning up after a container failed");
                failed.push(isolator.name());
            }
        }
        failed
    }
}

/// The current usage and status of a container.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Usage {
    /// The resource usage and limits. Boxed, because the message takes kilobytes.
    pub statistics: Box<ResourceStatistics>,
    /// The status that the isolators report, such as IP addresses.
    pub status: ContainerStatus,
    /// See [`Isolator::busy_gpus`].
    pub busy_gpus: Option<f64>,
    /// See [`Isolator::gpu_memory`].
    pub gpu_memory: Option<u64>,
}
