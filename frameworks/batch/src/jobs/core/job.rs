//! A job, as both APIs define it, and what happened to it.

use std::collections::{BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::When;
use crate::services::Moment;
use crate::services::definition::{App, Constraint, Env};

/// How many runs of each outcome are remembered for a job.
const HISTORY: usize = 20;

/// What a user defines.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Job {
    pub(crate) id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) description: Option<String>,
    /// What a run starts: command, resources, image and so on. Services and jobs have the same words for it.
    pub(crate) app: App,
    #[serde(default)]
    pub(crate) schedules: Vec<Schedule>,
    /// Jobs after which it runs: when each of them has succeeded since its own last run.
    #[serde(default)]
    pub(crate) parents: Vec<String>,
    /// Whether its parents start it although an earlier run has not ended.
    #[serde(default)]
    pub(crate) may_overlap: bool,
    pub(crate) retry: Retry,
    /// A run that does not run after so many seconds is given up.
    pub(crate) max_launch_delay: u64,
    /// A task that runs for longer is killed, and counts as failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) max_completion_secs: Option<u32>,
    /// Runs only when a user starts it.
    #[serde(default)]
    pub(crate) is_disabled: bool,
    /// The fields in [`Job::NOTES`], as a client of Chronos wrote them.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub(crate) notes: Map<String, Value>,
}

impl Job {
    /// The fields of Chronos that Metronome does not have.
    pub(crate) const NOTES: [&str; 5] = ["owner", "ownerName", "epsilon", "softError", "highPriority"];

    /// Whether the jobs that wait for it also run after it has failed.
    pub(crate) fn has_soft_errors(&self) -> bool {
        self.notes.get("softError") == Some(&Value::Bool(true))
    }

    /// Whether its runs get offers before those of other jobs.
    pub(crate) fn has_high_priority(&self) -> bool {
        self.notes.get("highPriority") == Some(&Value::Bool(true))
    }
}

/// What happens after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Retry {
    /// How often a run tries again. `None`: for ever.
    pub(crate) times: Option<u32>,
    /// For how many seconds after its start a run tries again. `None`: for ever.
    pub(crate) within_secs: Option<u64>,
}

/// A schedule of a job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Schedule {
    pub(crate) id: String,
    pub(crate) when: When,
    /// A run that is late by more seconds is left out. It is late when this program did not run.
    pub(crate) deadline_secs: u64,
    /// Whether it runs while an earlier run has not ended.
    pub(crate) may_overlap: bool,
    pub(crate) is_enabled: bool,
    /// The next run. `None` if there is none any more.
    #[serde(default)]
    pub(crate) due: Option<Moment>,
}

impl Schedule {
    /// Sets the next run of a new schedule. A repetition that has begun a moment ago begins now.
    pub(crate) fn begin(&mut self, now: Moment) {
        let from = match self.when {
            When::Cron { .. } => now,
            When::Repeat { .. } => self.earliest(now),
        };
        self.due = self.when.next_after(from);
    }

    /// Whether a run is due. Several that were missed are one run.
    pub(crate) fn take_due(&mut self, now: Moment) -> bool {
        let Some(due) = self.due.filter(|due| *due <= now) else { return false };
        let earliest = self.earliest(now);
        let is_in_time = due > earliest || self.when.next_after(earliest).is_some_and(|next| next <= now);
        self.due = self.when.next_after(now);
        is_in_time
    }

    /// Runs after this time are not too late.
    fn earliest(&self, now: Moment) -> Moment {
        Moment(now.0.saturating_sub(self.deadline_secs.saturating_mul(1000)).saturating_sub(1))
    }
}

/// A job with its past.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Kept {
    pub(crate) job: Job,
    #[serde(default)]
    pub(crate) history: History,
    /// The parents that have succeeded since its last run.
    #[serde(default)]
    pub(crate) ready_parents: BTreeSet<String>,
}

/// The outcomes of a job's runs.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct History {
    pub(crate) successes: Past,
    pub(crate) failures: Past,
}

/// The runs with one outcome.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Past {
    pub(crate) count: u64,
    pub(crate) last_at: Option<Moment>,
    /// The last ones, the newest first.
    pub(crate) runs: VecDeque<Finished>,
}

/// A run that has ended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Finished {
    pub(crate) id: String,
    pub(crate) created_at: Moment,
    /// When its last task began to run.
    pub(crate) started_at: Option<Moment>,
    pub(crate) finished_at: Moment,
    pub(crate) tasks: Vec<String>,
    /// What the agent said about its end.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) message: String,
}

impl Past {
    pub(crate) fn add(&mut self, run: Finished) {
        self.note(run.finished_at);
        self.runs.push_front(run);
        self.runs.truncate(HISTORY);
    }

    pub(crate) fn note(&mut self, at: Moment) {
        self.count += 1;
        self.last_at = Some(at);
    }
}

/// What a user changes for one run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Overrides {
    pub(crate) env: Env,
    /// Instead of those of the job.
    pub(crate) constraints: Option<Vec<Constraint>>,
    /// Further arguments of a job without a shell.
    pub(crate) arguments: Vec<String>,
}
