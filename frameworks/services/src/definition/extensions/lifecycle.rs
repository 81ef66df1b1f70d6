//! Where and when the instances of a service run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::recurrence::{Recurrence, ScheduleError};

/// The scheduling mode, restart policy and start conditions of an app.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Lifecycle {
    /// Runs one instance on each agent that meets the constraints.
    pub global: bool,
    /// When an instance whose program has exited is started again.
    pub restart: Restart,
    /// The maximum number of restarts per instance with [`Restart::OnFailure`]. The instances share the total.
    pub max_restarts: Option<u32>,
    /// Runs to completion once for each template, as a migration does. A revision is good only after that.
    pub once: bool,
    /// What each of the app's `dependencies` must reach before the app starts, by absolute ID.
    pub conditions: BTreeMap<String, DependencyCondition>,
    /// Starts the instances only at these times.
    pub schedule: Option<Schedule>,
}

/// When an app runs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Schedule {
    /// An expression such as `0 3 * * *` or `@daily`. See crontab(5).
    pub cron: String,
    /// An IANA time zone. The default is UTC.
    pub time_zone: Option<String>,
}

impl Schedule {
    /// Parses the schedule.
    ///
    /// # Errors
    ///
    /// The expression or the time zone is invalid, or the expression never matches.
    pub fn recurrence(&self) -> Result<Recurrence, ScheduleError> {
        Recurrence::new(&self.cron, self.time_zone.as_deref().unwrap_or("UTC"))
    }
}

/// When an instance whose program has exited is started again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Restart {
    /// After every exit.
    #[default]
    Always,
    /// Unless the exit status is 0.
    OnFailure,
    /// Never.
    No,
}

/// The state of a dependency that lets its dependents start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DependencyCondition {
    /// Its instances run.
    Started,
    /// Its instances are ready.
    #[default]
    Healthy,
    /// Its instances have exited with status 0.
    Completed,
}
