//! The actor side of a Java executor: queues events for the callback thread.

use std::sync::Arc;

use mesos_api::v1::{AgentInfo, ExecutorInfo, FrameworkInfo, TaskId, TaskInfo};
use mesos_driver::{Executor, ExecutorCalls};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::getpgrp;

use crate::lifecycle::Lifecycle;

/// A pending `org.apache.mesos.Executor` callback. Apache's driver never calls `disconnected`.
pub(super) enum Callback {
    Registered(Box<(ExecutorInfo, FrameworkInfo, AgentInfo)>),
    Reregistered(Box<AgentInfo>),
    LaunchTask(Box<TaskInfo>),
    KillTask(TaskId),
    FrameworkMessage(Vec<u8>),
    Shutdown,
}

type Calls<'a> = ExecutorCalls<'a, Forward>;

pub(super) struct Forward(pub(super) Arc<Lifecycle<Callback>>);

impl Executor for Forward {
    fn launch_task(&mut self, _: &mut Calls<'_>, task: TaskInfo) {
        self.0.push(Callback::LaunchTask(Box::new(task)));
    }

    fn registered(
        &mut self,
        _: &mut Calls<'_>,
        executor: &ExecutorInfo,
        framework: &FrameworkInfo,
        agent: &AgentInfo,
    ) {
        let all = (executor.clone(), framework.clone(), agent.clone());
        self.0.push(Callback::Registered(Box::new(all)));
    }

    fn reregistered(&mut self, _: &mut Calls<'_>, agent: &AgentInfo) {
        self.0.push(Callback::Reregistered(Box::new(agent.clone())));
    }

    fn kill_task(&mut self, _: &mut Calls<'_>, task: &TaskId) {
        self.0.push(Callback::KillTask(task.clone()));
    }

    fn framework_message(&mut self, _: &mut Calls<'_>, data: &[u8]) {
        self.0.push(Callback::FrameworkMessage(data.to_vec()));
    }

    /// Gives the executor its grace period to kill its tasks and stop the driver, then kills the process
    /// group. The agent would do so too, but it may have exited.
    fn shutdown(&mut self, calls: &mut Calls<'_>) {
        calls.defer_stop();
        self.0.push(Callback::Shutdown);
        calls.after(calls.environment().shutdown_grace_period, |_, _| {
            tracing::warn!("the executor did not exit within its grace period; killing it");
            let _ = killpg(getpgrp(), Signal::SIGKILL);
        });
    }
}
