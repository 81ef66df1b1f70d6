//! The naive allocation cycle.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use mesos_api::resources::{Entry, Limits, Name, Quantities, Resources, Scalar};
use rand::Rng;

use super::order::is_within;
use super::rounds::Tier;
use super::{Client, Naive};

/// By agent, framework and role.
pub(crate) type Offers = BTreeMap<(String, String, String), Resources>;

/// Inverse offers, by framework and agent.
pub(crate) type InverseOffers = BTreeSet<(String, String)>;

/// Shrinks or drops entries until each name is within its `bound` (`None` is unbounded). Divisible entries
/// sort first, then larger entries, then by text.
fn cut(resources: &Resources, bound: impl Fn(&Name) -> Option<Scalar>) -> Resources {
    let mut entries: Vec<Entry> = resources.iter().cloned().collect();
    entries.sort_by_key(|entry| (!entry.is_divisible(), Reverse(entry.scalar()), entry.to_string()));
    let mut taken = Quantities::new();
    entries.retain_mut(|entry| {
        let Some(bound) = bound(entry.name()) else { return true };
        let fits = entry.shrink(bound - taken.get(entry.name()));
        if fits {
            taken.increase(entry.name(), entry.value().quantity());
        }
        fits
    });
    entries.into_iter().collect()
}

fn top_level(role: &str) -> &str {
    role.split('/').next().unwrap_or(role)
}

/// Returns the part that quota counts: unreserved, non-revocable scalars.
fn counted(resources: &Resources) -> Resources {
    resources.unreserved().non_revocable().scalars()
}

impl Naive {
    /// Runs one cycle and clears the candidates. Does nothing while paused.
    pub(crate) fn cycle(&mut self, rng: &mut impl Rng) -> (Offers, InverseOffers) {
        let mut offers = Offers::new();
        if self.paused || self.recovering.is_some() {
            return (offers, InverseOffers::new());
        }
        // A filter that expires exactly now still applies.
        self.refusals.retain(|refusal| refusal.until >= self.now);
        let all = std::mem::take(&mut self.all_are_candidates);
        let some = std::mem::take(&mut self.candidates);
        let listed = |hostname: &str| self.whitelist.as_ref().is_none_or(|it| it.contains(hostname));
        let agents: Vec<(String, u64)> = self
            .agents
            .iter()
            .filter(|(id, agent)| (all || some.contains(*id)) && agent.active && listed(&agent.info.hostname))
            .map(|(id, agent)| (id.clone(), agent.joined))
            .collect();
        let in_order = |rng: &mut dyn Rng| {
            let seed = rng.next_u64();
            let mut agents = agents.clone();
            agents.sort_by_key(|(_, joined)| (mesos_allocator::order_key(seed, *joined), *joined));
            agents.into_iter().map(move |(id, joined)| (id, mesos_allocator::turns_seed(seed, joined)))
        };
        let has_guarantees = self.quotas.values().any(|quota| !quota.guarantees.is_empty());
        let first_stage: Vec<_> = if has_guarantees { in_order(rng).collect() } else { Vec::new() };
        let second_stage: Vec<_> = in_order(rng).collect();
        if all {
            self.rounds.n_declines = 0;
        }
        let mut first_tiers = BTreeMap::new();
        for tier in [Tier::Expedited, Tier::Waiting, Tier::Declined] {
            let turns = |naive: &Naive, agent: &str, seed: u64| {
                let mut turns = naive.turns(seed);
                turns.retain(|client| naive.tier(client, agent, all) == Some(tier));
                turns
            };
            for (agent, seed) in &first_stage {
                self.give_guarantees(agent, turns(self, agent, *seed), &mut offers);
            }
            for (agent, seed) in &second_stage {
                self.give_fair_shares(agent, turns(self, agent, *seed), &mut offers);
            }
            for (agent, _, _) in offers.keys() {
                first_tiers.entry(agent.clone()).or_insert(tier);
            }
        }
        for (agent, tier) in first_tiers {
            self.rounds.offered(&agent, tier);
        }
        let asked = self.make_inverse_offers(|agent| all || some.contains(agent));
        (offers, asked)
    }

    /// Makes an inverse offer to every active framework that holds resources on a candidate agent with
    /// maintenance, unless one is outstanding or filtered.
    fn make_inverse_offers(&mut self, is_candidate: impl Fn(&str) -> bool) -> InverseOffers {
        let mut asked = InverseOffers::new();
        self.inverse_refusals.retain(|(_, until)| *until >= self.now);
        for (framework, agent) in self.held.keys() {
            let pair = (framework.clone(), agent.clone());
            if self.maintained.contains(agent)
                && is_candidate(agent)
                && self.frameworks.get(framework).is_some_and(|it| it.active)
                && !self.inverse_refusals.iter().any(|(refused, _)| *refused == pair)
                && self.asked.insert(pair.clone())
            {
                asked.insert(pair);
            }
        }
        asked
    }

    /// Stage 1. Frameworks in descendants of a role with guarantees also count towards those guarantees.
    fn give_guarantees(&mut self, agent: &str, turns: Vec<Client>, offers: &mut Offers) {
        for (role, framework) in turns {
            if let Some(offer) = self.guaranteed(&framework, &role, agent, offers) {
                self.offer(&framework, &role, agent, offer, offers);
            }
        }
    }

    /// Stage 2.
    fn give_fair_shares(&mut self, agent: &str, turns: Vec<Client>, offers: &mut Offers) {
        for (role, framework) in turns {
            if let Some(offer) = self.fair(&framework, &role, agent, offers) {
                self.offer(&framework, &role, agent, offer, offers);
            }
        }
    }

    /// Returns what a framework would be offered from an agent in either stage if it sorted first.
    pub(crate) fn alone(&self, framework: &str, role: &str, agent: &str) -> Option<Resources> {
        let state = &self.agents[agent];
        let listed = self.whitelist.as_ref().is_none_or(|it| it.contains(&state.info.hostname));
        let nothing = Offers::new();
        let offer = || {
            let guaranteed = self.guaranteed(framework, role, agent, &nothing);
            guaranteed.or_else(|| self.fair(framework, role, agent, &nothing))
        };
        (listed && state.active).then(offer).flatten()
    }

    fn guaranteed(&self, framework: &str, role: &str, agent: &str, offers: &Offers) -> Option<Resources> {
        let unsatisfied = self.unsatisfied(top_level(role));
        let avail = self.for_framework(framework, role, agent, offers)?;
        let quota_res = counted(&avail);
        let guar = cut(&quota_res, |name| Some(unsatisfied.get(name)));
        if guar.is_empty() {
            return None;
        }
        // Reservations for exactly this role, and unreserved resources that quota does not count.
        let others = avail.filter(|entry| {
            if entry.is_reserved() {
                entry.is_reserved_to(role)
            } else {
                entry.scalar().is_none() || entry.is_revocable()
            }
        });
        let extra = quota_res - &guar;
        let limits = self.limits(top_level(role)) - &guar.scalar_quantities();
        let extra = self.cut_to_headroom(&cut(&extra, |name| limits.get(name)));
        self.if_offerable(framework, role, agent, others + &guar + &extra)
    }

    fn fair(&self, framework: &str, role: &str, agent: &str, offers: &Offers) -> Option<Resources> {
        let avail = self.for_framework(framework, role, agent, offers)?;
        let others =
            avail.filter(|entry| entry.is_reserved() || entry.scalar().is_none() || entry.is_revocable());
        let limits = self.limits(top_level(role));
        let within = cut(&counted(&avail), |name| limits.get(name));
        let extra = self.cut_to_headroom(&within);
        // Offers from which the headroom took all cpus or all mem are not made.
        let whole = (others.clone() + &within).scalar_quantities();
        let offer = others + &extra;
        let left = offer.scalar_quantities();
        let remainder =
            [Name::CPUS, Name::MEM].iter().any(|name| !whole.get(name).is_zero() && left.get(name).is_zero());
        if remainder && !self.rules.headroom_scraps && self.own_minimums(framework, role).is_none() {
            // The headroom never holds back reserved or revocable resources.
            let others = avail.filter(|entry| entry.is_reserved() || entry.is_revocable());
            return self.if_offerable(framework, role, agent, others);
        }
        self.if_offerable(framework, role, agent, offer)
    }

    /// Returns the offer if it is allocatable and not filtered.
    fn if_offerable(&self, framework: &str, role: &str, agent: &str, offer: Resources) -> Option<Resources> {
        let good = self.is_allocatable(framework, role, &offer)
            && self.refused_until(framework, role, agent, &offer).is_none();
        good.then_some(offer)
    }

    /// Returns the agent's resources that the framework is eligible for in this role, ignoring quota.
    fn for_framework(&self, framework: &str, role: &str, agent: &str, offers: &Offers) -> Option<Resources> {
        let mut avail = self.available(agent).filter(|entry| entry.is_allocatable_to(role));
        for ((on, _, _), offer) in offers {
            if on == agent {
                let shared = offer.shared().unallocated();
                avail.retain(|entry| !shared.iter().any(|other| is_same(entry, other)));
            }
        }
        if !self.is_allocatable(framework, role, &avail) || !self.is_capable(framework, role, agent) {
            return None;
        }
        Some(self.understood(framework, &avail))
    }

    fn offer(&mut self, framework: &str, role: &str, agent: &str, offer: Resources, offers: &mut Offers) {
        let offer = offer.allocated(role);
        self.hold(framework, agent, &offer);
        let key = (agent.to_owned(), framework.to_owned(), role.to_owned());
        *offers.entry(key).or_default() += &offer;
    }

    // --- Quota -----------------------------------------------------------------------------------------

    /// Returns the unsatisfied part of a role's guarantees.
    pub(crate) fn unsatisfied(&self, top: &str) -> Quantities {
        match self.quotas.get(top) {
            Some(quota) => quota.guarantees.clone() - &self.consumed(top),
            None => Quantities::new(),
        }
    }

    /// A role's frameworks are parked if its limits leave less than the minimum amounts of an offer, unless
    /// they set their own minimums or accept revocable resources. Under DRF a parked framework would get
    /// nothing anyway, but the random order depends on who takes part.
    pub(super) fn is_parked(&self, framework: &str, role: &str) -> bool {
        let top = top_level(role);
        let left = self.limits(top);
        let usual = [Name::CPUS, Name::MEM, Name::DISK, Name::GPUS];
        let out_of_reach = |set: &Quantities| {
            let mut set = set.iter().filter(|(name, _)| usual.contains(name));
            set.any(|(name, least)| left.get(name).is_some_and(|left| left < least))
        };
        let reserved = |entry: &Entry| {
            entry.scalar().is_some() && entry.reservation_role().is_some_and(|it| is_within(it, top))
        };
        let sets = &self.rules.minimums;
        !sets.is_empty()
            && sets.iter().all(out_of_reach)
            && !self.agents.values().any(|agent| agent.total.iter().any(reserved))
            && self.own_minimums(framework, role).is_none()
            && !self.takes_revocable(framework)
    }

    /// Returns the amounts remaining under a role's limits.
    fn limits(&self, top: &str) -> Limits {
        match self.quotas.get(top) {
            Some(quota) => quota.limits.clone() - &self.consumed(top),
            None => Limits::new(),
        }
    }

    fn cut_to_headroom(&self, resources: &Resources) -> Resources {
        let required = self.required_headroom();
        if required.is_empty() {
            return resources.clone();
        }
        let headroom = self.available_headroom() - &required;
        cut(resources, |name| Some(headroom.get(name)))
    }

    fn required_headroom(&self) -> Quantities {
        self.quotas.keys().fold(Quantities::new(), |sum, top| sum + &self.unsatisfied(top))
    }

    fn available_headroom(&self) -> Quantities {
        self.agents
            .keys()
            .fold(Quantities::new(), |sum, agent| sum + &counted(&self.available(agent)).scalar_quantities())
    }
}

/// Returns true if both are the same shared resource, regardless of the number of copies.
fn is_same(left: &Entry, right: &Entry) -> bool {
    let one = |entry: &Entry| Resources::from_iter([entry.clone()]);
    left.is_shared() && (one(left).contains_entry(right) || one(right).contains_entry(left))
}
