//! Registry operations. They are stored in the Raft log, so their protobuf tags must never change.

use mesos_api::internal::WorkDirEpoch;
use mesos_api::v1::maintenance::Schedule;
use mesos_api::v1::quota::QuotaConfig;
use mesos_api::v1::{
    AgentId, AgentInfo, DrainConfig, FrameworkId, MachineId, MasterInfo, TimeInfo, WeightInfo,
};
use mesos_auth::directory::Patch;

use super::owners::FrameworkOwner;
use super::store::StoreChange;

/// The payload of a log entry: the operations that were queued while the previous entry was being written.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Batch {
    #[prost(message, repeated, tag = "1")]
    pub(crate) operations: Vec<Operation>,
    /// Sets the group's fencing secret.
    #[prost(fixed64, optional, tag = "2")]
    pub(crate) secret: Option<u64>,
}

/// One change to the registry. Timestamps are part of the operation, so that every replica and every replay
/// produces the same registry.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Operation {
    /// `None` only if a newer master wrote an operation that this version does not know.
    #[prost(
        oneof = "RegistryOperation",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27"
    )]
    pub kind: Option<RegistryOperation>,
}

/// The payload of an [`Operation`]. A rejected operation leaves the registry unchanged. Apache's counterparts
/// are in `src/master/registry_operations.cpp`.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum RegistryOperation {
    /// Records the leading master.
    #[prost(message, tag = "1")]
    Recover(MasterInfo),
    /// Admits a newly registered agent. Rejected if its ID is already admitted.
    #[prost(message, tag = "2")]
    AdmitAgent(AgentInfo),
    /// Updates the info of a reregistered agent. Rejected if it is not admitted.
    #[prost(message, tag = "3")]
    UpdateAgent(AgentInfo),
    /// Marks an agent unreachable. Rejected if it is not admitted.
    #[prost(message, tag = "4")]
    MarkUnreachable(Marked),
    /// Admits a returning agent, whether unreachable or unknown. Rejected if it is marked gone.
    #[prost(message, tag = "5")]
    MarkReachable(AgentInfo),
    /// Removes an agent permanently. Rejected if it is not admitted.
    #[prost(message, tag = "6")]
    RemoveAgent(AgentId),
    /// Marks an admitted, unreachable or remembered agent gone, at an operator's request.
    #[prost(message, tag = "7")]
    MarkGone(Marked),
    /// Garbage-collects old unreachable and gone agents.
    #[prost(message, tag = "8")]
    Prune(Prune),
    /// Sets quotas atomically. A config without guarantees and limits removes the role's quota.
    #[prost(message, tag = "9")]
    UpdateQuota(Quotas),
    /// Sets priorities atomically.
    #[prost(message, tag = "27")]
    UpdatePriorities(Priorities),
    /// Sets weights atomically.
    #[prost(message, tag = "10")]
    UpdateWeights(Weights),
    /// Replaces the maintenance schedule. Rejected if it omits a machine that is down.
    #[prost(message, tag = "11")]
    UpdateSchedule(Schedule),
    /// Moves scheduled machines to DOWN mode. Rejected if any is unscheduled or already down.
    #[prost(message, tag = "12")]
    StartMaintenance(Machines),
    /// Brings machines up and removes them from the schedule. Rejected if any is not down.
    #[prost(message, tag = "13")]
    StopMaintenance(Machines),
    /// Drains and deactivates an admitted or unreachable agent.
    #[prost(message, tag = "14")]
    DrainAgent(Drain),
    /// Marks an agent drained once it has no tasks left. Rejected if it is not draining.
    #[prost(message, tag = "15")]
    MarkDrained(AgentId),
    /// Deactivates an admitted or unreachable agent.
    #[prost(message, tag = "16")]
    DeactivateAgent(AgentId),
    /// Reactivates an agent, and cancels its drain. Rejected if it is active.
    #[prost(message, tag = "17")]
    ReactivateAgent(AgentId),
    /// Modifies a principal's store entries. Rejected on a version mismatch, or if a limit would be exceeded.
    #[prost(message, tag = "18")]
    ChangeStore(StoreChange),
    /// Records the principal of a subscribing framework. Rejected if its ID belongs to another principal.
    #[prost(message, tag = "19")]
    AddOwner(FrameworkOwner),
    /// Deletes the owner record of a removed framework.
    #[prost(message, tag = "20")]
    RemoveOwner(FrameworkId),
    /// Records that the operator has accepted the pending restore. Idempotent.
    #[prost(message, tag = "22")]
    AcceptRestore(()),
    /// Transfers a machine's maintenance window and mode to its new hostname and IP address. Does nothing if
    /// the machine is not scheduled.
    #[prost(message, tag = "21")]
    RenameMachine(MachineRename),
    /// Adds an agent to [`Registry::removed`](super::Registry::removed). Idempotent.
    #[prost(message, tag = "23")]
    RememberRemoved(AgentInfo),
    /// Deletes an agent from [`Registry::removed`](super::Registry::removed). Idempotent.
    #[prost(message, tag = "24")]
    ForgetRemoved(AgentId),
    /// Changes accounts, teams, nodes or secrets. Rejected if the directory has another version.
    #[prost(message, tag = "25")]
    PatchDirectory(Box<Patch>),
    /// Records that an agent's work directory has moved. Does nothing if another copy has superseded this one.
    #[prost(message, tag = "26")]
    BeginEpoch(WorkDirEpoch),
}

/// The argument of [`RegistryOperation::RenameMachine`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct MachineRename {
    /// The machine as it is scheduled.
    #[prost(message, required, tag = "1")]
    pub old: MachineId,
    /// The new name. If it is already scheduled, it keeps its own window and mode.
    #[prost(message, required, tag = "2")]
    pub new: MachineId,
    /// Whether `old` stays in the schedule, for other agents that still have that name.
    #[prost(bool, tag = "3")]
    pub keep_old: bool,
}

/// The argument of [`RegistryOperation::MarkUnreachable`] and [`RegistryOperation::MarkGone`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct Marked {
    /// The agent to mark.
    #[prost(message, required, tag = "1")]
    pub agent_id: AgentId,
    #[prost(message, required, tag = "2")]
    /// When the master marked the agent.
    pub time: TimeInfo,
}

/// The argument of [`RegistryOperation::Prune`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct Prune {
    /// The agents to delete from the list of unreachable agents.
    #[prost(message, repeated, tag = "1")]
    pub unreachable: Vec<AgentId>,
    /// The agents to delete from the list of gone agents.
    #[prost(message, repeated, tag = "2")]
    pub gone: Vec<AgentId>,
}

/// The argument of [`RegistryOperation::UpdateQuota`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct Quotas {
    /// At most one quota per role. Roles that are not listed keep their quota.
    #[prost(message, repeated, tag = "1")]
    pub configs: Vec<QuotaConfig>,
}

/// The argument of [`RegistryOperation::UpdatePriorities`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct Priorities {
    /// By role. Roles that are not listed keep their priority.
    #[prost(btree_map = "string, int32", tag = "1")]
    pub by_role: std::collections::BTreeMap<String, i32>,
}

/// The argument of [`RegistryOperation::UpdateWeights`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct Weights {
    /// At most one weight per role. Roles that are not listed keep their weight.
    #[prost(message, repeated, tag = "1")]
    pub weights: Vec<WeightInfo>,
}

/// The argument of [`RegistryOperation::StartMaintenance`] and [`RegistryOperation::StopMaintenance`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct Machines {
    /// The machines whose maintenance mode changes.
    #[prost(message, repeated, tag = "1")]
    pub ids: Vec<MachineId>,
}

/// The argument of [`RegistryOperation::DrainAgent`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct Drain {
    /// The agent to drain.
    #[prost(message, required, tag = "1")]
    pub agent_id: AgentId,
    /// The maximum kill grace period, and whether to mark the agent gone afterwards.
    #[prost(message, required, tag = "2")]
    pub config: DrainConfig,
}

impl From<RegistryOperation> for Operation {
    fn from(kind: RegistryOperation) -> Self {
        Operation { kind: Some(kind) }
    }
}
