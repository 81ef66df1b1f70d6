//! Launches containers: `start.rs` is the agent's side, `launcher.rs` the child's, and the plan goes from one to the other.

mod early;
mod error;
pub(crate) mod fork_server;
mod init;
pub(crate) mod launcher;
mod mounts;
mod namespaces;
mod own_program;
pub(crate) mod plan;
mod rights;
mod sandbox;
mod seccomp;
mod secret;
mod start;
mod users;
mod volumes;
mod wishes;

pub(super) use self::early::errors_of;
pub(crate) use self::fork_server::ForkServer;
pub(super) use self::mounts::open_path;
pub(crate) use self::own_program::read_only;
pub use self::plan::Preparation;
pub(crate) use self::plan::{
    Access, Capabilities, FileId, LaunchPlan, Mount, Namespace, Overlay, ProcessLimit, Program, Run, Wish,
};
pub(super) use self::sandbox::{SandboxError, make_sandbox, owner_of};
pub(super) use self::seccomp::Profile;
pub(super) use self::secret::Secret;
pub(super) use self::start::{Launcher, fetch, fetch_to_cache, start};
pub(super) use self::users::{is_administrator, may_separate};
pub(crate) use self::volumes::volume_at;
pub(super) use self::volumes::{Way, hide_volumes, show_volumes};

use std::path::Path;

use crate::checkpoint::Layout;

/// The wait status of a container's program, if its first process has noted it.
pub(super) fn noted_status(forked_pid: &Path) -> Option<i32> {
    std::fs::read_to_string(Layout::status(forked_pid)).ok()?.parse().ok()
}
