//! Agents: the table of all agents, and the events that change it.

mod drain;
mod register;
mod remove;
mod reregister;
mod reregistration;
mod sums;
mod unreachable;
mod update;

pub(crate) use register::total;
pub(crate) use reregistration::Reregistration;
pub(crate) use sums::{Sums, sum};
pub(crate) use unreachable::Removals;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::{Add, Sub};
use std::sync::Arc;

use api::internal::RegisterSlaveMessage;
use api::resources::Resources;
use api::v1::{
    Address, AgentId, AgentInfo, ExecutorId, ExecutorInfo, FrameworkId, MachineId, OfferId, Operation,
    TaskId, Unavailability, Url, agent_info,
};
use imbl::{OrdMap, OrdSet};
use indexmap::IndexSet;
use libprocess::{Time, Upid};

use crate::cluster::capabilities::AgentCapabilities;
use crate::registry::{ByAge, MachineKey, Orders};

/// How many removed agents are remembered.
const REMOVED_MAX: usize = 100_000;

/// A registered agent. Cloning one is cheap: its collections share their structure with the clone.
#[derive(Debug, Clone)]
pub(crate) struct Agent {
    pub id: AgentId,
    /// With `id` set.
    pub info: Arc<AgentInfo>,
    pub pid: Upid,
    pub version: String,
    /// For the allocator and operators.
    pub capability_list: Vec<agent_info::Capability>,
    /// Read from `capability_list`.
    pub capabilities: AgentCapabilities,
    /// Whether its link is intact, as far as the master knows.
    pub connected: bool,
    /// Its link is intact, but has been silent for seconds.
    pub unresponsive: bool,
    /// Whether its resources are offered: it is connected and responsive, and no operator deactivated it.
    pub active: bool,
    /// How often it connected. A timer of an earlier disconnection is recognized by it.
    pub connection: u64,
    /// When it registered with this master.
    pub registered: Time,
    /// When it reregistered last.
    pub reregistered: Option<Time>,
    pub total: Resources,
    /// What the tasks and executors of each framework use.
    pub used: OrdMap<FrameworkId, Resources>,
    pub executors: OrdMap<FrameworkId, OrdMap<ExecutorId, Arc<ExecutorInfo>>>,
    /// The frameworks have the records.
    pub tasks: OrdSet<(FrameworkId, TaskId)>,
    pub offers: OrdSet<OfferId>,
    /// Its planned maintenance.
    pub unavailability: Option<Unavailability>,
    pub inverse_offers: OrdSet<OfferId>,
    /// Operations on its resources that are not over, by uuid.
    pub operations: OrdMap<Vec<u8>, Arc<Operation>>,
    /// Tasks that their frameworks killed. The kill is repeated when the agent reregisters, because it may have been
    /// lost.
    pub killed: OrdSet<(FrameworkId, TaskId)>,
    /// The version of its resources that operations and launches refer to.
    pub resource_version: Option<api::v1::Uuid>,
    /// When this master first told it to drain, if it is draining or drained.
    pub drain_sent: Option<Time>,
}

impl Agent {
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

/// The machine of an agent, as the maintenance schedule names it.
pub(crate) fn machine_of(info: &AgentInfo, pid: &Upid) -> MachineKey {
    let ip = Some(pid.address().ip().to_string());
    MachineKey::of(&MachineId { hostname: Some(info.hostname.clone()), ip })
}

/// A new agent, while the registry writes its admission.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct PendingRegistration {
    pub pid: Upid,
    pub id: AgentId,
    pub message: RegisterSlaveMessage,
}

/// An agent that reregisters, while the registry writes what changed.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct PendingReregistration {
    pub pid: Upid,
    pub id: AgentId,
    pub reregistration: Reregistration,
}

/// Agents whose reregistration waits for the registry.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reregistering {
    /// The size of each agent's message.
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

/// An agent when it became unreachable.
#[derive(Debug, Clone)]
pub(crate) struct LostAgent {
    pub info: Arc<AgentInfo>,
    /// With its tasks. `None` if it had not reregistered since the last failover.
    pub last: Option<Arc<Agent>>,
}

/// All agents, by state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Agents {
    pub registered: OrdMap<AgentId, Arc<Agent>>,
    pub sums: Sums,
    /// The registry had them when this master took over, and they have not reregistered.
    pub recovered: OrdMap<AgentId, Arc<AgentInfo>>,
    /// All registered agents with operations, and some that have had any.
    pub operating: BTreeSet<AgentId>,
    /// Never iterated: the order of a hash map is not defined.
    by_pid: HashMap<Upid, AgentId>,
    /// New agents, while the registry writes their admission.
    pub registering: BTreeSet<Upid>,
    pub reregistering: Reregistering,
    /// In this set and the next three are agents about which the registry writes.
    pub removing: BTreeSet<AgentId>,
    pub marking_unreachable: BTreeSet<AgentId>,
    pub marking_gone: BTreeSet<AgentId>,
    pub marking_drained: BTreeSet<AgentId>,
    /// Since when; the oldest first.
    pub unreachable: ByAge<Time>,
    /// What is known of the unreachable agents, for readers. Nothing of those that an earlier master lost.
    pub lost: OrdMap<AgentId, LostAgent>,
    /// Since when; the oldest first.
    pub gone: ByAge<Time>,
    /// Which agents operators drain or deactivated, registered or not.
    pub orders: OrdMap<AgentId, Orders>,
    /// The tasks of each unreachable agent.
    pub unreachable_tasks: BTreeMap<AgentId, BTreeSet<(FrameworkId, TaskId)>>,
    removed: IndexSet<AgentId>,
}

impl Agents {
    pub(crate) fn get(&self, id: &AgentId) -> Option<&Agent> {
        self.registered.get(id).map(Arc::as_ref)
    }

    /// Readers that hold the agent keep the old version. Not for changes that concern [`Sums`].
    pub(crate) fn get_mut(&mut self, id: &AgentId) -> Option<&mut Agent> {
        self.registered.get_mut(id).map(Arc::make_mut)
    }

    /// For a change of what an agent's frameworks use.
    pub(crate) fn with_sums(&mut self, id: &AgentId) -> Option<(&mut Agent, &mut Sums)> {
        Some((self.registered.get_mut(id).map(Arc::make_mut)?, &mut self.sums))
    }

    /// Changes an agent's resources, or whether it is connected or active.
    pub(crate) fn change<R>(&mut self, id: &AgentId, change: impl FnOnce(&mut Agent) -> R) -> Option<R> {
        let (agent, sums) = self.with_sums(id)?;
        sums.count(agent, -1);
        let result = change(agent);
        sums.count(agent, 1);
        Some(result)
    }

    /// The agent registered at an address.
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
        if let Some(before) = self.registered.insert(agent.id.clone(), Arc::new(agent)) {
            self.sums.count(&before, -1);
        }
    }

    /// Changes the address of an agent.
    pub(crate) fn set_address(&mut self, id: &AgentId, pid: Upid) {
        if let Some(agent) = self.registered.get_mut(id).map(Arc::make_mut) {
            let old = std::mem::replace(&mut agent.pid, pid.clone());
            self.free_address(&old, id);
            self.by_pid.insert(pid, id.clone());
        }
    }

    /// Removes an agent, and remembers that.
    pub(crate) fn remove(&mut self, id: &AgentId) -> Option<Arc<Agent>> {
        let agent = self.registered.remove(id)?;
        self.sums.count(&agent, -1);
        self.free_address(&agent.pid, id);
        self.operating.remove(id);
        self.remember_removed(id);
        Some(agent)
    }

    /// The agents that have operations, without a look at all the others.
    pub(crate) fn with_operations(&self) -> impl Iterator<Item = &Agent> {
        self.operating.iter().filter_map(|id| self.get(id)).filter(|agent| !agent.operations.is_empty())
    }

    /// Frees an address, unless another agent uses it already.
    fn free_address(&mut self, pid: &Upid, id: &AgentId) {
        if self.by_pid.get(pid) == Some(id) {
            self.by_pid.remove(pid);
        }
    }

    /// Messages of a removed agent are ignored until it registers again.
    pub(crate) fn remember_removed(&mut self, id: &AgentId) {
        self.removed.insert(id.clone());
        if self.removed.len() > REMOVED_MAX {
            self.removed.shift_remove_index(0);
        }
    }

    /// Whether an agent was removed, as far as that is remembered.
    pub(crate) fn is_removed(&self, id: &AgentId) -> bool {
        self.removed.contains(id)
    }

    /// Whether the registry is writing a change of the agent.
    pub(crate) fn is_changing(&self, id: &AgentId) -> bool {
        self.reregistering.contains(id)
            || self.removing.contains(id)
            || self.marking_unreachable.contains(id)
            || self.marking_gone.contains(id)
    }

    pub(crate) fn orders(&self, id: &AgentId) -> Orders {
        self.orders.get(id).copied().unwrap_or_default()
    }
}
