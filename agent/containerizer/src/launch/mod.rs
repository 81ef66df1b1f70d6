//! Launches containers. `start.rs` runs in the agent and sends a launch plan to `launcher.rs`, which runs in
//! the child.

mod early;
mod error;
mod features;
mod fetch;
pub(crate) mod file_tree;
mod inheritance;
mod init;
pub mod launcher;
mod mirror;
mod mounts;
mod namespaces;
mod own_program;
pub(crate) mod plan;
mod privileges;
pub(crate) mod probe;
mod record;
mod resolve;
mod sandbox;
mod seccomp;
mod secret;
mod seed;
mod start;
mod storage;
mod users;
mod volume_owner;
mod volumes;

pub(super) use self::early::open_stderr;
pub(super) use self::error::{Failure, LaunchError, step};
pub use self::features::unsupported_features;
pub(super) use self::fetch::{Confinement, fetch, fetch_to_cache};
pub(super) use self::mounts::{create_in_sandbox, open_path, path_of};
pub(super) use self::namespaces::{inner_process, raise_loopback};
pub use self::own_program::read_only;
pub use self::plan::{
    Access, Capabilities, FileId, IsolationFeature, LaunchPlan, Mount, Namespace, Overlay, Preparation,
    ProcessLimit, Program, Run,
};
pub use self::record::LaunchRecord;
pub(super) use self::resolve::resolve;
pub(super) use self::sandbox::{SandboxError, make_sandbox, owner_of};
pub(super) use self::seccomp::Profile;
pub(super) use self::secret::Secret;
pub(super) use self::start::{Launcher, start};
pub(super) use self::storage::{StorageError, verify_storage};
pub(super) use self::users::{SingleIdMap, has_sys_admin, has_user_namespaces};
pub(super) use self::volume_owner::admit_writer;
pub use self::volumes::volume_at;
pub(super) use self::volumes::{AttachMethod, attach_volumes, detach_volumes};
