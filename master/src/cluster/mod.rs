//! The master's state machine: agents, frameworks, offers and tasks.
//!
//! Each event is a method of [`Cluster`]. It modifies the tables through `tables/`, which never calls an
//! event, and records [`Effect`]s for the actor. This module does no I/O and reads no clock: the caller sets
//! the time.
//!
//! From the bottom: `records/`, `validation/`, `effect`, `tables/`, and the events in `agents/`, `frameworks/`,
//! `offers/`, `tasks/`, `reservations/` and `calls/`.

pub(crate) mod agents;
mod audit;
mod authentication;
pub(crate) mod authorization;
mod calls;
pub(crate) mod capabilities;
mod capacity;
mod change;
pub(crate) mod counters;
pub(crate) mod effect;
pub(crate) mod frameworks;
#[cfg(test)]
mod histories;
mod ids;
mod invariant;
mod occupancy;
pub(crate) mod offers;
mod operator;
mod operator_request;
mod policy;
mod preemption;
mod quota;
pub(crate) mod records;
mod recovery;
mod registry_results;
pub(crate) mod reregistration;
mod reservations;
mod resource_format;
mod secrets;
pub(crate) mod tables;
mod task_users;
pub(crate) mod tasks;
#[cfg(test)]
mod tests;
mod unresponsive;
pub(crate) mod validation;
mod violation;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub use self::change::ClusterChange;
pub use self::operator_request::{OperatorError, OperatorRequest};
pub use self::violation::InvariantViolation;
pub(crate) use calls::UpdateRefused;
pub(crate) use ids::Ids;
use libprocess::{Time, Upid};
use mesos_api::hooks::Hooks;
use mesos_api::v1::{AgentId, FrameworkId, MasterInfo, TaskId, TimeInfo, WeightInfo};
use mesos_registry::Registry;
pub(crate) use tables::ChangeFeed;

use crate::cluster::authentication::AuthenticatedPeers;
use crate::cluster::effect::Effect;
use crate::cluster::records::agent::Agent;
use crate::cluster::records::framework::Framework;
use crate::cluster::tables::{
    Agents, Claim, Frameworks, OfferTable, OperatorRequests, Owners, Preemptions, Reconciliations, Recovery,
    RemovalQueue,
};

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
    claim: Claim,
    /// The schedulers that run on this master's node, and have asked for the capacity.
    hosted: BTreeSet<FrameworkId>,
    /// The hostnames in `--whitelist`.
    pub(crate) whitelist: Option<BTreeSet<String>>,
    reconciliations: Reconciliations,
    removals: RemovalQueue,
    /// A copy of the registry's quotas, weights and maintenance state.
    pub(crate) policy: Registry,
    pub(crate) recovery: Recovery,
    /// When the unreachable and gone agents are pruned.
    lost_agents: mesos_api::expiry::Countdowns<mesos_api::v1::AgentId>,
    /// When the lease of each registered agent expires.
    leases: std::collections::BTreeMap<AgentId, Time>,
    /// The authenticated principals of agents and drivers.
    authenticated: AuthenticatedPeers,
    requests: OperatorRequests,
    preemptions: Preemptions,
    pub(crate) change_feed: ChangeFeed,
    /// A fatal error found by an event. The master must exit.
    pub(crate) fatal: Option<String>,
    /// The monotonic clock, for timeouts.
    pub(crate) now: Time,
    /// The wall clock, for times that are shown, sent or stored.
    pub(crate) wall_time: Time,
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

    pub(crate) fn task(
        &self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
    ) -> Option<&Arc<crate::cluster::records::task::TaskRecord>> {
        self.frameworks.get(framework_id)?.tasks.get(task_id)
    }

    /// Returns the framework if `from` is its driver.
    pub(crate) fn framework_of(&self, id: &FrameworkId, from: &Upid) -> Option<&Framework> {
        self.frameworks.get(id).filter(|framework| framework.pid() == Some(from))
    }

    /// Returns the registered agent if `from` is its PID. A disconnected agent must have authenticated again,
    /// because another process may have taken over its address.
    pub(crate) fn agent_of(&self, id: &AgentId, from: &Upid) -> Option<&Agent> {
        let agent = self.agents.get(id)?;
        let is_sender = agent.pid == *from && self.node_of(&agent.pid) == self.node_of(from);
        let is_authenticated = agent.connected || self.is_agent_authenticated(from);
        if is_sender && is_authenticated { Some(agent) } else { None }
    }
}

/// Converts a time to its protobuf form.
pub(crate) fn time_info(time: Time) -> TimeInfo {
    TimeInfo { nanoseconds: i64::try_from(time.as_nanos()).unwrap_or(i64::MAX) }
}
