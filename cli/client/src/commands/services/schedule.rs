//! Services that run on a schedule.

use mesos_services_api::responses::ScheduleStatus;
use mesos_services_api::spec::Schedule;

use crate::output::{now, seconds, span};

/// `@daily in Asia/Tokyo, next run in 3h`
pub(super) fn describe(status: &ScheduleStatus) -> String {
    let schedule = Schedule { cron: status.cron.clone(), time_zone: status.time_zone.clone() };
    match status.next_run_at {
        Some(at) => format!("{schedule}, next run in {}", span(seconds(at) - now())),
        None => format!("{schedule}, no next run"),
    }
}
