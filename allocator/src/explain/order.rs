//! A framework's position in the sort order, and the framework that precedes it.

use std::collections::BTreeMap;
use std::fmt;

use mesos_api::resources::Resources;
use serde::Serialize;

use crate::cycle::Stage;
use crate::sorter::{Sorter, SorterKind, Standing};
use crate::tables::keys::{AgentKey, ClientKey, RoleKey};
use crate::tables::rounds::Tier;
use crate::{Allocator, Time};

/// Maximum number of (framework, agent) checks per explanation when searching for a preceding framework.
const CHECKS_MAX: usize = 20_000;

/// The position of a framework and its role in the sort order.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SortPosition {
    /// The role's position at each level of its path, top level first. `.` stands for a role competing with
    /// its own children.
    pub role: Vec<Level>,
    /// The framework's position within its role.
    pub framework: Option<Level>,
    /// True if the order is random rather than by share.
    pub by_lot: bool,
}

/// The position of a role or framework among its siblings.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Level {
    /// The name of the role or framework.
    pub name: String,
    /// The 1-based position. Absent if the entry is inactive or the order is random.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<usize>,
    /// The number of active siblings, including this entry.
    pub n_active: usize,
    /// The highest sorts first.
    pub priority: i32,
    /// `share / weight`. Among equal priorities the smallest sorts first; ties go to the fewest allocations, then by name.
    pub weighted_share: f64,
    /// The dominant share: the largest fraction of any cluster resource held by this entry and its
    /// descendants.
    pub share: f64,
    /// The resource that determines `share`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dominant_resource: Option<String>,
    pub weight: f64,
    /// The number of offers made to this entry and its descendants.
    pub n_allocations: u64,
    /// The probability of being first if the order is random. Absent if the entry is inactive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chance: Option<f64>,
}

impl SortPosition {
    /// Returns a human-readable description of all levels.
    pub fn text(&self) -> String {
        let roles = self.role.iter().map(|level| format!("role {level}"));
        let framework = self.framework.iter().map(|level| format!("framework {level}"));
        let levels: Vec<String> = roles.chain(framework).collect();
        format!("Sort position: {}.", levels.join("; "))
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Level { name, n_active, weighted_share, share, weight, n_allocations, .. } = self;
        write!(f, "`{name}` ")?;
        match (self.position, self.chance) {
            (Some(position), _) => write!(f, "is {position} of {n_active}")?,
            (None, Some(chance)) => {
                return write!(f, "is drawn first of {n_active} with a chance of {chance:.3}");
            }
            (None, None) => write!(f, "is inactive, {n_active} others are active")?,
        }
        match self.priority {
            0 => write!(f, " (share {share:.4}")?,
            priority => write!(f, " (priority {priority}, share {share:.4}")?,
        }
        if let Some(name) = &self.dominant_resource {
            write!(f, " of {name}")?;
        }
        write!(f, " / weight {weight} = {weighted_share:.4}, {n_allocations} allocations)")
    }
}

impl Allocator {
    pub(super) fn sort_position(&self, client: ClientKey) -> SortPosition {
        let state = &self.clients[client.0];
        let role = &self.roles[state.role.0];
        let levels = |ranks: Option<Vec<Standing>>| -> Vec<Level> {
            ranks.into_iter().flatten().rev().map(|rank| self.level(rank)).collect()
        };
        SortPosition {
            role: levels(self.role_sorter.ranks(state.role, &self.pool)),
            framework: levels(role.sorter.ranks(client, &self.pool)).pop(),
            by_lot: self.options.sorter == SorterKind::Random,
        }
    }

    fn level(&self, rank: Standing) -> Level {
        Level {
            name: rank.path,
            position: rank.position,
            n_active: rank.n_active,
            weighted_share: rank.weighted_share,
            share: rank.dominant.map_or(0.0, |(_, share)| share),
            dominant_resource: rank.dominant.map(|(name, _)| self.pool.name_of(name).to_owned()),
            weight: rank.weight,
            priority: rank.priority,
            n_allocations: rank.n_allocations,
            chance: rank.chance,
        }
    }
}

/// The current sort order, computed lazily.
pub(super) struct SortOrder<'a> {
    allocator: &'a Allocator,
    /// The active roles, in sort order.
    roles: Option<Vec<RoleKey>>,
    frameworks: BTreeMap<RoleKey, Vec<ClientKey>>,
    asks_left: usize,
}

impl<'a> SortOrder<'a> {
    pub(super) fn new(allocator: &'a Allocator) -> SortOrder<'a> {
        SortOrder { allocator, roles: None, frameworks: BTreeMap::new(), asks_left: CHECKS_MAX }
    }

    /// Returns the client that would be offered resources of the agent before `client`, and its offer.
    /// Returns `None` if there is none, if the order is random, or if the check budget is exhausted.
    pub(super) fn before(
        &mut self,
        client: ClientKey,
        agent: AgentKey,
        now: Time,
    ) -> Option<(ClientKey, Resources)> {
        let allocator = self.allocator;
        if allocator.options.sorter == SorterKind::Random {
            return None;
        }
        let roles = self.roles.get_or_insert_with(|| in_order(&allocator.role_sorter, allocator));
        let guarantees = !allocator.ledger.unsatisfied.is_empty();
        let stages = [Stage::Guarantees, Stage::FairShare].into_iter().skip(usize::from(!guarantees));
        let tiers = Tier::IN_ORDER
            .into_iter()
            .filter(|tier| *tier == Tier::Waiting || allocator.rounds.is_in_progress(agent));
        for (tier, stage) in tiers.flat_map(|tier| stages.clone().map(move |stage| (tier, stage))) {
            for role in &*roles {
                let role_state = &allocator.roles[role.0];
                let unsatisfied =
                    role_state.quota.is_some_and(|key| allocator.ledger.unsatisfied.contains(key.0));
                if stage == Stage::Guarantees && !unsatisfied {
                    continue;
                }
                let frameworks = self.frameworks.entry(*role);
                for &other in &*frameworks.or_insert_with(|| in_order(&role_state.sorter, allocator)) {
                    self.asks_left = self.asks_left.checked_sub(1)?;
                    if allocator.rounds.tier(other, agent, now) != tier {
                        continue;
                    }
                    let pair = allocator.pair(other, agent, now);
                    let available = &pair.agent.available;
                    let (answer, _) = allocator.decide_offer(&pair, other, agent, available, stage);
                    if let Some(offer) = answer.offer(available) {
                        return (other != client).then_some((other, offer));
                    }
                    if other == client && stage == Stage::FairShare {
                        return None;
                    }
                }
            }
        }
        None
    }
}

fn in_order<K: Copy + Eq + std::hash::Hash + std::fmt::Debug>(
    sorter: &Sorter<K>,
    allocator: &Allocator,
) -> Vec<K> {
    // Sort a clone: only cycles update the order, and an explanation must not change the state.
    let mut sorter = sorter.clone();
    sorter.refresh(&allocator.pool);
    sorter.iter().collect()
}
