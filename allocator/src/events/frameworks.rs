//! Framework events: add, update, remove, activate, suppress and revive.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesos_api::resources::Resources;
use mesos_api::v1::{AgentId, FrameworkId, FrameworkInfo};

use super::{Result, check_allocated, check_role};
use crate::tables::frameworks::{Capabilities, Framework, roles_of};
use crate::tables::keys::{ClientKey, FrameworkKey};
use crate::{Allocator, AllocatorError, FrameworkOptions};

impl Allocator {
    /// Adds a framework to each of its roles. It gets no offers in suppressed roles until it revives them.
    ///
    /// `used` lists the resources it already holds, for example after a master failover, each entry allocated
    /// to a role. Entries for unknown agents are skipped, because those agents report their usage when they
    /// are added. Nothing is counted twice. If the framework is active, all agents become candidates.
    ///
    /// # Errors
    ///
    /// Returns `KnownFramework`, `InvalidFrameworkId`, `InvalidRole` or `NotAllocated`.
    pub fn add_framework(
        &mut self,
        id: &FrameworkId,
        info: &FrameworkInfo,
        used: &[(AgentId, Resources)],
        active: bool,
        options: &FrameworkOptions,
    ) -> Result<()> {
        if self.framework_keys.contains_key(id) {
            return Err(AllocatorError::KnownFramework(id.to_string()));
        }
        if matches!(&*id.value, "" | ".") || id.value.contains('/') {
            return Err(AllocatorError::InvalidFrameworkId(id.to_string()));
        }
        let roles = roles_of(info);
        roles.iter().try_for_each(|role| check_role(role))?;
        for (agent_id, resources) in used {
            check_allocated(id, agent_id, resources)?;
        }
        self.forget_unused_names();
        let key = FrameworkKey(self.frameworks.insert(Framework {
            id: id.clone(),
            active,
            capabilities: Capabilities::of(&info.capabilities),
            constraints: options.constraints.clone(),
            clients: BTreeMap::new(),
        }));
        self.framework_keys.insert(id.clone(), key);
        for role in roles {
            self.subscribe(key, role, info, options.suppressed_roles.contains(role));
        }
        let claimed = self.unknown_framework_agents.remove(id).unwrap_or_default();
        for &agent in &claimed {
            if let Some(held) = self.agents[agent.0].unknown_frameworks.remove(id) {
                self.agents[agent.0].put_back(&held.clone().unallocated());
                self.refresh_free(agent);
                self.hold_all(key, agent, &held);
            }
        }
        for (agent_id, resources) in used {
            if let Some(&agent) = self.agent_keys.get(agent_id)
                && !claimed.contains(&agent)
            {
                self.hold_all(key, agent, resources);
            }
        }
        if active {
            self.consider_all_agents();
        }
        Ok(())
    }

    /// Removes a framework and recovers all its resources.
    ///
    /// # Errors
    ///
    /// Returns `UnknownFramework` if the framework has not been added.
    pub fn remove_framework(&mut self, id: &FrameworkId) -> Result<()> {
        let key = self.framework(id)?;
        for client in self.clients_of(key) {
            for agent in self.clients[client.0].agents.clone() {
                if let Some(held) = self.agents[agent.0].held.get(&client).cloned() {
                    self.release(client, agent, &held.resources, None);
                }
            }
            self.untrack(client);
        }
        self.forget_inverse_offers(key, id);
        self.frameworks.remove(key.0);
        self.framework_keys.remove(id);
        Ok(())
    }

    /// Resumes offers to the framework. All agents become candidates.
    ///
    /// # Errors
    ///
    /// Returns `UnknownFramework` if the framework has not been added.
    pub fn activate_framework(&mut self, id: &FrameworkId) -> Result<()> {
        let key = self.framework(id)?;
        self.frameworks[key.0].active = true;
        self.clients_of(key).into_iter().for_each(|client| self.update_activity(client));
        self.consider_all_agents();
        Ok(())
    }

    /// Stops offers to the framework and removes its offer filters, because a different scheduler instance
    /// may reconnect.
    ///
    /// # Errors
    ///
    /// Returns `UnknownFramework` if the framework has not been added.
    pub fn deactivate_framework(&mut self, id: &FrameworkId) -> Result<()> {
        let key = self.framework(id)?;
        self.frameworks[key.0].active = false;
        self.inverse_filters.drop_framework(key);
        for client in self.clients_of(key) {
            self.update_activity(client);
            self.filters.drop_client(client);
            self.rounds.drop_client(client);
        }
        Ok(())
    }

    /// Replaces the framework's `FrameworkInfo`, suppressed roles and offer constraints.
    ///
    /// A framework that leaves a role keeps its resources in that role, and is tracked there until they are
    /// recovered.
    ///
    /// # Errors
    ///
    /// Returns `UnknownFramework` or `InvalidRole`.
    pub fn update_framework(
        &mut self,
        id: &FrameworkId,
        info: &FrameworkInfo,
        options: &FrameworkOptions,
    ) -> Result<()> {
        let key = self.framework(id)?;
        let roles = roles_of(info);
        roles.iter().try_for_each(|role| check_role(role))?;
        let capabilities = Capabilities::of(&info.capabilities);
        let framework = &mut self.frameworks[key.0];
        let same_constraints = Arc::ptr_eq(&framework.constraints, &options.constraints)
            || (framework.constraints.is_empty() && options.constraints.is_empty());
        framework.constraints = options.constraints.clone();
        if framework.capabilities != capabilities || !same_constraints {
            framework.capabilities = capabilities;
            for client in self.clients_of(key) {
                self.update_activity(client);
                self.mark_fresh(client);
            }
        }
        for client in self.clients_of(key) {
            let role = self.roles[self.clients[client.0].role.0].name.clone();
            if !roles.contains(&*role) && self.clients[client.0].subscribed {
                self.clients[client.0].subscribed = false;
                self.update_activity(client);
                self.filters.drop_client(client);
                self.untrack_if_idle(client);
            }
        }
        for role in roles {
            self.subscribe(key, role, info, options.suppressed_roles.contains(role));
        }
        Ok(())
    }

    /// Stops offers to the framework in `roles` until it revives them. An empty set means all its roles.
    /// Offer filters stay in effect.
    ///
    /// # Errors
    ///
    /// Returns `UnknownFramework` if the framework has not been added.
    pub fn suppress_offers(&mut self, id: &FrameworkId, roles: &BTreeSet<String>) -> Result<()> {
        for client in self.subscribed_clients(id, roles)? {
            self.clients[client.0].suppressed = true;
            self.update_activity(client);
        }
        Ok(())
    }

    /// Resumes offers to the framework in `roles` and removes its offer filters there. An empty set means all
    /// its roles. All agents become candidates.
    ///
    /// # Errors
    ///
    /// Returns `UnknownFramework` if the framework has not been added.
    pub fn revive_offers(&mut self, id: &FrameworkId, roles: &BTreeSet<String>) -> Result<()> {
        for client in self.subscribed_clients(id, roles)? {
            self.revive(client);
        }
        self.inverse_filters.drop_framework(self.framework(id)?);
        self.consider_all_agents();
        Ok(())
    }

    pub(crate) fn framework(&self, id: &FrameworkId) -> Result<FrameworkKey> {
        self.framework_keys.get(id).copied().ok_or_else(|| AllocatorError::UnknownFramework(id.to_string()))
    }

    fn clients_of(&self, framework: FrameworkKey) -> Vec<ClientKey> {
        self.frameworks[framework.0].clients.values().copied().collect()
    }

    /// Returns the framework's subscribed clients in `roles`, or in all roles if the set is empty.
    fn subscribed_clients(&self, id: &FrameworkId, roles: &BTreeSet<String>) -> Result<Vec<ClientKey>> {
        let framework = &self.frameworks[self.framework(id)?.0];
        let wanted = framework.clients.iter().filter(|(role, client)| {
            self.clients[client.0].subscribed && (roles.is_empty() || roles.contains(&***role))
        });
        Ok(wanted.map(|(_, client)| *client).collect())
    }
}
