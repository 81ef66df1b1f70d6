//! Reads and records the states of tasks, and limits how much of their history is kept.

use mesos_api::v1::{Task, TaskState, TaskStatus};

/// Maximum number of completed tasks to keep per executor.
pub(crate) const COMPLETED_TASKS_MAX: usize = 200;

/// Maximum number of completed frameworks to keep.
pub(crate) const COMPLETED_FRAMEWORKS_MAX: usize = 50;
/// Acknowledged UUIDs kept per task for deduplication. An executor resends only updates that the agent has
/// not acknowledged, so older duplicates do not occur.
pub(crate) const ACKNOWLEDGED_UUIDS_MAX: usize = 1_000;

/// Returns a status's state. Unrecognized values map to `TASK_UNKNOWN`.
pub(crate) fn of(status: &TaskStatus) -> TaskState {
    TaskState::try_from(status.state).unwrap_or(TaskState::TaskUnknown)
}

pub(crate) fn of_task(task: &Task) -> TaskState {
    TaskState::try_from(task.state).unwrap_or(TaskState::TaskUnknown)
}

/// Appends a status to a task's history. It replaces the previous status if the state is the same. `data` is
/// dropped, because it may be large.
pub(crate) fn apply_status(task: &mut Task, status: &TaskStatus) {
    let mut status = status.clone();
    status.data = None;
    if task.statuses.last().is_some_and(|last| last.state == status.state) {
        task.statuses.pop();
    }
    task.state = status.state;
    task.statuses.push(status);
}
