//! Operations on resources: reserve, unreserve, create and destroy volumes.

use mesos_api::resources::{Conversion, Entry, Resources};
use mesos_api::roles::top_level;
use mesos_api::v1::{AgentId, FrameworkId};

use super::{Result, check_allocated};
use crate::amounts::plain_amounts;
use crate::tables::keys::AgentKey;
use crate::{Allocator, AllocatorError};

impl Allocator {
    /// Applies a framework's operations to its allocation on an agent and to the agent's total. All resources
    /// must be allocated to the same role.
    ///
    /// # Errors
    ///
    /// Fails without changing anything if the agent or framework is unknown, if an operation cannot be
    /// applied, or if it would duplicate a shared volume.
    pub fn update_allocation(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        conversions: &[Conversion],
    ) -> Result<()> {
        let agent = self.agent(agent_id)?;
        let framework = self.framework(framework_id)?;
        let mut role = None;
        for resources in conversions.iter().flat_map(|it| [&it.consumed, &it.converted]) {
            check_allocated(framework_id, agent_id, resources)?;
            for entry in resources {
                if *role.get_or_insert(entry.allocated_to()) != entry.allocated_to() {
                    return Err(AllocatorError::SeveralRoles(agent_id.to_string()));
                }
            }
        }
        let Some(role) = role.flatten() else { return Ok(()) };
        let conversions: Vec<Conversion> = conversions.iter().map(Conversion::unallocated).collect();
        let client = self.frameworks[framework.0].clients.get(role).copied();
        let held = client.and_then(|client| self.agents[agent.0].held.get(&client));
        let (Some(client), Some(held)) = (client, held) else {
            let resources = conversions.first().map(|it| it.consumed.clone()).unwrap_or_default();
            return Err(AllocatorError::NotHeld {
                framework_id: framework_id.to_string(),
                agent_id: agent_id.to_string(),
                role: role.to_owned(),
                resources,
            });
        };
        let mut after = held.resources.clone();
        for conversion in &conversions {
            conversion.apply(&mut after).map_err(|resources| AllocatorError::NotHeld {
                framework_id: framework_id.to_string(),
                agent_id: agent_id.to_string(),
                role: role.to_owned(),
                resources,
            })?;
        }
        self.forget_unused_names();
        let total = self.converted_total(agent, agent_id, &conversions)?;
        let role = self.clients[client.0].role;
        for Conversion { consumed, converted } in &conversions {
            // This is not a new allocation, but the converted resources may count differently towards shares.
            let (old, new) = (self.amounts(consumed), self.amounts(converted));
            if old != new {
                self.roles[role.0].sorter.update(client, &old, &new);
                self.role_sorter.update(role, &old, &new);
            }
            let (old, new) = (plain_amounts(consumed, &self.pool), plain_amounts(converted, &self.pool));
            if old != new {
                self.roles[role.0].held.subtract(&old);
                self.roles[role.0].held.add(&new);
                self.unconsume(role, &old);
                self.consume(role, &new);
            }
        }
        let state = &mut self.agents[agent.0];
        if let Some(held) = state.held.get_mut(&client) {
            held.resources = after;
            if held.resources.is_empty() {
                let allocated = std::mem::take(&mut held.allocated);
                self.roles[role.0].allocated.subtract(&allocated);
                state.held.remove(&client);
                self.clients[client.0].agents.remove(&agent);
            }
        }
        // The available resources are unchanged, except for shared resources, which are always available.
        let shared: Vec<Conversion> = conversions.iter().map(Conversion::shared).collect();
        self.convert_total(agent, total, &conversions, &shared);
        self.untrack_if_idle(client);
        Ok(())
    }

    /// Applies an operator's operations to an agent's available resources.
    ///
    /// # Errors
    ///
    /// Returns `UnknownAgent`, `NotAvailable` if an operation cannot be applied, or `AlreadyShared` if it
    /// would duplicate a shared volume. Nothing changes on error.
    pub fn update_available(&mut self, agent_id: &AgentId, conversions: &[Conversion]) -> Result<()> {
        let agent = self.agent(agent_id)?;
        let mut available = self.agents[agent.0].available.clone();
        for conversion in conversions {
            conversion.apply(&mut available).map_err(|resources| AllocatorError::NotAvailable {
                agent_id: agent_id.to_string(),
                resources,
                available: available.clone(),
            })?;
        }
        self.forget_unused_names();
        let total = self.converted_total(agent, agent_id, conversions)?;
        self.convert_total(agent, total, conversions, conversions);
        Ok(())
    }

    /// Checks that an operator's reservation fits into the quota limits of its roles, beside what they use and are offered.
    ///
    /// # Errors
    ///
    /// Returns `OverLimit`.
    pub fn check_limits(&self, conversion: &Conversion) -> Result<()> {
        for (_, account) in self.ledger.iter() {
            let reserved = |resources: &Resources| {
                let is_charged = |it: &&Entry| it.reservation_role().map(top_level) == Some(&*account.role);
                self.pool.amounts(resources.iter().filter(is_charged))
            };
            let mut added = reserved(&conversion.converted);
            added.subtract(&reserved(&conversion.consumed));
            for (name, amount) in added.iter() {
                if let Some(left) = account.limit_left(name).filter(|left| *left < amount) {
                    let (role, name) = (account.role.to_string(), self.pool.name_of(name).to_owned());
                    return Err(AllocatorError::OverLimit { role, name, left: left as f64 / 1000.0 });
                }
            }
        }
        Ok(())
    }

    /// Replaces an agent's total after operations, and applies `to_available` to its available resources.
    ///
    /// Sums are updated incrementally, because an agent may have thousands of reservations.
    fn convert_total(
        &mut self,
        agent: AgentKey,
        total: Resources,
        conversions: &[Conversion],
        to_available: &[Conversion],
    ) {
        for Conversion { consumed, converted } in conversions {
            let (old, new) = (self.amounts(consumed), self.amounts(converted));
            if old != new {
                self.pool.shrink(&old);
                self.pool.grow(&new);
                let amounts = &mut self.agents[agent.0].amounts;
                amounts.subtract(&old);
                amounts.add(&new);
            }
            self.change_reservations(consumed, converted);
        }
        self.agents[agent.0].convert(total, |available| {
            // Every consumed resource is available: either it is shared, or the caller checked.
            to_available.iter().for_each(|conversion| {
                *available -= &conversion.consumed;
                *available += &conversion.converted;
            });
        });
        self.refresh_free(agent);
        self.reconsider(agent);
    }

    /// Records another use of shared resources that the framework already holds. Each entry is allocated to a
    /// role.
    ///
    /// # Errors
    ///
    /// Returns `UnknownAgent` or `UnknownFramework`.
    pub fn share_again(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        resources: &Resources,
    ) -> Result<()> {
        let (agent, framework) = (self.agent(agent_id)?, self.framework(framework_id)?);
        self.hold_all(framework, agent, &resources.shared());
        Ok(())
    }

    /// Records that a framework holds resources as if it had been offered them, whether or not they are available. While more
    /// than an agent's total is held of a resource, none of it is offered. Each entry is allocated to a role.
    ///
    /// # Errors
    ///
    /// Returns `UnknownAgent`, `UnknownFramework`, `NotAllocated` or `InvalidRole`.
    pub fn lend(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        resources: &Resources,
    ) -> Result<()> {
        let (agent, framework) = (self.agent(agent_id)?, self.framework(framework_id)?);
        check_allocated(framework_id, agent_id, resources)?;
        for (role, part) in resources.allocations() {
            let client = self.track(framework, &role);
            self.hold(client, agent, &part.unallocated());
        }
        self.unsettled.insert(agent.0);
        Ok(())
    }

    /// Records that a framework now uses resources that it was offered. Each entry is allocated to a role.
    ///
    /// # Errors
    ///
    /// Returns `UnknownAgent` or `UnknownFramework`.
    pub fn transition_offered_to_allocated(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        resources: &Resources,
    ) -> Result<()> {
        let (agent, framework) = (self.agent(agent_id)?, self.framework(framework_id)?);
        for (role, part) in resources.allocations() {
            let client = self.frameworks[framework.0].clients.get(role.as_str()).copied();
            if let Some(client) = client {
                self.note_allocated(client, agent, &part.unallocated());
                self.rounds.note_demand(client, self.agents.len());
            }
        }
        self.rounds.note_usage_change(agent);
        Ok(())
    }

    fn converted_total(
        &self,
        agent: AgentKey,
        agent_id: &AgentId,
        conversions: &[Conversion],
    ) -> Result<Resources> {
        let mut total = self.agents[agent.0].total.clone();
        for conversion in conversions {
            // The new volume would count as another copy of the existing volume, and its disk space would
            // leak.
            let shared = conversion.converted.shared();
            if !shared.is_empty() && (total.clone() - &conversion.consumed).intersects(&shared) {
                return Err(AllocatorError::AlreadyShared {
                    agent_id: agent_id.to_string(),
                    resources: shared,
                });
            }
            conversion.apply(&mut total).map_err(|resources| AllocatorError::NotAvailable {
                agent_id: agent_id.to_string(),
                resources,
                available: total.clone(),
            })?;
        }
        Ok(total)
    }
}
