//! The handle with which a program starts and stops a scheduler's driver.

use std::time::Duration;

use api::v1::FrameworkInfo;
use detector::Masters;
use libprocess::{Future, Node, Pid, SpawnError, Upid};

use super::process::SchedulerProcess;
use super::{Scheduler, SchedulerCalls, SchedulerOptions};
use crate::driver::Outcome;
use crate::driver::outcome::Ending;

/// A running scheduler. It goes on running when the handle is dropped; see [`stop`](Self::stop).
pub struct SchedulerDriver<S: Scheduler> {
    node: Node,
    pid: Pid<SchedulerProcess<S>>,
    ending: Ending,
}

impl<S: Scheduler> SchedulerDriver<S> {
    /// Starts a scheduler on `node`, which the masters must be able to reach. Registers `framework` with the leader of
    /// `masters`, and with each later leader. A single [`Upid`] stands for an appointed master.
    ///
    /// If `framework` has an id, this scheduler replaces the one that has used it.
    pub fn start(
        node: &Node,
        scheduler: S,
        framework: FrameworkInfo,
        masters: impl Into<Masters>,
    ) -> Result<SchedulerDriver<S>, SpawnError> {
        SchedulerDriver::start_with(node, scheduler, framework, masters, SchedulerOptions::default())
    }

    /// [`start`](Self::start), with options.
    pub fn start_with(
        node: &Node,
        scheduler: S,
        framework: FrameworkInfo,
        masters: impl Into<Masters>,
        options: SchedulerOptions,
    ) -> Result<SchedulerDriver<S>, SpawnError> {
        let (process, outcome) = SchedulerProcess::new(scheduler, framework, masters, options);
        // A new id each time: otherwise the master takes a scheduler that restarted on the same port for the old one.
        let id = format!("scheduler-{}", uuid::Uuid::new_v4());
        let pid = node.spawn(id, process)?;
        Ok(SchedulerDriver { node: node.clone(), pid, ending: Ending::of(outcome) })
    }

    /// The process of the driver.
    pub fn upid(&self) -> &Upid {
        self.pid.upid()
    }

    /// Runs `f` on the driver's actor, to make calls from outside.
    pub fn with<R: Send + 'static>(
        &self,
        f: impl FnOnce(&mut S, &mut SchedulerCalls<'_, S>) -> R + Send + 'static,
    ) -> Future<R> {
        self.pid.dispatch(|process, ctx| process.with(ctx, f))
    }

    /// Tells the driver which master leads now. For programs that find the leader themselves and appointed a master at
    /// the start.
    pub fn detected(&self, master: Upid) {
        self.pid.call(move |process, ctx| process.detected(master, ctx));
    }

    /// Ends the driver. Without `failover` the master also removes the framework and ends its executors. With it,
    /// another scheduler can take over.
    pub fn stop(&self, failover: bool) {
        self.pid.call(move |process, ctx| process.stop(failover, ctx));
    }

    /// Ends all calls of the scheduler. Tasks go on running.
    pub fn abort(&self) {
        self.pid.call(|process, ctx| process.abort(None, ctx));
    }

    /// Blocks until the driver is stopped or aborted. Only the first caller gets the outcome.
    pub fn join(&self) -> Outcome {
        self.ending.wait()
    }

    /// [`join`](Self::join) with a timeout; `None` if the driver still runs then.
    pub fn join_for(&self, timeout: Duration) -> Option<Outcome> {
        self.ending.wait_for(timeout)
    }

    /// Completes when the driver's process has ended and the scheduler is dropped.
    pub fn gone(&self) -> Future<()> {
        self.node.wait(&self.pid)
    }
}
