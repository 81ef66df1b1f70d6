//! Makes schedules follow the wall clock when it changes, and keeps timeouts and backoff independent of it.

use mesos_api::Timestamp;
use mesos_api::clock::{ClockStep, resume_timeout};

use super::Jobs;
use super::run::RETRY_BACKOFF;

impl Jobs {
    /// Moves every running timeout along with the clock. For schedules, a step forward is like downtime.
    pub(crate) fn clock_stepped(&mut self, step: ClockStep, now: Timestamp) {
        for run in self.runs.values_mut() {
            step.apply(&mut run.waits_since);
            step.apply(run.retries_since.get_or_insert(run.created_at));
        }
        self.rewind_schedules(now);
    }

    /// Corrects the times that an earlier scheduler stored, where they do not fit this scheduler's clock.
    pub(crate) fn adopt_stored_times(&mut self, now: Timestamp) {
        for run in self.runs.values_mut() {
            let backoff_max = RETRY_BACKOFF.after(run.n_launched).delay().as_secs();
            if !(now..=now.after_secs(backoff_max)).contains(&run.waits_since) {
                let timeout = self.jobs.get(&run.job).map_or(0, |record| record.job.max_launch_delay);
                resume_timeout(&mut run.waits_since, timeout, now);
            }
            run.relaunch_after_ms = 0;
            run.retries_since = Some(run.created_at.min(now));
        }
        self.rewind_schedules(now);
    }

    fn rewind_schedules(&mut self, now: Timestamp) {
        for (id, record) in &mut self.jobs {
            for schedule in &mut record.job.schedules {
                if schedule.rewind(now) {
                    self.dirty_jobs.insert(id.clone());
                }
            }
        }
    }
}
