//! Quota: role guarantees and limits, and the resulting headroom.
//!
//! ```text
//! consumed(role) = unreserved, non-revocable resources offered to or used by the role and its descendants
//!                  + all their reservations, used or not
//! required       = sum over roles of (guarantees - consumed), saturating at zero
//! free           = unreserved, non-revocable resources available on all agents
//! headroom       = free - required: what may be offered beyond guarantees
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use mesos_api::resources::{Limits, Name, Quantities};
use slab::Slab;

use crate::InvariantViolation;
use crate::amounts::{Amounts, NameId, Pool};
use crate::tables::bits::BitSet;
use crate::tables::keys::{AgentKey, QuotaKey};

/// The guarantees and limits of a top-level role. They apply to the role and its descendants combined.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// Amounts held back from other roles until this role has consumed them. A resource without an entry has
    /// no guarantee.
    pub guarantees: Quantities,
    /// Amounts beyond which the role gets no offers. A resource without an entry has no limit.
    pub limits: Limits,
}

impl Quota {
    /// Returns true if there are no guarantees or limits, which is every role's initial state.
    pub fn is_default(&self) -> bool {
        self.guarantees.is_empty() && self.limits.is_empty()
    }
}

/// One role's quota and consumption.
#[derive(Clone, Debug)]
pub(crate) struct QuotaAccount {
    pub(crate) role: Arc<str>,
    pub(crate) quota: Quota,
    guarantees: Amounts,
    limits: Vec<(NameId, u128)>,
    /// The consumption of the role and its descendants, including reservations.
    pub(crate) consumed: Amounts,
    /// True if the limits leave less than the minimum amounts of an offer. Cleared by the next cycle once
    /// they leave more.
    pub(crate) exhausted: bool,
    /// Agents on which a limit held resources back from this role.
    pub(crate) held_back_agents: BitSet,
    /// True if the role may be offered more than when the agents in `held_back_agents` were visited.
    pub(crate) grew: bool,
}

impl QuotaAccount {
    /// Returns the unsatisfied part of the guarantees.
    pub(crate) fn unsatisfied(&self) -> Amounts {
        let mut left = self.guarantees.clone();
        left.subtract(&self.consumed);
        left
    }

    /// Returns the amount of a resource remaining under the limit, or `None` if it is unlimited.
    pub(crate) fn limit_left(&self, name: NameId) -> Option<u128> {
        let limit = self.limits.iter().find(|(limited, _)| *limited == name)?.1;
        Some(limit.saturating_sub(self.consumed.get(name)))
    }

    /// Returns the resources that have a limit.
    pub(crate) fn limited(&self) -> impl Iterator<Item = NameId> {
        self.limits.iter().map(|(name, _)| *name)
    }

    pub(crate) fn is_guaranteed(&self) -> bool {
        !self.guarantees.is_empty()
    }

    pub(crate) fn is_limited(&self) -> bool {
        !self.limits.is_empty()
    }
}

/// All quotas and their consumption.
///
/// **Invariant:** `required` is the sum of all unsatisfied guarantees, and `unsatisfied` contains exactly the
/// accounts that contribute to it. `free` is the sum of the agents' free resources, maintained only while a
/// quota is set.
#[derive(Clone, Debug, Default)]
pub(crate) struct QuotaLedger {
    pub(crate) accounts: Slab<QuotaAccount>,
    keys: BTreeMap<Arc<str>, QuotaKey>,
    required: Amounts,
    pub(crate) free: Amounts,
    /// Accounts whose guarantees are not satisfied.
    pub(crate) unsatisfied: BitSet,
    /// Agents on which the headroom held resources back.
    pub(crate) held_back_agents: BitSet,
    /// True if a client may get more of the held-back resources, even if the headroom is unchanged.
    pub(crate) grew: bool,
    /// The headroom at the end of the last cycle.
    last_headroom: Amounts,
}

impl QuotaLedger {
    pub(crate) fn is_empty(&self) -> bool {
        self.accounts.is_empty()
    }

    /// Returns the account key of a top-level role.
    pub(crate) fn key(&self, top_level: &str) -> Option<QuotaKey> {
        self.keys.get(top_level).copied()
    }

    /// Sets a role's quota, given its current consumption. The default quota removes the account.
    pub(crate) fn set(&mut self, role: &str, quota: Quota, consumed: Amounts, pool: &mut Pool) {
        if let Some(key) = self.keys.remove(role) {
            let account = self.accounts.remove(key.0);
            self.required.subtract(&account.unsatisfied());
            self.unsatisfied.remove(key.0);
        }
        if quota.is_default() {
            return;
        }
        let thousandths = |amount: mesos_api::resources::Scalar| u128::from(amount.thousandths());
        let mut guarantees = Amounts::default();
        for (name, amount) in quota.guarantees.iter() {
            guarantees.add_one(pool.name(name), thousandths(amount));
        }
        let limits = quota.limits.iter().map(|(name, limit)| (pool.name(name), thousandths(limit))).collect();
        let role: Arc<str> = role.into();
        let account = QuotaAccount {
            role: role.clone(),
            quota,
            guarantees,
            limits,
            consumed,
            exhausted: false,
            held_back_agents: BitSet::default(),
            grew: false,
        };
        let unsatisfied = account.unsatisfied();
        self.required.add(&unsatisfied);
        let key = QuotaKey(self.accounts.insert(account));
        if !unsatisfied.is_empty() {
            self.unsatisfied.insert(key.0);
        }
        self.keys.insert(role, key);
    }

    /// Updates a role's consumption.
    pub(crate) fn change(&mut self, key: QuotaKey, f: impl FnOnce(&mut Amounts)) {
        let account = &mut self.accounts[key.0];
        self.required.subtract(&account.unsatisfied());
        f(&mut account.consumed);
        let unsatisfied = account.unsatisfied();
        self.required.add(&unsatisfied);
        if unsatisfied.is_empty() { self.unsatisfied.remove(key.0) } else { self.unsatisfied.insert(key.0) }
    }

    /// Returns true if the role has consumed less than its guarantee.
    pub(crate) fn is_unsatisfied(&self, quota: Option<QuotaKey>) -> bool {
        quota.is_some_and(|key| self.unsatisfied.contains(key.0))
    }

    /// Charges an offer to a role's quota during a visit.
    pub(crate) fn spend(&mut self, quota: Option<QuotaKey>, plain: &Amounts) {
        self.free.subtract(plain);
        if let Some(key) = quota {
            self.change(key, |consumed| consumed.add(plain));
        }
    }

    /// Rolls back [`QuotaLedger::spend`] at the end of a visit. The offers are recorded afterwards.
    pub(crate) fn roll_back(&mut self, quota: Option<QuotaKey>, plain: &Amounts) {
        self.free.add(plain);
        if let Some(key) = quota {
            self.change(key, |consumed| consumed.subtract(plain));
        }
    }

    /// Records that a limit or the headroom held some of an agent's resources back from a role.
    pub(crate) fn record_held_back(
        &mut self,
        agent: AgentKey,
        quota: Option<QuotaKey>,
        limited: bool,
        held_back: bool,
    ) {
        if held_back {
            self.held_back_agents.insert(agent.0);
        }
        if limited && let Some(key) = quota {
            self.accounts[key.0].held_back_agents.insert(agent.0);
        }
    }

    /// Returns true if any resources are held back for guarantees.
    pub(crate) fn holds_back(&self) -> bool {
        !self.required.is_empty()
    }

    /// Returns the amount of a resource that may be offered beyond guarantees.
    pub(crate) fn headroom(&self, name: NameId) -> u128 {
        self.free.get(name).saturating_sub(self.required.get(name))
    }

    /// Stores the headroom at the end of a cycle.
    pub(crate) fn note_headroom(&mut self) {
        self.last_headroom = Amounts::default();
        for (name, _) in self.free.iter() {
            self.last_headroom.add_one(name, self.headroom(name));
        }
    }

    /// Returns true if the headroom may allow an offer that it prevented in the last cycle.
    pub(crate) fn has_grown(&self) -> bool {
        let more = |(name, _)| self.headroom(name) > self.last_headroom.get(name);
        !self.held_back_agents.is_empty() && (self.grew || !self.holds_back() || self.free.iter().any(more))
    }

    /// Iterates over all stored amounts.
    pub(crate) fn amounts(&self) -> impl Iterator<Item = &Amounts> {
        let of_accounts = self.accounts.iter().flat_map(|(_, it)| [&it.guarantees, &it.consumed]);
        of_accounts.chain([&self.required, &self.free, &self.last_headroom])
    }

    /// Iterates over the accounts in role name order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (QuotaKey, &QuotaAccount)> {
        self.keys.values().map(|key| (*key, &self.accounts[key.0]))
    }

    pub(crate) fn check_invariants(&self) -> Result<(), InvariantViolation> {
        let mut required = Amounts::default();
        for (key, account) in self.iter() {
            let unsatisfied = account.unsatisfied();
            required.add(&unsatisfied);
            if self.unsatisfied.contains(key.0) == unsatisfied.is_empty() {
                return Err(InvariantViolation::UnsatisfiedMismatch { role: account.role.to_string() });
            }
        }
        if required == self.required && self.keys.len() == self.accounts.len() {
            Ok(())
        } else {
            Err(InvariantViolation::RequiredMismatch)
        }
    }
}

/// The sets of minimum offer amounts, restricted to cpus, mem, disk and gpus. An offer must satisfy one set.
///
/// Used as a fast check that no client can get an offer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Minimums(Vec<Vec<(NameId, u128)>>);

impl Minimums {
    pub(crate) fn new(sets: &[Quantities], pool: &mut Pool) -> Minimums {
        let usual = [Name::CPUS, Name::MEM, Name::DISK, Name::GPUS];
        let mut numbered = |set: &Quantities| {
            set.iter()
                .filter(|(name, _)| usual.contains(name))
                .map(|(name, least)| (pool.name(name), u128::from(least.thousandths())))
                .collect()
        };
        Minimums(sets.iter().map(&mut numbered).collect())
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = NameId> {
        self.0.iter().flatten().map(|(name, _)| *name)
    }

    /// Returns true if no set can be satisfied with at most `bound` of each resource (`None` is unbounded).
    pub(crate) fn are_unsatisfiable(&self, bound: impl Fn(NameId) -> Option<u128>) -> bool {
        let fails = |set: &Vec<(NameId, u128)>| {
            set.iter().any(|(name, least)| bound(*name).is_some_and(|bound| bound < *least))
        };
        !self.0.is_empty() && self.0.iter().all(fails)
    }
}
