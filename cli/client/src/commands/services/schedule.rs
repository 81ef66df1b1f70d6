//! Services that run on a schedule.

use mesos_services::responses::ScheduleStatus;

use crate::output::{now, seconds, span};

/// `@daily, next run in 3h`
pub(super) fn describe(status: &ScheduleStatus) -> String {
    match status.next_run_at {
        Some(at) => format!("{}, next run in {}", status.cron, span(seconds(at) - now())),
        None => format!("{}, no next run", status.cron),
    }
}
