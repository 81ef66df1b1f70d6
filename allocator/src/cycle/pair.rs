//! Computes which of an agent's resources a client is eligible for.

use std::borrow::Cow;

use mesos_api::resources::{Entry, Name, Resources, Scalar};

use crate::amounts::{Amounts, NameId, Pool, is_plain, plain_amounts};
use crate::quota::{QuotaAccount, QuotaLedger};
use crate::tables::agents::Agent;
use crate::tables::frameworks::{Client, Framework, Role};
use crate::{Options, Time};

/// A client and an agent, with the state needed to evaluate an offer.
pub(crate) struct ClientAgentPair<'a> {
    pub(crate) agent: &'a Agent,
    pub(crate) framework: &'a Framework,
    pub(crate) role: &'a Role,
    pub(crate) client: &'a Client,
    /// Offer filters that expired before this time are ignored.
    pub(crate) now: Time,
}

/// Why a client is ineligible for an agent's resources, regardless of offer filters and quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ineligible {
    /// The agent has gpus, and the framework lacks GPU_RESOURCES.
    Gpus,
    /// The agent is in another region, and the framework lacks REGION_AWARE.
    Region,
    /// The framework has MULTI_ROLE, and the agent lacks that capability.
    MultiRole,
    /// The role is nested, and the agent lacks HIERARCHICAL_ROLE.
    HierarchicalRole,
    /// The framework's offer constraints exclude the agent.
    Constraints,
    /// All remaining resources are reserved to other roles or need a capability that the framework lacks.
    NoEligibleResources,
    /// The remaining resources are below `min_allocatable_resources`.
    BelowMinimum,
}

/// An offer after trimming to quota limits and headroom.
#[derive(Debug, Default)]
pub(crate) struct QuotaTrimmed<'l> {
    pub(crate) resources: Cow<'l, Resources>,
    /// The part that counts against limits and headroom.
    pub(crate) plain: Amounts,
    /// A quota limit reduced the offer.
    pub(crate) limited: bool,
    /// The headroom reduced the offer.
    pub(crate) held_back: bool,
    /// The headroom took all cpus or all mem, so only reserved and revocable resources are offered.
    pub(crate) remainder: bool,
}

impl ClientAgentPair<'_> {
    /// Returns the part of `left` that the client is eligible for, ignoring quota, or the reason why no offer
    /// can be made.
    pub(crate) fn eligible_resources<'l>(
        &self,
        left: &'l Resources,
        options: &Options,
    ) -> Result<Cow<'l, Resources>, Ineligible> {
        self.check_agent(options)?;
        let all = !self.agent.traits.special || left.iter().all(|entry| self.is_eligible_for(entry));
        let offer = if all {
            Cow::Borrowed(left)
        } else {
            Cow::Owned(left.filter(|entry| self.is_eligible_for(entry)))
        };
        if offer.is_empty() {
            Err(Ineligible::NoEligibleResources)
        } else if self.is_allocatable(&offer, options) {
            Ok(offer)
        } else {
            Err(Ineligible::BelowMinimum)
        }
    }

    /// Returns true if the client accepts the remainder of an offer after the headroom took all cpus or all
    /// mem.
    pub(crate) fn accepts_remainder(&self, options: &Options) -> bool {
        options.headroom_scraps || self.client.min_allocatable.is_some()
    }

    /// Checks capabilities, region and offer constraints.
    fn check_agent(&self, options: &Options) -> Result<(), Ineligible> {
        let framework = self.framework.capabilities;
        let agent = self.agent.capabilities;
        if self.agent.traits.gpus && options.filter_gpu_resources && !framework.gpu_resources {
            return Err(Ineligible::Gpus);
        }
        if !framework.region_aware && self.agent.is_remote(options.region.as_deref()) {
            return Err(Ineligible::Region);
        }
        if framework.multi_role && !agent.multi_role {
            return Err(Ineligible::MultiRole);
        }
        if self.role.is_nested() && !agent.hierarchical_role {
            return Err(Ineligible::HierarchicalRole);
        }
        if self.framework.constraints.allow(&self.role.name, self.agent.view()) {
            Ok(())
        } else {
            Err(Ineligible::Constraints)
        }
    }

    pub(crate) fn is_eligible_for(&self, entry: &Entry) -> bool {
        let framework = self.framework.capabilities;
        if entry.is_revocable() && !framework.revocable_resources {
            return false;
        }
        if entry.is_shared() && !framework.shared_resources {
            return false;
        }
        if entry.has_refined_reservation() && !framework.reservation_refinement {
            return false;
        }
        entry.is_allocatable_to(&self.role.name)
    }

    /// Returns true if `offer` is nonempty and satisfies one of the sets of minimum amounts, if any are
    /// configured.
    pub(crate) fn is_allocatable(&self, offer: &Resources, options: &Options) -> bool {
        let minimums = self.client.min_allocatable.as_ref().unwrap_or(&options.min_allocatable_resources);
        !offer.is_empty() && (minimums.is_empty() || minimums.iter().any(|minimum| offer.reach(minimum)))
    }

    /// Trims `whole` for the first stage, which satisfies guarantees. Keeps the unsatisfied guarantee,
    /// additional resources within limits and headroom, reservations for exactly this role, and resources
    /// that quota does not count. Returns `None` if `whole` contributes nothing to the guarantee.
    pub(crate) fn guaranteed<'l>(
        &self,
        whole: &Resources,
        account: &QuotaAccount,
        ledger: &QuotaLedger,
        pool: &Pool,
    ) -> Option<QuotaTrimmed<'l>> {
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
        Some(QuotaTrimmed { resources: Cow::Owned(offer), plain, limited, held_back, remainder: false })
    }

    /// Trims `whole` to limits and headroom for the second (fair share) stage. If the headroom takes all cpus
    /// or all mem, only reserved and revocable resources remain, unless `accepts_remainder` is set.
    pub(crate) fn fair<'l>(
        &self,
        whole: Cow<'l, Resources>,
        account: Option<&QuotaAccount>,
        ledger: &QuotaLedger,
        pool: &Pool,
        accepts_remainder: bool,
    ) -> QuotaTrimmed<'l> {
        let limit = |name| account.and_then(|account| account.limit_left(name));
        let headroom = |name| ledger.holds_back().then(|| ledger.headroom(name));
        let all = plain_amounts(&whole, pool);
        let fits = |bound: &dyn Fn(NameId) -> Option<u128>| {
            all.iter().all(|(name, amount)| bound(name).is_none_or(|bound| amount <= bound))
        };
        if fits(&limit) && fits(&headroom) {
            return QuotaTrimmed {
                resources: whole,
                plain: all,
                limited: false,
                held_back: false,
                remainder: false,
            };
        }
        let (mut plain, mut offer) = split(&whole);
        let limited = shrink(&mut plain, pool, limit);
        let before = pool.amounts(&plain);
        let held_back = shrink(&mut plain, pool, headroom);
        let after = pool.amounts(&plain);
        // Reserved or revocable cpus and mem can substitute for the held-back amounts.
        let rest = pool.amounts(&offer);
        let took_all = [Name::CPUS, Name::MEM]
            .iter()
            .filter_map(|name| pool.find(name))
            .any(|name| before.get(name) != 0 && after.get(name) == 0 && rest.get(name) == 0);
        let remainder = took_all && !accepts_remainder;
        if remainder {
            // Reserved and revocable resources are never held back.
            offer.retain(|entry| entry.is_reserved() || entry.is_revocable());
            return QuotaTrimmed {
                resources: Cow::Owned(offer),
                plain: Amounts::default(),
                limited,
                held_back,
                remainder,
            };
        }
        offer.extend(plain);
        QuotaTrimmed { resources: Cow::Owned(offer), plain: after, limited, held_back, remainder }
    }
}

/// Splits `resources` into the entries that quota counts, in trimming order, and the rest.
///
/// Divisible entries sort first, then larger entries, then by text. The order is deterministic so that the
/// next cycle offers the same part of an agent, and an offer filter on that part still matches.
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

/// Shrinks or drops entries until each name is within its `bound` (`None` is unbounded). Returns true if any
/// entry changed.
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
