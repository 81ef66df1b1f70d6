//! The state of preemption. `preemption/` chooses the victims.

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::Time;
use mesos_api::v1::{FrameworkId, TaskId};

/// The roles that wait for a preemption, and the tasks that were preempted for them.
#[derive(Debug, Default)]
pub(crate) struct Preemptions {
    /// When each starved role was first seen below its quota guarantee, or last triggered preemption.
    starved_since: BTreeMap<String, Time>,
    /// The names of the roles that each task was preempted for.
    reasons: BTreeMap<(FrameworkId, TaskId), String>,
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

    pub(crate) fn record(&mut self, task: (FrameworkId, TaskId), roles: String) {
        self.reasons.insert(task, roles);
    }

    /// Returns the roles that a task was preempted for.
    pub(crate) fn reason(&self, task: &(FrameworkId, TaskId)) -> Option<&str> {
        self.reasons.get(task).map(String::as_str)
    }

    pub(crate) fn forget(&mut self, task: &(FrameworkId, TaskId)) {
        self.reasons.remove(task);
    }

    #[cfg(test)]
    pub(crate) fn has_victims(&self) -> bool {
        !self.reasons.is_empty()
    }
}
