//! Offer filters, which hide declined resources from a framework for some time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;
use std::time::Duration;

use mesos_api::resources::Resources;

use crate::tables::bits::BitSet;
use crate::tables::keys::{AgentKey, ClientKey};
use crate::{InvariantViolation, Time};

/// The filter duration used if `refuse_seconds` is invalid.
const DEFAULT_FILTER_DURATION: Duration = Duration::from_secs(5);
const MAX_FILTER_DURATION: Duration = Duration::from_hours(365 * 24);

/// Maximum number of filters per client and agent. A framework that keeps accepting part of an offer and
/// declining the rest can accumulate many. Beyond this limit, the filter that expires first is evicted.
const MAX_PER_PAIR: usize = 16;

/// Returns the duration of a filter requested for `refuse_seconds`, or `None` for no filter.
///
/// The duration is at least the allocation interval. Otherwise the next cycle would offer the resources to
/// the same framework again, ahead of any other.
pub(crate) fn filter_duration(refuse_seconds: f64, allocation_interval: Duration) -> Option<Duration> {
    let duration = if refuse_seconds > MAX_FILTER_DURATION.as_secs_f64() {
        MAX_FILTER_DURATION
    } else {
        Duration::try_from_secs_f64(refuse_seconds).unwrap_or(DEFAULT_FILTER_DURATION)
    };
    (!duration.is_zero()).then(|| duration.max(allocation_interval))
}

/// All offer filters, indexed by agent and client, by client, and by expiry time.
///
/// There may be a filter for every framework and agent. An agent's first filter takes about 100 bytes;
/// further filters on the same resources take less.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filters {
    /// Indexed by agent slot.
    agents: Vec<AgentFilters>,
    agents_of: BTreeMap<ClientKey, BitSet>,
    /// A min-heap of expiry times. Removed filters stay here until they expire or outnumber the live filters.
    expiries: BinaryHeap<Reverse<Expiry>>,
    n_refusals: usize,
    last: u64,
}

/// The offer filters on one agent.
#[derive(Clone, Debug, Default)]
struct AgentFilters {
    clients: BitSet,
    /// Keyed by client slot and filter sequence number.
    refusals: BTreeMap<(u32, u64), OfferFilter>,
}

#[derive(Clone, Debug)]
struct OfferFilter {
    until: Time,
    /// Shared between equal filters, because many frameworks decline the whole agent.
    resources: Arc<Resources>,
}

/// A filter's expiry time. `number` distinguishes filters that expire at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Expiry {
    until: Time,
    number: u64,
    client: u32,
    agent: u32,
}

impl AgentFilters {
    fn of_client(&self, client: u32) -> impl Iterator<Item = (u64, &OfferFilter)> {
        let refusals = self.refusals.range((client, 0)..=(client, u64::MAX));
        refusals.map(|((_, number), refusal)| (*number, refusal))
    }
}

/// Narrows a slot to 32 bits to save memory, because there may be many filters.
fn slot(of: usize) -> u32 {
    u32::try_from(of).unwrap_or(u32::MAX)
}

impl Filters {
    /// Installs a filter that hides `resources`, and any subset, from the client up to and including `until`.
    /// Returns true if an older filter for this client and agent was evicted.
    pub(crate) fn refuse(
        &mut self,
        client: ClientKey,
        agent: AgentKey,
        resources: Arc<Resources>,
        until: Time,
    ) -> bool {
        let mut forgotten = false;
        if self.agents.len() <= agent.0 {
            self.agents.resize_with(agent.0 + 1, AgentFilters::default);
        }
        let here = &mut self.agents[agent.0];
        let key = slot(client.0);
        if here.clients.contains(client.0) {
            if here.of_client(key).any(|(_, old)| old.until >= until && old.resources.contains(&resources)) {
                return false;
            }
            let covered = |old: &OfferFilter| old.until <= until && resources.contains(&old.resources);
            let mut gone: Vec<u64> =
                here.of_client(key).filter(|(_, old)| covered(old)).map(|(number, _)| number).collect();
            if here.of_client(key).count() - gone.len() >= MAX_PER_PAIR
                && let Some((_, first)) = here.of_client(key).map(|(number, old)| (old.until, number)).min()
            {
                gone.push(first);
                forgotten = true;
            }
            for number in gone {
                self.n_refusals -= usize::from(here.refusals.remove(&(key, number)).is_some());
            }
        } else {
            here.clients.insert(client.0);
            self.agents_of.entry(client).or_default().insert(agent.0);
        }
        self.last += 1;
        here.refusals.insert((key, self.last), OfferFilter { until, resources });
        self.n_refusals += 1;
        self.expiries.push(Reverse(Expiry { until, number: self.last, client: key, agent: slot(agent.0) }));
        self.forget_dropped();
        forgotten
    }

    /// Returns true if a filter covers all of `offer` at `now`.
    pub(crate) fn hide(&self, client: ClientKey, agent: AgentKey, offer: &Resources, now: Time) -> bool {
        self.hiding(client, agent, offer, now).next().is_some()
    }

    /// Returns the client's filters that cover `offer` and have not expired at `now`, with their expiry
    /// times.
    pub(crate) fn hiding<'f>(
        &'f self,
        client: ClientKey,
        agent: AgentKey,
        offer: &'f Resources,
        now: Time,
    ) -> impl Iterator<Item = (Time, &'f Resources)> {
        let here = self.agents.get(agent.0).filter(|here| here.clients.contains(client.0));
        let refusals = here.into_iter().flat_map(move |here| here.of_client(slot(client.0)));
        let hiding =
            refusals.filter(move |(_, refusal)| refusal.until >= now && refusal.resources.contains(offer));
        hiding.map(|(_, refusal)| (refusal.until, &*refusal.resources))
    }

    /// Wraps `resources` in an `Arc`, reusing the allocation of the agent's first filter if it is equal. Many
    /// frameworks decline the whole agent.
    pub(crate) fn share(&self, agent: AgentKey, resources: Resources) -> Arc<Resources> {
        let first = self.agents.get(agent.0).and_then(|here| here.refusals.values().next());
        match first.filter(|refusal| *refusal.resources == resources) {
            Some(refusal) => refusal.resources.clone(),
            None => Arc::new(resources),
        }
    }

    /// Removes filters that expired before `now`, and returns their clients and agents.
    ///
    /// A filter that expires exactly at `now` still applies, because a cycle at that instant became due while
    /// the filter was in effect.
    pub(crate) fn expire(&mut self, now: Time) -> Vec<(ClientKey, AgentKey)> {
        let mut ended = Vec::new();
        while let Some(Reverse(end)) = self.expiries.peek().filter(|Reverse(end)| end.until < now).copied() {
            self.expiries.pop();
            let (client, agent) = (ClientKey(end.client as usize), AgentKey(end.agent as usize));
            let Some(here) = self.agents.get_mut(agent.0) else { continue };
            if here.refusals.remove(&(end.client, end.number)).is_none() {
                continue; // Removed before it expired.
            }
            self.n_refusals -= 1;
            ended.push((client, agent));
            if here.of_client(end.client).next().is_none() {
                here.clients.remove(client.0);
                self.forget_pair(client, agent);
            }
        }
        ended
    }

    /// Removes all of a client's filters.
    pub(crate) fn drop_client(&mut self, client: ClientKey) {
        let key = slot(client.0);
        for agent in self.agents_of.remove(&client).unwrap_or_default().iter() {
            let Some(here) = self.agents.get_mut(agent) else { continue };
            here.clients.remove(client.0);
            let gone: Vec<u64> = here.of_client(key).map(|(number, _)| number).collect();
            self.n_refusals -= gone.len();
            gone.into_iter().for_each(|number| drop(here.refusals.remove(&(key, number))));
        }
        self.forget_dropped();
    }

    /// Removes all filters on an agent.
    pub(crate) fn drop_agent(&mut self, agent: AgentKey) {
        let Some(here) = self.agents.get_mut(agent.0).map(std::mem::take) else { return };
        self.n_refusals -= here.refusals.len();
        here.clients.iter().for_each(|client| self.forget_pair(ClientKey(client), agent));
        self.forget_dropped();
    }

    fn forget_pair(&mut self, client: ClientKey, agent: AgentKey) {
        if let Some(agents) = self.agents_of.get_mut(&client) {
            agents.remove(agent.0);
            if agents.is_empty() {
                self.agents_of.remove(&client);
            }
        }
    }

    /// Purges removed filters from `expiries` once they outnumber the live filters.
    fn forget_dropped(&mut self) {
        if self.expiries.len() <= 64 + 2 * self.n_refusals {
            return;
        }
        let agents = &self.agents;
        self.expiries.retain(|Reverse(end)| {
            let here = agents.get(end.agent as usize);
            here.is_some_and(|here| here.refusals.contains_key(&(end.client, end.number)))
        });
        self.expiries.shrink_to(64 + 2 * self.n_refusals);
    }

    /// Returns the number of agents on which the client has a filter, including filters that expired since
    /// the last cycle.
    pub(crate) fn n_of_client(&self, client: ClientKey) -> usize {
        self.agents_of.get(&client).map_or(0, |agents| agents.iter().count())
    }

    /// Returns the number of agents on which the client has an unexpired filter at `now`.
    pub(crate) fn n_in_force(&self, client: ClientKey, now: Time) -> usize {
        let agents = self.agents_of.get(&client).into_iter().flat_map(BitSet::iter);
        let mut here = agents.filter_map(|agent| self.agents.get(agent));
        let in_force = |here: &AgentFilters| here.of_client(slot(client.0)).any(|(_, it)| it.until >= now);
        here.by_ref().filter(|here| in_force(here)).count()
    }

    pub(crate) fn check_invariants(&self) -> Result<(), InvariantViolation> {
        let n_refusals: usize = self.agents.iter().map(|here| here.refusals.len()).sum();
        let is_live = |end: &Expiry| {
            let refusal = self.agents.get(end.agent as usize);
            let refusal = refusal.and_then(|here| here.refusals.get(&(end.client, end.number)));
            refusal.is_some_and(|refusal| refusal.until == end.until)
        };
        let n_ends = self.expiries.iter().filter(|Reverse(end)| is_live(end)).count();
        if n_refusals != n_ends || n_refusals != self.n_refusals {
            return Err(InvariantViolation::FilterCountMismatch {
                n_refusals,
                n_ends,
                count: self.n_refusals,
            });
        }
        let mut n_pairs = 0;
        for (agent, here) in self.agents.iter().enumerate() {
            let clients: BTreeSet<usize> = here.refusals.keys().map(|(client, _)| *client as usize).collect();
            let indexed =
                |client: &usize| self.agents_of.get(&ClientKey(*client)).is_some_and(|it| it.contains(agent));
            if !clients.iter().copied().eq(here.clients.iter()) || !clients.iter().all(indexed) {
                return Err(InvariantViolation::FilterIndexMismatch);
            }
            n_pairs += clients.len();
        }
        if n_pairs == self.agents_of.values().map(|agents| agents.iter().count()).sum::<usize>() {
            Ok(())
        } else {
            Err(InvariantViolation::FilterIndexMismatch)
        }
    }
}
