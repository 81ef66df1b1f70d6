//! Offer rounds, which keep frameworks that decline everything from starving the others (MESOS-3202).
//!
//! An idle framework has the smallest share, so DRF alone would offer it an agent again whenever its filter
//! expires. Instead, a declined agent is passed on at once to the clients that have not declined it in its
//! current *round*. If that takes too long, clients that have shown demand go ahead of *idle* clients. See
//! "Idle frameworks" in `docs/allocator.md`.
//!
//! A decline never causes an offer to a framework that has declined the agent in the same round.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Time;
use crate::tables::bits::BitSet;
use crate::tables::keys::{AgentKey, ClientKey};

/// After this many declines since the last full cycle, agents are no longer passed on to idle clients. The
/// offer rate would otherwise grow with agents times frameworks.
const DECLINES_PER_CYCLE_MAX: usize = 256;
/// The maximum number of declines after which a client that showed demand is idle again.
const DECLINES_UNTIL_IDLE_MAX: usize = 32;
/// A round is overdue after the allocation interval divided by this number.
const OVERDUE_DIVISOR: u32 = 10;

/// A client's precedence on one agent. A cycle serves the tiers in order, and each tier by DRF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tier {
    /// The round is overdue, and the client is not idle and has not declined in this round.
    Expedited,
    /// Any other client that has not declined in this round.
    Waiting,
    /// The client has declined in this round.
    Declined,
}

impl Tier {
    pub(crate) const IN_ORDER: [Tier; 3] = [Tier::Expedited, Tier::Waiting, Tier::Declined];
}

#[derive(Clone, Debug, Default)]
struct Round {
    declined: BitSet,
    /// `None` until the first decline after the agent's usage changed.
    overdue_at: Option<Time>,
    /// The latest offer was expedited and has not been declined.
    expedited: bool,
}

#[derive(Clone, Debug, Default)]
struct ClientHistory {
    declines_until_idle: usize,
    /// A superset of the agents in whose round the client has declined.
    agents: BitSet,
}

/// The current round of each agent that has been declined, and the clients that are idle.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rounds {
    /// Indexed by agent slot.
    agents: Vec<Option<Round>>,
    clients: BTreeMap<ClientKey, ClientHistory>,
    idle: BitSet,
    /// Declines since the last full cycle.
    n_declines: usize,
}

impl Rounds {
    /// Records that a client used nothing of an offer. `interval` is the allocation interval.
    pub(crate) fn note_decline(&mut self, client: ClientKey, agent: AgentKey, now: Time, interval: Duration) {
        self.n_declines += 1;
        if self.agents.len() <= agent.0 {
            self.agents.resize(agent.0 + 1, None);
        }
        let round = self.agents[agent.0].get_or_insert_default();
        round.declined.insert(client.0);
        round.overdue_at.get_or_insert(now + interval / OVERDUE_DIVISOR);
        round.expedited = false;
        let history = self.clients.entry(client).or_default();
        history.agents.insert(agent.0);
        history.declines_until_idle = history.declines_until_idle.saturating_sub(1);
        if history.declines_until_idle == 0 {
            self.idle.insert(client.0);
        }
    }

    /// Records that a client launched or revived. It may be looking for one particular agent, so it can
    /// decline one offer per agent before it is idle again.
    pub(crate) fn note_demand(&mut self, client: ClientKey, n_agents: usize) {
        self.idle.remove(client.0);
        self.clients.entry(client).or_default().declines_until_idle = n_agents.min(DECLINES_UNTIL_IDLE_MAX);
    }

    /// Ends the agent's round because a task started or terminated there.
    ///
    /// After an expedited offer, the round continues for the idle clients. Otherwise the same few idle
    /// clients would use up the time of every round, and the others would never be asked.
    pub(crate) fn note_usage_change(&mut self, agent: AgentKey) {
        match self.agents.get_mut(agent.0).and_then(Option::as_mut) {
            Some(round) if round.expedited => {
                round.declined.intersect(&self.idle);
                round.overdue_at = None;
            }
            _ => self.end(agent),
        }
    }

    /// Records the first tier in which a cycle offered the agent.
    pub(crate) fn note_offer(&mut self, agent: AgentKey, tier: Tier) {
        if tier == Tier::Declined {
            self.end(agent);
        } else if let Some(round) = self.agents.get_mut(agent.0).and_then(Option::as_mut) {
            round.expedited = tier == Tier::Expedited;
        }
    }

    pub(crate) fn end(&mut self, agent: AgentKey) {
        self.agents.get_mut(agent.0).and_then(Option::take);
    }

    /// Forgets all of a client's declines.
    pub(crate) fn drop_client(&mut self, client: ClientKey) {
        self.idle.remove(client.0);
        for agent in self.clients.remove(&client).unwrap_or_default().agents.iter() {
            if let Some(round) = self.agents.get_mut(agent).and_then(Option::as_mut) {
                round.declined.remove(client.0);
            }
        }
    }

    pub(crate) fn begin_full_cycle(&mut self) {
        self.n_declines = 0;
    }

    pub(crate) fn is_in_progress(&self, agent: AgentKey) -> bool {
        self.round(agent).is_some()
    }

    fn round(&self, agent: AgentKey) -> Option<&Round> {
        self.agents.get(agent.0)?.as_ref()
    }

    /// Returns true if a cycle offers the agent to `tier`. Only a full cycle starts the next round, so that
    /// declines without a filter cannot cause a busy loop.
    pub(crate) fn serves(&self, agent: AgentKey, tier: Tier, is_full_cycle: bool, now: Time) -> bool {
        let Some(round) = self.round(agent) else { return tier == Tier::Waiting };
        match tier {
            Tier::Expedited => self.is_overdue(round, now),
            Tier::Waiting => !self.is_throttled(),
            Tier::Declined => is_full_cycle,
        }
    }

    /// Returns the client's tier on the agent. [`Rounds::retain_tier`] is the same for many clients.
    pub(crate) fn tier(&self, client: ClientKey, agent: AgentKey, now: Time) -> Tier {
        match self.round(agent) {
            Some(round) if round.declined.contains(client.0) => Tier::Declined,
            Some(round) if self.is_overdue(round, now) && !self.idle.contains(client.0) => Tier::Expedited,
            _ => Tier::Waiting,
        }
    }

    /// Narrows `clients` to a tier that is [served](Rounds::serves) on the agent.
    pub(crate) fn retain_tier(&self, clients: &mut BitSet, agent: AgentKey, tier: Tier, now: Time) {
        let Some(round) = self.round(agent) else { return };
        match tier {
            Tier::Declined => return clients.intersect(&round.declined),
            Tier::Expedited => clients.subtract(&self.idle),
            Tier::Waiting if self.is_overdue(round, now) => clients.intersect(&self.idle),
            Tier::Waiting => {}
        }
        clients.subtract(&round.declined);
    }

    fn is_overdue(&self, round: &Round, now: Time) -> bool {
        self.is_throttled() || round.overdue_at.is_some_and(|at| at <= now)
    }

    fn is_throttled(&self) -> bool {
        self.n_declines >= DECLINES_PER_CYCLE_MAX
    }
}
