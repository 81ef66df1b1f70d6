//! Lists roles with their weight, share, quota and consumption.

use std::collections::BTreeSet;

use serde::Serialize;

use super::Page;
use super::format::{Numbers, limits, numbers, quantities};
use crate::Allocator;
use crate::amounts::Amounts;

/// A page of roles, sorted by path so that each role follows its parent.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RoleTree {
    /// The total number of roles.
    pub n_roles: usize,
    pub page: Page,
    pub roles: Vec<RoleView>,
}

/// One role. Unless stated otherwise, each value includes the role's descendants.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RoleView {
    pub name: String,
    pub weight: f64,
    /// The role with the highest priority is served first. A custom policy may differ from what an operator has set.
    pub priority: i32,
    /// The dominant share: the largest fraction of any cluster resource that the role's frameworks hold.
    pub share: f64,
    /// The resource that determines `share`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dominant_resource: Option<String>,
    /// `share / weight`, or the share of a custom policy. Among equal priorities, the role with the smallest value is served first.
    pub weighted_share: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<QuotaView>,
    /// Resources offered to or used by frameworks, whether reserved or not.
    pub offered_or_allocated: Numbers,
    /// Resources reserved on agents, whether allocated or not.
    pub reserved: Numbers,
    /// Resources that count towards quota: all reservations, plus unreserved non-revocable resources that are
    /// offered or used.
    pub offered_or_consumed: Numbers,
    /// `offered_or_consumed` without outstanding offers.
    pub consumed: Numbers,
    /// Frameworks in this role, excluding its descendants.
    pub frameworks: FrameworkCounts,
    /// The number of descendant roles.
    pub n_roles_below: usize,
}

/// A role's quota. A resource without an entry has no guarantee or no limit.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct QuotaView {
    pub guarantees: Numbers,
    /// The unsatisfied part of the guarantees, which is held back from other roles.
    pub missing: Numbers,
    pub limits: Numbers,
    /// Whether the limits leave less than the minimum amounts of an offer.
    pub exhausted: bool,
}

/// The number of frameworks in a role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FrameworkCounts {
    /// Frameworks that are subscribed or still hold resources.
    pub tracked: usize,
    pub subscribed: usize,
    /// Frameworks that are eligible for offers.
    pub active: usize,
    pub suppressed: usize,
    /// Frameworks that get no offers because the role reached its quota limits.
    pub parked: usize,
}

impl Allocator {
    /// Returns a page of all roles that have a framework, a weight other than 1, a quota or a reservation,
    /// and their ancestors.
    pub fn describe_roles(&self, page: Page) -> RoleTree {
        let names: BTreeSet<Path<'_>> = self.role_tree().into_iter().map(Path).collect();
        let told = names.iter().skip(page.offset).take(page.limit());
        let roles = told.map(|name| self.role_view(name, &names)).collect();
        RoleTree { n_roles: names.len(), page, roles }
    }

    fn role_view(&self, Path(name): &Path<'_>, names: &BTreeSet<Path<'_>>) -> RoleView {
        let (mut held, mut allocated, mut reserved) = <(Amounts, Amounts, Amounts)>::default();
        for key in self.roles_under(name) {
            held.add(&self.roles[key.0].held);
            allocated.add(&self.roles[key.0].allocated);
        }
        self.reservations_under(name).for_each(|amounts| reserved.add(amounts));
        held.add(&reserved);
        allocated.add(&reserved);
        let nothing = Amounts::default();
        let all_held = self.role_sorter.held_at(name).unwrap_or(&nothing);
        let dominant = self.pool.dominant(all_held);
        let (share, weight) = (dominant.map_or(0.0, |(_, share)| share), self.role_sorter.weight(name));
        let prefix = format!("{name}/");
        let below = names.range(Path(&prefix)..).take_while(|Path(below)| below.starts_with(&prefix));
        let shown = |amounts: &Amounts| numbers(amounts, &self.pool);
        let quota = self.ledger.key(name).map(|key| {
            let account = &self.ledger.accounts[key.0];
            QuotaView {
                guarantees: quantities(&account.quota.guarantees),
                missing: shown(&account.unsatisfied()),
                limits: limits(&account.quota.limits),
                exhausted: account.exhausted,
            }
        });
        let rank = self.role_sorter.rank_at(name, &self.pool);
        RoleView {
            name: (*name).to_owned(),
            weight,
            share,
            dominant_resource: dominant.map(|(id, _)| self.pool.name_of(id).to_owned()),
            priority: rank.map_or(self.role_sorter.priority(name), |rank| rank.priority),
            weighted_share: rank.map_or(0.0, |rank| rank.share),
            quota,
            offered_or_allocated: shown(all_held),
            reserved: shown(&reserved),
            offered_or_consumed: shown(&held),
            consumed: shown(&allocated),
            frameworks: self.count_frameworks(name),
            n_roles_below: below.count(),
        }
    }

    fn count_frameworks(&self, role: &str) -> FrameworkCounts {
        let mut counts = FrameworkCounts::default();
        let Some(key) = self.role_keys.get(role) else { return counts };
        for client in self.roles[key.0].sorter.clients() {
            let state = &self.clients[client.0];
            counts.tracked += 1;
            counts.subscribed += usize::from(state.subscribed);
            counts.active += usize::from(self.active.contains(client.0));
            counts.suppressed += usize::from(state.subscribed && state.suppressed);
            counts.parked += usize::from(state.parked);
        }
        counts
    }
}

/// The path of a role. Sorts by component: `a`, `a/b`, `a-b`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Path<'r>(&'r str);

impl Ord for Path<'_> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.split('/').cmp(other.0.split('/'))
    }
}

impl PartialOrd for Path<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
