//! One running copy of an app or pod.

use std::collections::BTreeMap;
use std::net::IpAddr;

use api::v1::TaskState;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use super::Moment;
use crate::services::definition::PathId;

/// An instance and its tasks, one for an app. Stored before the tasks are launched, so that none is forgotten.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Instance {
    /// `shop_web.instance-<uuid>`. It stays the same when its tasks are launched again.
    pub(crate) id: String,
    /// How often it was launched.
    pub(crate) launches: u32,
    pub(crate) agent_id: String,
    pub(crate) host: String,
    /// The address of the agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) agent_address: Option<IpAddr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) region: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) zone: Option<String>,
    pub(crate) role: String,
    /// The version of the definition it was launched with.
    pub(crate) version: Moment,
    /// See [`Managed::config`](super::Managed::config).
    pub(crate) config: Moment,
    pub(crate) staged_at: Moment,
    /// The values of the fields that constraints name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) fields: BTreeMap<String, String>,
    pub(crate) tasks: Vec<Task>,
    /// Its persistent volumes, which outlive its tasks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) volumes: Vec<LocalVolume>,
    #[serde(default)]
    pub(crate) phase: Phase,
    /// Its volumes are deleted when it ends.
    #[serde(default)]
    pub(crate) is_wiped: bool,
    /// When it was scaled away. Its volumes are kept, and used again only when the service is scaled up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) spare_since: Option<Moment>,
    /// Whether it has passed its health checks since its launch. Assumed for instances that ran before the scheduler started.
    #[serde(skip)]
    pub(crate) has_been_healthy: bool,
    /// Set when the scheduler has started again, until it hears of a check.
    #[serde(skip)]
    pub(crate) awaits_check: bool,
    /// Whether it may take over from an old one.
    #[serde(skip)]
    pub(crate) is_ready: bool,
    /// The last answer to its readiness check.
    #[serde(skip)]
    pub(crate) readiness: Option<Value>,
}

/// What the scheduler does with an instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    #[default]
    Active,
    /// It was told to end, last at this time.
    Leaving(Moment),
    /// Its agent is away since then.
    Away(Moment),
    /// Away for so long that another one takes its place.
    Inactive(Moment),
    /// It has ended, and its volumes wait for the next tasks.
    Waiting,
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
    /// `_app`, or the name of a container of a pod.
    pub(crate) name: String,
    /// Its ports on the machine.
    pub(crate) ports: Vec<u16>,
    /// Whether its definition has health checks.
    pub(crate) is_checked: bool,
    /// What agents say about it. After a restart they say it again; until then, the last known state counts.
    #[serde(default, serialize_with = "write_state", deserialize_with = "read_state")]
    pub(crate) state: Option<TaskState>,
    /// When it came into this state.
    pub(crate) since: Moment,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) started_at: Option<Moment>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) addresses: Vec<Address>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) message: String,
    /// The result of each health check, from the first one on.
    #[serde(skip)]
    pub(crate) health: BTreeMap<usize, Health>,
    /// The result of its other check.
    #[serde(skip)]
    pub(crate) check: Option<Value>,
}

/// An address of a container, with the name of its network.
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
    pub(crate) first_success: Option<Moment>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_success: Option<Moment>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_failure: Option<Moment>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_failure_cause: Option<String>,
}

impl Health {
    pub(crate) fn note(&mut self, failure: Option<String>, now: Moment) {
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

impl Task {
    pub(crate) fn new(name: &str, ports: Vec<u16>, is_checked: bool, now: Moment) -> Task {
        Task {
            name: name.to_owned(),
            ports,
            is_checked,
            state: None,
            since: now,
            started_at: None,
            addresses: Vec::new(),
            message: String::new(),
            health: BTreeMap::new(),
            check: None,
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.state == Some(TaskState::TaskRunning)
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.state.is_some_and(has_ended)
    }

    /// `None` before the first result.
    pub(crate) fn is_alive(&self) -> Option<bool> {
        (!self.health.is_empty()).then(|| self.health.values().all(|it| it.alive))
    }
}

/// Whether a task in this state does not come back.
pub(crate) fn has_ended(state: TaskState) -> bool {
    state.is_terminal() || matches!(state, TaskState::TaskLost | TaskState::TaskUnknown)
}

impl Instance {
    pub(crate) fn task_id(&self, task: &Task) -> String {
        format!("{}.{}.{}", self.id, task.name, self.launches)
    }

    /// The task with this id, unless it is one of an earlier launch.
    pub(crate) fn task_mut(&mut self, task_id: &str) -> Option<&mut Task> {
        let n = self.tasks.iter().position(|task| self.task_id(task) == task_id)?;
        self.tasks.get_mut(n)
    }

    /// Whether all its tasks run. Those of a pod may also have finished, but one.
    pub(crate) fn is_running(&self) -> bool {
        let is_fine = |it: &Task| it.is_running() || it.state == Some(TaskState::TaskFinished);
        self.is_active() && self.tasks.iter().all(is_fine) && self.tasks.iter().any(Task::is_running)
    }

    /// Whether it is neither ending nor away.
    pub(crate) fn is_active(&self) -> bool {
        self.phase == Phase::Active
    }

    pub(crate) fn is_leaving(&self) -> bool {
        matches!(self.phase, Phase::Leaving(_))
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.phase == Phase::Waiting
    }

    /// Whether it serves: it runs, and its checks do not say otherwise.
    pub(crate) fn is_healthy(&self) -> bool {
        let is_fine = |it: &Task| !it.is_checked || !it.is_running() || it.is_alive() == Some(true);
        self.is_running() && self.tasks.iter().all(is_fine)
    }

    /// Whether an upgrade treats it as capacity. Failed checks do not change that: after `maxConsecutiveFailures` of them the
    /// instance is killed, as it is outside of upgrades.
    pub(crate) fn counts_as_healthy(&self) -> bool {
        self.is_healthy() || (self.has_been_healthy && self.is_running() && !self.awaits_check)
    }

    pub(crate) fn is_checked(&self) -> bool {
        self.tasks.iter().any(|task| task.is_checked)
    }

    /// Whether it may have written to its volumes.
    pub(crate) fn has_run(&self) -> bool {
        self.launches > 1 || self.started_at().is_some()
    }

    pub(crate) fn started_at(&self) -> Option<Moment> {
        self.tasks.iter().filter_map(|task| task.started_at).max()
    }

    /// Its state as events name it: that of its worst task.
    pub(crate) fn condition(&self) -> &'static str {
        use TaskState::*;
        const FROM_WORST: [(TaskState, &str); 13] = [
            (TaskError, "Error"),
            (TaskFailed, "Failed"),
            (TaskGoneByOperator, "Gone"),
            (TaskGone, "Gone"),
            (TaskLost, "Unknown"),
            (TaskUnknown, "Unknown"),
            (TaskDropped, "Dropped"),
            (TaskUnreachable, "Unreachable"),
            (TaskKilled, "Killed"),
            (TaskKilling, "Killing"),
            (TaskStaging, "Staging"),
            (TaskStarting, "Starting"),
            (TaskRunning, "Running"),
        ];
        if matches!(self.phase, Phase::Inactive(_)) {
            return "UnreachableInactive";
        }
        let has = |state| self.tasks.iter().any(|task| task.state.unwrap_or(TaskStaging) == state);
        FROM_WORST.into_iter().find(|(state, _)| has(*state)).map_or("Finished", |(_, name)| name)
    }
}

/// A new id: `shop_web.instance-<uuid>`.
pub(crate) fn new_id(service: &PathId, uuid: uuid::Uuid) -> String {
    format!("{}.instance-{uuid}", service.joined("_"))
}

/// The instance that a task belongs to: its id without the name of the task and the number of the launch.
pub(crate) fn instance_of(task_id: &str) -> &str {
    task_id.rsplitn(3, '.').nth(2).unwrap_or(task_id)
}
