//! The invariants that span several tables. Each table checks its own.

use std::collections::BTreeMap;

use libprocess::Upid;
use mesos_api::resources::Resources;
use mesos_api::v1::{AgentId, ExecutorId, FrameworkId, OfferId, TaskId, TaskState};

use super::Cluster;
use super::agents::Agent;
use super::frameworks::Framework;

/// An inconsistency between the master's tables. Every variant indicates a bug in the master.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The messages describe the variants and their fields.
pub enum InvariantViolation {
    #[error("framework {id} is stored under another id")]
    FrameworkKey { id: FrameworkId },
    #[error("framework {id} is active but not connected")]
    ActiveFrameworkDisconnected { id: FrameworkId },
    #[error("the connection of framework {id} belongs to {owner:?}")]
    ConnectionOwner { id: FrameworkId, owner: Option<FrameworkId> },
    #[error("task {task_id} of {id} is not listed by its agent {agent_id}")]
    TaskNotOnAgent { task_id: TaskId, id: FrameworkId, agent_id: AgentId },
    #[error("executor {executor_id} of {id} is not listed by its agent {agent_id}")]
    ExecutorNotOnAgent { executor_id: ExecutorId, id: FrameworkId, agent_id: AgentId },
    #[error("framework {id} lists offer {offer_id}, which is not an offer to it")]
    FrameworkOffer { id: FrameworkId, offer_id: OfferId },
    #[error("tasks by state are {n_tasks:?}, but the counters say {counters:?}")]
    TaskCounts { n_tasks: BTreeMap<TaskState, usize>, counters: BTreeMap<TaskState, usize> },
    #[error("framework {id} is charged {resources} on {agent_id}, but uses {expected}")]
    FrameworkUsage { id: FrameworkId, resources: Box<Resources>, agent_id: AgentId, expected: Box<Resources> },
    #[error("agent {agent_id} and framework {id} disagree on what is used")]
    UsageMismatch { agent_id: AgentId, id: FrameworkId },
    #[error("the agents add up to {sums}, not to {recorded}")]
    AgentSums { sums: String, recorded: String },
    #[error("agent {id} is not found at its address {pid}")]
    AgentAddress { id: AgentId, pid: Upid },
    #[error("agent {id} is active but not connected")]
    ActiveAgentDisconnected { id: AgentId },
    #[error("agent {id} lists task {task_id} of {framework_id}, which is not on it")]
    AgentTask { id: AgentId, task_id: TaskId, framework_id: FrameworkId },
    #[error("agent {id} lists offer {offer_id}, which is not an offer of its resources")]
    AgentOffer { id: AgentId, offer_id: OfferId },
    #[error("agent {id} has operations, but is not listed with them")]
    OperationsNotIndexed { id: AgentId },
    #[error("agent {id} has {total}, but more is used or offered")]
    Overcommitted { id: AgentId, total: Box<Resources> },
    #[error("inverse offer {id} is not known to its framework or its agent")]
    OrphanedInverseOffer { id: OfferId },
    #[error("frameworks or agents list inverse offers that do not exist")]
    DanglingInverseOffers,
    #[error("offer {id} is not known to its framework or its agent")]
    OrphanedOffer { id: OfferId },
}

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
        // A shared volume may be used and offered any number of times.
        if !agent.total.contains(&taken.unallocated().non_shared()) {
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
