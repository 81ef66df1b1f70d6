//! The Docker containerizer, which runs containers through the Docker Engine API.
//!
//! Each Docker container has a *shim* process on the host: the command executor for a task, or `mesos
//! containerizer docker` for a custom executor. The shim pulls the image, starts the container, copies
//! its output to the sandbox and exits when the container does. The agent treats the shim as an
//! ordinary container, so fetching, logging and recovery work unchanged. The [`Docker`] isolator makes the
//! agent's own calls to the engine.

mod container;
mod description;
mod engine;
mod files;
mod isolator;
mod parameters;
mod pulls;
mod session;
mod shim;
mod socket;

use mesos_api::v1::{ContainerInfo, container_info};

pub use self::container::{Exit, RunError};
pub use self::description::{AgentConfig, ContainerRequest, CreateRequest, DescribeError, MountError, check};
pub use self::engine::EngineError;
pub use self::isolator::{Docker, Settings};
pub use self::parameters::ParameterError;
pub use self::session::{AttachError, attach};
pub use self::shim::{ARGUMENTS, Shim, ShimConfig, main};

/// Returns whether the container is of type `DOCKER`.
pub fn is_for_docker(container: Option<&ContainerInfo>) -> bool {
    container.is_some_and(|container| container.r#type() == container_info::Type::Docker)
}
