//! The handle for starting and stopping a scheduler driver.

use std::time::Duration;

use libprocess::{Future, Node, Pid, SpawnError, Upid};
use mesos_api::v1::FrameworkInfo;
use mesos_detector::Masters;

use super::process::SchedulerProcess;
use super::{Scheduler, SchedulerCalls, SchedulerOptions};
use crate::Outcome;
use crate::outcome::OutcomeReceiver;

/// A handle to a running scheduler driver. Dropping it does not stop the driver; see [`stop`](Self::stop).
pub struct SchedulerDriver<S: Scheduler> {
    node: Node,
    pid: Pid<SchedulerProcess<S>>,
    ending: OutcomeReceiver,
}

impl<S: Scheduler> SchedulerDriver<S> {
    /// Starts a scheduler on `node`, usually from [`bind_node_for`](crate::bind_node_for). Registers `framework` with the
    /// leader of `masters`, and again after each failover. Passing a single [`Upid`] skips leader detection.
    ///
    /// If `framework` has an ID, this scheduler fails over from the scheduler that last used it.
    ///
    /// # Errors
    ///
    /// Returns `SpawnError` if the node cannot spawn the driver.
    pub fn start(
        node: &Node,
        scheduler: S,
        framework: FrameworkInfo,
        masters: impl Into<Masters>,
    ) -> Result<SchedulerDriver<S>, SpawnError> {
        SchedulerDriver::start_with(node, scheduler, framework, masters, SchedulerOptions::default())
    }

    /// Like [`start`](Self::start), with options.
    ///
    /// # Errors
    ///
    /// Returns `SpawnError` if the node cannot spawn the driver.
    pub fn start_with(
        node: &Node,
        scheduler: S,
        framework: FrameworkInfo,
        masters: impl Into<Masters>,
        options: SchedulerOptions,
    ) -> Result<SchedulerDriver<S>, SpawnError> {
        let (process, outcome) = SchedulerProcess::new(scheduler, framework, masters, options);
        // Use a unique ID. Otherwise the master would mistake a scheduler restarted on the same port for the
        // old one.
        let id = format!("scheduler-{}", uuid::Uuid::new_v4());
        let pid = node.spawn(id, process)?;
        Ok(SchedulerDriver { node: node.clone(), pid, ending: OutcomeReceiver::of(outcome) })
    }

    /// Returns the driver's libprocess address.
    pub fn upid(&self) -> &Upid {
        self.pid.upid()
    }

    /// Runs `f` on the driver's actor. Use this to make calls from outside a callback.
    pub fn with<R: Send + 'static>(
        &self,
        f: impl FnOnce(&mut S, &mut SchedulerCalls<'_, S>) -> R + Send + 'static,
    ) -> Future<R> {
        self.pid.dispatch(|process, ctx| process.with(ctx, f))
    }

    /// Tells the driver about a new leading master. For programs that started the driver with a fixed master
    /// and do their own leader detection.
    pub fn set_master(&self, master: Upid) {
        self.pid.call(move |process, ctx| process.set_master(master, ctx));
    }

    /// Stops the driver. Without `failover`, the master also tears down the framework and shuts down its
    /// executors. With it, another scheduler can take over.
    ///
    /// While the driver is disconnected, no teardown is sent, and tasks run until the failover timeout.
    pub fn stop(&self, failover: bool) {
        self.pid.call(move |process, ctx| process.stop(failover, ctx));
    }

    /// Aborts the driver. No further callbacks are invoked, and tasks keep running.
    pub fn abort(&self) {
        self.pid.call(|process, ctx| process.abort(None, ctx));
    }

    /// Blocks until the driver is stopped or aborted. Only the first caller gets the outcome.
    pub fn join(&self) -> Outcome {
        self.ending.wait()
    }

    /// Like [`join`](Self::join), but returns `None` if the driver is still running after `timeout`. Do not
    /// call it while another thread is in `join`: it would wait for that thread.
    pub fn join_timeout(&self, timeout: Duration) -> Option<Outcome> {
        self.ending.wait_for(timeout)
    }

    /// Returns a future that resolves once the driver's actor has terminated and the scheduler is dropped.
    pub fn terminated(&self) -> Future<()> {
        self.node.wait(&self.pid)
    }
}
