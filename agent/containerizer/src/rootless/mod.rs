//! Containers of an agent that does not run as root. See user_namespaces(7).
//!
//! The agent stays outside user namespaces. The launcher creates one for each container that needs other namespaces,
//! in which the agent's user appears as the image's user. The sandbox, the executor and its connections therefore
//! belong to the agent's user, whatever the image says.

mod helper;
pub(crate) mod id_map;
pub(crate) mod leases;
pub(crate) mod network;
pub mod owners;
mod relay;
mod slirp;
pub(crate) mod stack;

use std::io;
use std::net::SocketAddr;

use caps::Capability;
use mesos_api::v1::ContainerInfo;
use nix::errno::Errno;
use nix::unistd::{Gid, getegid, geteuid, setgroups};

use self::id_map::SubordinateIds;
pub use self::leases::reclaim;
use self::slirp::Slirp;
use crate::ContainerConfig;
use crate::images::{Account, image_of};
use crate::isolators::privileges::default_capability_numbers;
use crate::launch::{Capabilities, LaunchError, LaunchPlan, Namespace, has_sys_admin, step};

/// Returns whether this agent depends on user namespaces for its containers.
pub fn is_rootless() -> bool {
    !geteuid().is_root() && !has_sys_admin()
}

/// Confines a container to its user namespace, or turns it into an ordinary process if it needs none.
pub(crate) fn adapt_plan(
    plan: &mut LaunchPlan,
    config: &ContainerConfig,
    joins_namespaces: bool,
    isolates_on_request: bool,
) {
    if isolates_on_request && !joins_namespaces && !config.container.as_ref().is_some_and(requests_isolation)
    {
        plan.namespaces.clear();
        plan.mounts.clear();
        plan.seccomp.clear();
        (plan.enter, plan.no_new_privileges) = (None, false);
    } else if joins_namespaces || !plan.namespaces.is_empty() {
        plan.is_rootless = true;
        plan.capabilities = Some(capabilities(plan.account.as_ref()));
    }
}

/// Returns whether a container requests anything that an ordinary process lacks.
fn requests_isolation(container: &ContainerInfo) -> bool {
    image_of(Some(container)).is_some()
        || !container.volumes.is_empty()
        || container.linux_info.is_some()
        || container.network_infos.iter().any(|network| network.name.is_some())
}

/// Returns the capabilities that a container keeps in its user namespace. With all of them, it could undo its mounts.
fn capabilities(account: Option<&Account>) -> Capabilities {
    let mut bounding = default_capability_numbers();
    // In a user namespace, it cannot create devices.
    bounding.push(Capability::CAP_MKNOD.index());
    let is_root = account.is_some_and(|account| account.uid == 0);
    Capabilities { effective: if is_root { bounding.clone() } else { Vec::new() }, bounding }
}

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
