//! Recovers resources from frameworks and installs offer filters.

use mesos_api::resources::Resources;
use mesos_api::v1::{AgentId, Filters, FrameworkId};

use super::{Result, check_allocated};
use crate::tables::filters::filter_duration;
use crate::tables::keys::AgentKey;
use crate::{Allocator, AllocatorError, Time};

impl Allocator {
    /// Recovers resources that a framework held on an agent. Each entry is allocated to the role it was held
    /// in.
    ///
    /// `allocated` is true if the framework used the resources, and false if they were only offered.
    /// `filters` sets the duration of the offer filter in that role. The agent does not become a candidate,
    /// so resources recovered piecemeal are offered together at the next interval.
    ///
    /// # Errors
    ///
    /// Returns `NotHeld`, `NotAllocated` or `InvalidRole`. An unknown framework or agent is not an error,
    /// because its resources were recovered when it was removed.
    pub fn recover_resources(
        &mut self,
        now: Time,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        resources: &Resources,
        filters: Option<&Filters>,
        allocated: bool,
    ) -> Result<()> {
        let Some(&agent) = self.agent_keys.get(agent_id) else { return Ok(()) };
        check_allocated(framework_id, agent_id, resources)?;
        if allocated {
            self.rounds.note_usage_change(agent);
        }
        let not_held = |role: &str| AllocatorError::NotHeld {
            framework_id: framework_id.to_string(),
            agent_id: agent_id.to_string(),
            role: role.to_owned(),
            resources: resources.clone(),
        };
        let Some(&framework) = self.framework_keys.get(framework_id) else {
            return self.recover_from_unknown_framework(framework_id, agent, resources, not_held);
        };
        let mut parts = Vec::new();
        // Offers and tasks have one role, so they need no grouping.
        let only = resources.allocation_role().map(|role| (role, resources));
        let several = if only.is_none() { resources.allocations() } else { Default::default() };
        for (role, part) in several.iter().map(|(role, part)| (role.as_str(), part)).chain(only) {
            let part = part.clone().unallocated();
            let client = self.frameworks[framework.0].clients.get(role).copied();
            let held = client.and_then(|client| self.agents[agent.0].held.get(&client));
            match client {
                Some(client) if held.is_some_and(|held| held.resources.contains(&part)) => {
                    parts.push((client, part))
                }
                _ => return Err(not_held(role)),
            }
        }
        let refuse_seconds = filters.map(Filters::refuse_seconds);
        let refusal = refuse_seconds.and_then(|it| filter_duration(it, self.options.allocation_interval));
        let mut refused = false;
        for (client, part) in parts {
            self.release(client, agent, &part, Some(allocated));
            // A client parked at a quota limit also gets a filter, because the limit may be raised.
            let may_refuse = self.active.contains(client.0) || self.clients[client.0].parked;
            if let Some(duration) = refusal
                && may_refuse
            {
                let part = self.filters.share(agent, part);
                let forgotten = self.filters.refuse(client, agent, part.clone(), now + duration);
                let state = &mut self.agents[agent.0];
                if forgotten {
                    state.declined.remove(client.0);
                    state.held_back.remove(client.0);
                }
                // Cache the decision so that the next cycle can skip this client.
                state.cache_offer_filter(client, &part);
                refused = true;
            }
            self.untrack_if_idle(client);
        }
        // If every client has filtered the agent, the next cycle can skip it.
        if refused && self.fresh.is_empty() && self.agents[agent.0].has_nothing_for(&self.active) {
            self.unsettled.remove(agent.0);
        }
        Ok(())
    }

    /// Records that a framework used nothing of an offer in `role`, and makes the agent a candidate for the
    /// frameworks that have not declined it yet. Call [`Allocator::recover_resources`] first. Does nothing if
    /// the agent or the framework has been removed, or if the framework has left the role.
    pub fn pass_on(&mut self, now: Time, framework_id: &FrameworkId, agent_id: &AgentId, role: &str) {
        if let Some(&agent) = self.agent_keys.get(agent_id)
            && let Some(framework) = self.framework_keys.get(framework_id)
            && let Some(&client) = self.frameworks[framework.0].clients.get(role)
        {
            self.rounds.note_decline(client, agent, now, self.options.allocation_interval);
            self.consider(agent);
        }
    }

    fn recover_from_unknown_framework(
        &mut self,
        framework_id: &FrameworkId,
        agent: AgentKey,
        resources: &Resources,
        not_held: impl Fn(&str) -> AllocatorError,
    ) -> Result<()> {
        let state = &mut self.agents[agent.0];
        let Some(held) = state.unknown_frameworks.get_mut(framework_id) else { return Ok(()) };
        if !held.contains(resources) {
            return Err(not_held(resources.allocation_role().unwrap_or("*")));
        }
        *held -= resources;
        let nothing_left = held.is_empty();
        if nothing_left {
            state.unknown_frameworks.remove(framework_id);
        }
        state.put_back(&resources.clone().unallocated());
        self.refresh_free(agent);
        self.unsettled.insert(agent.0);
        if nothing_left {
            self.untrack_unknown_framework(framework_id, agent);
        }
        Ok(())
    }

    pub(crate) fn untrack_unknown_framework(&mut self, framework_id: &FrameworkId, agent: AgentKey) {
        if let Some(agents) = self.unknown_framework_agents.get_mut(framework_id) {
            agents.remove(&agent);
            if agents.is_empty() {
                self.unknown_framework_agents.remove(framework_id);
            }
        }
    }
}
