//! The operations that change the registry. They are entries of the Raft log, so their protobuf tags never change.

use super::owners::FrameworkOwner;
use super::store::StoreChange;
use api::v1::maintenance::Schedule;
use api::v1::quota::QuotaConfig;
use api::v1::{AgentId, AgentInfo, DrainConfig, FrameworkId, MachineId, MasterInfo, TimeInfo, WeightInfo};

/// A log entry: the operations that were queued while the previous entry was written.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Batch {
    #[prost(message, repeated, tag = "1")]
    pub(crate) operations: Vec<Operation>,
}

/// One change of the registry. It includes the time, so that every replica and every replay produces the same registry.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Operation {
    /// Absent only when a newer master wrote a kind that this one does not know.
    #[prost(oneof = "Kind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20")]
    pub kind: Option<Kind>,
}

/// What an [`Operation`] does. A refused operation changes nothing.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Kind {
    /// Records which master leads.
    #[prost(message, tag = "1")]
    Recover(MasterInfo),
    /// A new agent registers. Refused when its id is already admitted.
    #[prost(message, tag = "2")]
    AdmitAgent(AgentInfo),
    /// An admitted agent came back with different information. Refused when it is not admitted.
    #[prost(message, tag = "3")]
    UpdateAgent(AgentInfo),
    /// An admitted agent stopped answering. Refused when it is not admitted.
    #[prost(message, tag = "4")]
    MarkUnreachable(Marked),
    /// An agent that is not admitted came back, known or unknown. Refused when it was marked gone.
    #[prost(message, tag = "5")]
    MarkReachable(AgentInfo),
    /// An admitted agent leaves for good. Refused when it is not admitted.
    #[prost(message, tag = "6")]
    RemoveAgent(AgentId),
    /// An operator marks an admitted or unreachable agent gone.
    #[prost(message, tag = "7")]
    MarkGone(Marked),
    /// Forgets old unreachable and gone agents.
    #[prost(message, tag = "8")]
    Prune(Prune),
    /// Sets quotas, all or none. A quota without guarantees and limits removes that of its role.
    #[prost(message, tag = "9")]
    UpdateQuota(Quotas),
    /// Sets weights, all or none.
    #[prost(message, tag = "10")]
    UpdateWeights(Weights),
    /// Replaces the maintenance schedule. Refused when it lacks a machine that is down.
    #[prost(message, tag = "11")]
    UpdateSchedule(Schedule),
    /// Scheduled machines go down. Refused when one of them is not scheduled, or is already down.
    #[prost(message, tag = "12")]
    StartMaintenance(Machines),
    /// Machines come up and leave the schedule. Refused when one of them is not down.
    #[prost(message, tag = "13")]
    StopMaintenance(Machines),
    /// Drains and deactivates an admitted or unreachable agent.
    #[prost(message, tag = "14")]
    DrainAgent(Drain),
    /// A draining agent has become empty. Refused when it is not draining.
    #[prost(message, tag = "15")]
    MarkDrained(AgentId),
    /// Deactivates an admitted or unreachable agent.
    #[prost(message, tag = "16")]
    DeactivateAgent(AgentId),
    /// Reactivates an agent. Refused when it is active, or still draining.
    #[prost(message, tag = "17")]
    ReactivateAgent(AgentId),
    /// A framework changes its entries. Refused when one has another version than it says, or when there are too many.
    #[prost(message, tag = "18")]
    ChangeStore(StoreChange),
    /// A framework subscribes. Refused when its id belongs to another principal.
    #[prost(message, tag = "19")]
    AddOwner(FrameworkOwner),
    /// A framework was removed.
    #[prost(message, tag = "20")]
    RemoveOwner(FrameworkId),
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Marked {
    #[prost(message, required, tag = "1")]
    pub agent_id: AgentId,
    #[prost(message, required, tag = "2")]
    /// When the master decided it.
    pub time: TimeInfo,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Prune {
    #[prost(message, repeated, tag = "1")]
    pub unreachable: Vec<AgentId>,
    #[prost(message, repeated, tag = "2")]
    pub gone: Vec<AgentId>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Quotas {
    #[prost(message, repeated, tag = "1")]
    pub configs: Vec<QuotaConfig>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Weights {
    #[prost(message, repeated, tag = "1")]
    pub weights: Vec<WeightInfo>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Machines {
    #[prost(message, repeated, tag = "1")]
    pub ids: Vec<MachineId>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Drain {
    #[prost(message, required, tag = "1")]
    pub agent_id: AgentId,
    #[prost(message, required, tag = "2")]
    pub config: DrainConfig,
}

impl From<Kind> for Operation {
    fn from(kind: Kind) -> Self {
        Operation { kind: Some(kind) }
    }
}
