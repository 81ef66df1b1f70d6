//! One launch of an instance, and the results of its checks.

use std::collections::BTreeMap;

use mesos_api::Timestamp;
use mesos_api::v1::{CheckStatusInfo, TaskState};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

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
        (!self.health.is_empty()).then(|| self.health.values().all(|check| check.alive))
    }
}

/// Returns whether `state` is final. TASK_LOST and TASK_UNKNOWN count as final here.
pub(crate) fn has_terminated(state: TaskState) -> bool {
    state.is_terminal() || matches!(state, TaskState::TaskLost | TaskState::TaskUnknown)
}
