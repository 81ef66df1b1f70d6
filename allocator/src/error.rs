//! Errors for calls that are inconsistent with the allocator's state.

use mesos_api::resources::{Resources, Scalar};

/// The reason a call was rejected. A rejected call leaves the state unchanged.
#[allow(missing_docs)] // The error messages document the variants.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum AllocatorError {
    #[error("framework {0} is not known to the allocator; add it first")]
    UnknownFramework(String),
    #[error("framework {0} was already added; update it instead")]
    KnownFramework(String),
    #[error("agent {0} is not known to the allocator; add it first")]
    UnknownAgent(String),
    #[error("`{0}` cannot be a framework id: it must not be empty or `.`, nor contain `/`")]
    InvalidFrameworkId(String),
    #[error("framework {framework_id} is neither subscribed to role `{role}` nor holds anything in it")]
    NotInRole { framework_id: String, role: String },
    #[error("agent {0} was already added; update it instead")]
    KnownAgent(String),
    #[error(
        "`{role}` is not a role: components between `/` must not be empty or `.`, and it must not be too long"
    )]
    InvalidRole { role: String },
    #[error("`{resources}` of framework {framework_id} on agent {agent_id} must be allocated to a role")]
    NotAllocated { framework_id: String, agent_id: String, resources: Resources },
    #[error("framework {framework_id} does not hold `{resources}` in role `{role}` on agent {agent_id}")]
    NotHeld { framework_id: String, agent_id: String, role: String, resources: Resources },
    #[error("weight {weight} of role `{role}` must be a positive finite number")]
    InvalidWeight { role: String, weight: f64 },
    #[error("operations on agent {0} must use resources allocated to one role")]
    SeveralRoles(String),
    #[error("agent {agent_id} has only `{available}` available, not `{resources}`")]
    NotAvailable { agent_id: String, resources: Resources, available: Resources },
    #[error("agent {agent_id} already has `{resources}`; give each shared volume its own id")]
    AlreadyShared { agent_id: String, resources: Resources },
    #[error(
        "`{0}` has a parent role; set the quota of the top-level role, which applies to all its descendants"
    )]
    NestedQuota(String),
    #[error("role `{role}` would consume more than its quota limits, which leave {name}:{left}")]
    OverLimit { role: String, name: String, left: f64 },
    #[error("role `{role}` cannot be guaranteed {name}:{guarantee}, as its limit is {limit}")]
    GuaranteeAboveLimit { role: String, name: String, guarantee: Scalar, limit: Scalar },
}
