//! The events that change the allocator's state, one file per subject.

mod agents;
mod frameworks;
mod maintenance;
mod operations;
mod quota;
mod resources;

use mesos_api::resources::Resources;
use mesos_api::v1::{AgentId, FrameworkId};

use crate::AllocatorError;

pub(crate) type Result<T> = std::result::Result<T, AllocatorError>;

pub(crate) fn check_role(role: &str) -> Result<()> {
    if !mesos_api::roles::is_short(role) || role.split('/').any(|name| name.is_empty() || name == ".") {
        return Err(AllocatorError::InvalidRole { role: role.chars().take(80).collect() });
    }
    Ok(())
}

/// Checks that each entry is allocated to a valid role.
pub(crate) fn check_allocated(
    framework_id: &FrameworkId,
    agent_id: &AgentId,
    resources: &Resources,
) -> Result<()> {
    resources.iter().try_for_each(|entry| match entry.allocated_to() {
        Some(role) => check_role(role),
        None => Err(AllocatorError::NotAllocated {
            framework_id: framework_id.to_string(),
            agent_id: agent_id.to_string(),
            resources: resources.clone(),
        }),
    })
}
