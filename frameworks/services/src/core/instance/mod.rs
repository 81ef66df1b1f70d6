//! An instance: one running copy of a service.

mod checks;
mod life;
mod task;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use mesos_api::Timestamp;
use mesos_api::v1::TaskState;
use serde::{Deserialize, Serialize};

pub(crate) use self::checks::Checks;
pub(crate) use self::life::{Data, Life, Trial};
pub(crate) use self::task::{Address, CheckFailure, Task, has_terminated};
use crate::core::ids::{AgentId, InstanceId};
use crate::spec::PathId;

/// An instance and its task. It is persisted before launch, so that no task
/// is orphaned.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Instance {
    pub(crate) id: InstanceId,
    /// The number of times the instance has been launched.
    pub(crate) launches: u32,
    pub(crate) agent_id: AgentId,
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
    /// Its `{{.Task.Slot}}`, if its template has placeholders.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) slot: Option<usize>,
    /// The agent's values for the fields that the service's constraints refer to.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) fields: BTreeMap<String, String>,
    /// The latest launch. `None` until the instance has resources.
    pub(crate) task: Option<Task>,
    /// Persistent volumes, which outlive the instance's tasks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) volumes: Vec<LocalVolume>,
    #[serde(flatten)]
    pub(crate) life: Life,
    #[serde(rename = "isStable")]
    pub(crate) trial: Trial,
    #[serde(flatten)]
    pub(crate) data: Data,
    /// When a scale-down made the instance a spare. Its volumes are kept, and reused only on scale-up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) spare_since: Option<Timestamp>,
    /// See `ManagedService::is_published`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unpublished: bool,
    /// Whether the instance must leave its agent, because of a drain or maintenance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_evicted: bool,
    /// The consecutive reports in which the master has listed the agent as absent.
    #[serde(skip)]
    pub(crate) n_absent_reports: u8,
    #[serde(skip)]
    pub(crate) checks: Checks,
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

impl Instance {
    /// The address of the agent. The master has verified its IP address, whereas its hostname is only its own claim.
    pub(crate) fn machine(&self) -> String {
        self.agent_address.map_or_else(|| self.host.clone(), |address| address.to_string())
    }

    pub(crate) fn task_id(&self) -> String {
        format!("{}._app.{}", self.id, self.launches)
    }

    /// Returns the task with this ID, or `None` if the ID is from an earlier launch.
    pub(crate) fn task_mut(&mut self, task_id: &str) -> Option<&mut Task> {
        if self.task_id() == task_id { self.task.as_mut() } else { None }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.is_active() && self.task.as_ref().is_some_and(Task::is_running)
    }

    /// Returns whether the instance is launched, reachable, and has not been sent a kill.
    pub(crate) fn is_active(&self) -> bool {
        matches!(self.life, Life::Active | Life::Withdrawn { .. })
    }

    /// Returns whether the instance gets no new traffic, and runs only until its shutdown delay expires.
    pub(crate) fn is_withdrawn(&self) -> bool {
        matches!(self.life, Life::Withdrawn { .. })
    }

    /// Returns whether the instance has been sent a kill, or is withdrawn and about to be killed.
    pub(crate) fn is_being_killed(&self) -> bool {
        matches!(self.life, Life::Withdrawn { .. } | Life::Killing { .. })
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.life == Life::Waiting
    }

    /// Returns whether the instance is unreachable, with or without a replacement.
    pub(crate) fn is_unreachable(&self) -> bool {
        self.life.unreachable_since().is_some()
    }

    /// Returns whether the instance has stayed ready for the minimum time since its launch.
    pub(crate) fn is_stable(&self) -> bool {
        self.trial == Trial::Passed
    }

    /// See [`Data::Discarded`].
    pub(crate) fn is_discarded(&self) -> bool {
        self.data == Data::Discarded
    }

    /// Returns whether the instance is running and passes all its health checks.
    pub(crate) fn is_healthy(&self) -> bool {
        let is_fine = |task: &Task| !task.is_checked || task.is_alive() == Some(true);
        self.is_running() && self.task.as_ref().is_none_or(is_fine)
    }

    /// Returns whether the instance is stable, or served before the upgrade to `template_id` began.
    pub(super) fn is_proven(&self, template_id: Timestamp) -> bool {
        self.is_stable() || (self.template_id != template_id && !self.is_unpublished)
    }

    /// Returns whether the master has no contact with the instance's agent.
    pub(super) fn is_absent(&self) -> bool {
        self.n_absent_reports > 0
    }

    /// Forgets what was known about the previous launch.
    pub(super) fn reset_for_launch(&mut self) {
        self.life = Life::Active;
        self.trial = Trial::Pending;
        self.checks = Checks::default();
        self.is_unpublished = true;
        self.is_evicted = false;
        self.n_absent_reports = 0;
    }

    /// Returns whether the task is launched, and has not started yet.
    pub(crate) fn is_launching(&self) -> bool {
        self.is_active() && self.task.as_ref().is_some_and(|task| task.started_at.is_none())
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
        let state = self.task.as_ref().and_then(|task| task.state).unwrap_or(TaskState::TaskStaging);
        Condition { state, is_replaced: matches!(self.life, Life::Replaced { .. }) }
    }
}

/// Generates an instance ID: `shop_web.instance-<uuid>`.
pub(crate) fn new_id(service: &PathId, uuid: uuid::Uuid) -> InstanceId {
    format!("{}.instance-{uuid}", service.joined("_")).into()
}

/// Returns the instance ID within a task ID, by stripping `._app` and the launch number.
pub(crate) fn instance_of(task_id: &str) -> &str {
    task_id.rsplitn(3, '.').nth(2).unwrap_or(task_id)
}
