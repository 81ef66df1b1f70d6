//! Checks that the allocator's state is consistent. For tests.
//!
//! Incrementally maintained shares must equal shares computed from scratch.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesos_api::resources::Resources;

use crate::amounts::{Amounts, plain_amounts};
use crate::tables::keys::{AgentKey, ClientKey};
use crate::{Allocator, InvariantViolation, Time};

impl Allocator {
    /// Recomputes every cache and index and compares it with the stored value. This scans the entire state,
    /// so it is slow.
    ///
    /// # Errors
    ///
    /// Returns a description of the first violated invariant.
    pub fn check_invariants(&self) -> Result<(), InvariantViolation> {
        self.filters.check_invariants()?;
        self.inverse_filters.check_invariants()?;
        self.role_sorter.check_invariants(&self.pool)?;
        let mut total = Amounts::default();
        for (key, agent) in &self.agents {
            total.add(&agent.amounts);
            let held = agent.all_held();
            if agent.available != agent.total.clone() - &held {
                return Err(InvariantViolation::AvailableMismatch { agent: agent.id.clone() });
            }
            if !agent.overcommitted && agent.available.clone() + &held != agent.total {
                return Err(InvariantViolation::TotalMismatch { agent: agent.id.clone() });
            }
            for (client, held) in &agent.held {
                let known = self.clients.get(client.0).is_some_and(|it| it.agents.contains(&AgentKey(key)));
                if held.resources.is_empty() || !known {
                    return Err(InvariantViolation::UnknownHolder {
                        agent: agent.id.clone(),
                        client: client.0,
                    });
                }
            }
            self.check_settled(AgentKey(key))?;
        }
        for (id, amount) in total.iter() {
            if self.pool.total(id) != amount {
                return Err(InvariantViolation::PoolMismatch { name: self.pool.name_of(id).to_string() });
            }
        }
        if !self.used_names().iter().all(|name| self.pool.is_known(*name)) {
            return Err(InvariantViolation::ResourceNameDropped);
        }
        for (agent, _) in &self.agents {
            let mut clients = self.clients.iter().map(|(client, _)| ClientKey(client));
            clients.try_for_each(|client| self.check_explanation(client, AgentKey(agent), Time::EPOCH))?;
        }
        self.check_quota()?;
        self.check_roles()?;
        self.check_clients()
    }

    /// Checks that a settled agent has nothing to offer to any client.
    fn check_settled(&self, agent: AgentKey) -> Result<(), InvariantViolation> {
        if self.agents[agent.0].is_open() && !self.open.contains(agent.0) {
            return Err(InvariantViolation::AgentNotOpen { agent: self.agents[agent.0].id.clone() });
        }
        if self.unsettled.contains(agent.0) || self.is_held_back_due(agent) {
            return Ok(());
        }
        let due = |client: &usize| self.fresh.contains(*client) || self.woken.contains(*client);
        for client in self.active.iter().filter(|client| !due(client)) {
            // Expired offer filters are handled by the next cycle.
            if let Some(offer) = self.would_offer(ClientKey(client), agent, Time::EPOCH) {
                let id = &self.agents[agent.0].id.value;
                return Err(InvariantViolation::MissedOffer {
                    id: id.to_string(),
                    offer: offer.to_string(),
                    client,
                });
            }
        }
        Ok(())
    }

    /// Checks quota consumption against recomputed values.
    fn check_quota(&self) -> Result<(), InvariantViolation> {
        self.ledger.check_invariants()?;
        let mut reservations: BTreeMap<Arc<str>, Amounts> = BTreeMap::new();
        let mut free = Amounts::default();
        for (_, agent) in &self.agents {
            free.add(&plain_amounts(&agent.available, &self.pool));
            for (role, reserved) in agent.total.reservations() {
                reservations.entry(role.as_str().into()).or_default().add(&self.pool.amounts(&reserved));
            }
        }
        reservations.retain(|_, reserved| !reserved.is_empty());
        if reservations != self.reservations {
            return Err(InvariantViolation::ReservationsMismatch);
        }
        if !self.ledger.is_empty() && free != self.ledger.free {
            return Err(InvariantViolation::FreeMismatch);
        }
        for (key, account) in self.ledger.iter() {
            // The next cycle handles limits that are no longer exhausted.
            let exhausted = self.is_exhausted(key);
            if exhausted != account.exhausted && (exhausted || !account.grew) {
                return Err(InvariantViolation::StaleLimitFlag { role: account.role.to_string() });
            }
            if account.consumed != self.consumed(&account.role) {
                return Err(InvariantViolation::ConsumedMismatch { role: account.role.to_string() });
            }
        }
        for (_, role) in &self.roles {
            if role.quota != self.ledger.key(role.top_level()) {
                return Err(InvariantViolation::WrongQuota { role: role.name.to_string() });
            }
            let (mut held, mut allocated) = (Amounts::default(), Amounts::default());
            for client in role.sorter.clients() {
                for agent in &self.clients[client.0].agents {
                    if let Some(here) = self.agents[agent.0].held.get(&client) {
                        held.add(&plain_amounts(&here.resources, &self.pool));
                        allocated.add(&here.allocated);
                    }
                }
            }
            if held != role.held || allocated != role.allocated {
                return Err(InvariantViolation::QuotaUsageMismatch { role: role.name.to_string() });
            }
        }
        Ok(())
    }

    /// Returns the resources held by a role's frameworks. A shared resource counts once per agent.
    fn held_in_role(&self, role: crate::tables::keys::RoleKey) -> Amounts {
        let mut all = Amounts::default();
        for (_, agent) in &self.agents {
            let of_role = agent.held.iter().filter(|(client, _)| self.clients[client.0].role == role);
            let here = of_role.fold(Resources::new(), |sum, (_, held)| sum + &held.resources);
            all.add(&self.pool.amounts(&here));
        }
        all
    }

    fn check_roles(&self) -> Result<(), InvariantViolation> {
        for (key, role) in &self.roles {
            role.sorter.check_invariants(&self.pool)?;
            let role_key = crate::tables::keys::RoleKey(key);
            let held = self.role_sorter.held(role_key);
            if held != Some(&self.held_in_role(role_key)) || role.sorter.is_empty() {
                return Err(InvariantViolation::RoleAllocationMismatch { role: role.name.to_string() });
            }
            if self.role_keys.get(&role.name) != Some(&role_key) {
                return Err(InvariantViolation::RoleNotIndexed { role: role.name.to_string() });
            }
            if self.role_sorter.is_active(role_key) != role.sorter.has_active() {
                return Err(InvariantViolation::RoleActivityMismatch { role: role.name.to_string() });
            }
        }
        if self.roles.len() == self.role_sorter.len() && self.roles.len() == self.role_keys.len() {
            Ok(())
        } else {
            Err(InvariantViolation::RoleTablesMismatch)
        }
    }

    fn check_clients(&self) -> Result<(), InvariantViolation> {
        for (key, client) in &self.clients {
            let framework = &self.frameworks[client.framework.0];
            let role = &self.roles[client.role.0];
            let name = format!("{} in {}", framework.id.value, role.name);
            let wants = framework.active && client.subscribed && !client.suppressed;
            let parked = wants
                && role.quota.is_some_and(|key| self.ledger.accounts[key.0].exhausted)
                && client.min_allocatable.is_none()
                && !framework.capabilities.revocable_resources;
            if parked != client.parked {
                return Err(InvariantViolation::ClientParkedMismatch { name, parked });
            }
            let wanted = wants && !parked;
            let key = ClientKey(key);
            if wanted != self.active.contains(key.0) || wanted != role.sorter.is_active(key) {
                return Err(InvariantViolation::ClientActivityMismatch { name, wanted });
            }
            if framework.clients.get(&role.name) != Some(&key) {
                return Err(InvariantViolation::ClientNotIndexed { name });
            }
            if !client.subscribed && client.agents.is_empty() {
                return Err(InvariantViolation::UnusedClient { name });
            }
            let mut held = Amounts::default();
            for agent in &client.agents {
                let here = self.agents.get(agent.0).and_then(|agent| agent.held.get(&key));
                let here = here.ok_or_else(|| InvariantViolation::StaleAgentIndex {
                    name: name.clone(),
                    agent: agent.0,
                })?;
                held.add(&self.pool.amounts(&here.resources));
            }
            if role.sorter.held(key) != Some(&held) {
                return Err(InvariantViolation::ClientAllocationMismatch { name });
            }
        }
        let n_clients: usize = self.frameworks.iter().map(|(_, framework)| framework.clients.len()).sum();
        let known = |client: usize| self.clients.contains(client);
        let stray = !self.active.iter().all(known)
            || self.fresh.iter().chain(self.woken.iter()).any(|client| !self.active.contains(client));
        if n_clients == self.clients.len() && !stray {
            Ok(())
        } else {
            Err(InvariantViolation::ClientTablesMismatch)
        }
    }
}
