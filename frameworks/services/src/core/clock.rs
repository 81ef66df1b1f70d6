//! Keeps timeouts and backoff independent of the wall clock that they are stored in.
//!
//! The times of past events are left alone, because the new clock may be the wrong one.

use mesos_api::clock::{ClockStep, resume_timeout};

use super::instance::Trial;
use super::tasks::LAUNCH_TIMEOUT;
use super::{Life, Services, Timestamp};
use crate::spec::Unreachable;

/// An unreachable timeout that is overdue by fewer seconds than this has expired during the failover.
const FAILOVER_SECS: u64 = 60;

impl Services {
    /// Moves every running timeout along with the clock.
    pub(crate) fn clock_stepped(&mut self, step: ClockStep) {
        self.wakeups.clock_stepped(step);
        for managed in self.all.values_mut() {
            for delay in [&mut managed.delay, &mut managed.restore_delay] {
                if delay.length > 0 {
                    step.apply(&mut delay.until);
                } else {
                    delay.until = Timestamp::default();
                }
            }
            managed.status.rollout.clock_stepped(step);
            managed.queue.since.iter_mut().for_each(|since| step.apply(since));
            for instance in managed.instances.values_mut() {
                if let Some(time) = instance.life.time_mut() {
                    step.apply(time);
                }
                if let Trial::Running { since } = &mut instance.trial {
                    step.apply(since);
                }
                if instance.is_launching() {
                    step.apply(&mut instance.staged_at);
                }
                if let Some(task) = &mut instance.task {
                    task.grace_since = task.grace_since.or(task.started_at);
                    task.grace_since.iter_mut().for_each(|since| step.apply(since));
                }
            }
        }
        self.pulls.values_mut().for_each(|it| step.apply(&mut it.since));
        self.unreserved_since.clear();
        self.releases.clock_stepped(step);
    }

    /// Restarts the timeouts that an earlier scheduler stored, where they do not fit this scheduler's clock.
    pub(crate) fn adopt_stored_times(&mut self, now: Timestamp) {
        for managed in self.all.values_mut() {
            let (inactive, expunge) = match managed.target_spec().on_unreachable() {
                Unreachable::Replace { after_seconds, forget_after_seconds } => {
                    (after_seconds, forget_after_seconds)
                }
                _ => (u64::MAX, u64::MAX),
            };
            // The routers may not have learned of a withdrawal yet.
            let latest_stop_time = managed.latest_stop_time(now);
            for instance in managed.instances.values_mut() {
                if instance.is_launching() {
                    resume_timeout(&mut instance.staged_at, LAUNCH_TIMEOUT, now);
                }
                match &mut instance.life {
                    Life::Withdrawn { kill_at } => *kill_at = latest_stop_time,
                    Life::Killing { since } => *since = now.min(*since),
                    Life::Unreachable { since } => {
                        resume_timeout(since, inactive.saturating_add(FAILOVER_SECS), now)
                    }
                    Life::Replaced { unreachable_since: since } => {
                        resume_timeout(since, expunge.saturating_add(FAILOVER_SECS), now);
                        // The instance has been replaced, so it stays inactive.
                        since.0 = since.0.min(now.0.saturating_sub(inactive.saturating_mul(1000)));
                    }
                    Life::Active | Life::Waiting => {}
                }
                if let Some(task) = &mut instance.task {
                    task.grace_since = task.started_at.map(|at| at.min(now));
                }
            }
        }
        self.releases.adopt_stored_times(now);
    }
}
