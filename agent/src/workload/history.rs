//! Bounds the memory of completed executors and tasks.
//!
//! Their counts are limited too, but those limits multiply to over a million tasks, and a framework chooses the size of
//! labels, data and status messages.

use mesos_api::v1::{Resource, Task, TaskStatus};
use prost::Message as _;

use super::{Executor, Framework, Workload};

/// Byte budget for the completed executors and tasks of all frameworks.
const HISTORY_BYTES_MAX: usize = 32 << 20;
/// Trimming measures the whole history, so it runs only after this much growth.
const TRIM_AFTER_BYTES: usize = 2 << 20;

/// Estimates the memory of a task.
pub(super) fn task_bytes(task: &Task) -> usize {
    size_of::<Task>()
        + task.statuses.capacity() * size_of::<TaskStatus>()
        + task.resources.capacity() * size_of::<Resource>()
        + task.encoded_len()
}

/// Estimates the memory of a completed executor with its tasks.
pub(super) fn executor_bytes(executor: &Executor) -> usize {
    size_of::<Executor>()
        + executor.info.encoded_len()
        + executor.completed.iter().map(task_bytes).sum::<usize>()
}

impl Framework {
    fn history_bytes(&self) -> usize {
        let tasks = self.executors.values().flat_map(|executor| &executor.completed).map(task_bytes);
        tasks.chain(self.completed_executors.iter().map(executor_bytes)).sum()
    }

    /// Drops the oldest completed executor, or else a completed task of a live executor. Returns the bytes freed.
    fn evict_oldest(&mut self) -> Option<usize> {
        if let Some(executor) = self.completed_executors.pop_front() {
            return Some(executor_bytes(&executor));
        }
        let executor = self.executors.values_mut().max_by_key(|executor| executor.completed.len())?;
        executor.completed.pop_front().as_ref().map(task_bytes)
    }
}

impl Workload {
    /// Records that an executor or a task of this size has completed.
    pub(super) fn history_grew(&mut self, bytes: usize) {
        self.history_growth += bytes;
        if self.history_growth >= TRIM_AFTER_BYTES {
            self.trim_history();
        }
    }

    /// Evicts from the largest history first, so that one framework cannot displace the history of the others.
    pub(super) fn trim_history(&mut self) {
        self.history_growth = 0;
        let frameworks = self.frameworks.values_mut().chain(&mut self.completed);
        let mut sizes: Vec<_> = frameworks.map(|framework| (framework.history_bytes(), framework)).collect();
        while sizes.iter().map(|(bytes, _)| bytes).sum::<usize>() > HISTORY_BYTES_MAX
            && let Some((bytes, framework)) = sizes.iter_mut().max_by_key(|(bytes, _)| *bytes)
            && let Some(freed) = framework.evict_oldest()
        {
            *bytes -= freed;
        }
    }
}
