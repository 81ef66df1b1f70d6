//! How the instances of a service are replaced.

use serde::{Deserialize, Serialize};

/// The settings of a rolling upgrade. They apply together with `upgradeStrategy`.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UpdatePolicy {
    /// How long a new instance must stay ready before it replaces another instance.
    pub min_healthy_seconds: f64,
    /// The time between an instance's withdrawal and its stop signal.
    pub shutdown_delay_seconds: f64,
    /// An upgrade fails if it makes no progress for this long.
    pub deadline_seconds: f64,
    /// What happens when an upgrade fails.
    pub on_failure: FailureAction,
    /// The maximum number of instances that are replaced concurrently. 0 is no limit.
    pub parallelism: usize,
    /// The number of new instances that run beside the old instances until the upgrade is promoted.
    pub canaries: usize,
    /// Whether the upgrade is promoted once all canaries are stable.
    pub auto_promote: bool,
}

impl UpdatePolicy {
    /// The longest duration in a policy: one day.
    pub const SECONDS_MAX: f64 = 86_400.0;
}

impl Default for UpdatePolicy {
    fn default() -> UpdatePolicy {
        UpdatePolicy {
            min_healthy_seconds: 5.0,
            shutdown_delay_seconds: 1.0,
            deadline_seconds: 300.0,
            on_failure: FailureAction::Rollback,
            parallelism: 0,
            canaries: 0,
            auto_promote: false,
        }
    }
}

/// What happens when an upgrade fails.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureAction {
    /// Return to the last healthy version.
    #[default]
    Rollback,
    /// Replace no more instances.
    Pause,
    /// Keep trying.
    Continue,
}
