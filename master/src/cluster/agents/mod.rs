//! The agent table and the events that modify it.

mod drain;
mod health;
mod identity;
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

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::{Add, Sub};
use std::sync::Arc;

pub(crate) use identity::Duplicate;
use imbl::{OrdMap, OrdSet};
use indexmap::IndexSet;
use libprocess::{Time, Upid};
pub(crate) use map::AgentMap;
use mesos_api::internal::{AgentCondition, RegisterSlaveMessage};
use mesos_api::resources::Resources;
use mesos_api::v1::{
    Address, AgentId, AgentInfo, ExecutorId, ExecutorInfo, FrameworkId, MachineId, OfferId, Operation,
    TaskId, Unavailability, Url, agent_info,
};
use mesos_registry::{AgentAdminState, ByAge, MachineKey};
pub(crate) use register::total;
pub(crate) use reregistration::Reregistration;
pub(crate) use sums::{AgentTotals, sum};
pub(crate) use unreachable::RemovalQueue;

use crate::cluster::capabilities::AgentCapabilities;

/// Maximum number of removed agent IDs to remember.
const REMOVED_MAX: usize = 100_000;

/// A registered agent. Cloning is cheap, because its collections use structural sharing.
#[derive(Debug, Clone)]
pub(crate) struct Agent {
    pub id: AgentId,
    /// With `id` set.
    pub info: Arc<AgentInfo>,
    pub pid: Upid,
    pub version: String,
    /// The capabilities as reported, for the allocator and the operator API.
    pub capability_list: Vec<agent_info::Capability>,
    /// Parsed from `capability_list`.
    pub capabilities: AgentCapabilities,
    /// Whether the link to the agent is up, as far as the master knows.
    pub connected: bool,
    /// The link is up but has been silent for several seconds.
    pub unresponsive: bool,
    /// The faults that the agent last reported. Empty if it is healthy.
    pub conditions: Vec<AgentCondition>,
    /// The data disks that the agent last reported as full.
    pub full_disks: Vec<AgentCondition>,
    /// Whether its resources are offered: it is connected, responsive and healthy, and no operator deactivated it.
    pub active: bool,
    /// Connection counter, used to recognize stale timers from an earlier disconnection.
    pub connection: u64,
    /// When it registered with this master.
    pub registered: Time,
    /// When it last reregistered.
    pub reregistered: Option<Time>,
    /// When it last registered or reregistered, by the monotonic clock.
    pub connected_at: Time,
    pub total: Resources,
    /// Checkpointed reservations and volumes that exceed the agent's resources, and are not part of `total`.
    pub shortfall: Resources,
    /// Resources used by each framework's tasks and executors.
    pub used: OrdMap<FrameworkId, Resources>,
    pub executors: OrdMap<FrameworkId, OrdMap<ExecutorId, Arc<ExecutorInfo>>>,
    /// IDs only. The task records are stored in their frameworks.
    pub tasks: OrdSet<(FrameworkId, TaskId)>,
    pub offers: OrdSet<OfferId>,
    /// The planned maintenance window.
    pub unavailability: Option<Unavailability>,
    pub inverse_offers: OrdSet<OfferId>,
    /// Outstanding operations on the agent's resources, by UUID.
    pub operations: OrdMap<Vec<u8>, Arc<Operation>>,
    /// Tasks with a pending kill. The kill is resent when the agent reregisters, because it may have been
    /// lost.
    pub killed: OrdSet<(FrameworkId, TaskId)>,
    /// The resource version that operations and launches refer to.
    pub resource_version: Option<mesos_api::v1::Uuid>,
    /// Whether `total` includes a speculative operation that has failed, until the agent reregisters.
    pub has_failed_operation: bool,
    /// When this master first sent the drain request, if the agent is draining or drained.
    pub drain_sent: Option<Time>,
    /// When the drain began to wait for schedulers to move their tasks, by the monotonic clock.
    pub drain_held_since: Option<Time>,
}

impl Agent {
    /// Whether the agent is disconnected or silent, so that the state of its tasks is unknown.
    pub(crate) fn is_absent(&self) -> bool {
        !self.connected || self.unresponsive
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

    pub(crate) fn is_healthy(&self) -> bool {
        self.conditions.is_empty()
    }

    pub(crate) fn machine(&self) -> MachineKey {
        machine_of(&self.info, &self.pid)
    }

    pub(crate) fn total_used(&self) -> Resources {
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
pub(crate) struct LostAgent {
    pub info: Arc<AgentInfo>,
    /// The agent's last state, including its tasks. `None` if it had not reregistered since the last
    /// failover.
    pub last: Option<Arc<Agent>>,
}

/// All agents, by state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Agents {
    pub registered: AgentMap,
    pub sums: AgentTotals,
    /// Agents recovered from the registry at failover that have not reregistered yet.
    pub recovered: OrdMap<AgentId, Arc<AgentInfo>>,
    /// A superset of the registered agents that have operations.
    pub operating: BTreeSet<AgentId>,
    /// Never iterated, because hash map order is nondeterministic.
    by_pid: HashMap<Upid, AgentId>,
    /// New agents whose admission is being written to the registry.
    pub registering: BTreeSet<Upid>,
    pub reregistering: Reregistering,
    /// This set and the next three hold agents with a pending registry operation.
    pub removing: BTreeSet<AgentId>,
    pub marking_unreachable: BTreeSet<AgentId>,
    pub marking_gone: BTreeSet<AgentId>,
    pub marking_drained: BTreeSet<AgentId>,
    /// When each agent became unreachable, oldest first.
    pub unreachable: ByAge<Time>,
    /// Snapshots of unreachable agents, for read endpoints. Excludes agents that an earlier master marked
    /// unreachable.
    pub lost: OrdMap<AgentId, LostAgent>,
    /// When each agent was marked gone, oldest first.
    pub gone: ByAge<Time>,
    /// Drain and deactivation state set by operators, for registered and unregistered agents.
    pub admin_states: OrdMap<AgentId, AgentAdminState>,
    /// The tasks of each unreachable agent.
    pub unreachable_tasks: BTreeMap<AgentId, BTreeSet<(FrameworkId, TaskId)>>,
    /// Processes that claim the ID of another agent, by address.
    pub duplicates: OrdMap<Upid, Duplicate>,
    removed: IndexSet<AgentId>,
}

impl Agents {
    pub(crate) fn get(&self, id: &AgentId) -> Option<&Agent> {
        self.registered.get(id).map(Arc::as_ref)
    }

    /// Copy-on-write: readers that hold the agent keep the old version. Do not use for changes that affect
    /// [`AgentTotals`].
    pub(crate) fn get_mut(&mut self, id: &AgentId) -> Option<&mut Agent> {
        self.registered.get_mut(id)
    }

    /// Returns the agent and the cluster totals, for updating used resources in both.
    pub(crate) fn with_sums(&mut self, id: &AgentId) -> Option<(&mut Agent, &mut AgentTotals)> {
        Some((self.registered.get_mut(id)?, &mut self.sums))
    }

    /// Modifies an agent's resources or its connected or active state, and keeps the cluster totals in sync.
    pub(crate) fn change<R>(&mut self, id: &AgentId, change: impl FnOnce(&mut Agent) -> R) -> Option<R> {
        let (agent, sums) = self.with_sums(id)?;
        sums.count(agent, -1);
        let result = change(agent);
        sums.count(agent, 1);
        Some(result)
    }

    /// Returns the ID of the agent registered at `pid`.
    pub(crate) fn at(&self, pid: &Upid) -> Option<&AgentId> {
        self.by_pid.get(pid)
    }

    pub(crate) fn executors_on(&self, id: &AgentId) -> Vec<(FrameworkId, ExecutorId)> {
        let frameworks = self.get(id).into_iter().flat_map(|agent| &agent.executors);
        frameworks.flat_map(|(framework, it)| it.keys().map(|id| (framework.clone(), id.clone()))).collect()
    }

    pub(crate) fn forget_unreachable(&mut self, id: &AgentId) {
        self.unreachable.remove(id);
        self.lost.remove(id);
    }

    /// Adds an agent. It no longer counts as unreachable or removed.
    pub(crate) fn insert(&mut self, agent: Agent) {
        self.forget_unreachable(&agent.id);
        self.removed.shift_remove(&agent.id);
        self.by_pid.insert(agent.pid.clone(), agent.id.clone());
        self.sums.count(&agent, 1);
        if let Some(before) = self.registered.insert(Arc::new(agent)) {
            self.sums.count(&before, -1);
        }
    }

    pub(crate) fn set_address(&mut self, id: &AgentId, pid: Upid) {
        if let Some(agent) = self.registered.get_mut(id) {
            let old = std::mem::replace(&mut agent.pid, pid.clone());
            self.free_address(&old, id);
            self.by_pid.insert(pid, id.clone());
        }
    }

    /// Removes an agent and records its ID as removed.
    pub(crate) fn remove(&mut self, id: &AgentId) -> Option<Arc<Agent>> {
        let agent = self.registered.remove(id)?;
        self.sums.count(&agent, -1);
        self.free_address(&agent.pid, id);
        self.operating.remove(id);
        self.remember_removed(id);
        Some(agent)
    }

    /// Iterates over the agents that have operations, without scanning all agents.
    pub(crate) fn with_operations(&self) -> impl Iterator<Item = &Agent> {
        self.operating.iter().filter_map(|id| self.get(id)).filter(|agent| !agent.operations.is_empty())
    }

    /// Removes `pid` from the index, unless another agent has taken it over.
    fn free_address(&mut self, pid: &Upid, id: &AgentId) {
        if self.by_pid.get(pid) == Some(id) {
            self.by_pid.remove(pid);
        }
    }

    /// Records an agent as removed. Its messages are ignored until it registers again.
    pub(crate) fn remember_removed(&mut self, id: &AgentId) {
        self.removed.insert(id.clone());
        if self.removed.len() > REMOVED_MAX {
            self.removed.shift_remove_index(0);
        }
    }

    /// Returns true if the agent is among the last `REMOVED_MAX` removed agents.
    pub(crate) fn is_removed(&self, id: &AgentId) -> bool {
        self.removed.contains(id)
    }

    /// Returns true if a registry operation on the agent is pending.
    pub(crate) fn has_pending_write(&self, id: &AgentId) -> bool {
        self.reregistering.contains(id)
            || self.removing.contains(id)
            || self.marking_unreachable.contains(id)
            || self.marking_gone.contains(id)
    }

    pub(crate) fn admin_state(&self, id: &AgentId) -> AgentAdminState {
        self.admin_states.get(id).copied().unwrap_or_default()
    }
}
