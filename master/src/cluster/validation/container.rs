//! Validates the `ContainerInfo` of tasks and executors.

use mesos_api::v1::{ContainerInfo, container_info};

/// Why a `ContainerInfo` is invalid.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum ContainerError {
    #[error("Invalid volume: Only one of them should be set: 'host_path', 'image' and 'source'")]
    VolumeSource,
    #[error("DockerInfo 'docker' is not set for DOCKER typed ContainerInfo")]
    MissingDockerInfo,
    #[error("Parameter in DockerInfo must not be 'name': the agent names the container")]
    DockerNameParameter,
}

pub(crate) fn container(container: &ContainerInfo) -> Result<(), ContainerError> {
    for volume in &container.volumes {
        let set = [volume.host_path.is_some(), volume.image.is_some(), volume.source.is_some()];
        if set.into_iter().filter(|set| *set).count() != 1 {
            return Err(ContainerError::VolumeSource);
        }
    }
    if container.r#type() == container_info::Type::Docker {
        let Some(docker) = &container.docker else {
            return Err(ContainerError::MissingDockerInfo);
        };
        if docker.parameters.iter().any(|parameter| parameter.key == "name") {
            return Err(ContainerError::DockerNameParameter);
        }
    }
    Ok(())
}
