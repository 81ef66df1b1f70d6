//! An operator's request to change the cluster, and why it fails.

use std::collections::BTreeMap;

use mesos_api::v1::maintenance::Schedule;
use mesos_api::v1::offer::Operation;
use mesos_api::v1::quota::QuotaConfig;
use mesos_api::v1::{AgentId, DrainConfig, FrameworkId, MachineId, Resource, WeightInfo};

/// An operator request to the leading master.
#[derive(Debug, Clone, PartialEq)]
pub enum OperatorRequest {
    /// Mark an agent gone, so that it can never reregister.
    MarkGone(AgentId),
    /// Drain an agent, then mark it gone if the configuration requests that.
    Drain(AgentId, DrainConfig),
    /// Stop offering the agent's resources.
    Deactivate(AgentId),
    /// Resume offering the agent's resources. Refused while it is draining, as in Apache Mesos.
    Reactivate(AgentId),
    /// Like `Reactivate`, also while the agent is draining. Tasks that are being killed still terminate.
    CancelDrain(AgentId),
    /// Apply a reservation or volume operation to an agent's unallocated resources.
    Convert(AgentId, Box<Operation>),
    /// Atomically set the quota guarantees and limits of roles.
    UpdateQuota {
        /// The new quotas.
        configs: Vec<QuotaConfig>,
        /// Apply even if a role or resource is unknown, the guarantees exceed cluster capacity, or a role already exceeds its new limits.
        force: bool,
    },
    /// Set the quota of a role that has none. The guarantee is also the limit.
    SetQuota {
        /// The role.
        role: String,
        /// The guaranteed scalar resources.
        guarantee: Vec<Resource>,
        /// Apply even if the guarantee exceeds cluster capacity.
        force: bool,
    },
    /// Remove the quota of a role.
    RemoveQuota(String),
    /// Tear down a framework and kill all of its tasks.
    Teardown(FrameworkId),
    /// Atomically set the weights of roles.
    UpdateWeights(Vec<WeightInfo>),
    /// Atomically set the priorities of roles.
    UpdatePriorities(BTreeMap<String, i32>),
    /// Replace the maintenance schedule.
    UpdateSchedule(Schedule),
    /// Take scheduled machines down.
    StartMaintenance(Vec<MachineId>),
    /// Bring machines up again, and remove them from the schedule.
    StopMaintenance(Vec<MachineId>),
    /// Let the schedulers and the master act on a restored registry.
    AcceptRestore,
}

/// Why an operator request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OperatorError {
    /// The agent never registered, or was removed or pruned.
    #[error("agent {0} is unknown: no registered or unreachable agent has this id")]
    Unknown(String),
    /// No framework with this id is registered.
    #[error("framework {0} is unknown: no registered framework has this id")]
    UnknownFramework(String),
    /// In a cluster with teams, a quota, weight or priority names a role that is no team's, and not in use.
    #[error("there is no team `{0}`, and nothing uses such a role; `mesos admin teams` lists the teams")]
    UnknownRole(String),
    /// A quota names a resource that is neither standard nor on an agent.
    #[error("no agent has the resource `{}`; the standard ones are cpus, mem, disk and gpus", libprocess::quoted(.0))]
    UnknownResource(String),
    /// The quota guarantees would exceed cluster capacity.
    #[error("{guaranteed} would be guaranteed, but the agents have only {capacity}, and 'force' is not set")]
    ExceedsCapacity {
        /// The sum of all guarantees.
        guaranteed: String,
        /// The total resources of all agents.
        capacity: String,
    },
    /// A role already consumes more than its new quota limits.
    #[error(
        "Role '{role}' uses {consumed}, more than its new limits allow ({limits}), and 'force' is not set"
    )]
    ExceedsLimits {
        /// The role.
        role: String,
        /// The role's quota consumption.
        consumed: String,
        /// The requested limits.
        limits: String,
    },
    /// Another registry operation on the agent is pending.
    #[error("another change of agent {0} is being written; try again")]
    WritePending(String),
    /// The agent was marked gone, which is final.
    #[error("agent {0} is gone")]
    Gone(String),
    /// The agent does not support draining.
    #[error("agent {0} cannot be drained: it does not have the capability AGENT_DRAINING")]
    CannotDrain(String),
    /// The reactivation was persisted, but the agent is not registered. Apache Mesos also reports this as a
    /// conflict.
    #[error("agent {0} is not registered now; it will be active when it registers again")]
    ReactivatedLater(String),
    /// The agent's machine is in the maintenance schedule.
    #[error("agent {0} cannot be drained: its machine {1} is part of the maintenance schedule")]
    InMaintenance(String, String),
    /// The resources that the operation needs are in use by tasks.
    #[error("the operation needs {needed} of agent {agent}, where tasks leave only {unused}")]
    InUse {
        /// The agent ID.
        agent: String,
        /// The resources that the operation would consume.
        needed: String,
        /// The resources that no task uses.
        unused: String,
    },
    /// The allocator offered the resources before it learned of the operation.
    #[error("the resources were offered in the meantime; try again: {0}")]
    AlreadyOffered(String),
    /// In a managed cluster, a reservation would exceed a quota limit.
    #[error("{0}")]
    OverLimit(String),
    /// The agent failed to apply the operation.
    #[error("agent {agent} failed to apply the operation: {why}")]
    Failed {
        /// The agent ID.
        agent: String,
        /// The agent's error message.
        why: String,
    },
    /// The operation was sent, but the agent did not confirm it in time. It may still be applied.
    #[error("agent {0} has not confirmed it yet")]
    Unconfirmed(String),
    /// The request would kill tasks that nothing replaces until a restore is accepted.
    #[error(
        "a restore is pending; review it with `mesos admin masters diff`, and run `mesos admin masters accept` first"
    )]
    RestorePending,
    /// The allocator would ignore a priority.
    #[error(
        "priorities need masters with --allocation_policy=priority and --role_sorter=drf, which are the defaults"
    )]
    NoPriorities,
    /// This master is not the leader, or has lost leadership meanwhile. In that case the request may have taken effect.
    #[error("this master does not lead")]
    NotLeading,
    /// Validation or the registry rejected the request, for this reason.
    #[error("{0}")]
    Refused(String),
}
