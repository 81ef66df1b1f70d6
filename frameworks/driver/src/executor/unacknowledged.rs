//! Status updates and tasks that an agent may not have stored yet.

use api::internal::StatusUpdate;
use api::v1::{TaskId, TaskInfo};
use indexmap::IndexMap;

/// Updates that the agent has not stored yet, and tasks without a stored update. A restarted agent gets them again.
#[derive(Default)]
pub(super) struct Unacknowledged {
    /// By uuid, oldest first.
    updates: IndexMap<Vec<u8>, StatusUpdate>,
    tasks: IndexMap<TaskId, TaskInfo>,
}

impl Unacknowledged {
    /// A task has arrived. It is kept until the agent has stored its first update.
    pub(super) fn launched(&mut self, task: TaskInfo) {
        self.tasks.insert(task.task_id.clone(), task);
    }

    /// An update was sent.
    pub(super) fn sent(&mut self, uuid: Vec<u8>, update: StatusUpdate) {
        self.updates.insert(uuid, update);
    }

    /// The agent has stored an update.
    pub(super) fn acknowledged(&mut self, task: &TaskId, uuid: &[u8]) {
        self.updates.shift_remove(uuid);
        self.tasks.shift_remove(task);
    }

    /// Updates that are not stored, oldest first.
    pub(super) fn updates(&self) -> Vec<StatusUpdate> {
        self.updates.values().cloned().collect()
    }

    /// Tasks without a stored update, oldest first.
    pub(super) fn tasks(&self) -> Vec<TaskInfo> {
        self.tasks.values().cloned().collect()
    }
}
