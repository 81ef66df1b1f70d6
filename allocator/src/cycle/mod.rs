//! The allocation cycle: decides which framework is offered what.
//!
//! ```text
//! stage 1, only while a role has less than its guarantee:
//!     for each candidate agent, in random order:
//!         for each such role, smallest share first:
//!             for each of its frameworks, smallest share first:
//!                 offer what is missing from the guarantee, and more within limits and headroom
//! stage 2:
//!     for each candidate agent, in random order:
//!         for each role, smallest share first:
//!             for each of its frameworks, smallest share first:
//!                 offer everything that it may have and has not refused, within limits and headroom
//! ```
//!
//! The first framework that may have what is left of an agent gets all of it. Fairness comes from many agents, many
//! cycles, and frameworks that decline what they do not need.
//!
//! **Cost.** A visit settles an agent: every client was asked, and a "no" to some resources is a "no" to any part of
//! them. Only an event can change that. `visits.rs` says which agents are visited, and which clients are asked.

pub(crate) mod answer;
mod choose;
mod inverse;
pub(crate) mod pair;
mod visits;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use api::resources::Resources;
use rand::Rng;

use crate::allocation::{AgentAllocation, Allocation, FrameworkAllocation};
use crate::tables::keys::{AgentKey, ClientKey, FrameworkKey};
use crate::{Allocator, Time};

/// The stages of a cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Roles get what they are guaranteed.
    Guarantees,
    /// Everybody gets a fair share.
    FairShare,
}

/// The progress of one cycle.
pub(crate) struct Run {
    pub(crate) now: Time,
    allocation: Allocation,
    positions: HashMap<FrameworkKey, usize>,
    /// The position of each first-stage offer among its framework's offers. The second stage may add to it.
    given: BTreeMap<(ClientKey, AgentKey), usize>,
    /// Shared resources that were offered: nobody else gets them in the same cycle.
    pub(crate) shared: BTreeMap<AgentKey, Resources>,
    /// Agents with indivisible resources of which the first stage offered a part.
    pub(crate) cut: BTreeSet<AgentKey>,
}

impl Run {
    fn at(now: Time) -> Run {
        Run {
            now,
            allocation: Allocation::default(),
            positions: HashMap::new(),
            given: BTreeMap::new(),
            shared: BTreeMap::new(),
            cut: BTreeSet::new(),
        }
    }
}

impl Allocator {
    /// Makes offers from the candidates, and records them as held. Does nothing while paused, or waiting for agents.
    ///
    /// For each stage `rng` gives one seed: for the order of agents, see [`order_key`](crate::order_key), and for
    /// random turns, see [`turns_seed`](crate::turns_seed). Refusals that ended before `now` are forgotten first.
    pub fn cycle(&mut self, now: Time, rng: &mut impl Rng) -> Allocation {
        if self.is_held() {
            return Allocation::default();
        }
        self.expire_refusals(now);
        self.release_held_back();
        let (agents, maintained) = self.take_candidates();
        let mut run = Run::at(now);
        if self.ledger.iter().any(|(_, account)| account.is_guaranteed()) {
            let seed = rng.next_u64();
            for agent in self.in_order(&agents, seed) {
                if self.ledger.unsatisfied.is_empty() {
                    break;
                }
                self.visit(agent, Stage::Guarantees, seed, &mut run);
            }
        }
        let seed = rng.next_u64();
        for agent in self.in_order(&agents, seed) {
            self.unsettled.remove(agent.0);
            self.visit(agent, Stage::FairShare, seed, &mut run);
        }
        self.ledger.note_headroom();
        run.allocation.inverse_offers = self.make_inverse_offers(&maintained, now);
        run.allocation
    }

    fn visit(&mut self, agent: AgentKey, stage: Stage, seed: u64, run: &mut Run) {
        for (client_key, resources) in self.choose(agent, stage, seed, run) {
            self.hold(client_key, agent, &resources);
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
