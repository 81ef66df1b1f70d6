//! The order of accounts: roles by quota, priority and weighted DRF (Ghodsi et al., NSDI 2011), and their users by past usage.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use mesos_api::Timestamp;
use mesos_api::resources::{Limits, Name, Quantities, Scalar};
use mesos_api::roles::{lineage, top_level};
use mesos_capacity::quantities;

use super::Planner;
use super::account::AccountId;
use super::node::is_within;
use super::profile::sum;

/// Running jobs are charged this far ahead, so that users with similar usage run side by side instead of in turns.
const ADVANCE_SECS: f64 = 600.0;

/// Smaller goes first. Shares are stored as the bits of non-negative floats, which sort like their values.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    has_its_guarantee: bool,
    /// Priority and weighted share, from the top-level role down. Among its child roles, a role's own jobs have priority 0.
    role_shares: Vec<(Reverse<i32>, u64)>,
    user_share: u64,
}

/// What each role and account holds. A pass adds the jobs that it plans.
#[derive(Clone, Debug, Default)]
pub(super) struct Shares {
    total: Quantities,
    /// Includes descendant roles and other frameworks.
    roles: BTreeMap<String, Quantities>,
    accounts: BTreeMap<AccountId, Quantities>,
}

impl Shares {
    /// Omits the preemptible jobs, because they give way.
    pub(super) fn new(planner: &Planner) -> Shares {
        let mut shares =
            Shares { total: sum(planner.nodes.values().map(|it| &it.total)), ..Shares::default() };
        for (role, capacity) in &planner.roles {
            shares.charge_role(role, &quantities(&capacity.used));
        }
        for (id, account) in planner.accounts.iter().filter(|(_, it)| !it.running.is_empty()) {
            shares.charge(id, &(account.running.clone() - &account.preemptible));
        }
        shares
    }

    pub(super) fn with_preemptible(planner: &Planner) -> Shares {
        let mut shares = Shares::new(planner);
        for (id, account) in &planner.accounts {
            shares.charge(id, &account.preemptible);
        }
        shares
    }

    /// Returns what a top-level role may hold in addition, by its own limits. Like the master, this counts its unused reservations.
    pub(super) fn left_of_limits(&self, planner: &Planner, top: &str) -> Limits {
        let limits: Limits = own_limits(planner, top).collect();
        if limits.is_empty() {
            return limits;
        }
        let reserved = sum(planner.nodes.values().flat_map(|node| node.reserved_within(top)));
        limits - self.roles.get(top).unwrap_or(&Quantities::new()) - &reserved
    }

    pub(super) fn charge(&mut self, account: &AccountId, used: &Quantities) {
        self.charge_role(&account.role, used);
        *self.accounts.entry(account.clone()).or_default() += used;
    }

    fn charge_role(&mut self, role: &str, used: &Quantities) {
        lineage(role).for_each(|role| *self.roles.entry(role.to_owned()).or_default() += used);
    }

    /// Reverts a [`charge`](Shares::charge).
    pub(super) fn refund(&mut self, account: &AccountId, used: &Quantities) {
        lineage(&account.role).for_each(|role| *self.roles.entry(role.to_owned()).or_default() -= used);
        *self.accounts.entry(account.clone()).or_default() -= used;
    }

    pub(super) fn rank(&self, planner: &Planner, id: &AccountId, now: Timestamp) -> Rank {
        let nothing = Quantities::new();
        let held = |role: &str| self.roles.get(role).unwrap_or(&nothing);
        let role_share = |role: &str| {
            let shares = held(role).iter().map(|(name, amount)| self.fraction(name, amount.to_f64()));
            let (priority, weight) = planner.roles.get(role).map_or((0, None), |it| (it.priority, it.weight));
            (Reverse(priority), (shares.fold(0.0, f64::max) / weight.unwrap_or(1.0)).to_bits())
        };
        let usage = planner.accounts.get(id).map(|it| it.usage_at(now)).unwrap_or_default();
        let running = self.accounts.get(id).unwrap_or(&nothing);
        let user_share =
            |name, secs: f64| self.fraction(&name, secs + running.get(&name).to_f64() * ADVANCE_SECS);
        let top = top_level(&id.role);
        // A role that has used up any guaranteed resource cannot start a job within its guarantee.
        let has_its_guarantee = planner.roles.get(top).is_none_or(|it| {
            let guarantees = quantities(&it.guarantees);
            guarantees.is_empty() || guarantees.iter().any(|(name, amount)| held(top).get(name) >= amount)
        });
        Rank {
            has_its_guarantee,
            role_shares: lineage(&id.role).map(role_share).chain([(Reverse(0), 0)]).collect(),
            user_share: user_share(Name::CPUS, usage.cpu_secs)
                .max(user_share(Name::GPUS, usage.gpu_secs))
                .to_bits(),
        }
    }

    fn fraction(&self, name: &Name, amount: f64) -> f64 {
        let total = self.total.get(name).to_f64();
        if total > 0.0 && amount > 0.0 { amount / total } else { 0.0 }
    }

    /// Returns the most that the jobs of a top-level role can hold, given its limits and the guarantees of other roles.
    pub(super) fn limits(&self, planner: &Planner, top: &str) -> Limits {
        let (mut own_guarantees, mut other_guarantees, mut used) =
            <(Quantities, Quantities, Quantities)>::default();
        for (role, capacity) in &planner.roles {
            if is_within(role, top) {
                own_guarantees += &quantities(&capacity.guarantees);
                used += &quantities(&capacity.used);
            } else {
                other_guarantees += &quantities(&capacity.guarantees);
            }
        }
        let unguaranteed = self.total.clone() - &other_guarantees;
        let mut limits: Limits = other_guarantees
            .iter()
            .map(|(name, _)| (name, unguaranteed.get(name).max(own_guarantees.get(name))))
            .collect();
        for (name, limit) in own_limits(planner, top) {
            limits.set(name.clone(), limits.get(&name).map_or(limit, |it| it.min(limit)));
        }
        limits - &used
    }
}

fn own_limits(planner: &Planner, top: &str) -> impl Iterator<Item = (Name, Scalar)> {
    let limits = planner.roles.get(top).into_iter().flat_map(|role| &role.limits);
    limits.filter_map(|(name, limit)| Some((Name::from(name), Scalar::from_f64(*limit).ok()?)))
}
