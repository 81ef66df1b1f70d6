//! How the instances of a service are replaced.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::is_default;

/// How the instances of a service are replaced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UpdatePolicy {
    /// By default a new instance starts first, unless it would share data with the instance that it replaces.
    #[serde(skip_serializing_if = "is_default")]
    pub capacity: Option<Capacity>,
    /// The stacks API fills in the default. A service from another API may have none until its template changes; its upgrades
    /// then go as fast as `capacity` allows, and never fail.
    #[serde(skip_serializing_if = "is_default")]
    pub rollout: Option<RolloutPolicy>,
}

/// The bounds on the number of instances during an upgrade, as fractions of `instances` from 0 to 1.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Capacity {
    /// How many must stay healthy.
    pub min_available: f64,
    /// How many more may run.
    pub max_surge: f64,
}

impl Capacity {
    /// Starts a replacement before its instance stops.
    pub const START_FIRST: Capacity = Capacity { min_available: 1.0, max_surge: 1.0 };
    /// Stops an instance before its replacement starts.
    pub const STOP_FIRST: Capacity = Capacity { min_available: 0.0, max_surge: 0.0 };
    /// The default with volumes, which can be reused only after their instance has stopped, and with `at_most_once`.
    pub(crate) const WITH_VOLUMES: Capacity = Capacity { min_available: 0.5, max_surge: 0.0 };
}

/// The pace of an upgrade, and when it has failed.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RolloutPolicy {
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

impl RolloutPolicy {
    /// The longest duration in a policy: one day.
    pub const SECONDS_MAX: f64 = 86_400.0;
}

impl Default for RolloutPolicy {
    fn default() -> RolloutPolicy {
        RolloutPolicy {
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
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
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
