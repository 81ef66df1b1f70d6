//! The error of the checks that the tables and `Cluster` run on themselves.

use std::collections::BTreeMap;

use libprocess::Upid;
use mesos_api::resources::Resources;
use mesos_api::v1::{AgentId, ExecutorId, FrameworkId, OfferId, TaskId, TaskState};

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
