//! The naive allocator's event handlers.

use std::collections::BTreeSet;
use std::time::Duration;

use mesos_api::resources::Resources;
use mesos_api::v1::{AgentInfo, agent_info};

use super::{Accepted, Agent, Framework, Naive, OfferFilter, Quota, permitted, roles_of};

fn refusal_duration(seconds: f64) -> Option<Duration> {
    match seconds {
        0.0 => None,
        it if it > 365.0 * 86400.0 => Some(Duration::from_hours(365 * 24)),
        it => Some(Duration::try_from_secs_f64(it).unwrap_or(Duration::from_secs(5))),
    }
}

/// Returns true if the operation would duplicate a shared volume. `total` is the agent's total minus the
/// consumed resources.
fn makes_shared_again(total: &Resources, converted: &Resources) -> bool {
    let there: Vec<_> = total.iter().filter(|it| it.is_shared()).collect();
    converted.iter().filter(|it| it.is_shared()).any(|it| there.contains(&it))
}

impl Naive {
    // --- Agents ----------------------------------------------------------------------------------------

    pub(crate) fn add_agent(
        &mut self,
        id: &str,
        info: AgentInfo,
        capabilities: &[agent_info::Capability],
        total: Resources,
        used: &[(String, Resources)],
    ) -> Accepted {
        if self.agents.contains_key(id) {
            return false;
        }
        let capabilities = capabilities.to_vec();
        self.agents
            .insert(id.to_owned(), Agent { joined: self.n_joined, info, capabilities, active: true, total });
        self.n_joined += 1;
        for (framework, resources) in used {
            self.hold(framework, id, resources);
        }
        self.candidates.insert(id.to_owned());
        self.count_agents();
        true
    }

    pub(crate) fn remove_agent(&mut self, id: &str) -> Accepted {
        self.plan(id, false);
        self.held.retain(|(_, agent), _| agent != id);
        self.refusals.retain(|refusal| refusal.agent != id);
        self.candidates.remove(id);
        self.rounds.by_agent.remove(id);
        let known = self.agents.remove(id).is_some();
        self.track();
        known
    }

    /// Changed attributes drop all filters on the agent. It becomes a candidate only if something changed.
    pub(crate) fn update_agent(
        &mut self,
        id: &str,
        info: AgentInfo,
        total: Option<Resources>,
        capabilities: Option<&[agent_info::Capability]>,
    ) -> Accepted {
        let Some(agent) = self.agents.get_mut(id) else { return false };
        let before = agent.clone();
        agent.info = info;
        agent.total = total.unwrap_or(before.total.clone());
        agent.capabilities = capabilities.map_or(before.capabilities.clone(), <[_]>::to_vec);
        if agent.info.attributes != before.info.attributes {
            self.refusals.retain(|refusal| refusal.agent != id);
            self.inverse_refusals.retain(|((_, agent), _)| agent != id);
        }
        let agent = &self.agents[id];
        if agent.info != before.info
            || agent.total != before.total
            || agent.capabilities != before.capabilities
        {
            self.rounds.by_agent.remove(id);
            self.candidates.insert(id.to_owned());
        }
        true
    }

    pub(crate) fn set_agent_active(&mut self, id: &str, active: bool) -> Accepted {
        self.agents.get_mut(id).map(|agent| agent.active = active).is_some()
    }

    // --- Frameworks ------------------------------------------------------------------------------------

    /// Entries of `used` are skipped for agents that already reported the framework's usage.
    pub(crate) fn add_framework(
        &mut self,
        id: &str,
        framework: Framework,
        used: &[(String, Resources)],
    ) -> Accepted {
        if self.frameworks.contains_key(id) {
            return false;
        }
        let active = framework.active;
        self.frameworks.insert(id.to_owned(), framework);
        self.track();
        let brought: Vec<_> = self.held.iter().filter(|((framework, _), _)| framework == id).collect();
        let brought: Vec<_> =
            brought.into_iter().map(|((_, agent), held)| (agent.clone(), held.clone())).collect();
        let used = used.iter().filter(|(agent, _)| !brought.iter().any(|(other, _)| other == agent)).cloned();
        for (agent, resources) in brought.iter().cloned().chain(used) {
            if self.agents.contains_key(&agent) {
                self.held.remove(&(id.to_owned(), agent.clone()));
                self.hold(id, &agent, &resources);
            }
        }
        self.all_are_candidates |= active;
        true
    }

    pub(crate) fn remove_framework(&mut self, id: &str) -> Accepted {
        self.held.retain(|(framework, _), _| framework != id || !self.frameworks.contains_key(id));
        self.refusals.retain(|refusal| refusal.framework != id);
        self.inverse_refusals.retain(|((framework, _), _)| framework != id);
        self.asked.retain(|(framework, _)| framework != id);
        let known = self.frameworks.remove(id).is_some();
        self.track();
        known
    }

    pub(crate) fn activate_framework(&mut self, id: &str) -> Accepted {
        let Some(framework) = self.frameworks.get_mut(id) else { return false };
        framework.active = true;
        self.all_are_candidates = true;
        true
    }

    /// Also clears offer filters and inverse offer filters.
    pub(crate) fn deactivate_framework(&mut self, id: &str) -> Accepted {
        let Some(framework) = self.frameworks.get_mut(id) else { return false };
        framework.active = false;
        self.rounds.retain_clients(|(_, framework)| framework != id);
        self.refusals.retain(|refusal| refusal.framework != id);
        self.inverse_refusals.retain(|((framework, _), _)| framework != id);
        true
    }

    /// Drops the filters of removed roles, untracks those roles once nothing is allocated, and revives newly
    /// unsuppressed roles. Does not change whether the framework is active.
    pub(crate) fn update_framework(&mut self, id: &str, new: Framework) -> Accepted {
        let Some(framework) = self.frameworks.get_mut(id) else { return false };
        let (left, joined) = (roles_of(&framework.info), roles_of(&new.info));
        let unsuppressed =
            |role: &String| framework.suppressed.contains(role) && !new.suppressed.contains(role);
        let forgotten: BTreeSet<String> =
            left.iter().filter(|role| !joined.contains(*role) || unsuppressed(role)).cloned().collect();
        self.refusals.retain(|it| it.framework != id || !forgotten.contains(&it.role));
        if left.iter().any(|role| joined.contains(role) && unsuppressed(role)) {
            self.inverse_refusals.retain(|((framework, _), _)| framework != id);
        }
        // Leave before joining, so that a role without other frameworks starts afresh.
        let mut staying = new.info.clone();
        permitted::set_roles(&mut staying, left.intersection(&joined));
        let info = new.info.clone();
        *framework = Framework { active: framework.active, info: staying, ..new };
        self.track();
        if let Some(framework) = self.frameworks.get_mut(id) {
            framework.info = info;
        }
        self.track();
        self.revive_in_rounds(id, forgotten.intersection(&joined).cloned().collect());
        true
    }

    /// An empty set means all roles.
    pub(crate) fn suppress(&mut self, id: &str, roles: &BTreeSet<String>) -> Accepted {
        let Some(framework) = self.frameworks.get_mut(id) else { return false };
        let meant = |role: &String| roles.is_empty() || roles.contains(role);
        framework.suppressed.extend(roles_of(&framework.info).into_iter().filter(meant));
        true
    }

    /// Unsuppresses the roles, removes their offer filters and all of the framework's inverse offer filters,
    /// and triggers a cycle.
    pub(crate) fn revive(&mut self, id: &str, roles: &BTreeSet<String>) -> Accepted {
        let Some(framework) = self.frameworks.get_mut(id) else { return false };
        let subscribed = roles_of(&framework.info);
        let meant = |role: &String| subscribed.contains(role) && (roles.is_empty() || roles.contains(role));
        framework.suppressed.retain(|role| !meant(role));
        self.inverse_refusals.retain(|((framework, _), _)| framework != id);
        self.refusals.retain(|it| it.framework != id || !meant(&it.role));
        self.revive_in_rounds(id, subscribed.iter().filter(|role| meant(role)).cloned().collect());
        self.all_are_candidates = true;
        true
    }

    // --- Resources -------------------------------------------------------------------------------------

    /// Notes that a framework got resources, each entry allocated to a role.
    pub(super) fn hold(&mut self, framework: &str, agent: &str, resources: &Resources) {
        if resources.is_empty() {
            return;
        }
        *self.held.entry((framework.to_owned(), agent.to_owned())).or_default() += resources;
        if self.frameworks.contains_key(framework) {
            self.track();
            for role in resources.allocations().into_keys() {
                self.count_allocation(framework, &role);
            }
        }
    }

    /// Recovers resources and optionally installs a filter, without triggering a cycle. Tolerates an unknown
    /// framework or agent.
    pub(crate) fn recover(
        &mut self,
        framework: &str,
        agent: &str,
        resources: &Resources,
        refuse_seconds: Option<f64>,
    ) -> Accepted {
        let key = (framework.to_owned(), agent.to_owned());
        let Some(held) = self.held.get_mut(&key) else {
            let known = self.agents.contains_key(agent) && self.frameworks.contains_key(framework);
            return !known || resources.is_empty();
        };
        if !held.contains(resources) {
            return false;
        }
        *held -= resources;
        if held.is_empty() {
            self.held.remove(&key);
        }
        for (role, part) in resources.allocations() {
            self.refuse(framework, agent, &role, part.unallocated(), refuse_seconds);
        }
        self.track();
        true
    }

    /// Installs a filter. Zero seconds means no filter, an invalid duration means 5 s, and the result is
    /// clamped between the interval and 365 days. An inactive client gets no filter. A framework has at most
    /// 16 filters per agent, not counting subsumed filters; beyond that, the filter that expires first is
    /// evicted.
    fn refuse(
        &mut self,
        framework: &str,
        agent: &str,
        role: &str,
        resources: Resources,
        seconds: Option<f64>,
    ) {
        let Some(duration) = seconds.and_then(refusal_duration) else { return };
        if !self.wants_offers(framework, role) {
            return;
        }
        let until = self.now + duration.max(self.rules.interval);
        let same = |it: &OfferFilter| it.framework == framework && it.agent == agent && it.role == role;
        let mine = |it: &&OfferFilter| same(it);
        if self.refusals.iter().filter(mine).any(|it| it.until >= until && it.resources.contains(&resources))
        {
            return;
        }
        self.refusals.retain(|it| !(same(it) && it.until <= until && resources.contains(&it.resources)));
        if self.refusals.iter().filter(mine).count() >= 16 {
            let first = self.refusals.iter().enumerate().filter(|(_, it)| same(it));
            let first = first.min_by_key(|(at, it)| (it.until, *at)).map(|(at, _)| at);
            self.refusals.remove(first.unwrap_or_default());
        }
        let (framework, role, agent) = (framework.to_owned(), role.to_owned(), agent.to_owned());
        self.refusals.push(OfferFilter { framework, role, agent, resources, until });
    }

    /// Converts resources that a framework holds, and updates the agent's total.
    pub(crate) fn convert_held(
        &mut self,
        framework: &str,
        agent: &str,
        conversions: &[(Resources, Resources)],
    ) -> Accepted {
        let key = (framework.to_owned(), agent.to_owned());
        let (Some(mut held), Some(state)) = (self.held.get(&key).cloned(), self.agents.get_mut(agent)) else {
            return false;
        };
        if !self.frameworks.contains_key(framework) {
            return false;
        }
        let mut total = state.total.clone();
        for (consumed, converted) in conversions {
            let consumed_total = consumed.clone().unallocated();
            if !held.contains(consumed) || !total.contains(&consumed_total) {
                return false;
            }
            held = held - consumed + converted;
            total -= &consumed_total;
            let converted = converted.clone().unallocated();
            if makes_shared_again(&total, &converted) {
                return false;
            }
            total += &converted;
        }
        state.total = total;
        self.held.insert(key, held);
        self.track();
        true
    }

    /// Converts available resources and updates the total. Fails if they are not available.
    pub(crate) fn convert_available(
        &mut self,
        agent: &str,
        conversions: &[(Resources, Resources)],
    ) -> Accepted {
        if !self.agents.contains_key(agent) {
            return false;
        }
        let (mut available, mut total) = (self.available(agent), self.agents[agent].total.clone());
        for (consumed, converted) in conversions {
            if !available.contains(consumed) {
                return false;
            }
            available = available - consumed + converted;
            total -= consumed;
            if makes_shared_again(&total, converted) {
                return false;
            }
            total += converted;
        }
        if let Some(state) = self.agents.get_mut(agent) {
            state.total = total;
        }
        true
    }

    // --- Maintenance -----------------------------------------------------------------------------------

    fn plan(&mut self, agent: &str, unavailable: bool) {
        self.maintained.remove(agent);
        self.maintained.extend(unavailable.then(|| agent.to_owned()));
        self.asked.retain(|(_, asked)| asked != agent);
        self.inverse_refusals.retain(|((_, refused), _)| refused != agent);
    }

    /// Replaces the maintenance, drops the agent's inverse offer filters and makes it a candidate.
    pub(crate) fn update_unavailability(&mut self, agent: &str, unavailable: bool) -> Accepted {
        if !self.agents.contains_key(agent) {
            return false;
        }
        self.plan(agent, unavailable);
        self.candidates.insert(agent.to_owned());
        true
    }

    /// Clears the outstanding inverse offer and optionally installs a filter, which is not rounded up to the
    /// interval.
    pub(crate) fn answer_inverse_offer(
        &mut self,
        framework: &str,
        agent: &str,
        seconds: Option<f64>,
    ) -> Accepted {
        if !self.agents.contains_key(agent) || !self.frameworks.contains_key(framework) {
            return false;
        }
        let pair = (framework.to_owned(), agent.to_owned());
        self.asked.remove(&pair);
        if let Some(duration) = seconds.and_then(refusal_duration) {
            self.inverse_refusals.push((pair, self.now + duration));
        }
        true
    }

    // --- The cluster -----------------------------------------------------------------------------------

    pub(crate) fn pause(&mut self, paused: bool) {
        self.paused = paused;
    }

    pub(crate) fn consider_all_agents(&mut self) {
        self.all_are_candidates = true;
    }

    /// Only top-level roles have a quota, and no guarantee is above its limit.
    fn is_valid_quota(role: &str, quota: &Quota) -> bool {
        let within = |(name, amount)| quota.limits.get(name).is_none_or(|limit| amount <= limit);
        !role.contains('/') && quota.guarantees.iter().all(within)
    }

    pub(crate) fn update_quota(&mut self, role: &str, quota: Quota) -> Accepted {
        let good = Naive::is_valid_quota(role, &quota);
        if good {
            self.quotas.insert(role.to_owned(), quota);
        }
        good
    }

    /// Sets the quota and suspends allocation until the expected number of agents, if nonzero, has been
    /// added.
    pub(crate) fn recover_cluster(&mut self, n_agents: usize, role: &str, quota: Quota) -> Accepted {
        let promises = !quota.guarantees.is_empty() || !quota.limits.is_empty();
        let good = self.update_quota(role, quota);
        if good && promises {
            self.recovering = Some(n_agents * 4 / 5);
            self.count_agents();
        }
        good
    }

    fn count_agents(&mut self) {
        self.recovering = self.recovering.filter(|expected| self.agents.len() < *expected);
    }

    pub(crate) fn is_due(&self) -> bool {
        !self.paused && self.recovering.is_none() && (self.all_are_candidates || !self.candidates.is_empty())
    }
}
