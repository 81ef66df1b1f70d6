//! Where and when the instances of a service run.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::is_default;
use crate::recurrence::{Recurrence, ScheduleError};

/// When and where the instances of a service run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// All the time.
    #[default]
    Replicated,
    /// All the time, one on each agent that meets the constraints.
    Global,
    /// To completion, once for each template, as a migration does. A revision is good only after that.
    Once,
    /// Like `once`, on each agent that meets the constraints.
    GlobalOnce,
    /// To completion, at these times.
    Scheduled(Schedule),
}

impl Mode {
    /// Returns whether each agent gets one instance.
    pub fn is_global(&self) -> bool {
        matches!(self, Mode::Global | Mode::GlobalOnce)
    }

    /// Returns whether it runs to completion once for each template.
    pub fn is_once(&self) -> bool {
        matches!(self, Mode::Once | Mode::GlobalOnce)
    }

    /// Returns whether its instances are kept running.
    pub fn is_continuous(&self) -> bool {
        matches!(self, Mode::Replicated | Mode::Global)
    }

    /// Returns `None` in the other modes.
    pub fn schedule(&self) -> Option<&Schedule> {
        if let Mode::Scheduled(schedule) = self { Some(schedule) } else { None }
    }
}

/// When a service runs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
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

/// Formats as `@daily`, or as `@daily in Asia/Tokyo`.
impl std::fmt::Display for Schedule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.cron)?;
        self.time_zone.iter().try_for_each(|zone| write!(f, " in {zone}"))
    }
}

/// When and how soon an instance whose program has exited is started again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RestartPolicy {
    /// A service that runs to completion needs `no` or `on-failure`.
    pub condition: Restart,
    /// The maximum number of restarts per instance with `on-failure`. The instances share the total.
    #[serde(skip_serializing_if = "is_default")]
    pub max_restarts: Option<u32>,
    /// The delay of launches after failures.
    #[serde(skip_serializing_if = "is_default")]
    pub backoff: Backoff,
}

/// After which exits an instance is started again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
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

/// An exponential backoff.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Backoff {
    /// The delay after the first failure.
    pub initial_seconds: u64,
    /// Each further failure multiplies the delay by this. At least 1.
    pub factor: f64,
    /// The longest delay.
    pub max_seconds: u64,
}

impl Default for Backoff {
    fn default() -> Backoff {
        Backoff { initial_seconds: 1, factor: 1.15, max_seconds: 300 }
    }
}

/// The state of a dependency that lets its dependents start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// Its instances run.
    Started,
    /// Its instances are ready.
    Healthy,
    /// Its instances have exited with status 0.
    Completed,
    /// Every service at or below this ID is ready. There need not be any.
    HealthyIfPresent,
}

/// What happens to an instance on an unreachable agent.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Unreachable {
    /// Nothing, until the agent returns or is marked gone.
    Wait,
    /// It is replaced.
    Replace {
        /// A replacement starts after this long.
        after_seconds: u64,
        /// The instance is forgotten after this long, and killed if it returns. At least `after_seconds`.
        forget_after_seconds: u64,
    },
}

/// Which instances stop first, among those that are equally healthy and equally spread.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the names say it all")]
pub enum ScaleDown {
    #[default]
    YoungestFirst,
    OldestFirst,
}
