//! The half of a Java executor that runs on the driver's actor: it queues what happens.

use std::sync::Arc;

use api::v1::{AgentInfo, ExecutorInfo, FrameworkInfo, TaskId, TaskInfo};
use frameworks::driver::{Executor, ExecutorCalls};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::getpgrp;

use crate::lifecycle::Lifecycle;

/// A call of `org.apache.mesos.Executor`. Apache's driver never calls `disconnected`.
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

    /// The program has some time to end its tasks and to stop the driver. The agent kills it after that, but it may have ended itself.
    fn shutdown(&mut self, calls: &mut Calls<'_>) {
        calls.stay();
        self.0.push(Callback::Shutdown);
        calls.after(calls.environment().shutdown_grace_period, |_, _| {
            tracing::warn!("the executor has not ended in time; killing it");
            let _ = killpg(getpgrp(), Signal::SIGKILL);
        });
    }
}
