//! An instance: one running copy of a service.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use mesos_api::v1::{CheckStatusInfo, TaskState};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use super::Timestamp;
use crate::spec::PathId;

/// An instance and its task. It is persisted before launch, so that no task
/// is orphaned.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Instance {
    /// `shop_web.instance-<uuid>`. Stable across relaunches.
    pub(crate) id: String,
    /// The number of times the instance has been launched.
    pub(crate) launches: u32,
    pub(crate) agent_id: String,
    pub(crate) host: String,
    /// The agent's IP address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) agent_address: Option<IpAddr>,
    /// The cluster-wide address of a bridged instance in a stack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) overlay_ip: Option<Ipv4Addr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) region: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) zone: Option<String>,
    pub(crate) role: String,
    /// The spec version that the instance was launched with.
    pub(crate) version: Timestamp,
    /// See [`ManagedService::template_id`](super::ManagedService::template_id).
    pub(crate) template_id: Timestamp,
    pub(crate) staged_at: Timestamp,
    /// Orders a service's instances by launch, even if the clock was set in between.
    pub(crate) sequence: u64,
    /// The agent's values for the fields that the service's constraints refer to.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) fields: BTreeMap<String, String>,
    /// The latest launch. `None` until the instance has resources.
    pub(crate) task: Option<Task>,
    /// Persistent volumes, which outlive the instance's tasks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) volumes: Vec<LocalVolume>,
    pub(crate) phase: Phase,
    /// Whether the volumes are destroyed when the instance terminates.
    pub(crate) is_wiped: bool,
    /// Whether the agent with its volumes was marked gone. It waits until they return, or are abandoned.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_lost: bool,
    /// When a scale-down made the instance a spare. Its volumes are kept, and reused only on scale-up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) spare_since: Option<Timestamp>,
    /// Whether the instance has stayed ready for the minimum time since its launch.
    pub(crate) is_stable: bool,
    /// See `ManagedService::is_published`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unpublished: bool,
    /// Whether the instance must leave its agent, because of a drain or maintenance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_evicted: bool,
    /// When the withdrawn instance is killed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stop_at: Option<Timestamp>,
    /// Since when the instance has been ready without interruption. `None` once it is stable.
    #[serde(skip)]
    pub(crate) ready_since: Option<Timestamp>,
    /// The consecutive reports in which the master has listed the agent as absent.
    #[serde(skip)]
    pub(crate) n_absent_reports: u8,
    /// Whether the instance has passed its health checks since launch. Assumed for instances that were
    /// running before the scheduler started.
    #[serde(skip)]
    pub(crate) has_been_healthy: bool,
    /// Set after a scheduler restart, until the first health check result arrives.
    #[serde(skip)]
    pub(crate) awaits_check: bool,
    /// Whether the instance has passed its readiness check and may replace an old one.
    #[serde(skip)]
    pub(crate) is_ready: bool,
    /// The latest readiness check result.
    #[serde(skip)]
    pub(crate) readiness: Option<Value>,
}

/// The scheduler's lifecycle state of an instance. The serialized variant names are persisted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    #[default]
    Active,
    /// Being killed. Holds the time of the latest kill request.
    #[serde(rename = "Leaving")]
    Killing(Timestamp),
    /// Unreachable since the given time.
    #[serde(rename = "Away")]
    Unreachable(Timestamp),
    /// Unreachable since the given time, for long enough that a replacement is launched.
    Inactive(Timestamp),
    /// Terminated, with its volumes kept for the next launch.
    Waiting,
}

/// The state of an instance as its subscribers see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Condition {
    pub(crate) state: TaskState,
    /// Whether it has been unreachable for long enough to get a replacement.
    pub(crate) is_replaced: bool,
}

/// A persistent volume of an instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LocalVolume {
    pub(crate) container_path: String,
    pub(crate) uuid: String,
    pub(crate) persistence_id: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Task {
    /// The task's host ports.
    pub(crate) ports: Vec<u16>,
    /// Whether the task has health checks.
    pub(crate) is_checked: bool,
    /// The last reported state. After a scheduler restart it applies until reconciliation updates it.
    #[serde(serialize_with = "write_state", deserialize_with = "read_state")]
    pub(crate) state: Option<TaskState>,
    /// When the task entered this state.
    pub(crate) since: Timestamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) started_at: Option<Timestamp>,
    /// Replaces `started_at` as the start of the health checks' grace period, after a change of clocks.
    #[serde(skip)]
    pub(crate) grace_since: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) addresses: Vec<Address>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) message: String,
    /// The results of each health check, by index. A check is absent until its first result.
    #[serde(skip)]
    pub(crate) health: BTreeMap<usize, Health>,
    /// The latest result of the task's general `check`.
    #[serde(skip)]
    pub(crate) check: Option<CheckStatusInfo>,
    /// The checks whose latest result was a failure, even within a grace period. The key is the index of a health
    /// check, or `None` for the readiness check.
    #[serde(skip)]
    pub(crate) failing_checks: BTreeMap<Option<usize>, CheckFailure>,
    /// The progress of the image pull that the task waits for.
    #[serde(skip)]
    pub(crate) pull_progress: Option<String>,
}

/// A container's IP address and the name of its network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Address {
    pub(crate) network: Option<String>,
    pub(crate) ip: String,
}

fn write_state<S: Serializer>(state: &Option<TaskState>, serializer: S) -> Result<S::Ok, S::Error> {
    state.map(|state| state.as_str_name()).serialize(serializer)
}

fn read_state<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<TaskState>, D::Error> {
    let name: Option<String> = Deserialize::deserialize(deserializer)?;
    Ok(name.and_then(|name| TaskState::from_str_name(&name)))
}

/// The results of a health check.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Health {
    pub(crate) alive: bool,
    pub(crate) consecutive_failures: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) first_success: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_success: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_failure: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_failure_cause: Option<String>,
}

impl Health {
    pub(crate) fn note(&mut self, failure: Option<String>, now: Timestamp) {
        self.alive = failure.is_none();
        match failure {
            None => {
                self.consecutive_failures = 0;
                self.first_success.get_or_insert(now);
                self.last_success = Some(now);
            }
            Some(cause) => {
                self.consecutive_failures += 1;
                self.last_failure = Some(now);
                self.last_failure_cause = Some(cause);
            }
        }
    }
}

/// The latest result of a failing health or readiness check.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct CheckFailure {
    /// The check's answer, or why there was none.
    pub(crate) cause: String,
    /// Whether the task answered. A task that is still starting does not. Every result from an agent counts
    /// as an answer, because the agent has already waited for the delay.
    pub(crate) is_answer: bool,
}

impl Task {
    pub(crate) fn new(ports: Vec<u16>, is_checked: bool, now: Timestamp) -> Task {
        Task {
            ports,
            is_checked,
            state: None,
            since: now,
            grace_since: None,
            started_at: None,
            addresses: Vec::new(),
            message: String::new(),
            health: BTreeMap::new(),
            check: None,
            failing_checks: BTreeMap::new(),
            pull_progress: None,
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.state == Some(TaskState::TaskRunning)
    }

    pub(crate) fn has_terminated(&self) -> bool {
        self.state.is_some_and(has_terminated)
    }

    /// Returns whether all health checks pass, or `None` before the first result.
    pub(crate) fn is_alive(&self) -> Option<bool> {
        (!self.health.is_empty()).then(|| self.health.values().all(|it| it.alive))
    }
}

/// Returns whether `state` is final. TASK_LOST and TASK_UNKNOWN count as final here.
pub(crate) fn has_terminated(state: TaskState) -> bool {
    state.is_terminal() || matches!(state, TaskState::TaskLost | TaskState::TaskUnknown)
}

impl Instance {
    /// The address of the agent. The master has verified its IP address, whereas its hostname is only its own claim.
    pub(crate) fn machine(&self) -> String {
        self.agent_address.map_or_else(|| self.host.clone(), |it| it.to_string())
    }

    pub(crate) fn task_id(&self) -> String {
        format!("{}._app.{}", self.id, self.launches)
    }

    /// Returns the task with this ID, or `None` if the ID is from an earlier launch.
    pub(crate) fn task_mut(&mut self, task_id: &str) -> Option<&mut Task> {
        let is_current = self.task_id() == task_id;
        self.task.as_mut().filter(|_| is_current)
    }

    pub(crate) fn is_running(&self) -> bool {
        self.is_active() && self.task.as_ref().is_some_and(Task::is_running)
    }

    /// Returns whether the instance is launched, reachable, and has not been sent a kill.
    pub(crate) fn is_active(&self) -> bool {
        self.phase == Phase::Active
    }

    /// Returns whether the instance gets no new traffic, and runs only until its shutdown delay expires.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.is_active() && self.stop_at.is_some()
    }

    /// Returns whether the instance has been sent a kill, or is withdrawn and about to be killed.
    pub(crate) fn is_being_killed(&self) -> bool {
        matches!(self.phase, Phase::Killing(_)) || self.is_withdrawn()
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.phase == Phase::Waiting
    }

    /// Returns whether the instance is running and passes all its health checks.
    pub(crate) fn is_healthy(&self) -> bool {
        let is_fine = |it: &Task| !it.is_checked || !it.is_running() || it.is_alive() == Some(true);
        self.is_running() && self.task.as_ref().is_none_or(is_fine)
    }

    /// Returns whether the instance is stable, or served before the upgrade to `template_id` began.
    pub(super) fn is_proven(&self, template_id: Timestamp) -> bool {
        self.is_stable || (self.template_id != template_id && !self.is_unpublished)
    }

    /// Returns whether the master has no contact with the instance's agent.
    pub(super) fn is_absent(&self) -> bool {
        self.n_absent_reports > 0
    }

    /// Forgets what was known about the previous launch.
    pub(super) fn reset_for_launch(&mut self) {
        self.phase = Phase::Active;
        self.is_ready = false;
        self.readiness = None;
        self.has_been_healthy = false;
        self.awaits_check = false;
        self.is_stable = false;
        self.is_unpublished = true;
        self.is_evicted = false;
        self.ready_since = None;
        self.stop_at = None;
        self.n_absent_reports = 0;
    }

    pub(crate) fn is_checked(&self) -> bool {
        self.task.as_ref().is_some_and(|task| task.is_checked)
    }

    /// Returns whether the instance is known to have run, which proves that its volumes were created.
    pub(crate) fn has_run(&self) -> bool {
        self.launches > 1 || self.task.as_ref().is_some_and(|task| task.started_at.is_some())
    }

    pub(crate) fn started_at(&self) -> Option<Timestamp> {
        self.task.as_ref().and_then(|task| task.started_at)
    }

    pub(crate) fn condition(&self) -> Condition {
        let state = self.task.as_ref().and_then(|it| it.state).unwrap_or(TaskState::TaskStaging);
        Condition { state, is_replaced: matches!(self.phase, Phase::Inactive(_)) }
    }
}

/// Generates an instance ID: `shop_web.instance-<uuid>`.
pub(crate) fn new_id(service: &PathId, uuid: uuid::Uuid) -> String {
    format!("{}.instance-{uuid}", service.joined("_"))
}

/// Returns the instance ID within a task ID, by stripping `._app` and the launch number.
pub(crate) fn instance_of(task_id: &str) -> &str {
    task_id.rsplitn(3, '.').nth(2).unwrap_or(task_id)
}
