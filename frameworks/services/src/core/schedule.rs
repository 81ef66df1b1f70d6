//! Scheduled services, which want instances only during a run. A run ends when `restart` has no instance left to replace.
//!
//! Runs and revisions are independent. A revision changes the spec of later launches: it neither stops, skips nor
//! awaits a run, and no run can fail it. Only a suspension or the removal of the schedule stops a run.

use super::{ManagedService, Services, Timestamp};
use crate::responses::{Run, ScheduleStatus};
use crate::spec::PathId;

/// The number of ended runs that are kept.
const RUNS_MAX: usize = 10;

/// The clocks of two masters may differ by this many seconds, and a failover repeats no run.
const SKEW_SECS: u64 = 60;
/// The clock may go back by this many seconds, and no run at a fixed time of day is repeated.
const STEP_BACK_SECS: u64 = 3600;

/// Why a run cannot start.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum RunError {
    #[error("has no schedule")]
    NotScheduled,
    #[error("has not been deployed yet; see `mesos show`")]
    NotDeployed,
    #[error("is stopped; scale it to 1")]
    Suspended,
    #[error("has not finished its previous run")]
    Active,
}

impl ManagedService {
    /// Returns whether a run of a scheduled service has instances that have not exited.
    pub(crate) fn has_active_run(&self) -> bool {
        self.status.schedule.is_some() && self.status.wanted > 0
    }

    /// Enforces the latest version, if the active run can continue under it. Returns whether it can.
    pub(super) fn continue_run(&mut self, now: Timestamp) -> bool {
        let new = self.latest_spec();
        if !self.has_active_run() || new.instances == 0 || new.mode.schedule().is_none() {
            return false;
        }
        (self.status.target, self.status.template_id) = (self.latest(), self.latest_template_id());
        self.instances.values_mut().for_each(|instance| instance.template_id = self.status.template_id);
        self.change_schedule(now);
        true
    }

    /// Leaves a scheduled service without instances until its next run.
    pub(super) fn begin_schedule(&mut self, now: Timestamp) {
        self.change_schedule(now);
        if self.status.schedule.is_some() {
            self.status.wanted = 0;
        }
    }

    /// Follows the target version. A run that is already due stays due.
    fn change_schedule(&mut self, now: Timestamp) {
        let due = self.status.schedule.as_ref().and_then(|it| it.next_run_at).filter(|at| *at <= now);
        self.plan_next_run(now);
        self.status
            .schedule
            .iter_mut()
            .flat_map(|it| &mut it.next_run_at)
            .for_each(|at| *at = due.unwrap_or(*at));
    }

    fn plan_next_run(&mut self, now: Timestamp) {
        let (service, old) = (self.target_spec().clone(), self.status.schedule.take());
        let schedule = service.mode.schedule().filter(|_| !self.is_being_deleted);
        self.status.schedule = schedule.map(|schedule| ScheduleStatus {
            cron: schedule.cron.clone(),
            time_zone: schedule.time_zone.clone(),
            next_run_at: schedule
                .recurrence()
                .ok()
                .and_then(|it| it.next_after(now))
                .filter(|_| service.instances > 0),
            planned_at: now,
            ..old.unwrap_or_default()
        });
    }

    /// Returns whether the clock has gone back so far since `planned_at` that the schedule must follow it.
    fn follows_step_back(&self, planned_at: Timestamp, now: Timestamp) -> bool {
        let keeps_interval = || {
            let recurrence = self.target_spec().mode.schedule().and_then(|it| it.recurrence().ok());
            recurrence.is_some_and(|it| it.keeps_interval())
        };
        planned_at > now.after_secs(STEP_BACK_SECS)
            || (planned_at > now.after_secs(SKEW_SECS) && keeps_interval())
    }

    /// Records the result of the latest run, unless it is recorded. A run that is still active counts as failed.
    pub(super) fn finish_run(&mut self, now: Timestamp) -> bool {
        let has_failed = self.has_given_up() || self.has_active_run();
        let Some(status) = self.status.schedule.as_mut().filter(|it| it.is_active) else { return false };
        status.n_skipped = 0;
        *if has_failed { &mut status.n_failures } else { &mut status.n_successes } += 1;
        status.is_active = false;
        status.runs.push(Run { ended_at: now, has_failed, task_id: status.task_id.take() });
        status.runs.drain(..status.runs.len().saturating_sub(RUNS_MAX));
        true
    }
}

impl Services {
    /// Starts the runs that are due. All times that passed during an outage result in one run.
    pub(super) fn run_schedules(&mut self, now: Timestamp) {
        let mut due = Vec::new();
        for (id, managed) in &mut self.all {
            let Some(status) = &managed.status.schedule else { continue };
            let is_due = status.next_run_at.is_some_and(|at| at <= now);
            let needs_plan = is_due || managed.follows_step_back(status.planned_at, now);
            if needs_plan {
                managed.plan_next_run(now);
            }
            let is_skipped = is_due && managed.has_active_run();
            managed.status.schedule.iter_mut().for_each(|it| it.n_skipped += u64::from(is_skipped));
            if (!managed.has_active_run() && managed.finish_run(now)) || needs_plan {
                self.dirty.services.insert(id.clone());
            }
            due.extend(is_due.then(|| id.clone()));
        }
        for id in due {
            if let Err(reason) = self.start_run(&id, now) {
                tracing::warn!(service = %id, %reason, "skipping a scheduled run");
            }
        }
    }

    /// Starts a run now. Its predecessor must have ended.
    pub(crate) fn start_run(&mut self, id: &PathId, now: Timestamp) -> Result<(), RunError> {
        let is_scheduled = |it: &&mut ManagedService| {
            it.status.schedule.is_some() || it.latest_spec().mode.schedule().is_some()
        };
        let managed = self.all.get_mut(id).filter(is_scheduled).ok_or(RunError::NotScheduled)?;
        if managed.status.schedule.is_none() {
            return Err(RunError::NotDeployed);
        } else if managed.target_spec().instances == 0 {
            return Err(RunError::Suspended);
        }
        if managed.has_active_run() || !managed.instances.is_empty() {
            return Err(RunError::Active);
        }
        managed.finish_run(now);
        managed.status.schedule.iter_mut().for_each(|it| it.is_active = true);
        managed.status.wanted = managed.target_spec().instances;
        managed.crashes = None;
        managed.begin_lifecycle(true);
        self.dirty.services.insert(id.clone());
        self.drive(id, now);
        Ok(())
    }
}
