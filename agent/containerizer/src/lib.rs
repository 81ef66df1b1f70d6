//! The containerizer: launches, isolates and destroys containers. Each container has a sandbox and a set of
//! processes that are destroyed together.
//!
//! This crate does not depend on frameworks. Of a task, it knows the command and the checks.
//!
//! Each module imports only those above it in this list, which `tests/layers.rs` checks:
//!
//! 1. [`plan`]: the types of a request, of a launch plan and of an isolator.
//! 2. [`host`]: the machine's resources, users, namespaces and files.
//! 3. [`images`]: pulls images, and fetches the URIs of a command.
//! 4. [`network`]: the networks of containers, and the addresses of services.
//! 5. [`flags`]: the agent's flags for containers.
//! 6. [`sandbox`]: sandboxes, the storage of volumes, and garbage collection.
//! 7. [`launcher`]: the code that runs in the forked child.
//! 8. [`isolators`]: what limits or measures a container.
//! 9. [`docker`]: the client of a Docker engine.
//! 10. [`checks`]: the checks and health checks of a task.
//! 11. [`runtime`]: the actors, and the agent's side of a launch.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test waits with a deadline"))]
#![cfg_attr(not(test), deny(clippy::print_stderr, reason = "panics on a full disk; use `try_eprintln!`"))]

pub mod checks;
pub mod docker;
pub mod flags;
pub mod host;
pub mod images;
pub mod isolators;
pub mod launcher;
pub mod network;
pub mod plan;
pub mod runtime;
pub mod sandbox;

pub use mesos_process_tree::Stat;
pub use mesos_supervisor::{Captured, Cause};

pub use self::isolators::Usage;
pub use self::plan::{ContainerConfig, ResourceLimits, Stdio, TaskConfig};
pub use self::runtime::{
    Containerizer, ContainerizerSettings, Footprint, MesosContainerizer, ProgramEnd, Report, ReportKind,
    Termination,
};
