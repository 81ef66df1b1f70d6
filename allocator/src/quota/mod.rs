//! Quota: guarantees and limits of roles, and the headroom that they leave.
//!
//! ```text
//! consumed(role) = what it and all roles below it are offered or use, neither reserved nor revocable
//!                + everything reserved to them, used or not
//! required       = sum over roles of (guarantees - consumed), never below zero
//! free           = what nobody holds on any agent, neither reserved nor revocable
//! headroom       = free - required: what may be offered beyond guarantees
//! ```

mod consumption;

use std::collections::BTreeMap;
use std::sync::Arc;

use api::resources::{Entry, Limits, Name, Quantities, Resources};
use slab::Slab;

use crate::amounts::{Amounts, NameId, Pool};
use crate::tables::bits::Bits;
use crate::tables::keys::{AgentKey, QuotaKey};

/// The guarantees and limits of a top-level role. They count for it together with all roles below it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// Amounts that are kept free for the role while it has less. A resource without an entry has no guarantee.
    pub guarantees: Quantities,
    /// Amounts beyond which the role gets no offers. A resource without an entry has no limit.
    pub limits: Limits,
}

impl Quota {
    /// Whether there is neither a guarantee nor a limit, as for every role at first.
    pub fn is_default(&self) -> bool {
        self.guarantees.is_empty() && self.limits.is_empty()
    }
}

/// The quota of one role, and what it has consumed.
#[derive(Clone, Debug)]
pub(crate) struct Account {
    pub(crate) role: Arc<str>,
    pub(crate) quota: Quota,
    guarantees: Amounts,
    limits: Vec<(NameId, u128)>,
    /// By the role and all roles below it, with reservations.
    pub(crate) consumed: Amounts,
    /// The limits leave less than the minimum amounts of an offer. If they leave more again, the next cycle clears
    /// this.
    pub(crate) exhausted: bool,
    /// Agents of which a limit held something back from this role.
    pub(crate) kept_from: Bits,
    /// The role may be offered more than when these agents were visited.
    pub(crate) grew: bool,
}

impl Account {
    /// What is missing from the guarantees.
    pub(crate) fn unsatisfied(&self) -> Amounts {
        let mut left = self.guarantees.clone();
        left.subtract(&self.consumed);
        left
    }

    /// How much more of a resource the role may have; `None` if it has no limit.
    pub(crate) fn limit_left(&self, name: NameId) -> Option<u128> {
        let limit = self.limits.iter().find(|(limited, _)| *limited == name)?.1;
        Some(limit.saturating_sub(self.consumed.get(name)))
    }

    /// The resources that are limited.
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

/// All quotas, and how much of them is used.
///
/// **Invariant:** `required` is the sum of what accounts are missing, and `unsatisfied` holds those that are missing
/// something. `free` is the sum of what agents have free, kept up to date while there is a quota.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ledger {
    pub(crate) accounts: Slab<Account>,
    keys: BTreeMap<Arc<str>, QuotaKey>,
    required: Amounts,
    pub(crate) free: Amounts,
    /// Accounts whose guarantees are not satisfied.
    pub(crate) unsatisfied: Bits,
    /// Agents of which the headroom held something back.
    pub(crate) kept_from: Bits,
    /// A client may get more of what was held back, even if the headroom is the same.
    pub(crate) grew: bool,
    /// The headroom at the end of the last cycle.
    seen: Amounts,
}

impl Ledger {
    pub(crate) fn is_empty(&self) -> bool {
        self.accounts.is_empty()
    }

    /// The account of a top-level role.
    pub(crate) fn key(&self, top_level: &str) -> Option<QuotaKey> {
        self.keys.get(top_level).copied()
    }

    /// Sets the quota of a role that has consumed `consumed`. The default quota removes the account.
    pub(crate) fn set(&mut self, role: &str, quota: Quota, consumed: Amounts, pool: &mut Pool) {
        if let Some(key) = self.keys.remove(role) {
            let account = self.accounts.remove(key.0);
            self.required.subtract(&account.unsatisfied());
            self.unsatisfied.remove(key.0);
        }
        if quota.is_default() {
            return;
        }
        let thousandths = |amount: api::resources::Scalar| u128::from(amount.thousandths());
        let mut guarantees = Amounts::default();
        for (name, amount) in quota.guarantees.iter() {
            guarantees.add_one(pool.name(name), thousandths(amount));
        }
        let limits = quota.limits.iter().map(|(name, limit)| (pool.name(name), thousandths(limit))).collect();
        let role: Arc<str> = role.into();
        let account = Account {
            role: role.clone(),
            quota,
            guarantees,
            limits,
            consumed,
            exhausted: false,
            kept_from: Bits::default(),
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

    /// Changes what a role consumed.
    pub(crate) fn change(&mut self, key: QuotaKey, f: impl FnOnce(&mut Amounts)) {
        let account = &mut self.accounts[key.0];
        self.required.subtract(&account.unsatisfied());
        f(&mut account.consumed);
        let unsatisfied = account.unsatisfied();
        self.required.add(&unsatisfied);
        if unsatisfied.is_empty() { self.unsatisfied.remove(key.0) } else { self.unsatisfied.insert(key.0) }
    }

    /// Whether a role has less than it is guaranteed.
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

    /// Takes back [`Ledger::spend`] at the end of the visit. What is offered is recorded after it.
    pub(crate) fn take_back(&mut self, quota: Option<QuotaKey>, plain: &Amounts) {
        self.free.add(plain);
        if let Some(key) = quota {
            self.change(key, |consumed| consumed.subtract(plain));
        }
    }

    /// Notes that a limit or the headroom held something of an agent back from a role.
    pub(crate) fn note_kept(
        &mut self,
        agent: AgentKey,
        quota: Option<QuotaKey>,
        limited: bool,
        held_back: bool,
    ) {
        if held_back {
            self.kept_from.insert(agent.0);
        }
        if limited && let Some(key) = quota {
            self.accounts[key.0].kept_from.insert(agent.0);
        }
    }

    /// Whether anything is held back for guarantees.
    pub(crate) fn holds_back(&self) -> bool {
        !self.required.is_empty()
    }

    /// How much of a resource may be offered beyond guarantees.
    pub(crate) fn headroom(&self, name: NameId) -> u128 {
        self.free.get(name).saturating_sub(self.required.get(name))
    }

    /// Stores the headroom at the end of a cycle.
    pub(crate) fn note_headroom(&mut self) {
        self.seen = Amounts::default();
        for (name, _) in self.free.iter() {
            self.seen.add_one(name, self.headroom(name));
        }
    }

    /// Whether the headroom may allow an offer that it did not allow in the last cycle.
    pub(crate) fn has_grown(&self) -> bool {
        let more = |(name, _)| self.headroom(name) > self.seen.get(name);
        !self.kept_from.is_empty() && (self.grew || !self.holds_back() || self.free.iter().any(more))
    }

    /// All stored amounts.
    pub(crate) fn amounts(&self) -> impl Iterator<Item = &Amounts> {
        let of_accounts = self.accounts.iter().flat_map(|(_, it)| [&it.guarantees, &it.consumed]);
        of_accounts.chain([&self.required, &self.free, &self.seen])
    }

    /// Roles with a quota, by name.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (QuotaKey, &Account)> {
        self.keys.values().map(|key| (*key, &self.accounts[key.0]))
    }

    pub(crate) fn check_invariants(&self) -> Result<(), String> {
        let mut required = Amounts::default();
        for (key, account) in self.iter() {
            let unsatisfied = account.unsatisfied();
            required.add(&unsatisfied);
            if self.unsatisfied.contains(key.0) == unsatisfied.is_empty() {
                return Err(format!("`unsatisfied` is wrong for role {}", account.role));
            }
        }
        if required == self.required && self.keys.len() == self.accounts.len() {
            Ok(())
        } else {
            Err("`required` is not the sum over roles".to_owned())
        }
    }
}

/// Whether quota counts it: a scalar, neither reserved nor revocable.
pub(crate) fn is_plain(entry: &Entry) -> bool {
    entry.scalar().is_some() && !entry.is_reserved() && !entry.is_revocable()
}

/// The amounts that quota counts.
pub(crate) fn plain_amounts(resources: &Resources, pool: &Pool) -> Amounts {
    pool.amounts(resources.iter().filter(|entry| is_plain(entry)))
}

/// The minimum amounts of an offer, as far as they are about the usual scalars. One of the sets has to be reached.
///
/// Tells quickly when no client can get an offer.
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

    /// Whether no set can be reached with at most `bound` of each resource; `None` is no bound.
    pub(crate) fn are_out_of_reach(&self, bound: impl Fn(NameId) -> Option<u128>) -> bool {
        let fails = |set: &Vec<(NameId, u128)>| {
            set.iter().any(|(name, least)| bound(*name).is_some_and(|bound| bound < *least))
        };
        !self.0.is_empty() && self.0.iter().all(fails)
    }
}
