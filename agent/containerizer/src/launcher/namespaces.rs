//! Joins and creates a container's namespaces. See namespaces(7).

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd};
use std::path::{Path, PathBuf};

use nix::libc;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};

use super::mounts::MountView;
use crate::host::error::{LaunchError, step};
use crate::host::namespaces::raise_loopback;
use crate::host::{team_namespace, user_namespace};
use crate::plan::{FileId, LaunchPlan, Namespace};

const NONE: Option<&str> = None;

/// The namespace kinds and their flags, in the order in which they are joined. The user namespace is first,
/// because it grants the capabilities to join the others. The mount namespace is last, because it changes
/// what paths resolve to.
const KINDS: [(&str, CloneFlags); 7] = [
    ("user", CloneFlags::CLONE_NEWUSER),
    ("ipc", CloneFlags::CLONE_NEWIPC),
    ("uts", CloneFlags::CLONE_NEWUTS),
    ("net", CloneFlags::CLONE_NEWNET),
    ("cgroup", CloneFlags::CLONE_NEWCGROUP),
    ("pid", CloneFlags::CLONE_NEWPID),
    ("mnt", CloneFlags::CLONE_NEWNS),
];

/// Opens the team's user namespace, if the plan has one. The launcher enters it last, because it mounts as the host's root.
pub(super) fn open_user_namespace(plan: &LaunchPlan) -> io::Result<Option<File>> {
    let Some(ids) = plan.team_ids() else { return Ok(None) };
    if let (Some(pid), None) = (plan.enter, &plan.root) {
        return File::open(format!("/proc/{pid}/ns/user")).map(Some);
    }
    let network = plan.network.clone().or(plan.enter.map(|pid| format!("/proc/{pid}/ns/net").into()));
    match network.map(|it| team_namespace::owner_of(&it)).transpose()?.flatten() {
        Some(owner) => Ok(Some(owner)),
        None => team_namespace::create_user_namespace(ids).map(Some),
    }
}

/// With CAP_SYS_ADMIN, gives a container copies of its namespaces that its own user namespace owns, so that it can mount.
/// The kernel locks the mounts that it already has. See mount_namespaces(7).
pub(super) fn hand_over(plan: &LaunchPlan) -> nix::Result<()> {
    let admin = caps::Capability::CAP_SYS_ADMIN.index();
    if plan.root.is_some() && plan.capabilities.as_ref().is_some_and(|it| it.bounding.contains(&admin)) {
        unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWUTS)?;
    }
    Ok(())
}

/// Joins the parent container's namespaces. Returns true if the caller must fork, because a PID namespace applies only
/// to children. See pid_namespaces(7).
pub(super) fn join_parent(plan: &LaunchPlan) -> Result<bool, LaunchError> {
    let mut has_own_pids = false;
    if let Some(pid) = plan.enter {
        if nix::unistd::geteuid().is_root() {
            // A process of the parent container may have capabilities in the user namespace that this one joins.
            nix::sys::prctl::set_dumpable(false).map_err(step("refuse tracing"))?;
        }
        let place = |pid: &str, kind: &str| PathBuf::from(format!("/proc/{pid}/ns/{kind}"));
        let outer = pid.to_string();
        let [own, of_children] =
            ["pid", "pid_for_children"].map(|kind| std::fs::read_link(place(&outer, kind)).ok());
        if own != of_children {
            // That process is still outside the container's PID namespace and sees the host's files, so the
            // container is starting or exiting.
            return Err(step("enter the parent container")(io::Error::other("it is not running")));
        }
        let mut entered = Vec::new();
        for (kind, flag) in KINDS {
            let (ours, theirs) = (place("self", kind), place(&outer, kind));
            let differ = std::fs::read_link(&ours).ok() != std::fs::read_link(&theirs).ok();
            // Keep the host's mount namespace, where this container's own image is visible. Skip the PID
            // namespace if a new one is needed, because unshare(2) fails after joining one.
            let has_own = match kind {
                "user" => plan.team_ids().is_some(),
                "mnt" => plan.root.is_some(),
                "pid" => plan.namespaces.contains(&Namespace::Pid),
                _ => false,
            };
            if let ("net", Some(network)) = (kind, &plan.network) {
                // Open it now, because its mount may not have propagated to the parent's mount namespace.
                entered.push((File::open(network).map_err(step("open the container's network"))?, flag));
            } else if differ && !has_own {
                let file = File::open(&theirs).map_err(step("open the parent container's namespaces"))?;
                entered.push((file, flag));
            }
        }
        if plan.is_rootless
            && let Some((user, flag)) = entered.first_mut()
            && *flag == CloneFlags::CLONE_NEWUSER
            && let Some(of_executor) = intermediate_user_namespace(user)
        {
            // The executor's user namespace owns the network of a task group, so the task's user namespace comes last.
            let of_task = std::mem::replace(user, of_executor);
            entered.push((of_task, CloneFlags::CLONE_NEWUSER));
        }
        for (file, flag) in entered {
            has_own_pids |= flag == CloneFlags::CLONE_NEWPID;
            setns(&file, flag).map_err(step("join the parent container's namespaces"))?;
        }
    }
    Ok(has_own_pids)
}

/// Returns the parent of a user namespace, unless this process is in that parent. See ioctl_ns(2).
fn intermediate_user_namespace(user: &File) -> Option<File> {
    // SAFETY: NS_GET_PARENT takes no argument.
    let parent = unsafe { libc::ioctl(user.as_raw_fd(), libc::NS_GET_PARENT) };
    // SAFETY: the descriptor is new, so nothing else owns it.
    let parent = (parent >= 0).then(|| unsafe { File::from_raw_fd(parent) })?;
    (FileId::of(&parent).ok()? != FileId::at(Path::new("/proc/self/ns/user")).ok()?).then_some(parent)
}

/// Creates the container's PID namespace, if it has one. Returns true if the caller must fork.
pub(super) fn unshare_pids(plan: &LaunchPlan) -> Result<bool, LaunchError> {
    if !plan.namespaces.is_empty() && !user_namespace::has_sys_admin() {
        user_namespace::unshare_user_namespace().map_err(step("create a user namespace"))?;
    }
    let has_own_pids = plan.namespaces.contains(&Namespace::Pid);
    if has_own_pids {
        unshare(CloneFlags::CLONE_NEWPID).map_err(step("create a PID namespace"))?;
    }
    Ok(has_own_pids)
}

/// Creates the remaining namespaces, performs the plan's mounts and changes the root directory.
pub(super) fn setup_rootfs(plan: &LaunchPlan, view: &mut MountView<'_>) -> Result<(), LaunchError> {
    // A nested container has entered its network in `join_parent`.
    if let (Some(network), None) = (&plan.network, plan.enter) {
        let enter = || -> io::Result<()> { Ok(setns(File::open(network)?, CloneFlags::CLONE_NEWNET)?) };
        enter().map_err(step("enter the container's network"))?;
    }
    let mut flags = CloneFlags::empty();
    for namespace in &plan.namespaces {
        flags |= match namespace {
            Namespace::Mount => CloneFlags::CLONE_NEWNS,
            Namespace::Ipc => CloneFlags::CLONE_NEWIPC,
            Namespace::Hostname => CloneFlags::CLONE_NEWUTS,
            Namespace::Cgroup => CloneFlags::CLONE_NEWCGROUP,
            Namespace::Network => CloneFlags::CLONE_NEWNET,
            Namespace::Pid => CloneFlags::empty(),
        };
    }
    if flags.is_empty() {
        return Ok(());
    }
    unshare(flags).map_err(step("create namespaces"))?;
    if flags.contains(CloneFlags::CLONE_NEWNET) {
        raise_loopback().map_err(step("start the loopback interface"))?;
    }
    if let Some(hostname) = &plan.hostname {
        nix::unistd::sethostname(hostname).map_err(step("set the host name"))?;
    }
    for (name, value) in &plan.sysctls {
        let file = Path::new("/proc/sys").join(name.replace('.', "/"));
        std::fs::write(file, value).map_err(step(format!("set the sysctl `{name}`")))?;
    }
    if !flags.contains(CloneFlags::CLONE_NEWNS) {
        return Ok(());
    }
    // Stop mounts from propagating to the host. See mount_namespaces(7).
    mount(NONE, "/", NONE, MsFlags::MS_SLAVE | MsFlags::MS_REC, NONE)
        .map_err(step("stop mount propagation to the host"))?;
    if plan.root.is_none() && plan.enter.is_some() && plan.namespaces.contains(&Namespace::Pid) {
        // The parent container's `/proc` does not show this process.
        mount(Some("proc"), "/proc", Some("proc"), MsFlags::MS_NOSUID, NONE)
            .map_err(step("mount `/proc`"))?;
    }
    view.mount_all()
}
