//! Effects: the messages, writes and timers that an event causes. The actor carries them out in order.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use allocator::{Conversion, Quota};
use api::internal::*;
use api::resources::Resources;
use api::v1::allocator::InverseOfferStatus;
use api::v1::{
    AgentId, AgentInfo, Filters, FrameworkId, FrameworkInfo, OfferId, Unavailability, WeightInfo, agent_info,
    scheduler,
};
use detector::ComeBack;
use libprocess::Upid;
use uuid::Uuid;

use crate::cluster::tasks::TaskRecord;
use crate::cluster::{Change, OperatorError};
use crate::registry::{Kind, Operation};

/// Identifies an operator's request that waits for its answer.
pub(crate) type RequestId = u64;

/// The connection of a framework.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Connection {
    /// Messages to its driver.
    Driver(Upid),
    /// Events on the response to its SUBSCRIBE.
    Stream(Uuid),
}

/// A message to a framework. A driver gets it as it is, a stream gets the matching event of the v1 API.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum FrameworkEvent {
    Registered(FrameworkRegisteredMessage),
    Reregistered(FrameworkReregisteredMessage),
    Offers(ResourceOffersMessage),
    Rescind(RescindResourceOfferMessage),
    InverseOffers(InverseOffersMessage),
    RescindInverse(RescindInverseOfferMessage),
    Status(Box<StatusUpdateMessage>),
    LostAgent(LostSlaveMessage),
    ExitedExecutor(ExitedExecutorMessage),
    FromExecutor(ExecutorToFrameworkMessage),
    OperationStatus(Box<UpdateOperationStatusMessage>),
    Error(FrameworkErrorMessage),
}

/// A message to an agent.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum AgentMessage {
    Registered(SlaveRegisteredMessage),
    Reregistered(SlaveReregisteredMessage),
    /// The framework's info is shared until the message is sent: one call may launch ten thousand tasks.
    RunTask(Box<RunTaskMessage>, Arc<FrameworkInfo>),
    RunTaskGroup(Box<RunTaskGroupMessage>),
    KillTask(KillTaskMessage),
    ShutdownExecutor(ShutdownExecutorMessage),
    ShutdownFramework(ShutdownFrameworkMessage),
    ToExecutor(FrameworkToExecutorMessage),
    /// Shared, because it goes to all agents.
    UpdateFramework(Arc<UpdateFrameworkMessage>),
    Acknowledge(StatusUpdateAcknowledgementMessage),
    Drain(DrainSlaveMessage),
    /// All reservations and volumes of the agent that operations made.
    Checkpoint(CheckpointResourcesMessage),
    /// To agents that track operations, instead of the list.
    Apply(Box<ApplyOperationMessage>),
    AcknowledgeOperation(AcknowledgeOperationStatusMessage),
    ReconcileOperations(ReconcileOperationsMessage),
    /// Register again, with all that you have.
    ComeBack(ComeBack),
    Shutdown(ShutdownMessage),
}

/// What decides a framework's offers, beside its [`FrameworkInfo`].
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct OfferOptions {
    /// Roles that get no offers for now.
    pub suppressed_roles: Vec<String>,
    /// Which agents each role accepts.
    pub constraints: Option<scheduler::OfferConstraints>,
}

/// A message to the allocator.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum AllocatorCall {
    AddFramework {
        id: FrameworkId,
        info: Box<FrameworkInfo>,
        used: Vec<(AgentId, Resources)>,
        active: bool,
        options: OfferOptions,
    },
    RemoveFramework(FrameworkId),
    ActivateFramework(FrameworkId),
    DeactivateFramework(FrameworkId),
    UpdateFramework {
        id: FrameworkId,
        info: Box<FrameworkInfo>,
        options: OfferOptions,
    },
    AddAgent {
        id: AgentId,
        info: Arc<AgentInfo>,
        capabilities: Vec<agent_info::Capability>,
        total: Resources,
        used: Vec<(FrameworkId, Resources)>,
    },
    RemoveAgent(AgentId),
    UpdateAgent {
        id: AgentId,
        info: Arc<AgentInfo>,
        total: Resources,
        capabilities: Vec<agent_info::Capability>,
    },
    ActivateAgent(AgentId),
    DeactivateAgent(AgentId),
    /// The registry's quotas, and how many agents may reregister.
    RecoverQuotas {
        n_agents: usize,
        quotas: BTreeMap<String, Quota>,
    },
    UpdateWeights(Vec<WeightInfo>),
    UpdateQuota {
        role: String,
        quota: Quota,
    },
    /// Offered resources are used from now on.
    Allocated {
        framework_id: FrameworkId,
        agent_id: AgentId,
        resources: Resources,
    },
    /// An operation of a framework changed what it was offered.
    Convert {
        framework_id: FrameworkId,
        agent_id: AgentId,
        conversion: Conversion,
    },
    /// One more task of a framework uses shared volumes.
    Share {
        framework_id: FrameworkId,
        agent_id: AgentId,
        resources: Resources,
    },
    /// Resources are free again. They were used if `allocated`, otherwise only offered.
    Recover {
        framework_id: FrameworkId,
        agent_id: AgentId,
        resources: Resources,
        filters: Option<Filters>,
        allocated: bool,
    },
    UpdateUnavailability {
        agent_id: AgentId,
        unavailability: Option<Unavailability>,
    },
    /// An inverse offer ended: it was answered with `status`, or withdrawn.
    UpdateInverseOffer {
        framework_id: FrameworkId,
        agent_id: AgentId,
        status: Option<InverseOfferStatus>,
        filters: Option<Filters>,
    },
    Suppress {
        id: FrameworkId,
        roles: Vec<String>,
    },
    Revive {
        id: FrameworkId,
        roles: Vec<String>,
    },
}

/// A timer. `subscription` and `connection` are counts from when it started: if they have grown since, it has no
/// effect.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Timeout {
    /// A disconnected framework has not subscribed again.
    FrameworkFailover { id: FrameworkId, subscription: u64 },
    /// The driver of a framework may have been silent since then.
    UnresponsiveDriver { id: FrameworkId, since: libprocess::Time },
    /// An offer or inverse offer was not answered.
    Offer(OfferId),
    /// A framework has offers that were not sent yet. It had not answered so many others.
    MoreOffers { id: FrameworkId, n_unanswered: usize },
    /// A framework has asked for the states of all its tasks, and has not got all yet.
    MoreStates(FrameworkId),
    /// A disconnected agent has not reregistered.
    AgentReregistration { id: AgentId, connection: u64 },
    /// The agents of the registry had time to reregister after a failover.
    Recovery,
    /// One more agent may be marked unreachable.
    Removal,
    /// An agent has not confirmed an operator's operation with this uuid.
    Confirmation(Vec<u8>),
}

/// What follows when the registry has written or refused an operation. `cause` is for the log and the frameworks,
/// `counter` is the metric for this kind of removal.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Continuation {
    /// A new agent registers.
    Admitted(Box<crate::cluster::agents::PendingRegistration>),
    /// An agent reregisters.
    Readmitted(Box<crate::cluster::agents::PendingReregistration>),
    /// An agent does not answer, or did not reregister.
    MarkedUnreachable { id: AgentId, at: libprocess::Time, cause: &'static str },
    /// The agent unregistered, or another one replaced it.
    Removed { id: AgentId, cause: &'static str, counter: &'static str },
    /// An operator declared an agent gone.
    MarkedGone { id: AgentId, at: libprocess::Time },
    /// An agent was drained, deactivated or reactivated.
    OrderWritten { id: AgentId, kind: Box<Kind> },
    /// Quotas, weights or maintenance changed.
    PolicyWritten(Box<Kind>),
    /// A framework subscribes. `ticket` identifies the waiting subscription.
    OwnerStored { ticket: u64, owner: crate::registry::FrameworkOwner },
    /// A framework was removed. Nothing waits for this.
    OwnerRemoved,
    /// The registry forgot old agents.
    Pruned { unreachable: Vec<AgentId>, gone: Vec<AgentId> },
}

/// An operation of an operator on what nobody uses.
#[derive(Debug, Clone)]
pub(crate) struct FreeConversion {
    pub agent_id: AgentId,
    pub operation: api::v1::offer::Operation,
    pub conversion: Conversion,
    /// Who waits for the outcome.
    pub asked: Option<RequestId>,
    /// How often the allocator may be asked.
    pub tries: u32,
}

/// The name of a metric below its framework's prefix. It is put together only when the metric is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Metric {
    start: &'static str,
    /// The name of an enum's value, which is written in lower case.
    kind: &'static str,
}

impl Metric {
    pub(crate) fn of_kind(start: &'static str, kind: &'static str) -> Metric {
        Metric { start, kind }
    }
}

impl From<&'static str> for Metric {
    fn from(start: &'static str) -> Metric {
        Metric { start, kind: "" }
    }
}

impl std::fmt::Display for Metric {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{}", self.start, self.kind.to_ascii_lowercase())
    }
}

/// One thing for the actor to do.
#[derive(Debug, Clone)]
pub(crate) enum Effect {
    /// Send an event to a framework. `framework_id` tells whose metrics count it, if the framework is registered.
    Tell { to: Connection, framework_id: Option<FrameworkId>, event: FrameworkEvent },
    /// Close a stream once everything written to it is sent.
    Hangup(Uuid),
    /// Start the heartbeats of a stream.
    Heartbeat(Uuid),
    /// Send a message to an agent.
    Send { to: Upid, message: AgentMessage },
    /// Report when the process exits.
    Link(Upid),
    /// Start to ping an agent.
    Observe { agent_id: AgentId, pid: Upid },
    /// Tell an agent's pings that it disconnected, or that it is connected at `pid`.
    ObserveConnection { agent_id: AgentId, pid: Option<Upid> },
    /// Stop pinging an agent.
    StopObserving(AgentId),
    /// Tell the allocator.
    Allocator(AllocatorCall),
    /// Have the allocator change what is free on an agent, and continue with [`Cluster::converted`].
    ///
    /// [`Cluster::converted`]: crate::cluster::Cluster::converted
    Convert(Box<FreeConversion>),
    /// Write an operation to the registry, then continue, and answer the operator who asked for it.
    Registry { operation: Operation, then: Continuation, asked: Option<RequestId> },
    /// Answer an operator.
    Answer(RequestId, Result<(), OperatorError>),
    /// Report a change to subscribers of the operator API.
    Changed(Box<Change>),
    /// Tell the hooks that a task has ended.
    Ended(Arc<TaskRecord>),
    /// Start a timer.
    Delay { after: Duration, then: Timeout },
    /// Increment a counter, by its full name.
    Count(Cow<'static, str>),
    /// Add to a counter of a framework.
    CountOf(FrameworkId, Metric, usize),
    /// Add to a gauge of a framework.
    AddTo(FrameworkId, Metric, f64),
    /// Update the metrics of a framework's roles.
    ShowRoles(FrameworkId),
    /// Remove the metrics of a framework.
    StopCounting(FrameworkId),
}
