//! Checks what one client may have of one agent.

use std::borrow::Cow;

use api::resources::{Entry, Name, Resources, Scalar};

use crate::amounts::{Amounts, NameId, Pool};
use crate::quota::{Account, Ledger, is_plain, plain_amounts};
use crate::tables::agents::Agent;
use crate::tables::frameworks::{Client, Framework, Role};
use crate::{Options, Time};

/// A client and an agent.
pub(crate) struct Pair<'a> {
    pub(crate) agent: &'a Agent,
    pub(crate) framework: &'a Framework,
    pub(crate) role: &'a Role,
    pub(crate) client: &'a Client,
    /// Refusals that ended before this do not count.
    pub(crate) now: Time,
}

/// Why a client gets nothing of an agent, apart from refusals and quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unfit {
    /// The agent has gpus, and the framework lacks GPU_RESOURCES.
    Gpus,
    /// The agent is in another region, and the framework lacks REGION_AWARE.
    Region,
    /// The framework has MULTI_ROLE, and the agent lacks it.
    MultiRole,
    /// The role has a parent, and the agent lacks HIERARCHICAL_ROLE.
    HierarchicalRole,
    /// The framework's offer constraints exclude the agent.
    Constraints,
    /// Everything left is reserved to other roles, or needs a capability that the framework lacks.
    NothingForIt,
    /// What is left is below the minimum amounts.
    BelowMinimum,
}

/// An offer after quota cut it.
#[derive(Debug, Default)]
pub(crate) struct Cut<'l> {
    pub(crate) resources: Cow<'l, Resources>,
    /// The part that counts against limits and headroom.
    pub(crate) plain: Amounts,
    /// A limit took some of it.
    pub(crate) limited: bool,
    /// The headroom took some of it.
    pub(crate) held_back: bool,
    /// The headroom took all cpus or all mem. Then only reserved and revocable resources are offered.
    pub(crate) scrap: bool,
}

impl Pair<'_> {
    /// The part of `left` that the client may have, without regard to quota. `Err` if that is not worth an offer.
    pub(crate) fn whole<'l>(
        &self,
        left: &'l Resources,
        options: &Options,
    ) -> Result<Cow<'l, Resources>, Unfit> {
        self.check_agent(options)?;
        let all = !self.agent.traits.special || left.iter().all(|entry| self.may_have(entry));
        let offer =
            if all { Cow::Borrowed(left) } else { Cow::Owned(left.filter(|entry| self.may_have(entry))) };
        if offer.is_empty() {
            Err(Unfit::NothingForIt)
        } else if self.is_allocatable(&offer, options) {
            Ok(offer)
        } else {
            Err(Unfit::BelowMinimum)
        }
    }

    /// Whether the client wants the rest of an offer from which the headroom took all cpus or all mem.
    pub(crate) fn takes_scraps(&self, options: &Options) -> bool {
        options.headroom_scraps || self.client.min_allocatable.is_some()
    }

    /// Checks capabilities, region and offer constraints.
    fn check_agent(&self, options: &Options) -> Result<(), Unfit> {
        let framework = self.framework.capabilities;
        let agent = self.agent.capabilities;
        if self.agent.traits.gpus && options.filter_gpu_resources && !framework.gpu_resources {
            return Err(Unfit::Gpus);
        }
        if !framework.region_aware && self.agent.is_remote(options.region.as_deref()) {
            return Err(Unfit::Region);
        }
        if framework.multi_role && !agent.multi_role {
            return Err(Unfit::MultiRole);
        }
        if self.role.is_nested() && !agent.hierarchical_role {
            return Err(Unfit::HierarchicalRole);
        }
        if self.framework.constraints.allow(&self.role.name, self.agent.view()) {
            Ok(())
        } else {
            Err(Unfit::Constraints)
        }
    }

    pub(crate) fn may_have(&self, entry: &Entry) -> bool {
        let framework = self.framework.capabilities;
        entry.is_allocatable_to(&self.role.name)
            && (framework.revocable_resources || !entry.is_revocable())
            && (framework.shared_resources || !entry.is_shared())
            && (framework.reservation_refinement || !entry.has_refined_reservation())
    }

    /// Whether an offer is not empty and reaches one of the sets of minimum amounts, if there are any.
    pub(crate) fn is_allocatable(&self, offer: &Resources, options: &Options) -> bool {
        let minimums = self.client.min_allocatable.as_ref().unwrap_or(&options.min_allocatable_resources);
        !offer.is_empty() && (minimums.is_empty() || minimums.iter().any(|minimum| offer.reach(minimum)))
    }

    /// What quota leaves of `whole` in the first stage, which serves guarantees: the amounts missing from the guarantee,
    /// more within limits and headroom, what is reserved to exactly this role, and what quota does not count. `None` if
    /// `whole` has nothing that is missing from the guarantee.
    pub(crate) fn guaranteed<'l>(
        &self,
        whole: &Resources,
        account: &Account,
        ledger: &Ledger,
        pool: &Pool,
    ) -> Option<Cut<'l>> {
        let (plain, mut offer) = split(whole);
        let role = &*self.role.name;
        offer.retain(|entry| !entry.is_reserved() || entry.is_reserved_to(role));
        let unsatisfied = account.unsatisfied();
        let mut granted = plain.clone();
        shrink(&mut granted, pool, |name| Some(unsatisfied.get(name)));
        if granted.is_empty() {
            return None;
        }
        let guaranteed = pool.amounts(&granted);
        let mut extra: Vec<Entry> = (plain.into_iter().collect::<Resources>()
            - &granted.iter().cloned().collect::<Resources>())
            .into_iter()
            .collect();
        let limited = shrink(&mut extra, pool, |name| {
            account.limit_left(name).map(|left| left.saturating_sub(guaranteed.get(name)))
        });
        let held_back = ledger.holds_back() && shrink(&mut extra, pool, |name| Some(ledger.headroom(name)));
        let mut plain = guaranteed;
        plain.add(&pool.amounts(&extra));
        offer.extend(granted);
        offer.extend(extra);
        Some(Cut { resources: Cow::Owned(offer), plain, limited, held_back, scrap: false })
    }

    /// What quota leaves of `whole` in the second stage, which gives fair shares: as much as limits and headroom allow.
    /// If the headroom takes all cpus or all mem, only what is reserved or revocable is left, unless the client
    /// `takes_scraps`.
    pub(crate) fn fair<'l>(
        &self,
        whole: Cow<'l, Resources>,
        account: Option<&Account>,
        ledger: &Ledger,
        pool: &Pool,
        takes_scraps: bool,
    ) -> Cut<'l> {
        let limit = |name| account.and_then(|account| account.limit_left(name));
        let headroom = |name| ledger.holds_back().then(|| ledger.headroom(name));
        let all = plain_amounts(&whole, pool);
        let fits = |bound: &dyn Fn(NameId) -> Option<u128>| {
            all.iter().all(|(name, amount)| bound(name).is_none_or(|bound| amount <= bound))
        };
        if fits(&limit) && fits(&headroom) {
            return Cut { resources: whole, plain: all, limited: false, held_back: false, scrap: false };
        }
        let (mut plain, mut offer) = split(&whole);
        let limited = shrink(&mut plain, pool, limit);
        let before = pool.amounts(&plain);
        let held_back = shrink(&mut plain, pool, headroom);
        let after = pool.amounts(&plain);
        // Reserved or revocable cpus and mem replace those that were held back.
        let rest = pool.amounts(&offer);
        let took_all = [Name::CPUS, Name::MEM]
            .iter()
            .filter_map(|name| pool.find(name))
            .any(|name| before.get(name) != 0 && after.get(name) == 0 && rest.get(name) == 0);
        let scrap = took_all && !takes_scraps;
        if scrap {
            // Reserved and revocable resources are never held back.
            offer.retain(|entry| entry.is_reserved() || entry.is_revocable());
            return Cut {
                resources: Cow::Owned(offer),
                plain: Amounts::default(),
                limited,
                held_back,
                scrap,
            };
        }
        offer.extend(plain);
        Cut { resources: Cow::Owned(offer), plain: after, limited, held_back, scrap }
    }
}

/// Splits `resources` into what quota counts, in the order in which it is cut, and the rest.
///
/// Divisible entries come first, then larger ones, then by text. The same entries always have the same order, so the
/// next cycle offers the same part of an agent, and a refusal of that part holds.
fn split(resources: &Resources) -> (Vec<Entry>, Resources) {
    let mut plain: Vec<Entry> = resources.iter().filter(|entry| is_plain(entry)).cloned().collect();
    let several = |name: &Name| plain.iter().filter(|entry| entry.name() == name).count() > 1;
    if plain.iter().any(|entry| several(entry.name())) {
        plain.sort_by_cached_key(|entry| {
            (!entry.is_divisible(), std::cmp::Reverse(entry.scalar()), entry.to_string())
        });
    }
    (plain, resources.filter(|entry| !is_plain(entry)))
}

/// Cuts or drops entries until each name has at most its `bound`; `None` is no bound. Returns whether it changed any.
fn shrink(entries: &mut Vec<Entry>, pool: &Pool, bound: impl Fn(NameId) -> Option<u128>) -> bool {
    let mut taken = Amounts::default();
    let mut cut = false;
    entries.retain_mut(|entry| {
        let Some(name) = pool.find(entry.name()) else { return true };
        let Some(bound) = bound(name) else { return true };
        let left = u64::try_from(bound.saturating_sub(taken.get(name))).unwrap_or(u64::MAX);
        let before = entry.scalar();
        let fits = entry.shrink(Scalar::from_thousandths(left));
        cut |= !fits || entry.scalar() != before;
        if fits && let Some(scalar) = entry.scalar() {
            taken.add_one(name, u128::from(scalar.thousandths()));
        }
        fits
    });
    cut
}
