//! The job model that both APIs share, and a job's run history.

use std::collections::{BTreeSet, VecDeque};

use mesos_api::Timestamp;
use mesos_services::definition::{App, Constraint, Env};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::Recurrence;
use super::problems::{Failure, SkippedRun};

/// The number of successful runs, and of failed runs, kept per job.
const HISTORY: usize = 20;

/// The number of occurrences that a schedule remembers. This is also the most periods that it pauses for after the
/// clock was set back.
const FIRED_MAX: usize = 10;

/// A job definition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Job {
    pub(crate) id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) description: Option<String>,
    /// The command, resources, image and other launch settings. Jobs share this type with services.
    pub(crate) app: App,
    #[serde(default)]
    pub(crate) schedules: Vec<Schedule>,
    /// The jobs that this job depends on. It runs once each of them has succeeded since its own last run.
    #[serde(default)]
    pub(crate) parents: Vec<String>,
    /// Whether parent jobs may trigger a run while an earlier run is active.
    #[serde(default)]
    pub(crate) may_overlap: bool,
    pub(crate) retry: Retry,
    /// A run fails if its task is not running after this many seconds.
    pub(crate) max_launch_delay: u64,
    /// A task that runs longer than this is killed and counts as failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) max_completion_secs: Option<u32>,
    /// A disabled job runs only when started manually.
    #[serde(default)]
    pub(crate) is_disabled: bool,
    /// The fields listed in [`Job::NOTES`], as a Chronos client sent them.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub(crate) notes: Map<String, Value>,
}

impl Job {
    /// Chronos fields that have no Metronome equivalent.
    pub(crate) const NOTES: [&str; 5] = ["owner", "ownerName", "epsilon", "softError", "highPriority"];

    /// Returns the role that the job's tasks are allocated to: the role of its team, or `*`.
    pub(crate) fn role(&self) -> &str {
        self.app.role.as_deref().unwrap_or("*")
    }

    /// Returns whether dependent jobs run even if this job fails.
    pub(crate) fn has_soft_errors(&self) -> bool {
        self.notes.get("softError") == Some(&Value::Bool(true))
    }

    /// Returns whether this job's runs start before other jobs' runs.
    pub(crate) fn has_high_priority(&self) -> bool {
        self.notes.get("highPriority") == Some(&Value::Bool(true))
    }
}

/// The retry policy for failed tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Retry {
    /// The maximum number of retries. `None` means unlimited.
    pub(crate) times: Option<u32>,
    /// The retry deadline, in seconds after the run was created. `None` means unlimited.
    pub(crate) within_secs: Option<u64>,
}

/// A schedule of a job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Schedule {
    pub(crate) id: String,
    pub(crate) when: Recurrence,
    /// A run that is more than this many seconds late, because the scheduler was down, is skipped.
    pub(crate) deadline_secs: u64,
    /// Whether the schedule may start a run while an earlier run is active.
    pub(crate) may_overlap: bool,
    pub(crate) is_enabled: bool,
    /// The time of the next run, or `None` if the schedule is exhausted.
    #[serde(default)]
    pub(crate) due: Option<Timestamp>,
    #[serde(default)]
    pub(crate) past: SchedulePast,
}

/// What a schedule remembers in case the clock is set back.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct SchedulePast {
    /// When the schedule last fired, newest first. These occurrences are not repeated.
    fired: VecDeque<Timestamp>,
    /// Whether the start of a repeating interval came from the scheduler's clock instead of from the user.
    has_implicit_start: bool,
    /// Whether the due time was rewound, so that the schedule has passed it before.
    is_rewound: bool,
}

impl Schedule {
    /// Sets the first due time of a new schedule. A repeating interval whose start has passed within the
    /// deadline is due immediately.
    pub(crate) fn begin(&mut self, now: Timestamp) {
        let from = match self.when {
            Recurrence::Cron { .. } => now,
            Recurrence::Repeat { .. } => self.earliest(now),
        };
        self.due = self.when.next_after(from);
        let has_implicit_start = matches!(self.when, Recurrence::Repeat { start, .. } if start == now);
        self.past = SchedulePast { fired: VecDeque::new(), has_implicit_start, is_rewound: false };
    }

    /// Returns whether a run is due, and advances the schedule. Missed runs are coalesced into one.
    pub(crate) fn take_due(&mut self, now: Timestamp) -> bool {
        let Some(due) = self.due.filter(|due| *due <= now) else { return false };
        let earliest = self.earliest(now);
        let is_in_time = due > earliest || self.when.next_after(earliest).is_some_and(|next| next <= now);
        self.due = self.when.next_after(now);
        self.past.is_rewound = false;
        let fires = is_in_time && !self.has_fired(due, self.due);
        if fires {
            self.past.fired.push_front(now);
            self.past.fired.truncate(FIRED_MAX);
        }
        fires
    }

    /// Returns whether the deadline of the due run has passed, unless a wrong date is the likely cause.
    pub(crate) fn is_overdue(&self, now: Timestamp) -> bool {
        const DOWNTIME_MAX_SECS: u64 = 90 * 24 * 60 * 60;
        let deadline =
            self.due.filter(|_| !self.past.is_rewound).map(|due| due.after_secs(self.deadline_secs));
        deadline.is_some_and(|at| now > at && now.secs_since(at) < DOWNTIME_MAX_SECS)
    }

    /// Returns whether the schedule has fired, at `from` or later, for the occurrence that precedes `next`.
    fn has_fired(&self, from: Timestamp, next: Option<Timestamp>) -> bool {
        self.past.fired.iter().any(|at| *at >= from && self.when.next_after(*at) == next)
    }

    /// Rewinds a due time that was computed by a clock ahead of `now`. Returns whether the schedule has changed.
    pub(crate) fn rewind(&mut self, now: Timestamp) -> bool {
        if self.past.has_implicit_start
            && let Some(due) = self.due
            && let Some(when) = self.when.restarted(due, now)
        {
            self.when = when;
            let has_fired = !std::mem::take(&mut self.past.fired).is_empty();
            self.due = if has_fired { self.when.next_after(now) } else { Some(now) };
            return true;
        }
        let next = std::iter::successors(self.when.next_after(now), |at| self.when.next_after(*at))
            .take_while(|at| self.due.is_none_or(|due| *at < due))
            .find(|at| !self.has_fired(*at, self.when.next_after(*at)));
        self.due = next.or(self.due);
        self.past.is_rewound |= next.is_some();
        next.is_some()
    }

    /// Runs due after the returned time are still within the deadline.
    fn earliest(&self, now: Timestamp) -> Timestamp {
        Timestamp(now.0.saturating_sub(self.deadline_secs.saturating_mul(1000)).saturating_sub(1))
    }
}

/// A job with its history and dependency state.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct JobRecord {
    pub(crate) job: Job,
    #[serde(default)]
    pub(crate) history: History,
    /// The parents that have succeeded since the job's last run.
    #[serde(default)]
    pub(crate) ready_parents: BTreeSet<String>,
}

/// The outcomes of a job's runs.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct History {
    pub(crate) successes: OutcomeHistory,
    pub(crate) failures: OutcomeHistory,
    /// The latest failure, until a run succeeds or the job is redefined.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) open_failure: Option<Failure>,
    /// The first scheduled run that was skipped since a run last finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) skipped: Option<SkippedRun>,
}

/// The history of a job's runs with one outcome: success or failure.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct OutcomeHistory {
    pub(crate) count: u64,
    pub(crate) last_at: Option<Timestamp>,
    /// The most recent runs, newest first.
    pub(crate) runs: VecDeque<FinishedRun>,
}

/// A finished run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FinishedRun {
    pub(crate) id: String,
    /// Numbers the job's runs from 1 in the order in which they finished. 0 if an older release stored the run.
    #[serde(default)]
    pub(crate) sequence: u64,
    pub(crate) created_at: Timestamp,
    /// When the run's last task started running.
    pub(crate) started_at: Option<Timestamp>,
    pub(crate) finished_at: Timestamp,
    pub(crate) tasks: Vec<String>,
    /// The reason for the outcome, usually from the terminal status update.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) message: String,
}

impl History {
    /// Returns the history of the outcome that a run has at `now`. Clients find the latest outcome by comparing the two
    /// `last_at`, so a time that a wrong clock left in the future is moved before `now`.
    pub(crate) fn for_outcome(&mut self, has_succeeded: bool, now: Timestamp) -> &mut OutcomeHistory {
        let History { successes, failures, .. } = self;
        let (own, other) = if has_succeeded { (successes, failures) } else { (failures, successes) };
        if other.last_at > Some(now) {
            other.last_at = Some(Timestamp(now.0.saturating_sub(1)));
        }
        own
    }
}

impl OutcomeHistory {
    pub(crate) fn add(&mut self, run: FinishedRun) {
        self.note(run.finished_at);
        self.runs.push_front(run);
        self.runs.truncate(HISTORY);
    }

    pub(crate) fn note(&mut self, at: Timestamp) {
        self.count += 1;
        self.last_at = Some(at);
    }
}

/// Per-run overrides of a job's definition.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Overrides {
    pub(crate) env: Env,
    /// Replaces the job's constraints.
    pub(crate) constraints: Option<Vec<Constraint>>,
    /// Extra arguments, appended to the job's command.
    pub(crate) arguments: Vec<String>,
}
