//! Scalar resource quantities keyed by interned name.
//!
//! Computing shares needs only scalar amounts, but for thousands of clients many times per second. A full
//! `Resources` would require string comparisons and also carries reservations, volumes and labels.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::resources::{Entry, Name, Resources};
use slab::Slab;

use crate::policy::{Claimant, Policy, Rank, SharedPolicy, StrictPriority};

/// An interned resource name, valid within one [`Pool`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NameId(u32);

/// Amounts by resource name, in thousandths. A missing entry means zero.
///
/// Amounts are 128 bits wide because a faulty agent may report a value near `u64::MAX`. The cluster total
/// must stay exact, including after that agent is removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Amounts(Vec<(NameId, u128)>);

impl Amounts {
    /// Returns the amount of one resource, in thousandths.
    pub(crate) fn get(&self, name: NameId) -> u128 {
        self.0.binary_search_by_key(&name, |entry| entry.0).map_or(0, |at| self.0[at].1)
    }

    /// Adds `amount` thousandths of one resource.
    pub fn add_one(&mut self, name: NameId, amount: u128) {
        if amount == 0 {
            return;
        }
        match self.0.binary_search_by_key(&name, |entry| entry.0) {
            Ok(at) => self.0[at].1 += amount,
            Err(at) => self.0.insert(at, (name, amount)),
        }
    }

    /// Adds every amount of `other`.
    pub(crate) fn add(&mut self, other: &Amounts) {
        for &(name, amount) in &other.0 {
            self.add_one(name, amount);
        }
    }

    /// Subtracts every amount of `other`, saturating at zero.
    pub(crate) fn subtract(&mut self, other: &Amounts) {
        for &(name, amount) in &other.0 {
            if let Ok(at) = self.0.binary_search_by_key(&name, |entry| entry.0) {
                self.0[at].1 = self.0[at].1.saturating_sub(amount);
            }
        }
        self.0.retain(|entry| entry.1 != 0);
    }

    /// Returns true if all amounts are zero.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the entries in ascending order of name ID.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (NameId, u128)> + '_ {
        self.0.iter().copied()
    }
}

/// The cluster-wide scalar totals that shares are measured against. Also interns resource names.
///
/// A name keeps its ID until `Pool::forget` finds it unused.
#[derive(Clone, Debug, Default)]
pub struct Pool {
    ids: BTreeMap<Name, NameId>,
    names: Slab<NameEntry>,
    version: u64,
    /// Incremented when a resource's total changes to or from zero.
    names_version: u64,
    /// The number of names after the last [`Pool::forget`].
    n_left: usize,
    policy: Option<SharedPolicy>,
}

#[derive(Clone, Debug)]
struct NameEntry {
    name: Name,
    excluded: bool,
    total: u128,
    total_f64: f64,
}

/// Unused names are collected once the table exceeds this many names plus twice the number that survived the
/// last collection.
const NAMES_KEPT: usize = 64;

impl Pool {
    /// Creates an empty pool. Resources named in `excluded` never count towards a share.
    pub fn new(excluded: &BTreeSet<String>) -> Pool {
        let mut pool = Pool::default();
        for name in excluded {
            let NameId(id) = pool.name(&name.into());
            pool.names[id as usize].excluded = true;
            pool.n_left += 1;
        }
        pool
    }

    /// Sets the policy that ranks by these totals.
    pub(crate) fn set_policy(&mut self, policy: Option<SharedPolicy>) {
        self.policy = policy;
    }

    /// Interns a resource name and returns its ID.
    pub fn name(&mut self, name: &Name) -> NameId {
        if let Some(id) = self.ids.get(name) {
            return *id;
        }
        let named = NameEntry { name: name.clone(), excluded: false, total: 0, total_f64: 0.0 };
        let id = NameId(self.names.insert(named) as u32);
        self.ids.insert(name.clone(), id);
        id
    }

    /// Returns true if enough names were added to justify the cost of [`Pool::forget`].
    pub(crate) fn needs_collection(&self) -> bool {
        self.names.len() > NAMES_KEPT + 2 * self.n_left
    }

    /// Removes names that are not in `used`, are not excluded from shares and have a zero total. Their IDs
    /// are reused.
    pub(crate) fn forget(&mut self, used: &BTreeSet<NameId>) {
        let ids = &mut self.ids;
        self.names.retain(|id, named| {
            let stays = named.excluded || named.total != 0 || used.contains(&NameId(id as u32));
            if !stays {
                ids.remove(&named.name);
            }
            stays
        });
        self.n_left = self.names.len();
    }

    /// Sums the scalars in `entries`, skipping names that are not interned.
    pub(crate) fn amounts<'e>(&self, entries: impl IntoIterator<Item = &'e Entry>) -> Amounts {
        let mut amounts = Amounts::default();
        for entry in entries {
            if let (Some(id), Some(scalar)) = (self.find(entry.name()), entry.scalar()) {
                amounts.add_one(id, u128::from(scalar.thousandths()));
            }
        }
        amounts
    }

    /// Returns the ID of a resource name, if it is interned.
    pub(crate) fn find(&self, name: &Name) -> Option<NameId> {
        self.ids.get(name).copied()
    }

    /// Returns true if `id` is in use.
    pub(crate) fn is_known(&self, id: NameId) -> bool {
        self.names.contains(id.0 as usize)
    }

    /// Returns the name for `id`, or an empty string if `id` is unknown.
    pub(crate) fn name_of(&self, id: NameId) -> &str {
        self.names.get(id.0 as usize).map_or("", |named| named.name.as_str())
    }

    /// Returns the names with a nonzero total, in ID order.
    pub(crate) fn names(&self) -> impl Iterator<Item = &Name> {
        self.names.iter().map(|(_, named)| named).filter(|named| named.total != 0).map(|named| &named.name)
    }

    /// Returns a counter that changes whenever [`Pool::names`] changes.
    pub(crate) fn names_version(&self) -> u64 {
        self.names_version
    }

    /// Returns the total of one resource, in thousandths.
    pub(crate) fn total(&self, id: NameId) -> u128 {
        self.names.get(id.0 as usize).map_or(0, |name| name.total)
    }

    /// Returns a counter that changes whenever a total changes. Shares cached for another version are stale.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Adds to the totals, for example when an agent joins.
    pub fn grow(&mut self, amounts: &Amounts) {
        self.change(amounts, |total, amount| total + amount);
    }

    /// Subtracts from the totals, for example when an agent leaves.
    pub(crate) fn shrink(&mut self, amounts: &Amounts) {
        self.change(amounts, u128::saturating_sub);
    }

    fn change(&mut self, amounts: &Amounts, f: impl Fn(u128, u128) -> u128) {
        for (id, amount) in amounts.iter() {
            if let Some(name) = self.names.get_mut(id.0 as usize) {
                let was_there = name.total != 0;
                name.total = f(name.total, amount);
                self.names_version += u64::from(was_there != (name.total != 0));
                name.total_f64 = name.total as f64;
                self.version += 1;
            }
        }
    }

    /// Returns the dominant share of `amounts`: the largest fraction of any resource's total.
    pub(crate) fn share(&self, amounts: &Amounts) -> f64 {
        self.fractions(amounts).fold(0.0, |share, (_, fraction)| f64::max(share, fraction))
    }

    pub(crate) fn rank(&self, claimant: &Claimant<'_>) -> Rank {
        match &self.policy {
            None => StrictPriority.rank(claimant),
            Some(policy) => policy.0.rank(claimant),
        }
    }

    /// Returns the dominant resource and its share. Ties go to the smaller name ID.
    pub(crate) fn dominant(&self, amounts: &Amounts) -> Option<(NameId, f64)> {
        self.fractions(amounts).reduce(|best, other| if other.1 > best.1 { other } else { best })
    }

    /// Returns each amount as a fraction of its total, skipping excluded names.
    pub(crate) fn fractions(&self, amounts: &Amounts) -> impl Iterator<Item = (NameId, f64)> {
        amounts.iter().filter_map(|(id, amount)| {
            let name = self.names.get(id.0 as usize)?;
            let counts = name.total != 0 && !name.excluded;
            counts.then(|| (id, amount as f64 / name.total_f64))
        })
    }
}

/// Returns true if quota counts `entry`: an unreserved, non-revocable scalar.
pub(crate) fn is_plain(entry: &Entry) -> bool {
    entry.scalar().is_some() && !entry.is_reserved() && !entry.is_revocable()
}

/// Returns the amounts in `resources` that quota counts.
pub(crate) fn plain_amounts(resources: &Resources, pool: &Pool) -> Amounts {
    pool.amounts(resources.iter().filter(|entry| is_plain(entry)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_are_right_after_a_huge_amount_was_removed() {
        let mut pool = Pool::default();
        let (cpus, mem) = (pool.name(&Name::CPUS), pool.name(&Name::MEM));
        let mut small = Amounts::default();
        small.add_one(cpus, 4000);
        let mut huge = Amounts::default();
        huge.add_one(cpus, u128::from(u64::MAX));
        huge.add_one(mem, u128::from(u64::MAX));
        pool.grow(&small);
        pool.grow(&huge);
        pool.grow(&huge);
        pool.shrink(&huge);
        pool.shrink(&huge);
        assert_eq!((pool.total(cpus), pool.total(mem)), (4000, 0));
    }

    #[test]
    fn unused_names_are_forgotten() {
        let mut pool = Pool::new(&BTreeSet::from(["gpus".to_owned()]));
        let (cpus, mem) = (pool.name(&Name::CPUS), pool.name(&Name::MEM));
        let mut total = Amounts::default();
        total.add_one(cpus, 4000);
        pool.grow(&total);
        for n in 0..70 {
            assert!(!pool.needs_collection() || n >= 60, "{n}");
            pool.name(&format!("invented{n}").as_str().into());
        }
        assert!(pool.needs_collection());
        pool.forget(&BTreeSet::from([mem]));
        assert!(!pool.needs_collection());
        assert!(pool.find(&"invented7".into()).is_none());
        let kept = [(Name::CPUS, cpus), (Name::MEM, mem)];
        assert!(kept.iter().all(|(name, id)| pool.find(name) == Some(*id)));
        assert!(pool.find(&Name::GPUS).is_some());
        assert_eq!(pool.names().collect::<Vec<_>>(), [&Name::CPUS]);
        let version = pool.names_version();
        pool.shrink(&total);
        assert!(pool.names_version() != version);
        assert!(pool.names().next().is_none());
    }

    #[test]
    fn excluded_and_absent_resources_do_not_count_towards_a_share() {
        let mut pool = Pool::new(&BTreeSet::from(["gpus".to_owned()]));
        let mut total = Amounts::default();
        let (cpus, gpus, mem) = (pool.name(&Name::CPUS), pool.name(&Name::GPUS), pool.name(&Name::MEM));
        total.add_one(cpus, 10_000);
        total.add_one(gpus, 1000);
        pool.grow(&total);
        let mut held = Amounts::default();
        held.add_one(cpus, 2000);
        held.add_one(gpus, 1000);
        held.add_one(mem, 5000);
        assert_eq!(pool.share(&held), 0.2);
        assert_eq!(pool.dominant(&held), Some((cpus, 0.2)));
        assert_eq!(pool.dominant(&Amounts::default()), None);
    }
}
