//! Status updates and tasks that the agent has not acknowledged.

use indexmap::IndexMap;
use mesos_api::internal::StatusUpdate;
use mesos_api::v1::{TaskId, TaskInfo};

/// Unacknowledged updates, and tasks with no acknowledged update. Both are resent on reregistration.
#[derive(Default)]
pub(super) struct Unacknowledged {
    /// By uuid, oldest first.
    updates: IndexMap<Vec<u8>, StatusUpdate>,
    tasks: IndexMap<TaskId, TaskInfo>,
}

impl Unacknowledged {
    /// Tracks a new task until its first update is acknowledged.
    pub(super) fn launched(&mut self, task: TaskInfo) {
        self.tasks.insert(task.task_id.clone(), task);
    }

    /// Tracks an update until it is acknowledged.
    pub(super) fn sent(&mut self, uuid: Vec<u8>, update: StatusUpdate) {
        self.updates.insert(uuid, update);
    }

    /// Drops an acknowledged update and its task.
    pub(super) fn acknowledged(&mut self, task: &TaskId, uuid: &[u8]) -> Option<StatusUpdate> {
        self.forget_task(task);
        self.updates.shift_remove(uuid)
    }

    /// Omits a task from later reregistrations.
    pub(super) fn forget_task(&mut self, task: &TaskId) {
        self.tasks.shift_remove(task);
    }

    /// Returns the update with this UUID, unless it was acknowledged.
    pub(super) fn update(&self, uuid: &[u8]) -> Option<&StatusUpdate> {
        self.updates.get(uuid)
    }

    pub(super) fn has_updates(&self) -> bool {
        !self.updates.is_empty()
    }

    /// Returns the unacknowledged updates, oldest first.
    pub(super) fn updates(&self) -> Vec<StatusUpdate> {
        self.updates.values().cloned().collect()
    }

    /// Returns the tasks with no acknowledged update, oldest first.
    pub(super) fn tasks(&self) -> Vec<TaskInfo> {
        self.tasks.values().cloned().collect()
    }
}
