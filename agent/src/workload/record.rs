//! Task checkpoints, and the handling of tasks whose checkpoint cannot be written.

use std::collections::BTreeSet;

use mesos_api::internal::StatusUpdate;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{ContainerId, TaskId};
use mesos_containerizer::Termination;

use super::framework::dropped;
use super::{Effect, ExecutorEvent, FrameworkState, Workload};
use crate::status_updates::TaskKey;
use crate::task_log::Record;

/// The records that must be on disk before a task may run.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Admission {
    pub records: Vec<Record>,
    /// The container of the task's executor.
    pub container_id: ContainerId,
    pub tasks: Vec<TaskId>,
    /// Whether the container is being launched for these tasks.
    pub starts: bool,
}

impl Workload {
    /// Drops tasks whose checkpoint could not be written. An executor that was to be launched for them is not
    /// launched either.
    pub(crate) fn not_recorded(
        &mut self,
        container_id: &ContainerId,
        tasks: &[TaskId],
        starts: bool,
        disk_error: &str,
    ) {
        let message = format!("the agent cannot checkpoint the task: {disk_error}");
        let Some((framework, executor_id)) = self.framework_mut(container_id) else { return };
        let (framework_id, state) = (framework.id.clone(), dropped(&framework.info));
        if starts {
            let reason = Some(Reason::ExecutorTerminated);
            let termination = Termination { state: Some(state), reason, message, ..Default::default() };
            return self.terminated(container_id, termination);
        }
        let Some(executor) = framework.executors.get(&executor_id) else { return };
        let destroy =
            executor.has_no_process().then(|| Effect::Destroy { container_id: container_id.clone() });
        // Kill tasks that were sent to the executor before the write failed.
        let sent = tasks.iter().filter(|task_id| executor.launched.contains_key(*task_id));
        let kill = |task_id: &TaskId| ExecutorEvent::Kill { task_id: task_id.clone(), kill_policy: None };
        let kills: Vec<_> = sent.filter_map(|task_id| executor.notification(kill(task_id))).collect();
        self.effects.extend(kills.into_iter().map(|tell| Effect::ExecutorNotification(Box::new(tell))));
        self.effects.extend(destroy);
        for task_id in tasks {
            let (executor_id, reason) = (Some(executor_id.clone()), Some(Reason::GcError));
            let update = self.agent_update(&framework_id, task_id, executor_id, state, reason, &message);
            self.store(update, None);
        }
    }

    /// Drops all queued tasks because the disk is hung, and the `undelivered` tasks, whose launch events the caller
    /// has cancelled. Returns their terminal updates.
    pub(crate) fn drop_pending_launches(&mut self, undelivered: &BTreeSet<TaskKey>) -> Vec<StatusUpdate> {
        let (mut pending, mut unneeded) = (Vec::new(), Vec::new());
        for (framework, executor) in self.executors() {
            let key = |id: &TaskId| TaskKey { framework_id: framework.id.clone(), task_id: id.clone() };
            let (mut tasks, delivered): (Vec<_>, Vec<_>) =
                executor.launched.keys().map(key).partition(|task| undelivered.contains(task));
            tasks.extend(executor.queued.keys().map(key));
            // A custom executor may outlive its tasks.
            if !tasks.is_empty() && delivered.is_empty() && (executor.is_built_in() || !executor.was_sent) {
                unneeded.push(executor.container_id.clone());
            }
            if framework.state == FrameworkState::Running {
                pending.extend(
                    tasks.into_iter().map(|task| (task, executor.id().clone(), dropped(&framework.info))),
                );
            }
        }
        let (reason, message) = (Some(Reason::ContainerLaunchFailed), "the agent's disk is hung");
        let mut updates = Vec::new();
        for (TaskKey { framework_id, task_id }, executor_id, state) in pending {
            let update =
                self.agent_update(&framework_id, &task_id, Some(executor_id), state, reason, message);
            self.store(update.clone(), None);
            updates.push(update);
        }
        for container_id in unneeded {
            self.shut_down(&container_id);
        }
        updates
    }
}
