//! Response bodies of Marathon's API.
//!
//! Field names follow Marathon's REST API. Unless noted otherwise, timestamps and versions are RFC 3339 strings in UTC with
//! milliseconds, so they sort chronologically. The scheduler converts these types to [`Value`] first, which sorts the keys.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::App;

/// The runtime state of an app. In `GET /v2/apps`, these fields share one JSON object with the [`App`] definition.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AppStatus {
    /// Number of launched tasks that are not running yet.
    pub tasks_staged: usize,
    /// Number of running tasks.
    pub tasks_running: usize,
    /// Number of running tasks that pass their health checks.
    pub tasks_healthy: usize,
    /// Number of running tasks that fail a health check.
    pub tasks_unhealthy: usize,
    /// Unfinished deployments that affect the app.
    pub deployments: Vec<DeploymentRef>,
    /// One task per instance. Present for a single app, or with `embed=apps.tasks`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tasks: Option<Vec<Task>>,
    /// The most recent failure. Present for a single app, or with `embed=apps.lastTaskFailure`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_task_failure: Option<TaskFailure>,
}

/// The task of one app instance.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Task {
    /// Mesos task ID.
    pub id: String,
    /// App ID.
    pub app_id: String,
    /// Hostname of the agent.
    pub host: String,
    /// Agent ID.
    pub slave_id: String,
    /// Region of the agent's fault domain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Zone of the agent's fault domain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Role that the resources are allocated to.
    pub role: String,
    /// Mesos task state, such as `TASK_RUNNING`.
    pub state: String,
    /// Allocated host ports.
    pub ports: Vec<u16>,
    /// App version that the task was launched with. Absent while only the instance's volumes exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Launch time. Absent while only the instance's volumes exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub staged_at: Option<String>,
    /// When the task began to run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<String>,
    /// One entry per health check that has a result.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub health_check_results: Vec<HealthCheckResult>,
    /// Marathon's remaining fields: `servicePorts`, `ipAddresses`, `checkResult` and `localVolumes`.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// The state of one health check of a task.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HealthCheckResult {
    /// ID of the checked instance.
    pub instance_id: String,
    /// Whether the latest check succeeded.
    pub alive: bool,
    /// Marathon's remaining fields: the failure count, and the times of successes and failures.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// A failed task.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct TaskFailure {
    /// Hostname of the agent.
    pub host: String,
    /// Mesos task state, such as `TASK_FAILED`.
    pub state: String,
    /// Message of the status update. May be empty.
    pub message: String,
    /// When the task failed.
    pub timestamp: String,
    /// Marathon's remaining fields: `appId`, `taskId`, `slaveId` and `version`.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// The body of `GET /v2/apps/{id}/versions`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Versions {
    /// The stored versions, newest first.
    pub versions: Vec<String>,
}

/// A reference to a [`Deployment`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DeploymentRef {
    /// Deployment ID.
    pub id: String,
}

/// The response to a request that changes or deletes apps.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeploymentStarted {
    /// The change is complete when this ID is no longer in `GET /v2/deployments`.
    pub deployment_id: String,
    /// The version that the change creates.
    pub version: String,
}

/// An element of `GET /v2/deployments`: an unfinished change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Deployment {
    /// Deployment ID.
    pub id: String,
    /// Sorted IDs of the apps in any step.
    pub affected_apps: Vec<String>,
    /// The actions of the step in progress.
    pub current_actions: Vec<DeploymentAction>,
    /// Marathon's remaining fields: `version`, `affectedPods`, `steps`, `currentStep` and `totalSteps`.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// An action on one app.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeploymentAction {
    /// `Start`, `Stop`, `Scale` or `Restart`, followed by `Application`.
    pub action: String,
    /// App ID.
    pub app: String,
    /// An array with the latest readiness check response of each instance.
    pub readiness_check_results: Value,
}

/// The body of `GET /v2/queue`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Queue {
    /// One item per app that has instances to launch.
    pub queue: Vec<QueueItem>,
}

/// An app with instances that wait to be launched.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueItem {
    /// The definition.
    pub app: App,
    /// Number of instances to launch.
    pub count: usize,
    /// Backoff after failures.
    pub delay: LaunchDelay,
    /// When the wait began. Serialized as `null` if unknown.
    pub since: Option<String>,
    /// The latest declined offer of each agent. Present with `embed=lastUnusedOffers`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_unused_offers: Option<Vec<UnusedOffer>>,
    /// Marathon's remaining fields: `role` and `processedOffersSummary`.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// The remaining backoff before the next launch.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LaunchDelay {
    /// Rounded up.
    pub time_left_seconds: u64,
    /// Whether the backoff has expired.
    pub overdue: bool,
}

/// An offer that did not fit.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct UnusedOffer {
    /// The offer.
    pub offer: Offer,
    /// Marathon's names for the mismatch, such as `InsufficientCpus`.
    pub reason: Vec<String>,
    /// When the offer was declined.
    pub timestamp: String,
}

/// An offer in Marathon's format.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Offer {
    /// The offered resources.
    pub resources: Vec<OfferResource>,
    /// Marathon's remaining fields: `id`, `hostname`, `agentId` and `attributes`.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// One resource of an [`Offer`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct OfferResource {
    /// For example `cpus`.
    pub name: String,
    /// The reservation role, or `*` if unreserved.
    pub role: String,
    /// The amount of a scalar resource. Memory and disk are in megabytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scalar: Option<f64>,
    /// Marathon's remaining fields: `ranges` or `set`.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// The parts of `GET /v2/info` that the CLI reads.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Info {
    /// `null` until the scheduler has subscribed.
    #[serde(rename = "frameworkId")]
    pub framework_id: Option<String>,
    /// The scheduler's settings.
    pub marathon_config: SchedulerConfig,
    /// Marathon's remaining fields: `name`, `version`, `leader` and further settings.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// The scheduler's settings, under Marathon's names.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct SchedulerConfig {
    /// Default role of apps.
    pub mesos_role: String,
    /// The `user` that new definitions get if they name none. Not in Marathon.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_user: Option<String>,
    /// Marathon's remaining fields: timeouts, port ranges and addresses.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// Returns the fields of a JSON object, for the `other` field of a response.
pub fn fields(object: Value) -> Map<String, Value> {
    match object {
        Value::Object(fields) => fields,
        _ => Map::new(),
    }
}
