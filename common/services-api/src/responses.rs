//! The rows of the list of services, and the parts that they share with the status of a stack. Times are RFC 3339 strings in UTC.

use std::collections::BTreeSet;

use mesos_api::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An element of `GET /v2/addresses`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceAddresses {
    /// The ID of the service.
    pub id: String,
    /// The ports that answer on every agent.
    pub ports: Vec<mesos_discovery::PublishedPort>,
    /// The names and the virtual IP within a stack.
    pub stack: Option<mesos_discovery::StackMember>,
    /// Whether an agent has yet to apply the latest change.
    pub is_pending: bool,
    /// Where and why an address does not work. For display.
    pub failure: Option<String>,
}

/// The body of `GET /v1/services/{id}`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceDetail {
    /// As in the list of services.
    pub service: ServiceRow,
    /// Also those that are stopped and keep their volumes.
    pub instances: Vec<InstanceRow>,
    /// Stays after the service has recovered.
    pub last_failure: Option<LastFailure>,
    /// The last few crashes, oldest first. They outlive a failover.
    #[serde(default)]
    pub crashes: Vec<LastFailure>,
    /// When the backoff after a failure ends.
    pub next_launch_at: Option<Timestamp>,
}

/// One copy of a service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct InstanceRow {
    /// As in a merged log, such as `web-1f3c9a.2`.
    pub name: String,
    /// The ID of its latest task.
    pub task_id: String,
    /// That task's state, such as `running`; or `unhealthy`, `disconnected` or `unknown`.
    pub state: String,
    /// The hostname of its machine.
    pub host: String,
    /// The ID of that machine's agent.
    pub agent_id: String,
    /// Its ports on that machine.
    pub ports: Vec<u16>,
    /// When it started. `None` if it is stopped.
    pub since: Option<Timestamp>,
    /// Whether it has the spec that the service converges to.
    pub is_current: bool,
}

/// The failure of an instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LastFailure {
    /// When it failed.
    pub at: Timestamp,
    /// The ID of its task.
    pub task_id: String,
    /// The hostname of its machine.
    pub host: String,
    /// Such as its exit status.
    pub message: String,
}

/// A row of `GET /v1/services`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceRow {
    /// Such as `/shop/web`.
    pub id: String,
    /// The ID of its stack.
    pub stack: String,
    /// `unknown`, `canary`, `failed`, `blocked`, `scheduled`, `finished`, `crashing`, `waiting`, `deploying`, `stopped`, `disconnected`,
    /// `unreachable`, `starting`, `unhealthy` or `running`.
    pub state: String,
    /// The progress of one instance that waits for its image, such as `pulling nginx:1: 12.0 of 72.3 MB, 1 of 7 layers`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_progress: Option<String>,
    /// The number of instances that the spec asks for.
    pub instances: usize,
    /// Number of running instances, without those on `disconnected_agents`.
    pub running: usize,
    /// Number of healthy instances. Absent if the service has no health checks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthy: Option<usize>,
    /// IDs of the instances' agents that the master has no contact with.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub disconnected_agents: BTreeSet<String>,
    /// Whether a restore awaits review. The instances are then from the backup, and none is known to run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
    /// CPUs per instance.
    pub cpus: f64,
    /// Megabytes of memory per instance.
    pub mem: f64,
    /// Its image or command.
    pub runs: String,
    /// In the state `blocked`, the ID of the failed service of its stack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_by: Option<String>,
    /// The names of the secrets that it uses.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub secrets: BTreeSet<String>,
    /// The paths of the named volumes that it mounts, such as `/shop/data`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub volumes: BTreeSet<String>,
    /// Whether it is a one-off service.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub runs_once: bool,
    /// Time of the latest version, in Unix seconds.
    pub since: f64,
    /// Set if the service runs on a schedule. Between runs, its state is `scheduled` or `failed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<ScheduleStatus>,
}

/// The runs of a service that has a schedule. It is also stored with the service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ScheduleStatus {
    /// The cron expression.
    pub cron: String,
    /// Its IANA time zone. The default is UTC.
    pub time_zone: Option<String>,
    /// `None` while the service is suspended.
    pub next_run_at: Option<Timestamp>,
    /// When `next_run_at` was computed.
    pub planned_at: Timestamp,
    /// Whether a run has started and not ended.
    pub is_active: bool,
    /// The [`Run::task_id`] of the active run, so far.
    pub task_id: Option<String>,
    /// The last runs that have ended, oldest first.
    pub runs: Vec<Run>,
    /// The number of runs whose instances all exited with status 0.
    pub n_successes: u64,
    /// The number of failed runs.
    pub n_failures: u64,
    /// The number of runs that were due during the active run, and were skipped.
    pub n_skipped: u64,
}

/// A run of a scheduled service that has ended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Run {
    /// When its end was recorded.
    pub ended_at: Timestamp,
    /// Whether an instance failed for good, or the run was stopped.
    pub has_failed: bool,
    /// The task that failed last, or else the one that exited last.
    pub task_id: Option<String>,
}
