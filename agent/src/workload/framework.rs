//! A framework that has executors on this agent.

use std::collections::{BTreeMap, VecDeque};

use mesos_api::v1::framework_info::capability;
use mesos_api::v1::{ExecutorId, FrameworkId, FrameworkInfo, TaskId, TaskState};

use super::Executor;
use crate::task_log::record::{FrameworkCheckpoint, Record};

/// A framework's lifecycle state on this agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FrameworkState {
    /// Active.
    Running,
    /// Shutting down: its executors are terminating, and its status updates are no longer sent.
    Terminating,
}

/// One framework with its executors.
#[derive(Debug, Clone)]
pub(crate) struct Framework {
    pub id: FrameworkId,
    /// The `FrameworkInfo`, with `id` set.
    pub info: FrameworkInfo,
    /// The libprocess address of the scheduler driver, or `None` for an HTTP framework.
    pub pid: Option<String>,
    pub state: FrameworkState,
    /// The executors that have not completed.
    pub executors: BTreeMap<ExecutorId, Executor>,
    /// Completed executors, oldest first.
    pub completed_executors: VecDeque<Executor>,
}

impl Framework {
    /// Whether its executors can survive a restart of the agent.
    pub(crate) fn checkpoint(&self) -> bool {
        self.info.checkpoint.unwrap_or(false)
    }

    pub(super) fn record(&self) -> Record {
        Record::Framework(FrameworkCheckpoint { info: self.info.clone(), pid: self.pid.clone() }.into())
    }

    /// The executor that has a task.
    pub(crate) fn executor_with(&self, task: &TaskId) -> Option<&Executor> {
        self.find_executor(task.as_str(), |executor| executor.has(task))
    }

    /// Returns an executor that `is_match` accepts, and tries the one with `likely_id` first. An agent can have thousands
    /// of command executors, and each has the ID of its task.
    pub(crate) fn find_executor(
        &self,
        likely_id: &str,
        is_match: impl Fn(&Executor) -> bool,
    ) -> Option<&Executor> {
        let likely = self.executors.get(&ExecutorId::from(likely_id));
        likely.into_iter().chain(self.executors.values()).find(|executor| is_match(executor))
    }

    /// Like [`Framework::find_executor`].
    pub(super) fn find_executor_mut(
        &mut self,
        likely_id: &str,
        is_match: impl Fn(&Executor) -> bool,
    ) -> Option<&mut Executor> {
        let id = self.find_executor(likely_id, is_match)?.id().clone();
        self.executors.get_mut(&id)
    }

    pub(super) fn remember(&mut self, mut executor: Executor, at_most: usize) {
        // An empty slot for a task takes kilobytes.
        executor.queued.shrink_to_fit();
        executor.launched.shrink_to_fit();
        executor.terminated.shrink_to_fit();
        executor.completed.shrink_to_fit();
        while self.completed_executors.len() >= at_most.max(1) {
            self.completed_executors.pop_front();
        }
        if at_most > 0 {
            self.completed_executors.push_back(executor);
        }
    }
}

/// Returns whether a framework has a capability.
pub(super) fn is_capable_of(info: &FrameworkInfo, capability: capability::Type) -> bool {
    info.capabilities.iter().any(|has| has.r#type == Some(capability as i32))
}

/// The state of a task that never ran: `TASK_DROPPED` for partition-aware frameworks, otherwise `TASK_LOST`.
pub(super) fn dropped(info: &FrameworkInfo) -> TaskState {
    state_or_lost(info, TaskState::TaskDropped)
}

/// `state` for partition-aware frameworks, otherwise `TASK_LOST`.
pub(super) fn state_or_lost(info: &FrameworkInfo, state: TaskState) -> TaskState {
    if is_capable_of(info, capability::Type::PartitionAware) { state } else { TaskState::TaskLost }
}
