//! Apps that run on a schedule, such as the jobs of a Compose file. `mesos jobs` lists and starts them too.

use mesos_services::responses::{AppRow, ScheduleStatus};

use super::{Services, list};
use crate::client::Client;
use crate::error::CommandError;
use crate::output::{now, span};

/// `@daily, next run in 3h`
pub(super) fn describe(status: &ScheduleStatus) -> String {
    match status.next_run_at {
        Some(at) => format!("{}, next run in {}", status.cron, span((at.0 as f64 / 1000.0 - now()).max(0.0))),
        None => format!("{}, no next run", status.cron),
    }
}

/// Returns the apps that have a schedule.
pub(crate) fn apps(client: &Client) -> anyhow::Result<Vec<AppRow>> {
    match list::rows(&Services::of(client), "") {
        Ok(rows) => Ok(rows.into_iter().filter(|it| it.schedule.is_some()).collect()),
        // The masters may run without --services.
        Err(error) if matches!(error.downcast_ref(), Some(CommandError::NotFound(_))) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}
