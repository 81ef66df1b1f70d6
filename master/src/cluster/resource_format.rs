//! Converts resources from a framework's format to the master's, and from that to an agent's.

use mesos_api::resources::downgrade_all;
use mesos_api::resources::upgrade_all;
use mesos_api::v1::Resource;
use mesos_api::v1::resource::AllocationInfo;

use crate::cluster::records::agent::Agent;
use crate::cluster::validation::task::TaskError;

pub(crate) fn prepare_resources(resources: &mut [Resource], role: &str) -> Result<(), TaskError> {
    upgrade_all(resources).map_err(|error| TaskError::InvalidResources { error: error.into() })?;
    for resource in resources {
        resource.allocation_info.get_or_insert_with(|| AllocationInfo { role: Some(role.to_owned()) });
    }
    Ok(())
}

pub(crate) fn adapt_resources(resources: &mut [Resource], agent: &Agent) {
    if !agent.capabilities.multi_role {
        for resource in resources.iter_mut() {
            resource.allocation_info = None;
        }
    }
    if !agent.capabilities.reservation_refinement
        && let Err(error) = downgrade_all(resources)
    {
        // This would be a bug: such an agent has no refined reservations.
        tracing::error!(agent = %agent.id, %error, "resources cannot be converted to the agent's format");
    }
}
