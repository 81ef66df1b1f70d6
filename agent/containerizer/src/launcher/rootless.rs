//! The user namespace of a container whose agent is not root. See user_namespaces(7).
//!
//! The agent stays outside user namespaces. The launcher creates one for each container that needs other namespaces,
//! in which the agent's user appears as the image's user. The sandbox, the executor and its connections therefore
//! belong to the agent's user, whatever the image says.

use std::io;
use std::net::SocketAddr;

use nix::errno::Errno;
use nix::unistd::{Gid, getegid, geteuid, setgroups};

use super::slirp::Slirp;
use crate::host::error::{LaunchError, step};
use crate::host::id_map::SubordinateIds;
use crate::host::user_namespace::has_sys_admin;
use crate::host::{id_map, owners};
use crate::plan::{Account, LaunchPlan, Namespace};

/// Moves the launcher into the container's user namespace and network, after it has joined the parent container.
/// Returns the address on which the executor must listen, if the container has a network of its own.
pub(crate) fn enter(plan: &LaunchPlan) -> Result<Option<SocketAddr>, LaunchError> {
    let is_nested = has_sys_admin();
    // Only the user namespace that owns a PID namespace can mount its `/proc`.
    let has_own_user = plan.root.is_some() && plan.namespaces.contains(&Namespace::Pid);
    if plan.namespaces.is_empty() || is_nested && !has_own_user {
        return Ok(None);
    }
    let slirp = plan.slirp.as_ref().map(Slirp::prepare).transpose()?;
    let (uid, gid) =
        plan.account.as_ref().map_or((geteuid().as_raw(), getegid().as_raw()), |it| (it.uid, it.gid));
    // Many images need only one user. If the container fails, `docker/runtime` says what is missing.
    let others = (has_own_user && !is_nested).then(SubordinateIds::find).and_then(Result::ok);
    id_map::enter(uid, gid, others).map_err(step("create a user namespace"))?;
    for path in &plan.leased {
        owners::restore(path).map_err(step(format!("restore the file owners in `{}`", path.display())))?;
    }
    slirp.map(Slirp::enter_network).transpose()
}

/// Sets the supplementary groups of an image's user, if the user namespace has IDs for them.
pub(crate) fn set_groups(account: &Account) -> io::Result<()> {
    let groups: Vec<_> = account.groups.iter().copied().map(Gid::from_raw).collect();
    match setgroups(&groups) {
        // The files of an unmapped group belong to the container's user anyway.
        Ok(()) | Err(Errno::EPERM | Errno::EINVAL) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
