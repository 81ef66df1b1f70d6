//! Creates the reregistration message, and handles messages from the master about frameworks.

use mesos_api::internal::{ReconcileTasksMessage, ReregisterSlaveMessage};
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{ExecutorId, FrameworkId, FrameworkInfo, Task, TaskState};
use tracing::warn;

use super::framework::{dropped, state_or_lost};
use super::{Effect, ExecutorEvent, ExecutorState, FrameworkState, Workload, archive, launch};
use crate::task_log::Record;

impl Workload {
    /// Builds the reregistration message with all executors and tasks. The caller adds the agent's
    /// capabilities.
    pub(crate) fn reregistration(&self) -> ReregisterSlaveMessage {
        let executor_infos = self
            .executors()
            .filter(|(_, e)| !e.for_command_task && e.state != ExecutorState::Terminated)
            .map(|(framework, executor)| {
                let mut info = executor.info.clone();
                info.framework_id = Some(framework.id.clone());
                info
            })
            .collect();
        // Unlike Apache's agent, include active frameworks: a new leader has no other source for their completed tasks.
        let active = self.frameworks.values().filter(|it| it.completed_tasks().next().is_some());
        let archived: Vec<_> = self.completed.iter().chain(active).collect();
        ReregisterSlaveMessage {
            slave: self.info.clone(),
            checkpointed_resources: self.checkpointed_resources.clone(),
            executor_infos,
            tasks: self.tasks().collect(),
            frameworks: self.frameworks.values().map(|framework| framework.info.clone()).collect(),
            completed_frameworks: archive::of(archived.into_iter(), archive::ARCHIVE_BYTES_MAX),
            ..Default::default()
        }
    }

    /// Returns all tasks on this agent, including terminated tasks whose terminal update is unacknowledged.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = Task> {
        self.executors().flat_map(|(framework, executor)| {
            let queued = executor.queued.values();
            queued
                .map(|task| launch::staging_task(task.clone(), &framework.id, executor.for_command_task))
                .chain(executor.launched.values().cloned())
                .chain(executor.terminated.values().cloned())
        })
    }

    /// Reconciles the tasks that the master expects on this agent, sending a terminal update for each unknown
    /// one.
    pub(crate) fn reconcile(&mut self, reconciliation: &ReconcileTasksMessage) {
        let framework_id = &reconciliation.framework_id;
        let framework = self.frameworks.get(framework_id);
        if framework.is_some_and(|framework| framework.state == FrameworkState::Terminating) {
            return;
        }
        let info = framework.map(|framework| &framework.info).or(reconciliation.framework.as_ref());
        let unknown = FrameworkInfo::default();
        let info = info.unwrap_or(&unknown);
        let lost = self.lost.clone();
        let (state, reason, message) = match lost.as_deref() {
            // TASK_DROPPED would imply that the task never ran.
            Some(why) => (state_or_lost(info, TaskState::TaskGone), Reason::AgentRestarted, why),
            None => (
                dropped(info),
                Reason::Reconciliation,
                "the task is not running: the agent never received it, or no longer remembers its end",
            ),
        };
        for status in &reconciliation.statuses {
            let known =
                self.frameworks.get(framework_id).is_some_and(|f| f.executor_with(&status.task_id).is_some());
            if known {
                continue;
            }
            let (executor_id, reason) = (status.executor_id.clone(), Some(reason));
            let update =
                self.agent_update(framework_id, &status.task_id, executor_id, state, reason, message);
            self.effects.push(Effect::Store { update: Box::new(update), checkpoint: None, then: None });
            status.executor_id.iter().for_each(|id| self.executor_not_launched(framework_id, id));
        }
    }

    /// The master has confirmed a registration, and all tasks that it expected have been reconciled.
    pub(crate) fn reconciled(&mut self) {
        if self.lost.take().is_some() {
            self.effects.push(Effect::Record(Record::Reconciled(())));
        }
    }

    /// Updates a framework's `FrameworkInfo` and driver address.
    pub(crate) fn update_framework(
        &mut self,
        framework_id: &FrameworkId,
        pid: Option<String>,
        info: Option<FrameworkInfo>,
    ) {
        let Some(framework) = self.frameworks.get_mut(framework_id) else { return };
        if framework.state == FrameworkState::Terminating {
            return;
        }
        if let Some(mut info) = info {
            info.id = Some(framework_id.clone());
            framework.info = info;
        }
        framework.pid = pid.filter(|pid| !pid.is_empty());
        if framework.checkpoint() {
            self.effects.push(Effect::Record(framework.record()));
        }
    }

    /// Forwards a framework message to an executor. Returns false if the executor is not running.
    pub(crate) fn message_to_executor(
        &mut self,
        framework_id: &FrameworkId,
        executor_id: &ExecutorId,
        data: Vec<u8>,
    ) -> bool {
        let executor = self
            .frameworks
            .get(framework_id)
            .filter(|framework| framework.state == FrameworkState::Running)
            .and_then(|framework| framework.executors.get(executor_id))
            .filter(|executor| executor.state == ExecutorState::Running);
        let tell = executor.and_then(|executor| executor.notification(ExecutorEvent::Message { data }));
        if tell.is_none() {
            let (framework, executor) = (framework_id.as_str(), executor_id.as_str());
            warn!(framework, executor, "dropping a message for an executor that is not running");
        }
        let reached = tell.is_some();
        self.effects.extend(tell.map(|tell| Effect::ExecutorNotification(Box::new(tell))));
        reached
    }
}
