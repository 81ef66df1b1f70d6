//! A naive reference allocator that follows the rules literally, stores minimal state and recomputes
//! everything else.
//!
//! It is far too slow for a cluster. It shares only resource arithmetic, the agent order and the random
//! sorter with the real allocator, so differential tests cannot find bugs in those parts.

mod cycle;
mod events;
mod order;
mod permitted;
mod rounds;
pub(crate) mod scripts;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(crate) use cycle::{InverseOffers, Offers};
use libprocess::Time;
use mesos_api::resources::{Limits, Quantities, Resources};
use mesos_api::v1::{AgentInfo, FrameworkInfo, agent_info};
pub(crate) use permitted::roles_of;

/// The operator's configuration.
#[derive(Clone, Debug)]
pub(crate) struct NaiveConfig {
    pub(crate) interval: Duration,
    pub(crate) minimums: Vec<Quantities>,
    pub(crate) excluded: BTreeSet<String>,
    pub(crate) filter_gpus: bool,
    pub(crate) region: Option<String>,
    pub(crate) headroom_scraps: bool,
    /// True for the random sorter.
    pub(crate) by_lot: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Agent {
    /// The number of agents that joined before it.
    pub(crate) joined: u64,
    pub(crate) info: AgentInfo,
    pub(crate) capabilities: Vec<agent_info::Capability>,
    pub(crate) active: bool,
    pub(crate) total: Resources,
}

#[derive(Clone, Debug)]
pub(crate) struct Framework {
    pub(crate) info: FrameworkInfo,
    pub(crate) active: bool,
    pub(crate) suppressed: BTreeSet<String>,
    /// The attribute that agents must have, by role. A leading `!` negates it.
    pub(crate) wanted: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Quota {
    pub(crate) guarantees: Quantities,
    pub(crate) limits: Limits,
}

/// An offer filter, which hides the resources and any subset until it expires.
#[derive(Clone, Debug)]
pub(crate) struct OfferFilter {
    framework: String,
    role: String,
    agent: String,
    resources: Resources,
    until: Time,
}

/// A framework in one of its roles, by role and id.
pub(crate) type Client = (String, String);

pub(crate) struct Naive {
    pub(crate) rules: NaiveConfig,
    pub(crate) now: Time,
    pub(crate) agents: BTreeMap<String, Agent>,
    pub(crate) frameworks: BTreeMap<String, Framework>,
    /// By framework and agent, each entry allocated to its role. The framework may not be added yet.
    pub(crate) held: BTreeMap<(String, String), Resources>,
    pub(crate) refusals: Vec<OfferFilter>,
    pub(crate) weights: BTreeMap<String, f64>,
    /// Quotas by top-level role.
    pub(crate) quotas: BTreeMap<String, Quota>,
    pub(crate) whitelist: Option<BTreeSet<String>>,
    rounds: rounds::Rounds,
    paused: bool,
    /// After a failover: the number of agents to wait for.
    pub(crate) recovering: Option<usize>,
    /// Agents with scheduled maintenance.
    maintained: BTreeSet<String>,
    /// Outstanding inverse offers, by framework and agent.
    asked: InverseOffers,
    inverse_refusals: Vec<((String, String), Time)>,
    all_are_candidates: bool,
    candidates: BTreeSet<String>,
    n_joined: u64,
    /// The number of allocations in each subtree of the role tree. A virtual leaf is `role/.`.
    role_counts: BTreeMap<String, u64>,
    client_counts: BTreeMap<Client, u64>,
}

/// Whether the event was accepted. The real allocator must agree.
pub(crate) type Accepted = bool;

impl Naive {
    pub(crate) fn new(rules: NaiveConfig) -> Naive {
        Naive {
            rules,
            now: Time::EPOCH,
            agents: BTreeMap::new(),
            frameworks: BTreeMap::new(),
            held: BTreeMap::new(),
            refusals: Vec::new(),
            weights: BTreeMap::new(),
            quotas: BTreeMap::new(),
            whitelist: None,
            rounds: rounds::Rounds::default(),
            paused: false,
            recovering: None,
            maintained: BTreeSet::new(),
            asked: InverseOffers::new(),
            inverse_refusals: Vec::new(),
            all_are_candidates: false,
            candidates: BTreeSet::new(),
            n_joined: 0,
            role_counts: BTreeMap::new(),
            client_counts: BTreeMap::new(),
        }
    }

    // --- Computed state --------------------------------------------------------------------------------

    /// Returns the total minus held resources, plus all shared resources.
    pub(crate) fn available(&self, agent: &str) -> Resources {
        let total = &self.agents[agent].total;
        let mut available = total.non_shared();
        for ((_, on), held) in &self.held {
            if on == agent {
                available -= &held.non_shared().unallocated();
            }
        }
        available + &total.shared()
    }

    /// What a known framework holds of an agent in a role.
    pub(crate) fn held_in(&self, framework: &str, agent: &str, role: &str) -> Resources {
        let held = self.held.get(&(framework.to_owned(), agent.to_owned()));
        let held = held.filter(|_| self.frameworks.contains_key(framework)).cloned().unwrap_or_default();
        held.filter(|entry| entry.allocated_to() == Some(role)).unallocated()
    }

    /// Active, subscribed and not suppressed.
    pub(crate) fn wants_offers(&self, framework: &str, role: &str) -> bool {
        self.frameworks
            .get(framework)
            .is_some_and(|it| it.active && roles_of(&it.info).contains(role) && !it.suppressed.contains(role))
    }

    /// A framework is tracked under a role while it is subscribed or holds resources there.
    pub(crate) fn clients(&self) -> BTreeSet<Client> {
        let mut clients = BTreeSet::new();
        for (id, framework) in &self.frameworks {
            let held = self.held.iter().filter(|((holder, _), _)| holder == id);
            let roles = held.flat_map(|(_, held)| held.allocations().into_keys());
            clients.extend(roles.chain(roles_of(&framework.info)).map(|role| (role, id.clone())));
        }
        clients
    }

    /// Returns the scalar quota consumption of a role and its descendants: unreserved, non-revocable
    /// resources that are offered or allocated, plus all reservations.
    pub(crate) fn consumed(&self, above: &str) -> Quantities {
        let below = |role: &str| order::is_within(role, above);
        let mut consumed = Quantities::new();
        for ((framework, _), held) in &self.held {
            if self.frameworks.contains_key(framework) {
                let counted = held.unreserved().non_revocable();
                consumed +=
                    &counted.filter(|entry| entry.allocated_to().is_some_and(below)).scalar_quantities();
            }
        }
        for agent in self.agents.values() {
            let reserved = agent.total.filter(|entry| entry.reservation_role().is_some_and(below));
            consumed += &reserved.scalar_quantities();
        }
        consumed
    }
}
