//! The master's state: agents, frameworks, offers and tasks.
//!
//! An event is a method of [`Cluster`]. It changes the tables through `books/`, which calls no event, and records
//! [`Effect`]s for the actor. There are no sockets and no clock in here: the caller sets the time.

pub(crate) mod agents;
mod authentication;
pub(crate) mod authorization;
mod books;
mod calls;
pub(crate) mod capabilities;
pub(crate) mod effect;
pub(crate) mod frameworks;
#[cfg(test)]
mod histories;
mod ids;
pub(crate) mod offers;
mod operator;
mod policy;
mod preemption;
mod quota;
mod recovery;
mod reservations;
pub(crate) mod tasks;
#[cfg(test)]
mod tests;
mod unresponsive;
pub(crate) mod validation;
mod written;

pub(crate) use books::Change;
pub(crate) use ids::Ids;
pub use operator::{OperatorError, OperatorRequest};

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use api::hooks::Hooks;
use api::resources::Resources;
use api::v1::{AgentId, FrameworkId, MasterInfo, OfferId, TaskId, TaskState, TimeInfo, WeightInfo};
use imbl::OrdMap;
use libprocess::{Time, Upid};

use crate::cluster::agents::{Agent, Agents, Removals};
use crate::cluster::authentication::Proven;
use crate::cluster::effect::{Connection, Effect, RequestId};
use crate::cluster::frameworks::{Framework, Frameworks, Owners};
use crate::cluster::offers::{InverseOffers, Offers};
use crate::registry::Registry;

/// The flags that the state depends on.
#[derive(Debug, Clone)]
pub(crate) struct Rules {
    /// Who may do what. `None` allows everything.
    pub acls: Option<Arc<auth::Acls>>,
    pub hooks: Hooks,
    /// Whether agents have to prove who they are.
    pub authenticate_agents: bool,
    /// Whether drivers have to.
    pub authenticate_drivers: bool,
    /// Roles that frameworks may use. `None` allows all.
    pub roles: Option<Vec<String>>,
    /// Whether frameworks may run tasks as root.
    pub root_submissions: bool,
    /// An offer is rescinded after this time, or never.
    pub offer_timeout: Option<Duration>,
    /// How long a disconnected agent has to reregister.
    pub agent_reregister_timeout: Duration,
    /// How long an agent may leave pings unanswered: the ping interval times the allowed misses. Agents are told.
    pub total_ping_timeout: Duration,
    pub max_completed_frameworks: usize,
    /// For each framework.
    pub max_completed_tasks: usize,
    /// For each framework.
    pub max_unreachable_tasks: usize,
    pub require_agent_domain: bool,
    /// Unreachable and gone agents are forgotten at this age.
    pub registry_max_agent_age: Duration,
    /// How many unreachable agents are remembered, and how many gone ones.
    pub registry_max_agent_count: usize,
    /// The share of the registry's agents, 0 to 1, that may be missing after a failover. If more are missing, the
    /// master ends.
    pub recovery_agent_removal_limit: f64,
    /// How many agents may become unreachable in which time. `None` is no limit.
    pub agent_removal_limit: Option<(u32, Duration)>,
    /// Used until the registry holds weights.
    pub weights: Vec<WeightInfo>,
    /// Bounds of the regular expressions in offer constraints.
    pub regex: allocator::constraints::RegexLimits,
}

/// The state of one master.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub rules: Rules,
    /// This master.
    pub info: MasterInfo,
    pub(crate) ids: Ids,
    pub frameworks: Frameworks,
    owners: Owners,
    pub agents: Agents,
    pub offers: Offers,
    /// Offers that did not fit into the last message to their framework.
    unsent_offers: BTreeMap<FrameworkId, VecDeque<OfferId>>,
    pub inverse_offers: InverseOffers,
    /// Frameworks that are being told the states of all their tasks.
    reconciling: BTreeMap<FrameworkId, calls::Reconciliation>,
    /// Those of the task that was launched last. The next one often has the same, and shares them.
    last_resources: Arc<Resources>,
    /// Agents that wait to be marked unreachable.
    pub(crate) removals: Removals,
    /// Quotas, weights and maintenance, as the registry holds them.
    pub(crate) policy: Registry,
    /// How many agents the registry held when this master took over.
    pub(crate) admitted_at_recovery: usize,
    /// Who agents and drivers have proved to be.
    proven: Proven,
    /// The operator's request that is being carried out.
    asked: Option<RequestId>,
    /// Operators who wait until an agent has written what they changed there, by the uuid of the operation.
    confirming: BTreeMap<Vec<u8>, (RequestId, AgentId)>,
    /// Since when the allocator cannot give each of these roles its guarantee.
    starved_since: BTreeMap<String, Time>,
    /// Tasks that were killed for the guarantees of roles, with the names of these.
    preempted: BTreeMap<(FrameworkId, TaskId), String>,
    /// Whether [`Change`]s are recorded.
    pub(crate) has_subscribers: bool,
    /// Why this master has to end, when an event found a reason.
    pub(crate) fatal: Option<String>,
    pub(crate) now: Time,
    /// The tasks in the tables, counted by state.
    n_tasks: BTreeMap<TaskState, usize>,
    effects: Vec<Effect>,
}

impl Cluster {
    pub(crate) fn new(info: MasterInfo, ids: Ids, rules: Rules) -> Self {
        Cluster {
            removals: Removals::new(rules.agent_removal_limit),
            policy: Registry::default(),
            rules,
            info,
            ids,
            frameworks: Frameworks::default(),
            owners: Owners::default(),
            agents: Agents::default(),
            offers: OrdMap::new(),
            inverse_offers: OrdMap::new(),
            unsent_offers: BTreeMap::new(),
            reconciling: BTreeMap::new(),
            last_resources: Arc::default(),
            admitted_at_recovery: 0,
            proven: Proven::default(),
            asked: None,
            confirming: BTreeMap::new(),
            starved_since: BTreeMap::new(),
            preempted: BTreeMap::new(),
            has_subscribers: false,
            fatal: None,
            now: Time::EPOCH,
            n_tasks: BTreeMap::new(),
            effects: Vec::new(),
        }
    }

    /// Sets the time of the events that follow.
    pub(crate) fn at(&mut self, now: Time) -> &mut Self {
        self.now = now;
        self
    }

    /// The recorded effects, in order.
    #[cfg(test)]
    pub(crate) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Exchanges the recorded effects for an empty list, whose memory is reused.
    pub(crate) fn swap_effects(&mut self, done: &mut Vec<Effect>) {
        std::mem::swap(&mut self.effects, done);
    }

    /// How many tasks are in each state. Without completed and unreachable ones.
    pub(crate) fn tasks_by_state(&self) -> &BTreeMap<TaskState, usize> {
        &self.n_tasks
    }

    pub(crate) fn n_tasks(&self, state: TaskState) -> usize {
        self.n_tasks.get(&state).copied().unwrap_or(0)
    }

    /// Compares the tables with each other. The error names the first disagreement.
    pub(crate) fn check_invariants(&self) -> Result<(), String> {
        let mut used: BTreeMap<(&FrameworkId, &AgentId), Resources> = BTreeMap::new();
        let mut n_tasks: BTreeMap<TaskState, usize> = BTreeMap::new();
        for (id, framework) in &self.frameworks.registered {
            if *id != framework.id || framework.info.id.as_ref() != Some(id) {
                return Err(format!("framework {id} is stored under another id"));
            }
            if framework.active && !framework.is_connected() {
                return Err(format!("framework {id} is active but not connected"));
            }
            let owner = match &framework.connection {
                Some(Connection::Driver(pid)) => self.frameworks.of_driver(pid),
                Some(Connection::Stream(stream)) => self.frameworks.of_stream(stream),
                None => Some(id),
            };
            if owner != Some(id) {
                return Err(format!("the connection of framework {id} belongs to {owner:?}"));
            }
            for (task_id, task) in &framework.tasks {
                *n_tasks.entry(task.state()).or_default() += 1;
                let agent = self.agents.get(&task.agent_id);
                if !agent.is_some_and(|agent| agent.tasks.contains(&(id.clone(), task_id.clone()))) {
                    return Err(format!(
                        "task {task_id} of {id} is not listed by its agent {}",
                        task.agent_id
                    ));
                }
                if task.holds_resources() {
                    *used.entry((id, &task.agent_id)).or_default() += task.resources();
                }
            }
            for ((agent_id, executor_id), executor) in &framework.executors {
                if !self.agents.get(agent_id).is_some_and(|agent| agent.has_executor(id, executor_id)) {
                    return Err(format!(
                        "executor {executor_id} of {id} is not listed by its agent {agent_id}"
                    ));
                }
                *used.entry((id, agent_id)).or_default() += &Resources::from_checked(&executor.resources);
            }
            for offer_id in &framework.offers {
                if self.offers.get(offer_id).is_none_or(|offer| offer.framework_id() != id) {
                    return Err(format!(
                        "framework {id} lists offer {offer_id}, which is not an offer to it"
                    ));
                }
            }
        }
        if self.n_tasks.iter().any(|(state, n)| n_tasks.get(state).copied().unwrap_or(0) != *n) {
            return Err(format!("tasks by state are {n_tasks:?}, but the counters say {:?}", self.n_tasks));
        }
        used.retain(|_, resources| !resources.is_empty());
        let mut charged = 0;
        for (id, framework) in &self.frameworks.registered {
            for (agent_id, resources) in &framework.used {
                charged += 1;
                if used.get(&(id, agent_id)) != Some(resources) {
                    let expected = used.get(&(id, agent_id)).cloned().unwrap_or_default();
                    return Err(format!(
                        "framework {id} is charged {resources} on {agent_id}, but uses {expected}"
                    ));
                }
                if self.agents.get(agent_id).and_then(|agent| agent.used.get(id)) != Some(resources) {
                    return Err(format!("agent {agent_id} and framework {id} disagree on what is used"));
                }
            }
        }
        if charged != used.len() {
            return Err(format!("frameworks use {} agents, but are charged for {charged}", used.len()));
        }
        let sums = agents::Sums::of(self.agents.registered.values().map(AsRef::as_ref));
        if sums != self.agents.sums {
            return Err(format!("the agents add up to {sums:?}, not to {:?}", self.agents.sums));
        }
        for (id, agent) in &self.agents.registered {
            // While an agent is being removed, a new agent may use its address already.
            if self.agents.at(&agent.pid) != Some(id) && !self.agents.is_changing(id) {
                return Err(format!("agent {id} is not found at its address {}", agent.pid));
            }
            if agent.active && !agent.connected {
                return Err(format!("agent {id} is active but not connected"));
            }
            for (framework_id, task_id) in &agent.tasks {
                let task =
                    self.frameworks.get(framework_id).and_then(|framework| framework.tasks.get(task_id));
                if task.is_none_or(|task| task.agent_id != *id) {
                    return Err(format!(
                        "agent {id} lists task {task_id} of {framework_id}, which is not on it"
                    ));
                }
            }
            let mut taken = agent.total_used();
            for offer_id in &agent.offers {
                match self.offers.get(offer_id) {
                    Some(offer) if offer.agent_id() == id => taken += &offer.resources,
                    _ => {
                        return Err(format!(
                            "agent {id} lists offer {offer_id}, which is not an offer of its resources"
                        ));
                    }
                }
            }
            if !agent.operations.is_empty() && !self.agents.operating.contains(id) {
                return Err(format!("agent {id} has operations, but is not listed with them"));
            }
            // A shared volume may be used and offered any number of times.
            if !agent.total.contains(&taken.unallocated().non_shared()) {
                return Err(format!("agent {id} has {}, but more is used or offered", agent.total));
            }
        }
        for (id, offer) in &self.inverse_offers {
            let (framework, agent) =
                (self.frameworks.get(&offer.framework_id), self.agents.get(&offer.agent_id));
            let asked = framework.is_some_and(|it| it.active && it.inverse_offers.contains(id));
            let planned = agent.is_some_and(|it| {
                it.inverse_offers.contains(id) && it.unavailability == Some(offer.unavailability)
            });
            if !asked || !planned {
                return Err(format!("inverse offer {id} is not known to its framework or its agent"));
            }
        }
        let by_framework: usize = self.frameworks.registered.values().map(|it| it.inverse_offers.len()).sum();
        let by_agent: usize = self.agents.registered.values().map(|it| it.inverse_offers.len()).sum();
        if by_framework != self.inverse_offers.len() || by_agent != self.inverse_offers.len() {
            return Err("frameworks or agents list inverse offers that do not exist".into());
        }
        for (id, offer) in &self.offers {
            let known = self.frameworks.get(offer.framework_id()).is_some_and(|it| it.offers.contains(id))
                && self.agents.get(offer.agent_id()).is_some_and(|it| it.offers.contains(id));
            if !known {
                return Err(format!("offer {id} is not known to its framework or its agent"));
            }
        }
        Ok(())
    }

    pub(crate) fn task(
        &self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
    ) -> Option<&Arc<crate::cluster::tasks::TaskRecord>> {
        self.frameworks.get(framework_id)?.tasks.get(task_id)
    }

    /// The framework, if `from` is its driver.
    pub(crate) fn framework_of(&self, id: &FrameworkId, from: &Upid) -> Option<&Framework> {
        self.frameworks.get(id).filter(|framework| framework.pid() == Some(from))
    }

    /// The registered agent, if `from` is its address. Its account ends with its link: another program may have the address then.
    pub(crate) fn agent_of(&self, id: &AgentId, from: &Upid) -> Option<&Agent> {
        self.agents
            .get(id)
            .filter(|agent| agent.pid == *from && (agent.connected || self.has_agent_proved_itself(from)))
    }
}

/// A time in its protobuf form.
pub(crate) fn time_info(time: Time) -> TimeInfo {
    TimeInfo { nanoseconds: i64::try_from(time.as_nanos()).unwrap_or(i64::MAX) }
}
