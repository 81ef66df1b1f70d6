//! The invariants that span several tables. Each table checks its own.

use mesos_api::resources::Name;

use super::Cluster;
use super::violation::InvariantViolation;
use crate::cluster::records::agent::Agent;
use crate::cluster::records::framework::Framework;

impl Cluster {
    /// Checks the tables for consistency. The error describes the first violation.
    pub(crate) fn check_invariants(&self) -> Result<(), InvariantViolation> {
        self.frameworks.check_invariants()?;
        self.agents.check_invariants()?;
        self.frameworks.registered().values().try_for_each(|framework| self.check_framework(framework))?;
        self.agents.registered().values().try_for_each(|agent| self.check_agent(agent))?;
        self.check_offers()
    }

    /// Checks that the other tables have what a framework lists.
    fn check_framework(&self, framework: &Framework) -> Result<(), InvariantViolation> {
        let id = framework.id.clone();
        for (task_id, task) in &framework.tasks {
            let agent = self.agents.get(&task.agent_id);
            if !agent.is_some_and(|agent| agent.tasks.contains(&(id.clone(), task_id.clone()))) {
                let (task_id, agent_id) = (task_id.clone(), task.agent_id.clone());
                return Err(InvariantViolation::TaskNotOnAgent { task_id, id, agent_id });
            }
        }
        for (agent_id, executor_id) in framework.executors.keys() {
            if !self.agents.get(agent_id).is_some_and(|agent| agent.has_executor(&id, executor_id)) {
                let (executor_id, agent_id) = (executor_id.clone(), agent_id.clone());
                return Err(InvariantViolation::ExecutorNotOnAgent { executor_id, id, agent_id });
            }
        }
        for offer_id in &framework.offers {
            if self.offers.get(offer_id).is_none_or(|offer| *offer.framework_id() != id) {
                return Err(InvariantViolation::FrameworkOffer { id, offer_id: offer_id.clone() });
            }
        }
        for (agent_id, resources) in &framework.used {
            if self.agents.get(agent_id).and_then(|agent| agent.used.get(&id)) != Some(resources) {
                return Err(InvariantViolation::UsageMismatch { agent_id: agent_id.clone(), id });
            }
        }
        Ok(())
    }

    /// Checks that the other tables have what an agent lists, and that it all fits.
    fn check_agent(&self, agent: &Agent) -> Result<(), InvariantViolation> {
        let id = agent.id.clone();
        for (framework_id, task_id) in &agent.tasks {
            if self.task(framework_id, task_id).is_none_or(|task| task.agent_id != id) {
                let (task_id, framework_id) = (task_id.clone(), framework_id.clone());
                return Err(InvariantViolation::AgentTask { id, task_id, framework_id });
            }
        }
        let mut taken = agent.total_used();
        for offer_id in &agent.offers {
            match self.offers.get(offer_id) {
                Some(offer) if *offer.agent_id() == id => taken += &offer.resources,
                _ => return Err(InvariantViolation::AgentOffer { id, offer_id: offer_id.clone() }),
            }
        }
        if !self.hosted.is_empty() {
            // Preemptible tasks run on what is offered to others, and a service's replacement may overcommit CPUs.
            taken.retain(|entry| !entry.is_revocable() && *entry.name() != Name::CPUS);
        }
        let has_overfull_gpus = !self.firm_load(agent).excess(&agent.capacity()).get(&Name::GPUS).is_zero();
        // A shared volume may be used and offered any number of times.
        if has_overfull_gpus || !agent.total.contains(&taken.unallocated().non_shared()) {
            return Err(InvariantViolation::Overcommitted { id, total: Box::new(agent.total.clone()) });
        }
        Ok(())
    }

    /// Checks that each offer and inverse offer is listed by its framework and its agent.
    fn check_offers(&self) -> Result<(), InvariantViolation> {
        for (id, offer) in self.offers.inverse().iter() {
            let (framework, agent) =
                (self.frameworks.get(&offer.framework_id), self.agents.get(&offer.agent_id));
            let is_tracked = framework.is_some_and(|it| it.active && it.inverse_offers.contains(id));
            let planned = agent.is_some_and(|it| {
                it.inverse_offers.contains(id) && it.unavailability == Some(offer.unavailability)
            });
            if !is_tracked || !planned {
                return Err(InvariantViolation::OrphanedInverseOffer { id: id.clone() });
            }
        }
        let by_framework: usize =
            self.frameworks.registered().values().map(|it| it.inverse_offers.len()).sum();
        let by_agent: usize = self.agents.registered().values().map(|it| it.inverse_offers.len()).sum();
        if by_framework != self.offers.inverse().len() || by_agent != self.offers.inverse().len() {
            return Err(InvariantViolation::DanglingInverseOffers);
        }
        for (id, offer) in self.offers.iter() {
            let known = self.frameworks.get(offer.framework_id()).is_some_and(|it| it.offers.contains(id))
                && self.agents.get(offer.agent_id()).is_some_and(|it| it.offers.contains(id));
            if !known {
                return Err(InvariantViolation::OrphanedOffer { id: id.clone() });
            }
        }
        Ok(())
    }
}
