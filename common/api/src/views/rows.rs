//! One row type per list. Fields are serialized in declaration order.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Scalar quantities by resource name, such as `{"cpus": 4.0, "mem": 1024.0}`.
pub type Amounts<'a> = Cow<'a, BTreeMap<String, f64>>;

/// A row of `/views/agents`.
///
/// The resource fields are absent if the master has not seen the agent since the last failover.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct AgentRow<'a> {
    /// Agent ID.
    pub id: Cow<'a, str>,
    /// Hostname.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<Cow<'a, str>>,
    /// `active`, `unhealthy`, `draining`, `drained`, `deactivated`, `disconnected`, `unreachable`, `recovering` or `removed`.
    pub state: Cow<'a, str>,
    /// Why the agent is unhealthy. Absent if it is healthy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conditions: Option<Cow<'a, str>>,
    /// When the agent last registered or became unreachable, in Unix seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<f64>,
    /// Number of tasks on the agent.
    pub tasks: usize,
    /// CPUs in total.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus: Option<f64>,
    /// CPUs allocated to tasks and executors.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus_used: Option<f64>,
    /// CPUs in outstanding offers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus_offered: Option<f64>,
    /// Megabytes of memory in total.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mem: Option<f64>,
    /// Megabytes of memory allocated to tasks and executors.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mem_used: Option<f64>,
    /// Megabytes of memory in outstanding offers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mem_offered: Option<f64>,
    /// Megabytes of disk in total.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<f64>,
    /// Megabytes of disk allocated to tasks and executors.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_used: Option<f64>,
    /// Megabytes of disk in outstanding offers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_offered: Option<f64>,
    /// GPUs in total.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gpus: Option<f64>,
    /// GPUs allocated to tasks and executors.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gpus_used: Option<f64>,
    /// GPUs in outstanding offers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gpus_offered: Option<f64>,
    /// Zone of the agent's fault domain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<Cow<'a, str>>,
    /// `IP:PORT` of the agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<Cow<'a, str>>,
    /// Mesos version of the agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<Cow<'a, str>>,
    /// Attribute values in text form, by name.
    pub attributes: BTreeMap<Cow<'a, str>, Cow<'a, str>>,
}

/// A row of `/views/tasks`: an active, unreachable or recently completed task.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct TaskRow<'a> {
    /// Task ID. Unique only within its framework.
    pub id: Cow<'a, str>,
    /// Task name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Cow<'a, str>>,
    /// The service that the task belongs to, such as `/shop/web`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<Cow<'a, str>>,
    /// The task state in lower case without its prefix, such as `running`. `TASK_GONE_BY_OPERATOR` is `gone`.
    /// An active task is `disconnected` while its agent is.
    pub state: Cow<'a, str>,
    /// When the task entered this state, in Unix seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<f64>,
    /// When the task started, in Unix seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started: Option<f64>,
    /// Human-readable cause of the current state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Cow<'a, str>>,
    /// `healthy` or `unhealthy`. Absent without a health check result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<Cow<'a, str>>,
    /// Framework name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub framework: Option<Cow<'a, str>>,
    /// Framework ID.
    pub framework_id: Cow<'a, str>,
    /// Role that the task's resources are allocated to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<Cow<'a, str>>,
    /// Hostname of the agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent: Option<Cow<'a, str>>,
    /// Agent ID.
    pub agent_id: Cow<'a, str>,
    /// Executor ID. Equal to the task ID for a command task.
    pub executor_id: Cow<'a, str>,
    /// CPUs allocated to the task.
    pub cpus: f64,
    /// Megabytes of memory allocated to the task.
    pub mem: f64,
    /// Megabytes of disk allocated to the task. Absent if zero.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<f64>,
    /// GPUs allocated to the task. Absent if zero.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gpus: Option<f64>,
}

/// A row of `/views/frameworks`: a subscribed or recently completed framework.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct FrameworkRow<'a> {
    /// Framework ID.
    pub id: Cow<'a, str>,
    /// Framework name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Cow<'a, str>>,
    /// `connected`, `disconnected`, `deactivated` or `ended`.
    pub state: Cow<'a, str>,
    /// When the framework last subscribed or was removed, in Unix seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<f64>,
    /// Roles that the framework is subscribed to.
    pub roles: Vec<Cow<'a, str>>,
    /// Default Unix user of its tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<Cow<'a, str>>,
    /// Principal in its `FrameworkInfo`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<Cow<'a, str>>,
    /// Hostname of the scheduler.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<Cow<'a, str>>,
    /// Number of active and unreachable tasks.
    pub tasks: usize,
    /// CPUs allocated to its tasks and executors.
    pub cpus: f64,
    /// Megabytes of memory allocated to its tasks and executors.
    pub mem: f64,
    /// Megabytes of disk allocated to its tasks and executors.
    pub disk: f64,
    /// GPUs allocated to its tasks and executors.
    pub gpus: f64,
    /// Dominant share of the cluster, from 0 to 1.
    pub share: f64,
    /// Number of outstanding offers.
    pub offers: usize,
    /// When the framework last received an offer, in Unix seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offered: Option<f64>,
    /// URL of its web UI.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<Cow<'a, str>>,
    /// When the failover timeout of a disconnected framework expires, in Unix seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ends: Option<f64>,
}

/// A row of `/views/roles`. The quota fields are absent if the role has no quota or the caller may not view it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RoleRow<'a> {
    /// Full role path, such as `eng/ml`.
    pub name: Cow<'a, str>,
    /// DRF weight.
    pub weight: f64,
    /// Among roles with the same parent, the highest is offered resources first. A whole number.
    pub priority: f64,
    /// Dominant share of the cluster before weighting, from 0 to 1.
    pub share: f64,
    /// Number of subscribed frameworks.
    pub frameworks: usize,
    /// Resources offered or allocated to the role.
    pub held: Amounts<'a>,
    /// Resources reserved for the role.
    pub reserved: Amounts<'a>,
    /// Resources offered to the role or counted against its quota.
    pub consumed: Amounts<'a>,
    /// Quota guarantees.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guaranteed: Option<Amounts<'a>>,
    /// The unsatisfied part of the guarantees.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing: Option<Amounts<'a>>,
    /// Quota limits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits: Option<Amounts<'a>>,
}

/// A row of `/views/offers`: an outstanding offer.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct OfferRow<'a> {
    /// Offer ID.
    pub id: Cow<'a, str>,
    /// Name of the framework that holds the offer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub framework: Option<Cow<'a, str>>,
    /// Framework ID.
    pub framework_id: Cow<'a, str>,
    /// Role that the resources are allocated to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<Cow<'a, str>>,
    /// Hostname of the agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent: Option<Cow<'a, str>>,
    /// Agent ID.
    pub agent_id: Cow<'a, str>,
    /// When the offer was made, in Unix seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<f64>,
    /// CPUs in the offer.
    pub cpus: f64,
    /// Megabytes of memory in the offer.
    pub mem: f64,
    /// Megabytes of disk in the offer.
    pub disk: f64,
    /// GPUs in the offer.
    pub gpus: f64,
}

/// A row of `/views/machines`: a machine in the maintenance schedule.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct MachineRow<'a> {
    /// Hostname in the machine ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<Cow<'a, str>>,
    /// IP address in the machine ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip: Option<Cow<'a, str>>,
    /// `up`, `planned` (Mesos's `DRAINING` mode) or `down`.
    pub state: Cow<'a, str>,
    /// Start of the maintenance window, in Unix seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub begins: Option<f64>,
    /// End of the maintenance window, in Unix seconds. Absent if it is open-ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ends: Option<f64>,
}

/// A row of `/views/masters`: a member of the Raft group.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct MasterRow<'a> {
    /// `HOST:PORT` of the master.
    pub host: Cow<'a, str>,
    /// `leader`, `standby` or `joining` (not yet a voter).
    pub state: Cow<'a, str>,
    /// Number of log entries that it has not replicated yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub behind: Option<usize>,
    /// Seconds since the leader last received a message from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heard_secs_ago: Option<f64>,
}

/// A row of `/views/problems`: a condition that needs an operator. `/views/conditions` has the rows of services,
/// including conditions that are still too recent to be problems.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct ProblemRow<'a> {
    /// Position by severity; 0 is the most severe.
    pub rank: usize,
    /// Icon in the web UI: `unreachable`, `failed`, `warning`, [`PAST`](Self::PAST) or [`NOTICE`](Self::NOTICE).
    pub state: Cow<'a, str>,
    /// One-sentence description.
    pub what: Cow<'a, str>,
    /// Further facts, such as the affected hosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<Cow<'a, str>>,
    /// When the problem began, in Unix seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<f64>,
    /// 1 for a one-time event at `since`. Absent for an ongoing condition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub happened: Option<usize>,
    /// URL fragment of the related page of the web UI.
    pub link: Cow<'a, str>,
    /// Label for `link`.
    pub see: Cow<'a, str>,
    /// CLI command that shows more.
    pub command: Cow<'a, str>,
    /// A stable name for this kind of problem, such as `crashing`.
    pub kind: Cow<'a, str>,
    /// The runbook's page and anchor, relative to the documentation.
    pub runbook: Cow<'a, str>,
    /// The affected service, such as `/shop/web`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<Cow<'a, str>>,
    /// The task whose stderr may show the cause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_id: Option<Cow<'a, str>>,
    /// The framework of `task_id`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub framework_id: Option<Cow<'a, str>>,
}

impl ProblemRow<'_> {
    /// The `state` of an event that is still listed, but no longer makes the cluster unhealthy.
    pub const PAST: &'static str = "past";
    /// The `state` of something that works today, but will need an operator.
    pub const NOTICE: &'static str = "notice";

    /// Returns whether a row with this `state` makes the cluster unhealthy.
    pub fn counts(state: &str) -> bool {
        ![Self::PAST, Self::NOTICE].contains(&state)
    }
}

/// A row of `/views/events`: a state change of a task, agent or framework.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct EventRow<'a> {
    /// Sequence number, starting at 1 on each master.
    pub n: usize,
    /// When the event happened, in Unix seconds.
    pub at: f64,
    /// `task`, `agent` or `framework`. The first event of each leader has the kind `master`.
    pub kind: Cow<'a, str>,
    /// ID of the task, agent or framework.
    pub id: Cow<'a, str>,
    /// Its name or hostname, or its ID if it has neither.
    pub name: Cow<'a, str>,
    /// Its new state, as in the corresponding list.
    pub state: Cow<'a, str>,
    /// Human-readable cause of the new state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Cow<'a, str>>,
    /// The service that the task belongs to, such as `/shop/web`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<Cow<'a, str>>,
    /// Name of the task's framework.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub framework: Option<Cow<'a, str>>,
    /// The task's role, or all roles of the framework.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<Vec<Cow<'a, str>>>,
    /// Hostname of the task's agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent: Option<Cow<'a, str>>,
    /// URL fragment of the related page of the web UI.
    pub link: Cow<'a, str>,
}
