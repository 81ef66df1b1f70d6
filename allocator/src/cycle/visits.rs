//! Decides which agents a cycle visits, and which clients it asks there.
//!
//! A cycle visits agents that are candidates and unsettled. There it asks the active clients whose answer the agent
//! does not remember. All this only saves time: a needless visit costs time, but a missing one costs a framework an
//! offer. `check_invariants` finds missing visits.
//!
//! | of | state | begins when | ends with |
//! | --- | --- | --- | --- |
//! | an agent | *candidate* | an event concerns it; for all agents at each interval, and when a framework joins or revives | the next cycle |
//! | | *unsettled*: a visit may lead to an offer | it joins, changes or gets resources back; a refusal of it ends; limits or headroom allow more; a client is fresh or woken | a visit that left nothing out, or an answer of "no" from all active clients |
//! | | *open*: a fresh client may concern it | what is available changes | a cycle for a fresh client finds that it is full, and remembers no answer |
//! | a client on an agent | *declined*: it gets nothing of what is available there, nor of less | it was asked and got nothing, or refused all of it | more is available; its refusal ends; it is fresh; the agent changes |
//! | | *held back*: limits or headroom leave too little for an offer | it was asked | something else is available; limits or headroom allow more; it is fresh; the agent changes |
//! | a client | *active*: takes turns | its framework is active, and it is subscribed, not suppressed and not parked | one of these changes |
//! | | *fresh*: what agents remember of it does not count | it becomes active, or accepts more | the next cycle of all agents |
//! | | *parked*: not active, as no agent could offer it anything | the limits of its role leave less than the minimum amounts | the next cycle after they leave more |
//! | | *woken*: what agents remember of it counts, but some were not visited for it | it was parked, and not fresh before | the next cycle of all agents |
//!
//! `quota/consumption.rs` and `tables/bookkeeping.rs` park clients; `tables/agents.rs` holds what an agent remembers.

use crate::tables::bits::Bits;
use crate::tables::keys::{AgentKey, ClientKey, QuotaKey};
use crate::{Allocator, Time};

impl Allocator {
    // --- After events ----------------------------------------------------------------------------------

    pub(crate) fn consider(&mut self, agent: AgentKey) {
        self.candidates.some.insert(agent.0);
    }

    /// Forgets what the agent remembers of clients.
    pub(crate) fn reconsider(&mut self, agent: AgentKey) {
        self.agents[agent.0].declined.clear();
        self.agents[agent.0].held_back.clear();
        self.unsettled.insert(agent.0);
    }

    /// Notes that the client may accept more than before, on any agent.
    pub(crate) fn refreshed(&mut self, client: ClientKey) {
        if self.active.contains(client.0) {
            self.fresh.insert(client.0);
        } else {
            self.clients[client.0].fresh_when_unparked = true;
        }
    }

    // --- At the start of a cycle -----------------------------------------------------------------------

    pub(crate) fn expire_refusals(&mut self, now: Time) {
        for (client, agent) in self.filters.expire(now) {
            self.agents[agent.0].declined.remove(client.0);
            self.agents[agent.0].held_back.remove(client.0);
            self.unsettled.insert(agent.0);
        }
    }

    /// Returns the agents to visit, and the candidates with planned maintenance. Clears the candidates.
    pub(crate) fn take_candidates(&mut self) -> (Vec<AgentKey>, Bits) {
        let candidates = std::mem::take(&mut self.candidates);
        if !candidates.all {
            let some = |set: &Bits| candidates.some.iter().filter(|it| set.contains(*it)).collect::<Vec<_>>();
            let mut maintained = Bits::default();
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

    /// Unsettles agents of which limits or headroom held something back, if these allow more now.
    pub(crate) fn release_held_back(&mut self) {
        if std::mem::take(&mut self.requoted) {
            for (agent, state) in &mut self.agents {
                state.held_back.clear();
                if !state.available.is_empty() {
                    self.unsettled.insert(agent);
                }
            }
        }
        if self.ledger.has_grown() {
            self.ledger.grew = false;
            for agent in std::mem::take(&mut self.ledger.kept_from).iter() {
                self.agents[agent].held_back.clear();
                self.unsettled.insert(agent);
            }
        }
        let grown = self.ledger.accounts.iter().filter(|(_, account)| account.grew);
        let grown: Vec<QuotaKey> = grown.map(|(key, _)| QuotaKey(key)).collect();
        for key in grown {
            let account = &mut self.ledger.accounts[key.0];
            account.grew = false;
            let (role, agents) = (account.role.clone(), std::mem::take(&mut account.kept_from));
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

    /// Removes an agent from the lists of what was held back. Its key will be used again.
    pub(crate) fn forget_held_back(&mut self, agent: AgentKey) {
        self.ledger.kept_from.remove(agent.0);
        for (_, account) in &mut self.ledger.accounts {
            account.kept_from.remove(agent.0);
        }
    }

    /// Whether the next cycle unsettles the agent because limits or headroom allow more.
    pub(crate) fn is_held_back_due(&self, agent: AgentKey) -> bool {
        let is_of = |account: &crate::quota::Account| account.grew && account.kept_from.contains(agent.0);
        self.requoted
            || (self.ledger.kept_from.contains(agent.0) && self.ledger.has_grown())
            || self.ledger.iter().any(|(_, account)| is_of(account))
    }
}
