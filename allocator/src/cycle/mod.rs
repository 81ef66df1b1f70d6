//! The allocation cycle, which decides what each framework is offered.
//!
//! ```text
//! stage 1, only while some role's quota guarantee is unsatisfied:
//!     for each candidate agent, in random order:
//!         for each such role, smallest share first:
//!             for each of its frameworks, smallest share first:
//!                 offer the unsatisfied guarantee, plus more within limits and headroom
//! stage 2:
//!     for each candidate agent, in random order:
//!         for each role, smallest share first:
//!             for each of its frameworks, smallest share first:
//!                 offer all eligible, unfiltered resources, within limits and headroom
//! ```
//!
//! The *headroom* is the amount of available resources that must be held back to satisfy the remaining quota
//! guarantees.
//!
//! Allocation is coarse-grained: the first eligible framework gets all of an agent's remaining resources.
//! Fairness emerges over many agents and cycles, as frameworks decline what they do not need.
//!
//! Both stages run once for each [`Tier`]. On an agent that nobody has declined, all clients are in one tier.
//!
//! **Cost.** A visit *settles* an agent: every client has been evaluated, and a client that gets no offer
//! from a set of resources gets none from any subset. Only an event can change that. `visits.rs` selects the
//! agents to visit and the clients to evaluate.

pub(crate) mod answer;
mod choose;
mod inverse;
pub(crate) mod pair;
mod visits;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use mesos_api::resources::Resources;
use rand::Rng;

use crate::allocation::{AgentAllocation, Allocation, FrameworkAllocation};
use crate::tables::keys::{AgentKey, ClientKey, FrameworkKey};
use crate::tables::rounds::Tier;
use crate::{Allocator, Time};

/// The stages of a cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Satisfies quota guarantees.
    Guarantees,
    /// Allocates the remaining resources by fair share.
    FairShare,
}

/// The working state of one cycle.
pub(crate) struct CycleState {
    pub(crate) now: Time,
    /// The tier being served.
    pub(crate) tier: Tier,
    /// The first tier that was offered each agent whose round is in progress.
    first_tiers: BTreeMap<AgentKey, Tier>,
    allocation: Allocation,
    positions: HashMap<FrameworkKey, usize>,
    /// The index of each first-stage offer among its framework's offers. The second stage may extend the
    /// offer.
    given: BTreeMap<(ClientKey, AgentKey), usize>,
    /// Shared resources already offered in this cycle, which no other client may be offered.
    pub(crate) shared: BTreeMap<AgentKey, Resources>,
    /// Agents with indivisible resources that the first stage offered in part.
    pub(crate) cut: BTreeSet<AgentKey>,
}

impl CycleState {
    fn at(now: Time) -> CycleState {
        CycleState {
            now,
            tier: Tier::Expedited,
            first_tiers: BTreeMap::new(),
            allocation: Allocation::default(),
            positions: HashMap::new(),
            given: BTreeMap::new(),
            shared: BTreeMap::new(),
            cut: BTreeSet::new(),
        }
    }
}

impl Allocator {
    /// Runs one allocation cycle over the candidate agents and charges the offers to their frameworks.
    /// Returns an empty allocation while paused or recovering.
    ///
    /// Offer filters that expired before `now` are removed first. Each stage draws one seed from `rng`, which
    /// determines the order of agents (see [`order_key`](crate::order_key)) and the random sorter's order
    /// (see [`turns_seed`](crate::turns_seed)).
    pub fn cycle(&mut self, now: Time, rng: &mut impl Rng) -> Allocation {
        if self.is_suspended() {
            return Allocation::default();
        }
        self.expire_offer_filters(now);
        self.resume_held_back();
        let is_full = self.candidates.all;
        if is_full {
            self.rounds.begin_full_cycle();
        }
        let (agents, maintained) = self.take_candidates();
        for &agent in &agents {
            // Only a full cycle serves every tier of a round.
            if is_full || !self.rounds.is_in_progress(agent) {
                self.unsettled.remove(agent.0);
            }
        }
        let has_guarantees = self.ledger.iter().any(|(_, account)| account.is_guaranteed());
        let stages: Vec<_> = [Stage::Guarantees, Stage::FairShare]
            .into_iter()
            .filter(|stage| has_guarantees || *stage == Stage::FairShare)
            .map(|stage| {
                let seed = rng.next_u64();
                (stage, seed, self.in_order(&agents, seed))
            })
            .collect();
        let mut run = CycleState::at(now);
        for tier in Tier::IN_ORDER {
            run.tier = tier;
            for (stage, seed, order) in &stages {
                for &agent in order {
                    if *stage == Stage::Guarantees && self.ledger.unsatisfied.is_empty() {
                        break;
                    }
                    if self.rounds.serves(agent, tier, is_full, now) {
                        self.visit(agent, *stage, *seed, &mut run);
                    }
                }
            }
        }
        for (&agent, &tier) in &run.first_tiers {
            self.rounds.note_offer(agent, tier);
            // Earlier tiers were not evaluated on the remainder.
            self.unsettled.insert(agent.0);
        }
        self.ledger.note_headroom();
        run.allocation.inverse_offers = self.make_inverse_offers(&maintained, now);
        run.allocation
    }

    fn visit(&mut self, agent: AgentKey, stage: Stage, seed: u64, run: &mut CycleState) {
        for (client_key, resources) in self.choose(agent, stage, seed, run) {
            self.hold(client_key, agent, &resources);
            if self.rounds.is_in_progress(agent) {
                run.first_tiers.entry(agent).or_insert(run.tier);
            }
            let client = &self.clients[client_key.0];
            let frameworks = &mut run.allocation.frameworks;
            let position = *run.positions.entry(client.framework).or_insert_with(|| {
                let framework_id = self.frameworks[client.framework.0].id.clone();
                frameworks.push(FrameworkAllocation { framework_id, offers: Vec::new() });
                frameworks.len() - 1
            });
            let role = self.roles[client.role.0].name.clone();
            let agent_id = &self.agents[agent.0].id;
            let offers = &mut frameworks[position].offers;
            if stage == Stage::Guarantees {
                run.given.insert((client_key, agent), offers.len());
            } else if let Some(&at) = run.given.get(&(client_key, agent)) {
                offers[at].resources += resources.allocated(role);
                continue;
            }
            offers.push(AgentAllocation {
                agent_id: agent_id.clone(),
                role: role.to_string(),
                resources: resources.allocated(role),
            });
        }
    }

    fn in_order(&self, agents: &[AgentKey], seed: u64) -> Vec<AgentKey> {
        let mut order: Vec<_> = agents.iter().map(|key| (self.agents[key.0].order_in(seed), *key)).collect();
        order.sort_unstable();
        order.into_iter().map(|(_, key)| key).collect()
    }
}
