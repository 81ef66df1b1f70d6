//! The master's state machine: agents, frameworks, offers and tasks.
//!
//! Each event is a method of [`Cluster`]. It modifies the tables through `tables/`, which never calls an
//! event, and records [`Effect`]s for the actor. This module does no I/O and reads no clock: the caller sets
//! the time.

pub(crate) mod agents;
mod audit;
mod authentication;
pub(crate) mod authorization;
mod calls;
pub(crate) mod capabilities;
mod capacity;
pub(crate) mod counters;
pub(crate) mod effect;
pub(crate) mod frameworks;
#[cfg(test)]
mod histories;
mod ids;
mod invariant;
pub(crate) mod offers;
mod operator;
mod policy;
mod preemption;
mod quota;
mod recovery;
mod registry_results;
mod reservations;
mod secrets;
mod tables;
mod task_users;
pub(crate) mod tasks;
#[cfg(test)]
mod tests;
mod unresponsive;
pub(crate) mod validation;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use calls::UpdateRefused;
pub(crate) use ids::Ids;
pub use invariant::InvariantViolation;
use libprocess::{Time, Upid};
use mesos_api::hooks::Hooks;
use mesos_api::resources::Resources;
use mesos_api::v1::{AgentId, FrameworkId, MasterInfo, TaskId, TaskState, TimeInfo, WeightInfo};
use mesos_registry::Registry;
pub use operator::{OperatorError, OperatorRequest};
pub use tables::ClusterChange;

use crate::cluster::agents::{Agent, RemovalQueue};
use crate::cluster::authentication::AuthenticatedPeers;
use crate::cluster::effect::{Effect, RequestId};
use crate::cluster::frameworks::{Framework, Owners};
use crate::cluster::preemption::Preemptions;
use crate::cluster::tables::{Agents, Frameworks, OfferTable, TaskCounts};

/// The configuration of the state machine, taken from the master's flags.
#[derive(Debug, Clone)]
pub(crate) struct ClusterConfig {
    /// The ACLs. `None` authorizes everything.
    pub acls: Option<Arc<mesos_auth::Acls>>,
    /// The key and the directory with which secrets are resolved. `None` if the cluster is not managed.
    pub managed: Option<mesos_auth::Managed>,
    pub hooks: Hooks,
    pub has_audit_log: bool,
    /// Whether agents must authenticate.
    pub authenticate_agents: bool,
    /// Whether each agent is identified by its own certificate, as in a managed cluster.
    pub node_certificates: bool,
    /// Whether scheduler drivers must authenticate.
    pub authenticate_drivers: bool,
    /// Roles that frameworks may use. `None` allows all.
    pub roles: Option<Vec<String>>,
    /// Whether frameworks may run tasks as root.
    pub root_submissions: bool,
    /// Unanswered offers are rescinded after this time. `None` means never.
    pub offer_timeout: Option<Duration>,
    /// How long a disconnected agent has to reregister.
    pub agent_reregister_timeout: Duration,
    /// How long the agents in the registry have to reregister after a failover.
    pub recovery_timeout: Duration,
    /// How long an agent may miss pings: the ping interval times the allowed number of misses. Sent to agents
    /// at registration.
    pub total_ping_timeout: Duration,
    pub max_completed_frameworks: usize,
    /// Per framework.
    pub max_completed_tasks: usize,
    /// Per framework.
    pub max_unreachable_tasks: usize,
    pub require_agent_domain: bool,
    /// Unreachable and gone agents are pruned from the registry at this age.
    pub registry_max_agent_age: Duration,
    /// Maximum number of unreachable agents in the registry. The same limit applies separately to gone
    /// agents.
    pub registry_max_agent_count: usize,
    /// The fraction (0 to 1) of recovered agents that may fail to reregister after a failover. Above it, the
    /// master exits.
    pub recovery_agent_removal_limit: f64,
    /// Rate limit for marking agents unreachable, as a count per duration. `None` means unlimited.
    pub agent_removal_limit: Option<(u32, Duration)>,
    /// Used until the registry holds weights.
    pub weights: Vec<WeightInfo>,
    /// Whether the allocator honours the priorities of roles.
    pub has_priorities: bool,
    /// Limits on the regular expressions in offer constraints.
    pub regex: mesos_allocator::constraints::RegexLimits,
}

/// The state of one master.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub config: ClusterConfig,
    /// This master.
    pub info: MasterInfo,
    pub(crate) ids: Ids,
    pub frameworks: Frameworks,
    owners: Owners,
    pub agents: Agents,
    pub offers: OfferTable,
    /// What the batch queue's first waiting job needs.
    claim: Option<offers::Claim>,
    /// Implicit reconciliations in progress.
    reconciling: BTreeMap<FrameworkId, calls::Reconciliation>,
    /// The resources of the last launched task. The next task often has equal resources and then clones this `Arc`,
    /// which saves memory.
    last_resources: Arc<Resources>,
    /// Agents queued to be marked unreachable.
    pub(crate) removals: RemovalQueue,
    /// A copy of the registry's quotas, weights and maintenance state.
    pub(crate) policy: Registry,
    /// How many agents the registry held when this master took over.
    pub(crate) admitted_at_recovery: usize,
    /// How long this master has waited beyond `recovery_timeout` because too many agents were missing.
    recovery_extension: Duration,
    /// The authenticated principals of agents and drivers.
    authenticated: AuthenticatedPeers,
    /// The operator request being handled.
    current_request: Option<RequestId>,
    /// Operator requests waiting for an agent to confirm an operation, by operation UUID.
    confirming: BTreeMap<Vec<u8>, (RequestId, AgentId)>,
    preemptions: Preemptions,
    /// Whether [`ClusterChange`]s are recorded.
    pub(crate) has_subscribers: bool,
    /// Whether changes are recorded without subscribers too. This omits the tasks of reregistering agents: a
    /// failover brings a million of them, and their states have not changed.
    pub(crate) has_event_history: bool,
    /// A fatal error found by an event. The master must exit.
    pub(crate) fatal: Option<String>,
    /// The monotonic clock, for timeouts.
    pub(crate) now: Time,
    /// The wall clock, for times that are shown, sent or stored.
    pub(crate) wall_time: Time,
    /// When the registry was recovered, by the monotonic clock.
    pub(crate) recovered_at: Time,
    n_tasks: TaskCounts,
    effects: Vec<Effect>,
}

impl Cluster {
    /// Sets the current time for subsequent events.
    pub(crate) fn set_clocks(&mut self, now: Time, wall_time: Time) -> &mut Self {
        (self.now, self.wall_time) = (now, wall_time);
        self
    }

    /// Sets both clocks to `now`.
    #[cfg(test)]
    pub(crate) fn at(&mut self, now: Time) -> &mut Self {
        self.set_clocks(now, now)
    }

    /// Takes the recorded effects, in order.
    #[cfg(test)]
    pub(crate) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Swaps the recorded effects with an empty buffer, so that its allocation is reused.
    pub(crate) fn swap_effects(&mut self, done: &mut Vec<Effect>) {
        std::mem::swap(&mut self.effects, done);
    }

    /// Returns the number of tasks in each state, excluding completed and unreachable tasks.
    pub(crate) fn tasks_by_state(&self) -> &BTreeMap<TaskState, usize> {
        &self.n_tasks
    }

    pub(crate) fn n_tasks(&self, state: TaskState) -> usize {
        self.n_tasks.get(&state).copied().unwrap_or(0)
    }

    /// Checks the tables for consistency. The error describes the first violation.
    pub(crate) fn check_invariants(&self) -> Result<(), InvariantViolation> {
        self.frameworks.check_invariants()?;
        self.agents.check_invariants()?;
        let mut used: BTreeMap<(&FrameworkId, &AgentId), Resources> = BTreeMap::new();
        let mut n_tasks: BTreeMap<TaskState, usize> = BTreeMap::new();
        for (id, framework) in self.frameworks.registered() {
            for (task_id, task) in &framework.tasks {
                *n_tasks.entry(task.state()).or_default() += 1;
                let agent = self.agents.get(&task.agent_id);
                if !agent.is_some_and(|agent| agent.tasks.contains(&(id.clone(), task_id.clone()))) {
                    return Err(InvariantViolation::TaskNotOnAgent {
                        task_id: task_id.clone(),
                        id: id.clone(),
                        agent_id: task.agent_id.clone(),
                    });
                }
                if task.holds_resources() {
                    *used.entry((id, &task.agent_id)).or_default() += task.resources();
                }
            }
            for ((agent_id, executor_id), executor) in &framework.executors {
                if !self.agents.get(agent_id).is_some_and(|agent| agent.has_executor(id, executor_id)) {
                    return Err(InvariantViolation::ExecutorNotOnAgent {
                        executor_id: executor_id.clone(),
                        id: id.clone(),
                        agent_id: agent_id.clone(),
                    });
                }
                *used.entry((id, agent_id)).or_default() += &Resources::from_checked(&executor.resources);
            }
            for offer_id in &framework.offers {
                if self.offers.get(offer_id).is_none_or(|offer| offer.framework_id() != id) {
                    return Err(InvariantViolation::FrameworkOffer {
                        id: id.clone(),
                        offer_id: offer_id.clone(),
                    });
                }
            }
        }
        if self.n_tasks.iter().any(|(state, n)| n_tasks.get(state).copied().unwrap_or(0) != *n) {
            return Err(InvariantViolation::TaskCounts { n_tasks, counters: self.n_tasks.clone() });
        }
        used.retain(|_, resources| !resources.is_empty());
        let mut charged = 0;
        for (id, framework) in self.frameworks.registered() {
            for (agent_id, resources) in &framework.used {
                charged += 1;
                if used.get(&(id, agent_id)) != Some(resources) {
                    let expected = used.get(&(id, agent_id)).cloned().unwrap_or_default();
                    return Err(InvariantViolation::FrameworkUsage {
                        id: id.clone(),
                        resources: Box::new(resources.clone()),
                        agent_id: agent_id.clone(),
                        expected: Box::new(expected),
                    });
                }
                if self.agents.get(agent_id).and_then(|agent| agent.used.get(id)) != Some(resources) {
                    return Err(InvariantViolation::UsageMismatch {
                        agent_id: agent_id.clone(),
                        id: id.clone(),
                    });
                }
            }
        }
        if charged != used.len() {
            return Err(InvariantViolation::ChargedAgents { used: used.len(), charged });
        }
        for (id, agent) in self.agents.registered().iter() {
            for (framework_id, task_id) in &agent.tasks {
                let task =
                    self.frameworks.get(framework_id).and_then(|framework| framework.tasks.get(task_id));
                if task.is_none_or(|task| task.agent_id != *id) {
                    return Err(InvariantViolation::AgentTask {
                        id: id.clone(),
                        task_id: task_id.clone(),
                        framework_id: framework_id.clone(),
                    });
                }
            }
            let mut taken = agent.total_used();
            for offer_id in &agent.offers {
                match self.offers.get(offer_id) {
                    Some(offer) if offer.agent_id() == id => taken += &offer.resources,
                    _ => {
                        return Err(InvariantViolation::AgentOffer {
                            id: id.clone(),
                            offer_id: offer_id.clone(),
                        });
                    }
                }
            }
            // A shared volume may be used and offered any number of times.
            if !agent.total.contains(&taken.unallocated().non_shared()) {
                return Err(InvariantViolation::Overcommitted {
                    id: id.clone(),
                    total: Box::new(agent.total.clone()),
                });
            }
        }
        for (id, offer) in self.offers.inverse().iter() {
            let (framework, agent) =
                (self.frameworks.get(&offer.framework_id), self.agents.get(&offer.agent_id));
            let is_tracked = framework.is_some_and(|it| it.active && it.inverse_offers.contains(id));
            let planned = agent.is_some_and(|it| {
                it.inverse_offers.contains(id) && it.unavailability == Some(offer.unavailability)
            });
            if !is_tracked || !planned {
                return Err(InvariantViolation::OrphanedInverseOffer { id: id.clone() });
            }
        }
        let by_framework: usize =
            self.frameworks.registered().values().map(|it| it.inverse_offers.len()).sum();
        let by_agent: usize = self.agents.registered().values().map(|it| it.inverse_offers.len()).sum();
        if by_framework != self.offers.inverse().len() || by_agent != self.offers.inverse().len() {
            return Err(InvariantViolation::DanglingInverseOffers);
        }
        for (id, offer) in self.offers.iter() {
            let known = self.frameworks.get(offer.framework_id()).is_some_and(|it| it.offers.contains(id))
                && self.agents.get(offer.agent_id()).is_some_and(|it| it.offers.contains(id));
            if !known {
                return Err(InvariantViolation::OrphanedOffer { id: id.clone() });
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

    /// Returns the framework if `from` is its driver.
    pub(crate) fn framework_of(&self, id: &FrameworkId, from: &Upid) -> Option<&Framework> {
        self.frameworks.get(id).filter(|framework| framework.pid() == Some(from))
    }

    /// Returns the registered agent if `from` is its PID. A disconnected agent must have authenticated again,
    /// because another process may have taken over its address.
    pub(crate) fn agent_of(&self, id: &AgentId, from: &Upid) -> Option<&Agent> {
        self.agents
            .get(id)
            .filter(|agent| agent.pid == *from && (agent.connected || self.is_agent_authenticated(from)))
            .filter(|agent| self.node_of(&agent.pid) == self.node_of(from))
    }
}

/// Converts a time to its protobuf form.
pub(crate) fn time_info(time: Time) -> TimeInfo {
    TimeInfo { nanoseconds: i64::try_from(time.as_nanos()).unwrap_or(i64::MAX) }
}
