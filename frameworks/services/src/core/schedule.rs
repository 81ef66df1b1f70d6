//! Scheduled services, which want instances only during a run. A run ends when `restart` has no instance left to replace.
//!
//! Runs and revisions are independent. A revision changes the spec of later launches: it neither stops, skips nor
//! awaits a run, and no run can fail it. Only a suspension or the removal of the schedule stops a run.

use super::timetable::Timetable;
use super::{ManagedService, Services, Timestamp};
use crate::spec::{PathId, Schedule};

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
        self.update_timetable(|timetable, schedule| timetable.change(schedule, now));
    }

    fn update_timetable(&mut self, update: impl FnOnce(&mut Timetable, &Schedule)) {
        let target = self.target_spec().clone();
        match target.mode.schedule() {
            Some(schedule) if !self.is_being_deleted => {
                let timetable = self.status.schedule.get_or_insert_default();
                update(timetable, schedule);
                if target.instances == 0 {
                    timetable.suspend();
                }
            }
            _ => self.status.schedule = None,
        }
    }

    /// Records the result of the latest run, unless it is recorded. A run that is still active counts as failed.
    pub(super) fn finish_run(&mut self, now: Timestamp) -> bool {
        let has_failed = self.has_given_up() || self.has_active_run();
        self.status.schedule.as_mut().is_some_and(|timetable| timetable.end_run(has_failed, now))
    }

    /// Brings the timetable up to `now`.
    fn advance_timetable(&mut self, now: Timestamp) -> Advance {
        let Some(timetable) = &self.status.schedule else { return Advance::Unchanged };
        let is_due = timetable.due_at(now).is_some();
        let schedule = self.target_spec().mode.schedule();
        let needs_plan =
            is_due || schedule.is_some_and(|schedule| timetable.follows_step_back(schedule, now));
        if needs_plan {
            self.update_timetable(|timetable, schedule| timetable.plan(schedule, now));
        }
        let has_ended_run = !self.has_active_run() && self.finish_run(now);
        if !is_due {
            return if needs_plan || has_ended_run { Advance::Changed } else { Advance::Unchanged };
        }
        if self.has_active_run()
            && let Some(timetable) = &mut self.status.schedule
        {
            timetable.skip_run();
        }
        Advance::Due
    }
}

/// What the passing of time has done to a timetable.
#[derive(PartialEq)]
enum Advance {
    Unchanged,
    Changed,
    /// It has changed, and a run is due.
    Due,
}

impl Services {
    /// Starts the runs that are due. All times that passed during an outage result in one run.
    pub(super) fn run_schedules(&mut self, now: Timestamp) {
        let mut due = Vec::new();
        for (id, managed) in &mut self.all {
            let advance = managed.advance_timetable(now);
            if advance != Advance::Unchanged {
                self.dirty.services.insert(id.clone());
            }
            if advance == Advance::Due {
                due.push(id.clone());
            }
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
        if let Some(timetable) = &mut managed.status.schedule {
            timetable.begin_run();
        }
        managed.status.wanted = managed.target_spec().instances;
        managed.crashes = None;
        managed.begin_lifecycle(true);
        self.dirty.services.insert(id.clone());
        self.drive(id, now);
        Ok(())
    }
}
