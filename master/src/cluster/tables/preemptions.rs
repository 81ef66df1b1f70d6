//! The state of preemption. `preemption/` chooses the victims.

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::Time;
use mesos_api::v1::{AgentId, ExecutorId, FrameworkId, TaskId};

use crate::cluster::effect::AgentMessage;

/// A task or a task group that is staged, and has not been sent to its agent.
#[derive(Debug)]
pub(crate) struct WaitingLaunch {
    pub framework_id: FrameworkId,
    pub task_ids: Vec<TaskId>,
    pub executor_id: Option<ExecutorId>,
    pub starts_executor: bool,
    /// When the agent had last registered.
    pub connected_at: Time,
    pub message: AgentMessage,
}

impl WaitingLaunch {
    pub(crate) fn has_executor_of(&self, other: &WaitingLaunch) -> bool {
        self.executor_id.is_some()
            && (&self.framework_id, &self.executor_id) == (&other.framework_id, &other.executor_id)
    }
}

/// The roles and launches that wait for a preemption, and the tasks that were preempted for them.
#[derive(Debug, Default)]
pub(crate) struct Preemptions {
    /// When each starved role was first seen below its quota guarantee, or last triggered preemption.
    starved_since: BTreeMap<String, Time>,
    /// What each task was preempted for.
    causes: BTreeMap<(FrameworkId, TaskId), String>,
    /// In the order of their arrival. No list is empty.
    waiting: BTreeMap<AgentId, Vec<WaitingLaunch>>,
}

impl Preemptions {
    /// Takes the roles that are starved now, and returns those that have been for at least `grace`.
    pub(crate) fn due(&mut self, mut starved: Vec<String>, now: Time, grace: Duration) -> Vec<String> {
        self.starved_since.retain(|role, _| starved.contains(role));
        starved.retain(|role| {
            let since = self.starved_since.entry(role.clone()).or_insert(now);
            let is_due = now - *since >= grace;
            if is_due {
                // The search scans all tasks, so restart the grace period even if it finds too few victims.
                *since = now;
            }
            is_due
        });
        starved
    }

    pub(crate) fn record(&mut self, task: (FrameworkId, TaskId), cause: String) {
        self.causes.insert(task, cause);
    }

    /// Returns what a task was preempted for.
    pub(crate) fn cause(&self, task: &(FrameworkId, TaskId)) -> Option<&str> {
        self.causes.get(task).map(String::as_str)
    }

    pub(crate) fn forget(&mut self, task: &(FrameworkId, TaskId)) {
        self.causes.remove(task);
    }

    pub(crate) fn has_waiting(&self, agent_id: &AgentId) -> bool {
        self.waiting.contains_key(agent_id)
    }

    pub(crate) fn agents_with_waiting(&self) -> Vec<AgentId> {
        self.waiting.keys().cloned().collect()
    }

    /// The caller must not leave the list empty.
    pub(crate) fn waiting_on(&mut self, agent_id: &AgentId) -> &mut Vec<WaitingLaunch> {
        self.waiting.entry(agent_id.clone()).or_default()
    }

    pub(crate) fn take_waiting(&mut self, agent_id: &AgentId) -> Vec<WaitingLaunch> {
        self.waiting.remove(agent_id).unwrap_or_default()
    }

    /// Removes the launch that has this task.
    pub(crate) fn take_launch(
        &mut self,
        agent_id: &AgentId,
        framework_id: &FrameworkId,
        task_id: &TaskId,
    ) -> Option<WaitingLaunch> {
        let launches = self.waiting.get_mut(agent_id)?;
        let has_task = |launch: &WaitingLaunch| {
            launch.framework_id == *framework_id && launch.task_ids.contains(task_id)
        };
        let launch = launches.remove(launches.iter().position(has_task)?);
        self.waiting.retain(|_, launches| !launches.is_empty());
        Some(launch)
    }

    #[cfg(test)]
    pub(crate) fn has_victims(&self) -> bool {
        !self.causes.is_empty()
    }
}
