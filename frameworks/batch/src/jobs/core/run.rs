//! A run of a job: one task, plus one for each retry.

use std::time::Duration;

use libprocess::Backoff;
use mesos_api::Timestamp;
use mesos_api::v1::TaskState;
use serde::{Deserialize, Serialize};

use super::Overrides;

/// The number of tasks kept per run.
const TASKS: usize = 10;
/// The delay before a failed task is retried.
pub(super) const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));
/// The delay before a dropped task is launched again.
const RELAUNCH_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(15));

/// An unfinished run. It is persisted before its tasks are launched.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Run {
    pub(crate) id: String,
    pub(crate) job: String,
    pub(crate) created_at: Timestamp,
    /// Replaces `created_at` as the start of the retry deadline, after a change of clocks.
    #[serde(skip)]
    pub(crate) retries_since: Option<Timestamp>,
    #[serde(default)]
    pub(crate) overrides: Overrides,
    /// The last task is the current attempt, unless it is terminal.
    pub(crate) tasks: Vec<Task>,
    pub(crate) n_launched: u32,
    pub(crate) n_failed: u32,
    /// When the run started waiting for resources. In the future during backoff.
    pub(crate) waits_since: Timestamp,
    /// The backoff after a dropped task: how many milliseconds after `waits_since` the next launch may happen. Unlike
    /// the backoff after a failure, it counts toward the job's launch timeout.
    #[serde(default)]
    pub(super) relaunch_after_ms: u64,
    /// Set once the run has been stopped.
    pub(crate) is_stopped: bool,
    /// Whether the queue has the current attempt, pending or launched.
    #[serde(default)]
    pub(super) is_queued: bool,
}

/// A task of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Task {
    pub(crate) id: String,
    pub(crate) agent_id: String,
    pub(crate) host: String,
    /// The name of the Mesos task state.
    pub(crate) state: String,
    pub(crate) staged_at: Timestamp,
    pub(crate) started_at: Option<Timestamp>,
    pub(crate) completed_at: Option<Timestamp>,
}

/// The status of a run, in Metronome's terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Waiting for resources.
    Initial,
    /// The task is launched but not yet running.
    Starting,
    /// The task is running.
    Active,
}

impl Run {
    pub(crate) fn new(id: String, job: String, overrides: Overrides, now: Timestamp) -> Run {
        Run {
            id,
            job,
            created_at: now,
            retries_since: None,
            overrides,
            tasks: Vec::new(),
            n_launched: 0,
            n_failed: 0,
            waits_since: now,
            relaunch_after_ms: 0,
            is_stopped: false,
            is_queued: false,
        }
    }

    /// Returns the current task, unless it is terminal.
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

    /// Returns whether the next attempt may start now.
    pub(crate) fn is_due(&self, now: Timestamp) -> bool {
        self.task().is_none() && self.waits_since.0.saturating_add(self.relaunch_after_ms) <= now.0
    }

    pub(crate) fn launched(&mut self, task: Task) {
        self.n_launched += 1;
        self.relaunch_after_ms = 0;
        self.tasks.push(task);
        if self.tasks.len() > TASKS {
            self.tasks.remove(0);
        }
    }

    /// Schedules another launch after a task was dropped, with exponential backoff.
    pub(crate) fn delay_relaunch(&mut self, now: Timestamp) {
        let n_dropped = self.n_launched.saturating_sub(self.n_failed);
        let secs = RELAUNCH_BACKOFF.after(n_dropped.saturating_sub(1)).delay().as_secs();
        self.relaunch_after_ms = now.after_secs(secs).0.saturating_sub(self.waits_since.0);
    }

    /// Schedules a retry with exponential backoff, starting at one second.
    pub(crate) fn back_off(&mut self, now: Timestamp) {
        let secs = RETRY_BACKOFF.after(self.n_failed.saturating_sub(1)).delay().as_secs();
        self.waits_since = Timestamp(now.0 + secs * 1000);
    }
}

impl Task {
    pub(crate) fn is(&self, state: TaskState) -> bool {
        self.state == state.as_str_name()
    }
}
