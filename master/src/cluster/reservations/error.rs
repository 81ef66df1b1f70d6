//! Errors of reservation and persistent volume operations.

use libprocess::quoted;
use mesos_api::ids::IdError;
use mesos_api::resources::{Entry, ResourceError, Resources};
use mesos_api::v1::offer::operation;
use mesos_api::v1::{AgentId, OperationId};

use crate::cluster::authorization::AuthorizationError;
use crate::cluster::validation::task::TaskError;

/// Why an operation is rejected. A rejected operation changes nothing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OperationError {
    #[error("The operation is of type {} but has no '{}'", kind.as_str_name(), kind.as_str_name().to_ascii_lowercase())]
    MissingBody { kind: operation::Type },
    #[error("Only frameworks that use the HTTP API can give operations an 'id'")]
    FeedbackNeedsHttp,
    #[error("The agent does not report on operations, so this one may not have an 'id'")]
    FeedbackNotSupported,
    #[error("The operation '{}' is still in progress", quoted(id))]
    DuplicateId { id: OperationId },
    #[error("The operation needs {consumed}, and {remaining} is left of the offers")]
    InsufficientResources { consumed: Box<Resources>, remaining: Box<Resources> },
    #[error("{wrong} cannot be unreserved: it is a volume, or is not dynamically reserved")]
    NotUnreservable { wrong: Box<Entry> },
    #[error("{volume} already exists on agent {agent_id}")]
    VolumeExists { volume: Box<Entry>, agent_id: AgentId },
    #[error("{volume} cannot be destroyed while a task uses it")]
    VolumeInUse { volume: Box<Entry> },
    #[error("{addition} cannot be added to {volume}: its disk or reservation differs")]
    IncompatibleAddition { addition: Box<Entry>, volume: Box<Entry> },
    #[error(
        "{volume} cannot shrink by {less}: the amount must be between 0 and its size, and MOUNT disks cannot shrink"
    )]
    InvalidShrink { volume: Box<Entry>, less: f64 },
    #[error("This master does not support {kind} operations")]
    Unsupported { kind: &'static str },
    #[error(
        "{entry} cannot be reserved: its last reservation must be DYNAMIC, and it must not be a volume or revocable"
    )]
    NotReservable { entry: Box<Entry> },
    #[error("{entry} cannot be reserved: the agent does not have the capability RESERVATION_REFINEMENT")]
    RefinementNotSupported { entry: Box<Entry> },
    #[error("{entry} cannot be reserved: the agent does not have the capability HIERARCHICAL_ROLE")]
    HierarchicalRoleNotSupported { entry: Box<Entry> },
    #[error("{entry} cannot be reserved: it was offered to role '{role}'")]
    ReservedForOtherRole { entry: Box<Entry>, role: String },
    #[error("A RESERVE operation of a framework has no 'source'")]
    SourceNotAllowed,
    #[error("{original} cannot be converted to {converted}: they differ in more than their reservations")]
    SourceMismatch { original: Box<Resources>, converted: Box<Resources> },
    #[error("The operation names no resources")]
    NoResources,
    #[error("{entry} belongs to a resource provider, and this master supports none")]
    ResourceProvider { entry: Box<Entry> },
    #[error("{entry} has an 'allocation_info', which only frameworks may set")]
    AllocationInfoSet { entry: Box<Entry> },
    #[error("{entry} was offered to role '{role}'")]
    OfferedToOtherRole { entry: Box<Entry>, role: String },
    #[error("{entry} has to name the framework's principal, '{own}'")]
    WrongPrincipal { entry: Box<Entry>, own: String },
    #[error("{volume} cannot be created: {error}")]
    InvalidVolume {
        volume: Box<Entry>,
        #[source]
        error: VolumeError,
    },
    #[error("There is no volume {volume} on agent {agent_id}")]
    UnknownVolume { volume: Box<Entry>, agent_id: AgentId },
    #[error("{volume} cannot change its size: it is shared")]
    ResizeShared { volume: Box<Entry> },
    #[error("{volume} cannot change its size: the agent does not have the capability RESIZE_VOLUME")]
    ResizeNotSupported { volume: Box<Entry> },
    #[error(transparent)]
    Conversion(mesos_api::resources::ConversionError),
    /// The resources of a framework's operation cannot be converted to the current format.
    #[error(transparent)]
    ResourceUpgrade(#[from] TaskError),
    #[error(transparent)]
    InvalidResource(#[from] ResourceError),
    #[error(transparent)]
    NotRegistered(#[from] NotRegistered),
    #[error(transparent)]
    Unauthorized(#[from] AuthorizationError),
}

/// Why a persistent volume cannot be created.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeError {
    #[error("it has no 'persistence'")]
    MissingPersistence,
    #[error("its disk is not reserved, or revocable")]
    NotReserved,
    #[error("its 'volume' has a 'container_path', the mode RW, and no 'host_path'")]
    InvalidMount,
    #[error("the framework does not have the capability SHARED_RESOURCES")]
    SharingNotSupported,
    #[error(transparent)]
    InvalidId(#[from] IdError),
}

/// The framework or the agent of an operation is not registered.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotRegistered {
    #[error("The framework is not registered")]
    Framework,
    #[error("The agent is not registered")]
    Agent,
}
