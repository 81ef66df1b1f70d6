//! The body of `GET /v2/rollouts/{id}`: how far an app is from its definition. Not part of Marathon's API.

use std::fmt;

use mesos_api::Timestamp;
use serde::{Deserialize, Serialize};

/// The progress of the latest change to an app.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RolloutStatus {
    /// What the rollout waits for.
    pub state: RolloutState,
    /// The latest version.
    pub version: Timestamp,
    /// The number of instances that should be up to date. Before promotion, the number of canaries.
    pub wanted: usize,
    /// The number of up-to-date instances that run and pass their health checks.
    pub healthy: usize,
    /// The number of up-to-date instances that have been ready for the minimum time.
    pub stable: usize,
    /// The number of outdated instances whose tasks have not terminated.
    pub outdated: usize,
    /// Whether the service needs no more launches or kills.
    pub is_settled: bool,
    /// Whether the instances have health checks.
    pub is_checked: bool,
    /// The latest crash or failing check of an up-to-date instance, until the service recovers.
    pub fault: Option<Fault>,
    /// Whether `fault` is a crash. A failing check is normal while an instance starts.
    pub has_crashed: bool,
    /// Why the latest change failed.
    pub failure: Option<Failure>,
    /// The retained versions that were healthy, oldest first.
    pub healthy_versions: Vec<Timestamp>,
    /// The version that a rollback should restore.
    pub rollback_version: Option<Timestamp>,
    /// The paths that the images of the instances declare as a `VOLUME`, and at which the service mounts nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ephemeral_volumes: Vec<String>,
}

/// What a rollout waits for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RolloutState {
    /// No deployment affects the service.
    #[default]
    Idle,
    /// The deployment has not reached the service yet.
    Pending,
    /// Instances start and stop.
    Deploying,
    /// The canaries are not stable yet.
    StartingCanaries,
    /// The canaries are stable.
    AwaitingPromotion,
    /// The upgrade failed, and replaces no more instances unless it is promoted.
    Paused,
    /// The upgrade was cancelled without a rollback.
    Cancelled,
    /// The upgrade failed, and the last healthy version is being restored.
    RollingBack,
}

/// A task that crashed or fails a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Fault {
    /// Mesos task ID.
    pub task_id: String,
    /// Hostname of the agent.
    pub host: String,
    /// The message of the status update, or the result of the check.
    pub message: String,
}

/// A failed change. The scheduler stores it until the next change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Failure {
    /// The version that failed.
    pub version: Timestamp,
    /// Why the scheduler gave up.
    pub reason: FailureReason,
    /// The task whose output is most likely to explain the failure.
    pub fault: Option<Fault>,
    /// What the scheduler did about it.
    pub outcome: FailureOutcome,
}

/// Why a change failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureReason {
    /// New instances crashed repeatedly.
    CrashLoop,
    /// A new instance exited, and its restart policy allows no further restart.
    Exited,
    /// No further instance became stable within the deadline.
    Deadline,
    /// Like `Deadline`, while an instance was waiting for an offer.
    Unplaced,
    /// A service in an earlier step of the deployment failed.
    EarlierStep,
}

/// The scheduler's response to a failed change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureOutcome {
    /// The last healthy version is the definition again.
    RolledBack,
    /// The last healthy version was restored, and failed too.
    RollbackFailed,
    /// The last healthy version is no longer a valid change, as after a volume was added. The upgrade is paused.
    RollbackRefused,
    /// The policy asks for a pause.
    Paused,
    /// The policy asks to continue, or there is no healthy version to return to.
    Retrying,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = match self.reason {
            FailureReason::CrashLoop => "its instances keep failing",
            FailureReason::Exited => "an instance exited",
            FailureReason::Deadline => "an instance did not become healthy before the deadline",
            FailureReason::Unplaced => "no agent had room for an instance before the deadline",
            FailureReason::EarlierStep => return f.write_str("not changed, because an earlier step failed"),
        };
        let outcome = match self.outcome {
            FailureOutcome::RolledBack => "rolled back to the last healthy version",
            FailureOutcome::RollbackFailed => "the rollback to the last healthy version failed too",
            FailureOutcome::RollbackRefused => "paused, because the last healthy version cannot be restored",
            FailureOutcome::Paused => "the upgrade is paused",
            FailureOutcome::Retrying if self.reason == FailureReason::Exited => {
                "its restart policy leaves it stopped"
            }
            FailureOutcome::Retrying => "the scheduler keeps trying",
        };
        write!(f, "{reason}; {outcome}")
    }
}

/// Returns the ID of the deployment that takes over when `deployment` is rolled back automatically. Idempotent.
pub fn rollback_id(deployment: &str) -> String {
    format!("{}-rollback", deployment.trim_end_matches("-rollback"))
}
