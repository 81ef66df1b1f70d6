//! Effects: the messages, registry writes and timers that an event produces. The actor executes them in
//! order.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use libprocess::Upid;
use mesos_allocator::{Conversion, Quota};
use mesos_api::internal::*;
use mesos_api::resources::Resources;
use mesos_api::v1::allocator::InverseOfferStatus;
use mesos_api::v1::{
    AgentId, AgentInfo, Filters, FrameworkId, FrameworkInfo, OfferId, Unavailability, WeightInfo, agent_info,
};
use mesos_registry::{Operation, RegistryOperation};
use uuid::Uuid;

use crate::cluster::records::framework::{Connection, OfferOptions};
use crate::cluster::records::offer::OfferRecord;
use crate::cluster::records::task::TaskRecord;
use crate::cluster::reregistration::Reregistration;
use crate::cluster::{ClusterChange, OperatorError};

/// Identifies a pending operator request.
pub(crate) type RequestId = u64;

/// A message to a framework. A driver receives it unchanged, and a stream receives the equivalent v1 event.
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
    /// The framework info stays shared until the message is sent, because one call may launch 10,000 tasks.
    RunTask(Box<RunTaskMessage>, Arc<FrameworkInfo>),
    RunTaskGroup(Box<RunTaskGroupMessage>),
    KillTask(KillTaskMessage),
    ShutdownExecutor(ShutdownExecutorMessage),
    ShutdownFramework(ShutdownFrameworkMessage),
    ToExecutor(FrameworkToExecutorMessage),
    /// Shared, because it is broadcast to agents.
    UpdateFramework(Arc<UpdateFrameworkMessage>),
    Acknowledge(StatusUpdateAcknowledgementMessage),
    Drain(DrainSlaveMessage),
    CancelDrain,
    /// The complete list of the agent's dynamic reservations and persistent volumes.
    Checkpoint(CheckpointResourcesMessage),
    /// Sent instead of `Checkpoint` to agents that track operations.
    Apply(Box<ApplyOperationMessage>),
    AcknowledgeOperation(AcknowledgeOperationStatusMessage),
    ReconcileOperations(ReconcileOperationsMessage),
    LeaseRenewed(LeaseRenewedMessage),
    /// Tells an agent that considers itself registered to reregister. Sent as a ping with `connected` unset.
    Disconnected,
    Shutdown(ShutdownMessage),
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
    /// The recovered quotas, and the number of agents expected to reregister.
    RecoverQuotas {
        n_agents: usize,
        quotas: BTreeMap<String, Quota>,
    },
    UpdateWeights(Vec<WeightInfo>),
    UpdatePriorities(std::collections::BTreeMap<String, i32>),
    UpdateQuota {
        role: String,
        quota: Quota,
    },
    /// Offered resources became allocated to tasks or executors.
    Allocated {
        framework_id: FrameworkId,
        agent_id: AgentId,
        resources: Resources,
    },
    /// A framework's operation converted offered resources.
    Convert {
        framework_id: FrameworkId,
        agent_id: AgentId,
        conversion: Conversion,
    },
    /// Additional tasks of a framework use shared volumes.
    Share {
        framework_id: FrameworkId,
        agent_id: AgentId,
        resources: Resources,
    },
    /// A hosted scheduler takes resources that it was not offered. They count as offered from now on.
    Lend {
        framework_id: FrameworkId,
        agent_id: AgentId,
        resources: Resources,
    },
    /// Resources are available again. `allocated` is true if they were in use rather than only offered.
    Recover {
        framework_id: FrameworkId,
        agent_id: AgentId,
        resources: Resources,
        filters: Option<Filters>,
        allocated: bool,
    },
    /// The framework used nothing of an offer. Follows the `Recover` of its resources.
    PassOn {
        framework_id: FrameworkId,
        agent_id: AgentId,
        role: String,
    },
    UpdateUnavailability {
        agent_id: AgentId,
        unavailability: Option<Unavailability>,
    },
    /// An inverse offer was answered with `status`, or withdrawn.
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

impl AllocatorCall {
    /// Returns the call that tells the allocator that the framework used nothing of `offer`.
    pub(crate) fn pass_on(offer: &OfferRecord) -> AllocatorCall {
        AllocatorCall::PassOn {
            framework_id: offer.framework_id.clone(),
            agent_id: offer.agent_id.clone(),
            role: offer.role.clone(),
        }
    }
}

/// A timer event. `subscription` and `connection` hold the counter values from when the timer started. If the
/// counter has advanced, the timer is stale and is ignored.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Timeout {
    /// The failover timeout of a disconnected framework expired.
    FrameworkFailover { id: FrameworkId, subscription: u64 },
    /// Check whether a framework's driver has been unresponsive since `since`.
    UnresponsiveDriver { id: FrameworkId, since: libprocess::Time },
    /// An offer or inverse offer timed out.
    Offer(OfferId),
    /// Send a framework's next batch of offers. `n_unanswered` offers were outstanding when the timer
    /// started.
    MoreOffers { id: FrameworkId, n_unanswered: usize },
    /// Send the next batch of an implicit reconciliation.
    MoreStates(FrameworkId),
    /// The reregistration timeout of a disconnected agent expired.
    AgentReregistration { id: AgentId, connection: u64 },
    /// The grace period of a preempted task is over.
    Grace(FrameworkId, mesos_api::v1::TaskId),
    /// The timeout for agents to reregister after a failover expired.
    Recovery,
    /// The rate limit permits marking another agent unreachable.
    Removal,
    /// An agent did not confirm the operator's operation with this UUID in time.
    Confirmation(Vec<u8>),
}

/// What to do after the registry commits or rejects an operation. `cause` is shown in logs and status
/// updates, and `counter` is the metric for that kind of removal.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Continuation {
    /// Complete a new agent's registration.
    Admitted(Box<PendingRegistration>),
    /// Complete an agent's reregistration.
    Readmitted(Box<PendingReregistration>),
    /// An agent missed its pings or did not reregister.
    MarkedUnreachable { id: AgentId, at: libprocess::Time, cause: &'static str },
    /// The agent unregistered, or another one replaced it.
    Removed { id: AgentId, cause: &'static str, counter: &'static str },
    /// An operator marked an agent gone.
    MarkedGone { id: AgentId, at: libprocess::Time },
    /// An agent was drained, deactivated or reactivated.
    OrderWritten { id: AgentId, kind: Box<RegistryOperation> },
    /// Quotas, weights or maintenance changed.
    PolicyWritten(Box<RegistryOperation>),
    /// Complete the pending framework subscription identified by `ticket`.
    OwnerStored { ticket: u64, owner: mesos_registry::FrameworkOwner },
    /// A framework was removed. Nothing waits for this.
    OwnerRemoved,
    /// Old unreachable and gone agents were pruned from the registry.
    Pruned { unreachable: Vec<AgentId>, gone: Vec<AgentId> },
}

/// An operator's operation on an agent's unallocated resources.
#[derive(Debug, Clone)]
pub(crate) struct OperatorConversion {
    pub agent_id: AgentId,
    pub operation: mesos_api::v1::offer::Operation,
    pub conversion: Conversion,
    /// The operator request to answer.
    pub request_id: Option<RequestId>,
    /// Remaining attempts to apply the conversion in the allocator.
    pub tries: u32,
}

/// A metric name relative to its framework's prefix. It is formatted only when the metric is first created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FrameworkMetric {
    start: &'static str,
    /// An enum value's name, appended in lower case.
    kind: &'static str,
}

impl FrameworkMetric {
    pub(crate) fn of_kind(start: &'static str, kind: &'static str) -> FrameworkMetric {
        FrameworkMetric { start, kind }
    }
}

impl From<&'static str> for FrameworkMetric {
    fn from(start: &'static str) -> FrameworkMetric {
        FrameworkMetric { start, kind: "" }
    }
}

impl std::fmt::Display for FrameworkMetric {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{}", self.start, self.kind.to_ascii_lowercase())
    }
}

/// A side effect for the actor to execute.
#[derive(Debug, Clone)]
pub(crate) enum Effect {
    /// Send an event to a framework. `framework_id` selects the metrics to update, if the framework is
    /// registered.
    SendToFramework { to: Connection, framework_id: Option<FrameworkId>, event: FrameworkEvent },
    /// Record a call in the audit log, with the address of its connection.
    Audit { from: Option<Connection>, entry: Box<mesos_auth::audit::Entry> },
    /// Close a stream after flushing it.
    CloseStream(Uuid),
    /// Start the heartbeats of a stream.
    Heartbeat(Uuid),
    /// Send a message to an agent.
    Send { to: Upid, message: AgentMessage },
    /// Link to a process, to be notified when it exits.
    Link(Upid),
    /// Start pinging an agent.
    Observe { agent_id: AgentId, pid: Upid },
    /// Notify the observer that an agent disconnected, or is connected at `pid`.
    ObserveConnection { agent_id: AgentId, pid: Option<Upid> },
    /// Stop pinging an agent.
    StopObserving(AgentId),
    /// Call the allocator.
    Allocator(AllocatorCall),
    /// Ask the allocator to convert an agent's available resources, then continue with
    /// [`Cluster::converted`].
    ///
    /// [`Cluster::converted`]: crate::cluster::Cluster::converted
    Convert(Box<OperatorConversion>),
    /// Write an operation to the registry, run the continuation, and answer the operator request, if any.
    Registry { operation: Operation, then: Continuation, request_id: Option<RequestId> },
    /// Reply to an operator request.
    Answer(RequestId, Result<(), OperatorError>),
    /// Report a change to subscribers of the operator API.
    Changed(Box<ClusterChange>),
    /// Run the hooks for a task that reached a terminal state.
    TaskEnded(Arc<TaskRecord>),
    /// Start a timer.
    Delay { after: Duration, then: Timeout },
    /// Increment a counter, by its full name.
    Count(Cow<'static, str>),
    /// Add to a counter of a framework.
    AddToCounter(FrameworkId, FrameworkMetric, usize),
    /// Add to a gauge of a framework.
    AddToGauge(FrameworkId, FrameworkMetric, f64),
    /// Update the metrics of a framework's roles.
    UpdateRoleMetrics(FrameworkId),
    /// Remove the metrics of a framework.
    RemoveFrameworkMetrics(FrameworkId),
}

/// A registration waiting for its registry write.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct PendingRegistration {
    pub pid: Upid,
    pub id: AgentId,
    pub message: RegisterSlaveMessage,
}

/// A reregistration waiting for its registry write.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct PendingReregistration {
    pub pid: Upid,
    pub id: AgentId,
    pub reregistration: Reregistration,
}
