//! Framework and agent capabilities, parsed into booleans.

use mesos_api::v1::{agent_info, framework_info};

/// The capabilities of a framework that the master uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct FrameworkCapabilities {
    /// The framework subscribes with `roles`, and its offers carry `allocation_info`.
    pub multi_role: bool,
    /// The framework receives states such as TASK_UNREACHABLE and TASK_GONE instead of TASK_LOST.
    pub partition_aware: bool,
    /// The framework understands stacked (refined) reservations.
    pub reservation_refinement: bool,
}

impl FrameworkCapabilities {
    /// Unknown capabilities are ignored.
    pub(crate) fn of(capabilities: &[framework_info::Capability]) -> Self {
        use framework_info::capability::Type;
        let has = |wanted| capabilities.iter().any(|it| it.r#type() == wanted);
        FrameworkCapabilities {
            multi_role: has(Type::MultiRole),
            partition_aware: has(Type::PartitionAware),
            reservation_refinement: has(Type::ReservationRefinement),
        }
    }
}

/// The capabilities of an agent that the master uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct AgentCapabilities {
    /// The agent understands `allocation_info` in resources.
    pub multi_role: bool,
    /// The agent understands stacked (refined) reservations.
    pub reservation_refinement: bool,
    /// The agent receives individual operations and reports their status.
    pub tracks_operations: bool,
    /// Tasks may have resource limits above their requests.
    pub task_resource_limits: bool,
    /// The agent can be drained.
    pub draining: bool,
    /// The agent understands hierarchical roles such as `eng/backend`.
    pub hierarchical_role: bool,
    /// The agent can grow and shrink persistent volumes.
    pub resize_volume: bool,
}

impl AgentCapabilities {
    /// Unknown capabilities are ignored.
    pub(crate) fn of(capabilities: &[agent_info::Capability]) -> Self {
        use agent_info::capability::Type;
        let has = |wanted| capabilities.iter().any(|it| it.r#type() == wanted);
        AgentCapabilities {
            multi_role: has(Type::MultiRole),
            reservation_refinement: has(Type::ReservationRefinement),
            tracks_operations: has(Type::ResourceProvider) && has(Type::AgentOperationFeedback),
            task_resource_limits: has(Type::TaskResourceLimits),
            draining: has(Type::AgentDraining),
            hierarchical_role: has(Type::HierarchicalRole),
            resize_volume: has(Type::ResizeVolume),
        }
    }
}
