//! The inconsistencies that the checks of the allocator and of its parts report.

use mesos_api::v1::AgentId;

/// An inconsistency that [`Allocator::check_invariants`](crate::Allocator::check_invariants) found. Each one is a bug in the allocator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum InvariantViolation {
    #[error("agent {agent}: available is not total without held")]
    AvailableMismatch { agent: AgentId },
    #[error("agent {agent}: available and held are not total")]
    TotalMismatch { agent: AgentId },
    #[error("agent {agent}: ClientKey({client}) is not known to hold it")]
    UnknownHolder { agent: AgentId, client: usize },
    #[error("the pool's {name} is not the sum over agents")]
    PoolMismatch { name: String },
    #[error("a resource name in use was removed")]
    ResourceNameDropped,
    #[error("agent {agent} is not listed as open")]
    AgentNotOpen { agent: AgentId },
    #[error("agent {id} is settled, but has `{offer}` for client {client}")]
    MissedOffer { id: String, offer: String, client: usize },
    #[error("reservations are not the sum over agents")]
    ReservationsMismatch,
    #[error("free resources are not the sum over agents")]
    FreeMismatch,
    #[error("the cached at-limit state of role {role} is stale")]
    StaleLimitFlag { role: String },
    #[error("role {role} has a stale quota consumption")]
    ConsumedMismatch { role: String },
    #[error("role {role} is not charged to its top-level role's quota")]
    WrongQuota { role: String },
    #[error("role {role}: quota consumption differs from the sum over agents")]
    QuotaUsageMismatch { role: String },
    #[error("role {role} differs from the sum over its frameworks")]
    RoleAllocationMismatch { role: String },
    #[error("role {role} is not found by its name")]
    RoleNotIndexed { role: String },
    #[error("role {role} is active without active frameworks, or the other way round")]
    RoleActivityMismatch { role: String },
    #[error("the tables of roles disagree")]
    RoleTablesMismatch,
    #[error("{name} should be parked: {parked}")]
    ClientParkedMismatch { name: String, parked: bool },
    #[error("{name} should be active: {wanted}")]
    ClientActivityMismatch { name: String, wanted: bool },
    #[error("{name} is not found by its role")]
    ClientNotIndexed { name: String },
    #[error("{name} is neither subscribed nor holds anything")]
    UnusedClient { name: String },
    #[error("{name} holds nothing on AgentKey({agent})")]
    StaleAgentIndex { name: String, agent: usize },
    #[error("{name} differs from the sum over its agents")]
    ClientAllocationMismatch { name: String },
    #[error("the tables of clients disagree")]
    ClientTablesMismatch,
    #[error("the explanation of AgentKey({agent}) for ClientKey({client}) does not agree with the offer")]
    ExplanationMismatch { agent: usize, client: usize },
    #[error("`unsatisfied` is wrong for role {role}")]
    UnsatisfiedMismatch { role: String },
    #[error("`required` is not the sum over roles")]
    RequiredMismatch,
    #[error("`{path}` and its child `{name}` disagree")]
    SorterParentMismatch { path: String, name: String },
    #[error("`{path}` does not list each of its children in its place once")]
    SorterChildrenMismatch { path: String },
    #[error("`{path}` differs from the sum over its children")]
    SorterAllocationMismatch { path: String },
    #[error("the children of `{path}` have an order, although the sorter is random")]
    SorterUnexpectedOrder { path: String },
    #[error("the children of `{path}` are out of order")]
    SorterOutOfOrder { path: String },
    #[error("the cached probabilities are stale")]
    SorterWeightsMismatch,
    #[error("{n_refusals} filters, but {n_ends} expiries and a count of {count}")]
    FilterCountMismatch { n_refusals: usize, n_ends: usize, count: usize },
    #[error("the offer filter indices disagree")]
    FilterIndexMismatch,
    #[error("the indices of inverse filters disagree")]
    InverseFilterIndexMismatch,
}
