//! When a scheduled service runs next, and how its runs have ended.

use serde::{Deserialize, Serialize};

use super::Timestamp;
use crate::responses::{Run, ScheduleStatus};
use crate::spec::Schedule;

/// The number of ended runs that are kept.
const RUNS_MAX: usize = 10;
/// The clocks of two masters may differ by this many seconds, and a failover repeats no run.
const SKEW_SECS: u64 = 60;
/// The clock may go back by this many seconds, and no run at a fixed time of day is repeated.
const STEP_BACK_SECS: u64 = 3600;

/// At most one run is active, and each run is counted once. Clients see the same form as is stored.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Timetable(ScheduleStatus);

impl Timetable {
    pub(crate) fn status(&self) -> &ScheduleStatus {
        &self.0
    }

    /// Returns the time of the next run if it has come.
    pub(crate) fn due_at(&self, now: Timestamp) -> Option<Timestamp> {
        self.0.next_run_at.filter(|at| *at <= now)
    }

    /// Plans the first run of `schedule` after `now`.
    pub(super) fn plan(&mut self, schedule: &Schedule, now: Timestamp) {
        self.0.cron.clone_from(&schedule.cron);
        self.0.time_zone.clone_from(&schedule.time_zone);
        self.0.next_run_at = schedule.recurrence().ok().and_then(|recurrence| recurrence.next_after(now));
        self.0.planned_at = now;
    }

    /// As [`Timetable::plan`], but a run that is already due stays due.
    pub(super) fn change(&mut self, schedule: &Schedule, now: Timestamp) {
        let due_at = self.due_at(now);
        self.plan(schedule, now);
        if self.0.next_run_at.is_some() && due_at.is_some() {
            self.0.next_run_at = due_at;
        }
    }

    /// No run is due until the next plan.
    pub(super) fn suspend(&mut self) {
        self.0.next_run_at = None;
    }

    /// Returns whether the clock has gone back so far since the last plan that the schedule must follow it.
    pub(super) fn follows_step_back(&self, schedule: &Schedule, now: Timestamp) -> bool {
        if self.0.planned_at > now.after_secs(STEP_BACK_SECS) {
            return true;
        }
        self.0.planned_at > now.after_secs(SKEW_SECS)
            && schedule.recurrence().is_ok_and(|recurrence| recurrence.keeps_interval())
    }

    pub(super) fn begin_run(&mut self) {
        self.0.is_active = true;
    }

    /// Counts a run that was due during the active one.
    pub(super) fn skip_run(&mut self) {
        self.0.n_skipped += 1;
    }

    /// Sets the task that stands for the active run.
    pub(super) fn note_task(&mut self, task_id: String) {
        self.0.task_id = Some(task_id);
    }

    /// Records the end of the active run. Returns false if there is none.
    pub(super) fn end_run(&mut self, has_failed: bool, now: Timestamp) -> bool {
        let status = &mut self.0;
        if !status.is_active {
            return false;
        }
        status.is_active = false;
        status.n_skipped = 0;
        if has_failed {
            status.n_failures += 1;
        } else {
            status.n_successes += 1;
        }
        status.runs.push(Run { ended_at: now, has_failed, task_id: status.task_id.take() });
        status.runs.drain(..status.runs.len().saturating_sub(RUNS_MAX));
        true
    }
}
