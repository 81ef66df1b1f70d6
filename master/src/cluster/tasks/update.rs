//! Forwards status updates from agents to frameworks.

use libprocess::{Upid, quoted};
use mesos_api::internal::{StatusUpdateAcknowledgementMessage, StatusUpdateMessage};
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{AgentId, FrameworkId, TaskId, TaskState};

use crate::cluster::Cluster;
use crate::cluster::effect::{AgentMessage, FrameworkEvent};
use crate::cluster::records::framework::Framework;
use crate::cluster::records::task::MasterStatus;

/// Why a status update is counted as invalid.
#[derive(Debug, thiserror::Error)]
enum StatusUpdateError {
    #[error("it names no agent")]
    MissingAgentId,
    #[error("its agent was removed")]
    AgentRemoved,
    #[error("the sender is not its agent")]
    WrongSender,
    #[error("its agent is unknown")]
    UnknownAgent,
    #[error("its uuid is not 16 bytes long")]
    InvalidUuid,
    #[error("its status names another agent")]
    AgentIdMismatch,
    #[error("its framework is unknown")]
    UnknownFramework,
    #[error("its task is on another agent")]
    TaskOnOtherAgent,
    #[error("its task was reported lost")]
    TaskLost,
    #[error("its task is unknown")]
    UnknownTask,
}

impl Cluster {
    /// Handles a task status update from an agent.
    pub(crate) fn status_update(&mut self, from: &Upid, mut message: StatusUpdateMessage) {
        self.count("master/messages_status_update");
        self.explain_preemption(&message.update.framework_id, &mut message.update.status);
        if let Err(why) = self.try_status_update(from, message) {
            tracing::warn!(from = %quoted(from), why = why.to_string(), "ignoring a status update");
            self.count("master/invalid_status_updates");
        } else {
            self.count("master/valid_status_updates");
        }
    }

    fn try_status_update(
        &mut self,
        from: &Upid,
        message: StatusUpdateMessage,
    ) -> Result<(), StatusUpdateError> {
        let update = &message.update;
        // A removed agent gets no pings and therefore reregisters. Shutting it down here would kill tasks
        // that may return.
        let agent_id = update.slave_id.clone().ok_or(StatusUpdateError::MissingAgentId)?;
        if self.agents.is_removed(&agent_id) {
            return Err(StatusUpdateError::AgentRemoved);
        }
        if self.agent_of(&agent_id, from).is_none() {
            let is_known = self.agents.get(&agent_id).is_some();
            return Err(if is_known {
                StatusUpdateError::WrongSender
            } else {
                StatusUpdateError::UnknownAgent
            });
        }
        if update.uuid.as_ref().is_some_and(|uuid| uuid.len() != 16) {
            return Err(StatusUpdateError::InvalidUuid);
        }
        if update.status.agent_id.as_ref().is_some_and(|id| *id != agent_id) {
            return Err(StatusUpdateError::AgentIdMismatch);
        }
        let framework_id = update.framework_id.clone();
        let task_id = update.status.task_id.clone();
        let Some(framework) = self.frameworks.get(&framework_id) else {
            return Err(StatusUpdateError::UnknownFramework);
        };
        let live = framework.tasks.get(&task_id);
        let (is_live, known) = (live.is_some(), live.or_else(|| framework.unreachable_tasks.get(&task_id)));
        let drop_reason = if known.is_some_and(|task| task.agent_id != agent_id) {
            // The framework reused the task ID.
            Some(StatusUpdateError::TaskOnOtherAgent)
        } else {
            (!is_live && was_lost(framework, &task_id, &agent_id)).then_some(StatusUpdateError::TaskLost)
        };
        if let Some(why) = drop_reason {
            // The framework will never see this update, so the master acknowledges it.
            if let Some(uuid) = message.update.uuid {
                let slave_id = agent_id;
                let message = StatusUpdateAcknowledgementMessage { slave_id, framework_id, task_id, uuid };
                self.send(from, AgentMessage::Acknowledge(message));
            }
            return Err(why);
        }
        if self.update_task(&framework_id, &task_id, update).released {
            self.start_waiting_launches(&agent_id);
        }
        // Frameworks do not acknowledge updates without a uuid.
        let is_over = update.uuid.is_none()
            && self.task(&framework_id, &task_id).is_some_and(|task| task.state().is_terminal());
        self.send_to_framework(&framework_id, FrameworkEvent::Status(Box::new(message)));
        if is_over {
            self.remove_task(&framework_id, &task_id);
            self.check_drained(&agent_id);
        }
        if is_live { Ok(()) } else { Err(StatusUpdateError::UnknownTask) }
    }

    /// Sends a framework the status update for a task that was not launched. The caller logs it, once per
    /// operation.
    pub(crate) fn reject_task(
        &mut self,
        framework_id: &FrameworkId,
        task: &mesos_api::v1::TaskInfo,
        agent_id: Option<&AgentId>,
        state: TaskState,
        reason: Reason,
        message: impl Into<String>,
    ) {
        let update = MasterStatus {
            task_id: &task.task_id,
            agent_id,
            executor_id: task.executor.as_ref().map(|executor| &executor.executor_id),
            state,
            reason,
            message: message.into(),
            at: self.wall_time,
        }
        .into_update(framework_id);
        self.count_terminal_state(state);
        self.count_reason(state, Some(mesos_api::v1::task_status::Source::Master), Some(reason));
        self.forward(update);
    }
}

/// Whether the master reported this task lost and removed it.
fn was_lost(framework: &Framework, task_id: &TaskId, agent_id: &AgentId) -> bool {
    framework.completed_tasks.iter().rev().find(|task| task.task_id == *task_id).is_some_and(|task| {
        task.agent_id == *agent_id && matches!(task.state(), TaskState::TaskLost | TaskState::TaskGone)
    })
}
