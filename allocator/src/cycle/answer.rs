//! Decides what one client is offered from one agent.
//!
//! A cycle evaluates this for each client in sort order. Explanations and invariant checks evaluate it for a
//! single client.

use std::borrow::Cow;

use mesos_api::resources::Resources;

use crate::cycle::Stage;
use crate::cycle::pair::{ClientAgentPair, Ineligible, QuotaTrimmed};
use crate::tables::keys::{AgentKey, ClientKey};
use crate::{Allocator, Time};

/// What a client is offered from an agent.
pub(crate) enum OfferDecision {
    /// All remaining resources.
    Everything,
    Offer(Resources),
    /// No offer. The same holds for any subset of the remaining resources.
    No(NoOfferReason),
    /// No offer until quota limits or headroom allow more.
    HeldBack,
    /// No offer in this stage.
    NotNow,
}

/// The reason for `OfferDecision::No`, used in explanations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoOfferReason {
    Ineligible(Ineligible),
    /// An unexpired offer filter covers the resources.
    Refused,
}

impl OfferDecision {
    /// `Borrowed` means that nothing was trimmed.
    fn of(offer: Cow<'_, Resources>) -> OfferDecision {
        match offer {
            Cow::Borrowed(_) => OfferDecision::Everything,
            Cow::Owned(offer) => OfferDecision::Offer(offer),
        }
    }

    /// Returns the offered resources, if any. `left` is the agent's remaining resources.
    pub(crate) fn offer(self, left: &Resources) -> Option<Resources> {
        match self {
            OfferDecision::Everything => Some(left.clone()),
            OfferDecision::Offer(offer) => Some(offer),
            OfferDecision::No(_) | OfferDecision::HeldBack | OfferDecision::NotNow => None,
        }
    }
}

impl Allocator {
    /// Returns true if the agent is active, is whitelisted and has available resources.
    pub(crate) fn can_be_offered(&self, agent: AgentKey) -> bool {
        let state = &self.agents[agent.0];
        let listed = self.whitelist.as_ref().is_none_or(|whitelist| whitelist.contains(&state.hostname));
        state.active && listed && !state.available.is_empty()
    }

    /// Decides what a client is offered from the remaining resources `left`, and reports how quota trimmed
    /// the offer.
    pub(crate) fn decide_offer(
        &self,
        pair: &ClientAgentPair<'_>,
        client: ClientKey,
        agent: AgentKey,
        left: &Resources,
        stage: Stage,
    ) -> (OfferDecision, QuotaTrimmed<'static>) {
        let nothing = || QuotaTrimmed::default();
        let whole = match pair.eligible_resources(left, &self.options) {
            Ok(whole) => whole,
            Err(unfit) => return (OfferDecision::No(NoOfferReason::Ineligible(unfit)), nothing()),
        };
        if self.filters.hide(client, agent, &whole, pair.now) {
            return (OfferDecision::No(NoOfferReason::Refused), nothing());
        }
        if self.ledger.is_empty() {
            return (OfferDecision::of(whole), nothing());
        }
        let account = pair.role.quota.map(|key| &self.ledger.accounts[key.0]);
        let cut = match (stage, account) {
            (Stage::Guarantees, Some(account)) => pair.guaranteed(&whole, account, &self.ledger, &self.pool),
            (Stage::Guarantees, None) => None,
            (Stage::FairShare, account) => {
                let accepts_remainder = pair.accepts_remainder(&self.options);
                Some(pair.fair(whole, account, &self.ledger, &self.pool, accepts_remainder))
            }
        };
        let Some(cut) = cut else { return (OfferDecision::NotNow, nothing()) };
        let is_cut = cut.limited || cut.held_back || stage == Stage::Guarantees;
        let good = !is_cut
            || (pair.is_allocatable(&cut.resources, &self.options)
                && !self.filters.hide(client, agent, &cut.resources, pair.now));
        let QuotaTrimmed { resources, plain, limited, held_back, remainder } = cut;
        let rest =
            QuotaTrimmed { resources: Cow::Owned(Resources::new()), plain, limited, held_back, remainder };
        match (good, stage) {
            (true, _) => (OfferDecision::of(resources), rest),
            (false, Stage::Guarantees) => (OfferDecision::NotNow, rest),
            (false, Stage::FairShare) => (OfferDecision::HeldBack, rest),
        }
    }

    /// Returns what the client would be offered at `now` if it were first in the sort order.
    pub(crate) fn would_offer(&self, client: ClientKey, agent: AgentKey, now: Time) -> Option<Resources> {
        self.verdict(client, agent, now)?.0.offer(&self.agents[agent.0].available)
    }

    /// Returns the decision for the client at `now` if it were first in the sort order, or `None` if the
    /// agent cannot be offered at all.
    pub(crate) fn verdict(
        &self,
        client: ClientKey,
        agent: AgentKey,
        now: Time,
    ) -> Option<(OfferDecision, QuotaTrimmed<'static>)> {
        if !self.can_be_offered(agent) {
            return None;
        }
        let pair = self.pair(client, agent, now);
        let guaranteed = pair.role.quota.is_some_and(|key| self.ledger.unsatisfied.contains(key.0));
        let ask = |stage| self.decide_offer(&pair, client, agent, &pair.agent.available, stage);
        if guaranteed {
            let (answer, cut) = ask(Stage::Guarantees);
            if matches!(answer, OfferDecision::Everything | OfferDecision::Offer(_)) {
                return Some((answer, cut));
            }
        }
        Some(ask(Stage::FairShare))
    }

    pub(crate) fn pair(&self, client: ClientKey, agent: AgentKey, now: Time) -> ClientAgentPair<'_> {
        let client = &self.clients[client.0];
        ClientAgentPair {
            now,
            agent: &self.agents[agent.0],
            framework: &self.frameworks[client.framework.0],
            role: &self.roles[client.role.0],
            client,
        }
    }
}
