//! What offers have revealed about the agents, and the short wait for the offers of better agents.
//!
//! A batch of offers may lack an agent because another framework holds its offer. Launching on whatever comes first
//! would crowd one agent, so a service waits briefly, as in delay scheduling (Zaharia et al., EuroSys 2010). Nothing
//! here is stored.
//!
//! Under a quota, one agent's offer can take all that the role has left, and the other agents then offer nothing, or too little.
//! Waiting does not help, so a search also [excludes](Services::excluded_hosts) the agents that it would pass over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesos_api::problems::ProblemRequest;
use mesos_api::v1::Offer;
use uuid::Uuid;

use super::host_ports::HostPorts;
use super::ids::AgentId;
use super::{Mismatch, Services, Timestamp};

/// The length of one round of a [`Search`].
pub(crate) const SEARCH_ROUND: Duration = Duration::from_millis(250);
/// The number of rounds after which a service takes any offer that fits.
const ROUNDS_MAX: u64 = 8;
/// The number of offers that are too small, after which their agent is taken to be full although there are quotas.
const SMALL_OFFERS_MAX: usize = 5;

/// The agents that have made an offer.
#[derive(Default)]
pub(super) struct KnownAgents {
    pub(super) by_id: BTreeMap<AgentId, KnownAgent>,
    /// The number of search rounds so far.
    round: u64,
    /// The round of the first offer.
    first_round: Option<u64>,
    pub(super) quotas: Quotas,
    /// The number of agents that can make offers, as the master has reported it.
    n_active: usize,
}

#[derive(Default)]
pub(super) struct KnownAgent {
    pub(super) host: String,
    /// Stays true while all GPUs are in use.
    pub(super) has_gpus: bool,
    pub(super) ports: HostPorts,
    /// The round of the latest offer. `None` once a search has waited in vain, as for a full or deactivated agent.
    offered_in: Option<u64>,
}

/// A service's wait for the offers of all agents.
#[derive(Debug, Clone, Default)]
pub(super) struct Search {
    n_rounds: u64,
    /// Whether the next round revives offers.
    pub(super) needs_offers: bool,
    /// The IDs of the agents whose offers did not fit.
    pub(super) unfit: BTreeSet<AgentId>,
    /// How many offers of each agent have been too small under a quota, since the latest launch.
    n_small_offers: BTreeMap<AgentId, usize>,
}

impl Search {
    /// Notes why an offer of `agent` did not fit. Returns whether the agent gets another turn, because another offer may have
    /// held the role's quota. That offer need not be in the same batch.
    pub(super) fn reject(&mut self, agent: &str, why: Mismatch, quotas: Quotas) -> bool {
        if why == Mismatch::UnfulfilledRole {
            return false;
        }
        let may_be_cut = why.lacking_amount().is_some();
        let gets_another_turn = match quotas {
            Quotas::Unreported if may_be_cut => true,
            Quotas::Present if may_be_cut => {
                let n = self.n_small_offers.entry(agent.into()).or_default();
                *n += 1;
                *n < SMALL_OFFERS_MAX
            }
            _ => false,
        };
        if !gets_another_turn {
            self.unfit.insert(agent.into());
        }
        gets_another_turn
    }

    /// Starts the wait again after a launch, because a quota may allow only one agent in each round.
    pub(super) fn extend_wait(&mut self) {
        self.n_rounds = 0;
        self.n_small_offers.clear();
    }
}

/// Whether any role has a quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Quotas {
    #[default]
    Absent,
    /// The master's first report is due.
    Unreported,
    Present,
}

/// Returns whether the offer contains GPUs.
fn has_gpus(offer: &Offer) -> bool {
    offer.resources.iter().any(|it| it.name == "gpus" && it.revocable.is_none())
}

impl KnownAgents {
    pub(super) fn observe(&mut self, offer: &Offer, uuid: impl FnOnce() -> Uuid) {
        let new =
            || KnownAgent { ports: HostPorts::new(uuid().as_u64_pair().0 >> 32), ..KnownAgent::default() };
        let agent = self.by_id.entry(AgentId::from(&offer.agent_id)).or_insert_with(new);
        agent.host.clone_from(&offer.hostname);
        agent.has_gpus |= has_gpus(offer);
        agent.offered_in = Some(self.round);
        self.first_round.get_or_insert(self.round);
    }

    pub(super) fn observe_report(&mut self, report: &ProblemRequest) {
        self.quotas = if report.has_quotas { Quotas::Present } else { Quotas::Absent };
        self.n_active = report.n_active_agents;
    }

    /// Returns whether the scheduler may have seen only some of the agents: it is new, or a quota has hidden the others.
    pub(super) fn is_incomplete(&self) -> bool {
        let may_hide_agents = match self.quotas {
            Quotas::Absent => false,
            Quotas::Unreported => true,
            Quotas::Present => self.by_id.len() < self.n_active,
        };
        may_hide_agents || self.first_round == Some(self.round)
    }

    /// Returns whether the agent `id` is lost, and another agent has its hostname.
    pub(super) fn is_replaced(&self, id: &str, host: &str) -> bool {
        !self.by_id.contains_key(id) && self.by_id.values().any(|it| it.host == host)
    }

    /// The IDs of the agents that are worth waiting for.
    pub(super) fn responsive(&self) -> impl Iterator<Item = &AgentId> {
        self.by_id.iter().filter(|(_, it)| it.offered_in.is_some()).map(|(id, _)| id)
    }
}

impl Services {
    /// Notes that the master will soon report whether there are quotas.
    pub(crate) fn await_report(&mut self) {
        self.agents.quotas = Quotas::Unreported;
    }

    /// Returns whether to call [`next_search_round`](Self::next_search_round) after [`SEARCH_ROUND`].
    pub(crate) fn is_searching(&self, now: Timestamp) -> bool {
        self.waiting(now).any(|(_, managed)| managed.search.is_some())
    }

    /// Advances all searches. Returns the roles whose offers to revive.
    pub(crate) fn next_search_round(&mut self, now: Timestamp) -> BTreeSet<String> {
        self.agents.round += 1;
        let (mut roles, mut has_waited_in_vain) = (BTreeSet::new(), false);
        for id in self.waiting(now).map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            let Some(managed) = self.all.get_mut(&id) else { continue };
            let Some(search) = &mut managed.search else { continue };
            let needs_offers = std::mem::take(&mut search.needs_offers);
            search.n_rounds += 1;
            if search.n_rounds >= ROUNDS_MAX {
                managed.search = None;
                has_waited_in_vain |= needs_offers;
            }
            roles.extend(managed.target_spec().role().filter(|_| needs_offers).map(str::to_owned));
        }
        // Under a quota, a missing offer says nothing about its agent.
        if has_waited_in_vain && self.agents.quotas == Quotas::Absent {
            for agent in self.agents.by_id.values_mut() {
                agent.offered_in.take_if(|round| *round + ROUNDS_MAX <= self.agents.round);
            }
        }
        roles
    }

    /// Forgets an agent that the master has removed or marked unreachable.
    pub(crate) fn forget_agent(&mut self, agent: &str) {
        self.agents.by_id.remove(agent);
        for id in &self.global {
            self.all.get_mut(id).into_iter().for_each(|managed| managed.coverage.forget(agent));
        }
    }
}
