//! Tasks: their records, status updates, and events of their executors.

mod brief;
mod executors;
mod field;
mod listed;
mod record;
mod update;

use api::internal::StatusUpdate;
use api::v1::{AgentId, ExecutorId, FrameworkId, TaskId, TaskState, TaskStatus};

pub(crate) use listed::ListedTasks;
pub(crate) use record::{TaskRecord, Transition};

/// The status of an update, with the fields that the message has beside it.
pub(crate) fn complete_status(update: StatusUpdate) -> TaskStatus {
    let mut status = update.status;
    status.agent_id = status.agent_id.or(update.slave_id);
    status.executor_id = status.executor_id.or(update.executor_id);
    status.timestamp = status.timestamp.or(Some(update.timestamp));
    status.uuid = update.uuid;
    status
}

/// A status update that the master itself makes.
pub(crate) struct MasterStatus<'a> {
    pub task_id: &'a TaskId,
    pub agent_id: Option<&'a AgentId>,
    pub executor_id: Option<&'a ExecutorId>,
    pub state: TaskState,
    pub reason: api::v1::task_status::Reason,
    pub message: String,
    pub at: libprocess::Time,
}

impl MasterStatus<'_> {
    /// The update has no uuid, because the master needs no acknowledgement.
    pub(crate) fn into_update(self, framework_id: &FrameworkId) -> StatusUpdate {
        let timestamp = self.at.as_secs_f64();
        StatusUpdate {
            framework_id: framework_id.clone(),
            executor_id: self.executor_id.cloned(),
            slave_id: self.agent_id.cloned(),
            status: TaskStatus {
                task_id: self.task_id.clone(),
                state: self.state.into(),
                message: Some(self.message),
                source: Some(api::v1::task_status::Source::Master.into()),
                reason: Some(self.reason.into()),
                agent_id: self.agent_id.cloned(),
                executor_id: self.executor_id.cloned(),
                timestamp: Some(timestamp),
                ..TaskStatus::default()
            },
            timestamp,
            uuid: None,
            latest_state: None,
        }
    }
}
