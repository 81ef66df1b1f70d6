//! Selects the agents that a cycle visits and the clients that it evaluates there.
//!
//! A cycle visits agents that are both candidates and unsettled, and evaluates the active clients for which
//! the agent has no cached decision. This is purely an optimization: a redundant visit costs time, but a
//! missed visit costs a framework an offer. `check_invariants` detects missed visits. A *full cycle* is one
//! that considers all agents.
//!
//! | subject | state | set when | cleared when |
//! | --- | --- | --- | --- |
//! | agent | *candidate* | an event affects it; for all agents at each interval and when a framework is added or revives | the next cycle runs |
//! | | *unsettled*: a visit may yield an offer | it is added, changes or recovers resources; an offer filter on it expires; limits or headroom allow more; a client is fresh or woken | a visit covers all its resources, or the decision for every active client is negative |
//! | | *open*: must be checked for fresh clients | its available resources change | a cycle for a fresh client finds no available resources and no cached decisions |
//! | client on an agent | *declined*: no offer from the available resources or any subset | it was evaluated and got no offer, or it filtered all the resources | more is available; its offer filter expires; it is fresh; the agent changes |
//! | | *held back*: limits or headroom leave too little for an offer | it was evaluated | the available resources change; limits or headroom allow more; it is fresh; the agent changes |
//! | client | *active*: eligible for offers | its framework is active, and it is subscribed, not suppressed and not parked | one of these conditions changes |
//! | | *fresh*: its cached decisions are invalid | it becomes active or accepts more | the next full cycle runs |
//! | | *parked*: inactive because no agent could offer it anything | its role's limits leave less than the minimum amounts | a cycle runs after the limits leave more |
//! | | *woken*: its cached decisions are valid, but some agents were not visited for it | it is unparked and was not fresh before | the next full cycle runs |
//!
//! Clients are parked in `allocator/consumption.rs` and `allocator/bookkeeping.rs`. The decision cache is in
//! `tables/agents.rs`.

use crate::tables::bits::BitSet;
use crate::tables::keys::{AgentKey, ClientKey, QuotaKey};
use crate::{Allocator, Time};

impl Allocator {
    // --- After events ----------------------------------------------------------------------------------

    pub(crate) fn consider(&mut self, agent: AgentKey) {
        self.candidates.some.insert(agent.0);
    }

    /// Invalidates the agent's cached decisions and marks it unsettled.
    pub(crate) fn reconsider(&mut self, agent: AgentKey) {
        self.agents[agent.0].declined.clear();
        self.agents[agent.0].held_back.clear();
        self.unsettled.insert(agent.0);
    }

    /// Marks the client as fresh: it may accept more than before, on any agent.
    pub(crate) fn mark_fresh(&mut self, client: ClientKey) {
        if self.active.contains(client.0) {
            self.fresh.insert(client.0);
        } else {
            self.clients[client.0].fresh_when_unparked = true;
        }
    }

    // --- At the start of a cycle -----------------------------------------------------------------------

    pub(crate) fn expire_offer_filters(&mut self, now: Time) {
        for (client, agent) in self.filters.expire(now) {
            self.agents[agent.0].declined.remove(client.0);
            self.agents[agent.0].held_back.remove(client.0);
            self.unsettled.insert(agent.0);
        }
    }

    /// Clears the candidates. Returns the agents to visit and the candidates with scheduled maintenance.
    pub(crate) fn take_candidates(&mut self) -> (Vec<AgentKey>, BitSet) {
        let candidates = std::mem::take(&mut self.candidates);
        if !candidates.all {
            let some =
                |set: &BitSet| candidates.some.iter().filter(|it| set.contains(*it)).collect::<Vec<_>>();
            let mut maintained = BitSet::default();
            some(&self.maintained).into_iter().for_each(|agent| maintained.insert(agent));
            return (some(&self.unsettled).into_iter().map(AgentKey).collect(), maintained);
        }
        if !self.fresh.is_empty() || !self.woken.is_empty() {
            for agent in std::mem::take(&mut self.open).iter() {
                let Some(state) = self.agents.get_mut(agent) else { continue };
                state.declined.subtract(&self.fresh);
                state.held_back.subtract(&self.fresh);
                let asked =
                    self.fresh.is_empty() && self.woken.is_covered_by(&state.declined, &state.held_back);
                if !state.available.is_empty() && !asked {
                    self.unsettled.insert(agent);
                }
                if state.is_open() {
                    self.open.insert(agent);
                }
            }
            self.fresh.clear();
            self.woken.clear();
        }
        (self.unsettled.iter().map(AgentKey).collect(), self.maintained.clone())
    }

    /// Unsettles agents with held-back resources if limits or headroom now allow more.
    pub(crate) fn resume_held_back(&mut self) {
        if std::mem::take(&mut self.quota_changed) {
            for (agent, state) in &mut self.agents {
                state.held_back.clear();
                if !state.available.is_empty() {
                    self.unsettled.insert(agent);
                }
            }
        }
        if self.ledger.has_grown() {
            self.ledger.grew = false;
            for agent in std::mem::take(&mut self.ledger.held_back_agents).iter() {
                self.agents[agent].held_back.clear();
                self.unsettled.insert(agent);
            }
        }
        let grown = self.ledger.accounts.iter().filter(|(_, account)| account.grew);
        let grown: Vec<QuotaKey> = grown.map(|(key, _)| QuotaKey(key)).collect();
        for key in grown {
            let account = &mut self.ledger.accounts[key.0];
            account.grew = false;
            let (role, agents) = (account.role.clone(), std::mem::take(&mut account.held_back_agents));
            self.wake_unless_exhausted(key);
            if agents.is_empty() {
                continue;
            }
            let clients = self.clients_under(&role);
            for agent in agents.iter() {
                self.agents[agent].held_back.subtract(&clients);
                self.unsettled.insert(agent);
            }
        }
    }

    /// Removes an agent from the held-back sets, because its key will be reused.
    pub(crate) fn forget_held_back(&mut self, agent: AgentKey) {
        self.ledger.held_back_agents.remove(agent.0);
        for (_, account) in &mut self.ledger.accounts {
            account.held_back_agents.remove(agent.0);
        }
    }

    /// Returns true if the next cycle will unsettle the agent because limits or headroom allow more.
    pub(crate) fn is_held_back_due(&self, agent: AgentKey) -> bool {
        let is_of =
            |account: &crate::quota::QuotaAccount| account.grew && account.held_back_agents.contains(agent.0);
        self.quota_changed
            || (self.ledger.held_back_agents.contains(agent.0) && self.ledger.has_grown())
            || self.ledger.iter().any(|(_, account)| is_of(account))
    }
}
