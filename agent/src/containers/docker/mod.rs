//! The Docker containerizer: containers that a Docker engine runs, by its API.
//!
//! Beside each of them runs a process of the agent's machine, the *supervisor*: the command executor for a task, and
//! `mesos containerizer docker` for a framework's own executor. It pulls the image, starts the container, copies its output
//! to the sandbox, and ends as the container does. For the agent it is a container like others, so the fetcher, the output
//! files and the recovery are the same. The isolator [`Docker`] does what the engine is needed for.

mod container;
mod description;
mod engine;
mod isolator;
mod parameters;
mod pulls;
mod socket;
mod supervisor;

use api::v1::{ContainerInfo, container_info};

pub(crate) use self::container::{Exit, RunError};
pub(crate) use self::description::{Description, Place, Wanted};
pub(crate) use self::engine::EngineError;
pub(crate) use self::isolator::{Docker, Settings};
pub(crate) use self::supervisor::{Orders, Supervisor, main};

/// Whether a Docker engine has to run the container.
pub(crate) fn is_for_docker(container: Option<&ContainerInfo>) -> bool {
    container.is_some_and(|container| container.r#type() == container_info::Type::Docker)
}
