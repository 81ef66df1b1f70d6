//! A run of a job: a task, and further ones after failures.

use api::v1::TaskState;
use serde::{Deserialize, Serialize};

use super::Overrides;
use crate::services::Moment;

/// How many tasks of a run are remembered.
const TASKS: usize = 10;
/// The longest wait after a failure, in seconds.
const BACKOFF_MAX: u64 = 300;

/// A run that has not ended. Stored before its tasks are launched.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Run {
    pub(crate) id: String,
    pub(crate) job: String,
    pub(crate) created_at: Moment,
    #[serde(default)]
    pub(crate) overrides: Overrides,
    /// The last one is the current one, unless it has ended.
    pub(crate) tasks: Vec<Task>,
    pub(crate) n_launched: u32,
    pub(crate) n_failed: u32,
    /// When it began to wait for an offer, or will.
    pub(crate) waits_since: Moment,
    /// Set when a user has stopped it.
    pub(crate) is_stopped: bool,
}

/// A task of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Task {
    pub(crate) id: String,
    pub(crate) agent_id: String,
    pub(crate) host: String,
    /// As Mesos names it.
    pub(crate) state: String,
    pub(crate) staged_at: Moment,
    pub(crate) started_at: Option<Moment>,
    pub(crate) completed_at: Option<Moment>,
    #[serde(skip)]
    pub(crate) killed_at: Option<Moment>,
    #[serde(skip)]
    pub(crate) unreachable_since: Option<Moment>,
}

/// How far a run is, in the words of Metronome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It waits for an offer.
    Initial,
    /// Its task was launched, and does not run yet.
    Starting,
    /// Its task runs.
    Active,
}

impl Run {
    pub(crate) fn new(id: String, job: String, overrides: Overrides, now: Moment) -> Run {
        Run {
            id,
            job,
            created_at: now,
            overrides,
            tasks: Vec::new(),
            n_launched: 0,
            n_failed: 0,
            waits_since: now,
            is_stopped: false,
        }
    }

    /// The task that has not ended.
    pub(crate) fn task(&self) -> Option<&Task> {
        self.tasks.last().filter(|task| task.completed_at.is_none())
    }

    pub(crate) fn task_mut(&mut self) -> Option<&mut Task> {
        self.tasks.last_mut().filter(|task| task.completed_at.is_none())
    }

    pub(crate) fn stage(&self) -> Stage {
        match self.task() {
            None => Stage::Initial,
            Some(task) if task.started_at.is_some() => Stage::Active,
            Some(_) => Stage::Starting,
        }
    }

    /// Whether it can use an offer now.
    pub(crate) fn wants_offer(&self, now: Moment) -> bool {
        self.task().is_none() && self.waits_since <= now
    }

    pub(crate) fn launched(&mut self, task: Task) {
        self.n_launched += 1;
        self.tasks.push(task);
        if self.tasks.len() > TASKS {
            self.tasks.remove(0);
        }
    }

    /// Tries again: after a second, then after two, four and so on.
    pub(crate) fn wait_again(&mut self, now: Moment) {
        let secs =
            1u64.checked_shl(self.n_failed.saturating_sub(1)).unwrap_or(BACKOFF_MAX).clamp(1, BACKOFF_MAX);
        self.waits_since = Moment(now.0 + secs * 1000);
    }
}

impl Task {
    pub(crate) fn is(&self, state: TaskState) -> bool {
        self.state == state.as_str_name()
    }
}
