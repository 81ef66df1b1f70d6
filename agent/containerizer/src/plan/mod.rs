//! The types that describe a container: what is requested, what each isolator adds, and what the launcher executes.
//!
//! All other modules depend on this one, and it depends on none of them.

pub(crate) mod config;
mod fetch;
mod image;
mod isolator;
mod launch;
mod network;
mod record;
mod seccomp;
mod security;

pub use self::config::{ContainerConfig, ResourceLimits, Stdio, TaskConfig};
pub use self::fetch::FetchRequest;
pub(crate) use self::fetch::Item;
pub use self::image::{Account, ExecutionParameters, Image, ImageSemantics};
pub(crate) use self::image::{architecture, image_of};
pub use self::isolator::{Isolator, IsolatorError, Isolators, Limitation};
pub use self::launch::{
    Access, Capabilities, FileId, IsolationFeature, LaunchPlan, Mount, Namespace, Overlay, Preparation,
    ProcessLimit, Program, Run,
};
pub(crate) use self::launch::{Cgroup, HostLibraries, HostUser, Secret, SecretAccess, in_mount_order};
pub(crate) use self::network::{SlirpPlan, StackPlan};
pub use self::record::LaunchRecord;
pub(crate) use self::seccomp::{Filters, Profile};
pub(crate) use self::security::SecurityError;
