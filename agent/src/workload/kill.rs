//! Kills tasks, and shuts down executors, frameworks and the whole workload.

use std::time::Duration;

use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{ContainerId, ExecutorId, FrameworkId, KillPolicy, TaskId, TaskState};
use mesos_containerizer::Termination;
use tracing::{info, warn};

use super::framework::{dropped, state_or_lost};
use super::{Effect, ExecutorEvent, ExecutorState, FrameworkState, Timeout, Workload};

/// The grace period that a batch worker gives its job if the kill has no policy.
const BATCH_GRACE: Duration = Duration::from_secs(30);
/// How long after the grace period a batch worker has to report and exit.
const BATCH_EXIT_TIMEOUT: Duration = Duration::from_secs(15);

impl Workload {
    /// Kills a task at its framework's request.
    pub(crate) fn kill_task(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        kill_policy: Option<KillPolicy>,
    ) {
        let framework = self.frameworks.get(framework_id);
        if framework.is_some_and(|framework| framework.state == FrameworkState::Terminating) {
            return;
        }
        let Some(executor) = framework.and_then(|framework| framework.executor_with(task_id)) else {
            // The message that launches the task may have been lost.
            let state = framework.map_or(TaskState::TaskLost, |framework| dropped(&framework.info));
            let message = "the agent knows no such task";
            let reason = Some(Reason::ExecutorTerminated);
            let update = self.agent_update(framework_id, task_id, None, state, reason, message);
            return self.effects.push(Effect::Store {
                update: Box::new(update),
                checkpoint: None,
                then: None,
            });
        };
        let (container_id, state) = (executor.container_id.clone(), executor.state);
        // If the executor is terminating, its queued tasks terminate with it.
        if executor.queued.contains_key(task_id)
            && matches!(state, ExecutorState::Registering | ExecutorState::Running)
        {
            let executor_id = executor.id().clone();
            // Killing one queued task of a group kills the whole group.
            let group = executor.queued_groups.iter().find(|group| group.contains(task_id));
            for task_id in group.cloned().unwrap_or_else(|| vec![task_id.clone()]) {
                let mut update = self.agent_update(
                    framework_id,
                    &task_id,
                    Some(executor_id.clone()),
                    TaskState::TaskKilled,
                    Some(Reason::TaskKilledDuringLaunch),
                    "the task was killed before it reached its executor",
                );
                self.apply_drain_reason(framework_id, &mut update.status);
                self.store(update, None);
            }
            // An executor that has not registered yet is shut down when it registers.
            if state == ExecutorState::Running
                && self.executor_of(&container_id).is_some_and(|e| !e.was_sent && e.queued.is_empty())
            {
                self.shut_down(&container_id);
            }
            return;
        }
        match state {
            ExecutorState::Running if executor.has_no_process() => {
                self.kill_command(&container_id, kill_policy)
            }
            ExecutorState::Running => {
                let kill = ExecutorEvent::Kill { task_id: task_id.clone(), kill_policy };
                self.effects.extend(
                    executor.notification(kill).map(|tell| Effect::ExecutorNotification(Box::new(tell))),
                );
                if super::is_batch_worker(&executor.info) {
                    let nanos = kill_policy.and_then(|it| u64::try_from(it.grace_period?.nanoseconds).ok());
                    let delay = nanos.map_or(BATCH_GRACE, Duration::from_nanos) + BATCH_EXIT_TIMEOUT;
                    self.effects.push(Effect::After { delay, container_id, timeout: Timeout::Kill });
                }
            }
            ExecutorState::Registering
            | ExecutorState::Recovering
            | ExecutorState::Terminating
            | ExecutorState::Terminated => {
                info!(
                    task = task_id.as_str(),
                    ?state,
                    "not killing a task whose executor is terminating or has not registered yet"
                );
            }
        }
    }

    /// Shuts down an executor at its framework's request.
    pub(crate) fn shutdown_executor(&mut self, framework_id: &FrameworkId, executor_id: &ExecutorId) {
        let executor = self.frameworks.get(framework_id).and_then(|f| f.executors.get(executor_id));
        match executor.map(|executor| executor.container_id.clone()) {
            Some(container_id) => self.shut_down(&container_id),
            None => warn!(
                framework = framework_id.as_str(),
                executor = executor_id.as_str(),
                "asked to shut down an unknown executor"
            ),
        }
    }

    /// Asks an executor to shut down, and destroys its container after the grace period.
    pub(super) fn shut_down(&mut self, container_id: &ContainerId) {
        let default = *self.settings.flags.executor_shutdown_grace_period;
        let Some(executor) = self.executor_mut(container_id) else { return };
        if matches!(executor.state, ExecutorState::Terminating | ExecutorState::Terminated) {
            return;
        }
        // An executor that has not registered has no running tasks, so its container is destroyed at once. An executor
        // whose stream is closed gets the event when it subscribes again.
        let has_time = executor.state == ExecutorState::Running;
        executor.state = ExecutorState::Terminating;
        let container_id = container_id.clone();
        let (tell, delay) =
            (executor.notification(ExecutorEvent::Shutdown), executor.shutdown_grace(default));
        if executor.has_no_process() {
            self.shut_down_command(&container_id);
        } else {
            self.effects.extend(tell.map(|tell| Effect::ExecutorNotification(Box::new(tell))));
        }
        self.effects.push(if has_time {
            Effect::After { delay, container_id, timeout: Timeout::Shutdown }
        } else {
            Effect::Destroy { container_id }
        });
    }

    /// Shuts down the executors of leased tasks, so that they can report their results before the supervisor kills them.
    pub(crate) fn lease_ending(&mut self) {
        let is_leased = |it: &&super::Executor| {
            let mut tasks = it.launched.values();
            !it.has_no_process() && tasks.any(|task| mesos_api::lease::is_requested(task.labels.as_ref()))
        };
        let leased = self.executors().map(|(_, it)| it).filter(is_leased).map(|it| it.container_id.clone());
        Vec::from_iter(leased).iter().for_each(|container_id| self.shut_down(container_id));
    }

    /// Preempts an executor that uses revocable resources. Returns false if it has none or is already
    /// terminating.
    pub(crate) fn preempt(&mut self, container_id: &ContainerId, why: &str) -> bool {
        let Some((framework, executor_id)) = self.framework_mut(container_id) else { return false };
        let gone = state_or_lost(&framework.info, TaskState::TaskGone);
        let Some(executor) = framework.executors.get_mut(&executor_id) else { return false };
        let runs = matches!(executor.state, ExecutorState::Registering | ExecutorState::Running);
        if !runs || !executor.resources().any(|resource| resource.revocable.is_some()) {
            return false;
        }
        info!(%container_id, why, "preempting an executor with revocable resources");
        executor.state = ExecutorState::Terminating;
        executor.pending_termination = Some(Termination {
            state: Some(gone),
            reason: Some(Reason::ContainerPreempted),
            message: format!("others need its revocable resources: {why}"),
            ..Default::default()
        });
        self.effects.push(Effect::Destroy { container_id: container_id.clone() });
        true
    }

    /// Shuts down a framework's executors and stops sending its status updates.
    pub(crate) fn shutdown_framework(&mut self, framework_id: &FrameworkId) {
        self.effects.push(Effect::ForgetUpdates { framework_id: framework_id.clone() });
        let Some(framework) = self.frameworks.get_mut(framework_id) else { return };
        if framework.state == FrameworkState::Terminating {
            return;
        }
        info!(framework = framework_id.as_str(), "shutting down a framework");
        framework.state = FrameworkState::Terminating;
        let containers: Vec<_> = framework.executors.values().map(|e| e.container_id.clone()).collect();
        for container_id in containers {
            self.shut_down(&container_id);
            self.remove_executor_if_done(&container_id);
        }
        self.remove_framework_if_idle(framework_id);
    }

    /// Shuts down all frameworks, because the agent is terminating.
    pub(crate) fn shutdown_all(&mut self) {
        self.terminating = true;
        let frameworks: Vec<_> = self.frameworks.keys().cloned().collect();
        for framework_id in frameworks {
            self.shutdown_framework(&framework_id);
        }
    }

    /// Returns the longest shutdown grace period of all executors.
    pub(crate) fn longest_grace_period(&self) -> Duration {
        let default = *self.settings.flags.executor_shutdown_grace_period;
        self.executors().map(|(_, executor)| executor.shutdown_grace(default)).max().unwrap_or_default()
    }

    /// Destroys the containers of all executors.
    pub(crate) fn expire_grace_periods(&mut self) {
        // A halt may still be waiting for recovery.
        self.shutdown_all();
        let containers: Vec<_> =
            self.executors().map(|(_, executor)| executor.container_id.clone()).collect();
        for container_id in containers {
            self.shutdown_timeout(&container_id);
        }
    }

    /// Returns whether the agent is terminating and no framework is left.
    pub(crate) fn is_shut_down(&self) -> bool {
        self.terminating && self.frameworks.is_empty()
    }

    /// Destroys the container of an executor that outlived its shutdown grace period.
    pub(crate) fn shutdown_timeout(&mut self, container_id: &ContainerId) {
        let Some(executor) = self.executor_of(container_id) else { return };
        if executor.state == ExecutorState::Terminating {
            info!(%container_id, "an executor did not exit within its grace period");
            self.effects.push(Effect::Destroy { container_id: container_id.clone() });
        }
    }

    /// Destroys the container of a batch worker that has ignored a kill. The job's user can keep the worker stopped.
    pub(crate) fn kill_timeout(&mut self, container_id: &ContainerId) {
        let Some(executor) = self.executor_mut(container_id) else { return };
        if executor.state != ExecutorState::Running {
            return;
        }
        warn!(%container_id, "a batch worker did not exit after its task was killed");
        executor.state = ExecutorState::Terminating;
        executor.pending_termination = Some(Termination {
            state: Some(TaskState::TaskKilled),
            message: "the worker did not respond, and the agent has destroyed its container".to_owned(),
            ..Default::default()
        });
        self.effects.push(Effect::Destroy { container_id: container_id.clone() });
    }

    /// Destroys the container of an executor that did not register in time, or of a command that did not start.
    pub(crate) fn registration_timeout(&mut self, container_id: &ContainerId) {
        let waited = self.settings.flags.executor_registration_timeout.to_string();
        let is_setting_up = self.command_state(container_id) == Some(TaskState::TaskStaging);
        let Some(executor) = self.executor_mut(container_id) else { return };
        if executor.state != if is_setting_up { ExecutorState::Running } else { ExecutorState::Registering } {
            return;
        }
        warn!(%container_id, waited, "an executor did not register in time");
        let has_uris = executor.info.command.as_ref().is_some_and(|it| !it.uris.is_empty());
        let advice = match has_uris || executor.info.container.as_ref().is_some_and(|it| it.docker.is_some())
        {
            true => "; downloads count against the agent's --executor_registration_timeout",
            false => "",
        };
        executor.state = ExecutorState::Terminating;
        executor.pending_termination = Some(Termination {
            state: Some(TaskState::TaskFailed),
            reason: Some(Reason::ExecutorRegistrationTimeout),
            message: format!("the executor did not register within {waited}{advice}"),
            ..Default::default()
        });
        self.effects.push(Effect::Destroy { container_id: container_id.clone() });
    }
}
