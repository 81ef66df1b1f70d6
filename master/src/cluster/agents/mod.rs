//! The agent table and the events that modify it.
//!
//! # Invariants
//!
//! - An agent is announced as admitted or unreachable only after a quorum has fsynced the registry operation.
//! - The master accepts an agent's messages only about that agent and its tasks.

mod drain;
mod health;
mod identity;
mod lease;
mod map;
mod nodes;
mod register;
mod remove;
mod reregister;
mod reregistration;
mod sums;
mod unreachable;
mod update;
mod vacate;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Add, Sub};
use std::sync::Arc;

pub use identity::Duplicate;
use imbl::{OrdMap, OrdSet};
use libprocess::{Time, Upid};
pub use map::AgentMap;
use mesos_api::internal::{AgentCondition, RegisterSlaveMessage};
use mesos_api::resources::Resources;
use mesos_api::v1::{
    Address, AgentId, AgentInfo, ExecutorId, ExecutorInfo, FrameworkId, MachineId, OfferId, Operation,
    TaskId, Unavailability, Url, agent_info,
};
use mesos_registry::MachineKey;
pub(crate) use register::total;
pub(crate) use reregistration::Reregistration;
pub use sums::AgentTotals;
pub(crate) use sums::sum;

use crate::cluster::capabilities::AgentCapabilities;

/// A registered agent. Cloning is cheap, because its collections use structural sharing.
#[derive(Debug, Clone)]
pub struct Agent {
    /// Its ID.
    pub id: AgentId,
    /// With `id` set.
    pub info: Arc<AgentInfo>,
    /// The agent process. `pid.with_id(…)` addresses another actor on that machine.
    pub pid: Upid,
    /// The version of its program.
    pub version: String,
    /// The capabilities as reported, for the allocator and the operator API.
    pub(crate) capability_list: Vec<agent_info::Capability>,
    /// Parsed from `capability_list`.
    pub(crate) capabilities: AgentCapabilities,
    /// Whether the link to the agent is up, as far as the master knows.
    pub connected: bool,
    /// The link is up but has been silent for several seconds.
    pub unresponsive: bool,
    /// The faults that the agent last reported. Empty if it is healthy.
    pub conditions: Vec<AgentCondition>,
    /// The full data disks and missing volumes that the agent last reported.
    pub storage_faults: Vec<AgentCondition>,
    /// Describes each extension that keeps failing there.
    pub failing_extensions: BTreeMap<String, String>,
    /// The isolation features that it lacks.
    pub(crate) missing_features: BTreeSet<mesos_discovery::Feature>,
    /// Whether its resources are offered: it is connected, responsive and healthy, and no operator deactivated it.
    pub active: bool,
    /// Connection counter, used to recognize stale timers from an earlier disconnection.
    pub(crate) connection: u64,
    /// When it registered with this master.
    pub registered: Time,
    /// When it last reregistered.
    pub reregistered: Option<Time>,
    /// When it last registered or reregistered, by the monotonic clock.
    pub connected_at: Time,
    /// All of its resources.
    pub total: Resources,
    /// Checkpointed reservations and volumes that exceed the agent's resources, and are not part of `total`.
    pub shortfall: Resources,
    /// Resources used by each framework's tasks and executors.
    pub used: OrdMap<FrameworkId, Resources>,
    pub(crate) executors: OrdMap<FrameworkId, OrdMap<ExecutorId, Arc<ExecutorInfo>>>,
    /// IDs only. The task records are stored in their frameworks.
    pub tasks: OrdSet<(FrameworkId, TaskId)>,
    /// Its outstanding offers.
    pub offers: OrdSet<OfferId>,
    /// The planned maintenance window.
    pub(crate) unavailability: Option<Unavailability>,
    pub(crate) inverse_offers: OrdSet<OfferId>,
    /// Outstanding operations on the agent's resources, by UUID.
    pub(crate) operations: OrdMap<Vec<u8>, Arc<Operation>>,
    /// Tasks with a pending kill. The kill is resent when the agent reregisters, because it may have been
    /// lost.
    pub(crate) killed: OrdSet<(FrameworkId, TaskId)>,
    /// The resource version that operations and launches refer to.
    pub(crate) resource_version: Option<mesos_api::v1::Uuid>,
    /// Whether `total` includes a speculative operation that has failed, until the agent reregisters.
    pub(crate) has_failed_operation: bool,
    /// When this master first sent the drain request, if the agent is draining or drained.
    pub(crate) drain_sent: Option<Time>,
    /// When the drain began to wait for schedulers to move their tasks, by the monotonic clock.
    pub(crate) drain_held_since: Option<Time>,
}

impl Agent {
    /// Whether the agent is disconnected or silent, so that the state of its tasks is unknown.
    pub fn is_absent(&self) -> bool {
        !self.connected || self.unresponsive
    }

    /// Returns whether `sender` runs on this agent's node, and has its certificate.
    pub fn hosts(&self, sender: &Upid) -> bool {
        self.pid.is_on_same_node(sender) && self.pid.certificate() == sender.certificate()
    }

    /// The agent's HTTP address.
    pub(crate) fn url(&self) -> Url {
        Url {
            scheme: "http".into(),
            address: Address {
                hostname: Some(self.info.hostname.clone()),
                ip: Some(self.pid.address().ip().to_string()),
                port: self.pid.address().port().into(),
            },
            path: Some(format!("/{}", self.pid.id())),
            ..Url::default()
        }
    }

    /// Returns whether the agent reports no fault.
    pub fn is_healthy(&self) -> bool {
        self.conditions.is_empty()
    }

    pub(crate) fn machine(&self) -> MachineKey {
        machine_of(&self.info, &self.pid)
    }

    /// Returns what all frameworks use on it.
    pub fn total_used(&self) -> Resources {
        sum(self.used.values())
    }

    pub(crate) fn has_executor(&self, framework_id: &FrameworkId, executor_id: &ExecutorId) -> bool {
        self.executor(framework_id, executor_id).is_some()
    }

    pub(crate) fn executor(
        &self,
        framework_id: &FrameworkId,
        executor_id: &ExecutorId,
    ) -> Option<&Arc<ExecutorInfo>> {
        self.executors.get(framework_id)?.get(executor_id)
    }
}

/// Returns the key of the agent's machine in the maintenance schedule.
pub(crate) fn machine_of(info: &AgentInfo, pid: &Upid) -> MachineKey {
    MachineKey::of(&machine_id(info, pid))
}

fn machine_id(info: &AgentInfo, pid: &Upid) -> MachineId {
    MachineId { hostname: Some(info.hostname.clone()), ip: Some(pid.address().ip().to_string()) }
}

/// A registration waiting for its registry write.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct PendingRegistration {
    pub pid: Upid,
    pub id: AgentId,
    pub message: RegisterSlaveMessage,
}

/// A reregistration waiting for its registry write.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct PendingReregistration {
    pub pid: Upid,
    pub id: AgentId,
    pub reregistration: Reregistration,
}

/// Agents whose reregistration waits for the registry.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reregistering {
    /// The size in bytes of each agent's message.
    sizes: BTreeMap<AgentId, usize>,
    n_bytes: usize,
}

impl Reregistering {
    pub(crate) fn insert(&mut self, id: AgentId, n_bytes: usize) {
        self.remove(&id);
        self.sizes.insert(id, n_bytes);
        self.n_bytes += n_bytes;
    }

    pub(crate) fn remove(&mut self, id: &AgentId) {
        self.n_bytes -= self.sizes.remove(id).unwrap_or_default();
    }

    pub(crate) fn contains(&self, id: &AgentId) -> bool {
        self.sizes.contains_key(id)
    }

    pub(crate) fn load(&self) -> Load {
        Load { n_agents: self.sizes.len(), n_bytes: self.n_bytes }
    }
}

/// A number of agents, and the size of their reregistration messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) n_agents: usize,
    pub(crate) n_bytes: usize,
}

impl Add for Load {
    type Output = Load;

    fn add(self, other: Load) -> Load {
        Load { n_agents: self.n_agents + other.n_agents, n_bytes: self.n_bytes + other.n_bytes }
    }
}

impl Sub for Load {
    type Output = Load;

    fn sub(self, other: Load) -> Load {
        Load { n_agents: self.n_agents - other.n_agents, n_bytes: self.n_bytes - other.n_bytes }
    }
}

/// A snapshot of an agent from when it became unreachable.
#[derive(Debug, Clone)]
pub struct LostAgent {
    /// As it last registered.
    pub info: Arc<AgentInfo>,
    /// The agent's last state, including its tasks. `None` if it had not reregistered since the last
    /// failover.
    pub last: Option<Arc<Agent>>,
}
