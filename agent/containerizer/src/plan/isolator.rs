//! The interface through which isolators add to a launch, and then limit and measure the container.

use std::any::Any;
use std::io;
use std::sync::Arc;

use libprocess::Future;
use libprocess::metrics::Metrics;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{ContainerId, ContainerStatus, Resource, ResourceStatistics, TaskStatus};
use mesos_process_tree::Stat;

use super::config::{ContainerConfig, ResourceLimits};
use super::launch::Preparation;

/// An error from an isolator.
#[derive(Debug, thiserror::Error)]
#[error("isolator `{isolator}` could not {what}")]
pub struct IsolatorError {
    /// The isolator's name in `--isolation`.
    pub isolator: &'static str,
    /// The operation that failed, as a verb phrase.
    pub what: String,
    /// The underlying error.
    pub source: io::Error,
}

/// A resource limit that a container exceeded, for which it is destroyed.
#[derive(Debug, Clone, PartialEq)]
pub struct Limitation {
    /// The reason in the status updates of the container's tasks.
    pub reason: Reason,
    /// The exceeded resources, with the amounts used.
    pub resources: Vec<Resource>,
    /// A human-readable description.
    pub message: String,
}

/// One isolation mechanism, modeled on Apache Mesos's `include/mesos/slave/isolator.hpp`.
///
/// Methods other than `kill` and `set_metrics` may block, because they do not run on an actor's thread. Calls for one container are serialized:
/// first `prepare`, `isolate` and `watch`, in this order; then `update`, `usage` and `status` any number of
/// times; finally `cleanup`, even if an earlier method failed or was not called.
pub trait Isolator: Any + Send + Sync {
    /// Returns the isolator's name in `--isolation`.
    fn name(&self) -> &'static str;

    /// Called before a container is launched. Returns the setup that the launcher must perform.
    ///
    /// # Errors
    ///
    /// An error fails the launch.
    fn prepare(&self, _config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        Ok(Preparation::default())
    }

    /// Returns the number of GPUs that the isolator manages, or `None` if it does not handle GPUs.
    fn gpus(&self) -> Option<usize> {
        None
    }

    /// Like [`service_backend`](Self::service_backend), for an isolator that routes stacks but no published ports.
    fn stack_backend(&self) -> Option<Box<dyn mesos_discovery::Backend>> {
        None
    }

    /// Returns the data plane for the addresses of services, or `None` if the isolator has none.
    fn service_backend(&self) -> Option<Box<dyn mesos_discovery::Backend>> {
        None
    }

    /// Called after the container's first process has been spawned, while it is still blocked.
    ///
    /// # Errors
    ///
    /// An error fails the launch.
    fn isolate(&self, _container: &ContainerId, _pid: u32) -> Result<(), IsolatorError> {
        Ok(())
    }

    /// Called instead of `prepare` and `isolate` for a container recovered from a previous agent run.
    fn resume(&self, _config: &ContainerConfig) {}

    /// Returns a future that resolves when the container exceeds a limit, or `None` if this isolator enforces
    /// no limit.
    fn watch(&self, _container: &ContainerId) -> Option<Future<Limitation>> {
        None
    }

    /// Applies new resources and limits after a task was added to the executor or has terminated.
    ///
    /// # Errors
    ///
    /// An error destroys the container.
    fn update(
        &self,
        _container: &ContainerId,
        _resources: &[Resource],
        _limits: ResourceLimits,
    ) -> Result<(), IsolatorError> {
        Ok(())
    }

    /// Tells a custom isolator how a task has ended, whether or not it has prepared the container of the task's executor.
    /// Nothing waits for this call, so it may come before, during or after `cleanup`. A panic does not affect the task.
    fn task_ended(&self, _container: &ContainerId, _status: &TaskStatus) {}

    /// Returns the container's processes that are not descendants of its first process. Only Docker
    /// containers have any.
    fn processes(&self, _container: &ContainerId) -> Vec<u32> {
        Vec::new()
    }

    /// Called after the first process exited without being killed by the agent. Returns the limit that the
    /// container exceeded, if that can only be detected afterwards.
    fn limitation_at_exit(&self, _container: &ContainerId) -> Option<Limitation> {
        None
    }

    /// Returns whether `usage` needs the container's processes. Listing them costs more than all other
    /// measurements.
    fn counts_processes(&self) -> bool {
        false
    }

    /// Adds the container's resource usage. `processes` is empty unless an isolator's `counts_processes` is
    /// true.
    fn usage(&self, _container: &ContainerId, _processes: &[Stat], _usage: &mut ResourceStatistics) {}

    /// Returns the sum of the utilization of the container's GPUs, each from 0 to 1, if this isolator has given it any.
    fn busy_gpus(&self, _container: &ContainerId) -> Option<f64> {
        None
    }

    /// Returns the MiB that the container holds on its GPUs, if this isolator has given it any.
    fn gpu_memory(&self, _container: &ContainerId) -> Option<u64> {
        None
    }

    /// Adds status information such as IP addresses and cgroups.
    fn status(&self, _container: &ContainerId, _status: &mut ContainerStatus) {}

    /// Kills all of the container's processes atomically, if the isolator can. May be called at any time,
    /// even concurrently with other methods.
    fn kill(&self, _container: &ContainerId) {}

    /// Returns whether a process is left that [`kill`](Self::kill) would reach. It may be blocked in the kernel.
    fn is_populated(&self, _container: &ContainerId) -> bool {
        false
    }

    /// Updates the isolator's metrics. Called every few seconds until it returns false, which means that it
    /// has none.
    fn set_metrics(&self, _metrics: &Metrics) -> bool {
        false
    }

    /// Called at agent startup with the recovered containers that are still running. Cleans up the state of
    /// all other containers.
    ///
    /// # Errors
    ///
    /// Fails if the isolator cannot recover its state or clean up an orphan.
    fn recover(&self, _running: &[ContainerId]) -> Result<(), IsolatorError> {
        Ok(())
    }

    /// Called after the agent has terminated, while no other agent uses its work directory. Removes what the isolator
    /// has set up on the host, unless containers still use it.
    fn shut_down(&self) {}

    /// Releases the container's state after all of its processes have exited.
    ///
    /// # Errors
    ///
    /// An error is logged and counted. The remaining isolators still clean up.
    fn cleanup(&self, _container: &ContainerId) -> Result<(), IsolatorError> {
        Ok(())
    }
}

/// The isolators of an agent, in the order in which they are called.
pub type Isolators = Arc<[Arc<dyn Isolator>]>;
