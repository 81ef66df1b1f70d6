//! Gives a container its own view of the machine: processes, mounts, and a root directory.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::PathBuf;

use nix::libc;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};

use super::error::{LaunchError, step};
use super::mounts::View;
use super::{LaunchPlan, Namespace, users};

const NONE: Option<&str> = None;

/// The namespaces of a process, with their flags. That of users is first: it gives the rights to enter the others. That of mounts is last:
/// paths mean something else after it.
const KINDS: [(&str, CloneFlags); 7] = [
    ("user", CloneFlags::CLONE_NEWUSER),
    ("ipc", CloneFlags::CLONE_NEWIPC),
    ("uts", CloneFlags::CLONE_NEWUTS),
    ("net", CloneFlags::CLONE_NEWNET),
    ("cgroup", CloneFlags::CLONE_NEWCGROUP),
    ("pid", CloneFlags::CLONE_NEWPID),
    ("mnt", CloneFlags::CLONE_NEWNS),
];

/// Enters the namespaces of the outer container, and makes that of processes. Returns whether the next process that is forked is in
/// another one of these.
pub(super) fn enter(plan: &LaunchPlan) -> Result<bool, LaunchError> {
    let mut has_own_pids = false;
    if let Some(pid) = plan.enter {
        let place = |pid: &str, kind: &str| PathBuf::from(format!("/proc/{pid}/ns/{kind}"));
        let outer = pid.to_string();
        let [own, of_children] =
            ["pid", "pid_for_children"].map(|kind| std::fs::read_link(place(&outer, kind)).ok());
        if own != of_children {
            // That process waits outside of the container, which is starting or ending. It has the files of the host.
            return Err(step("enter the outer container")(io::Error::other("it does not run")));
        }
        let mut entered = Vec::new();
        for (kind, flag) in KINDS {
            let (ours, theirs) = (place("self", kind), place(&outer, kind));
            let differ = std::fs::read_link(&ours).ok() != std::fs::read_link(&theirs).ok();
            // An image of its own has to be visible. A process that has entered a namespace for processes cannot make one.
            let has_own = match kind {
                "mnt" => plan.root.is_some(),
                "pid" => plan.namespaces.contains(&Namespace::Pid),
                _ => false,
            };
            if differ && !has_own {
                let file = File::open(&theirs).map_err(step("find the namespaces of the outer container"))?;
                entered.push((file, flag));
            }
        }
        for (file, flag) in entered {
            has_own_pids |= flag == CloneFlags::CLONE_NEWPID;
            setns(&file, flag).map_err(step("enter the namespaces of the outer container"))?;
        }
    }
    if !plan.namespaces.is_empty() && !users::is_administrator() {
        users::separate().map_err(step("make a namespace for users"))?;
    }
    if plan.namespaces.contains(&Namespace::Pid) {
        unshare(CloneFlags::CLONE_NEWPID).map_err(step("make a namespace for processes"))?;
        has_own_pids = true;
    }
    Ok(has_own_pids)
}

/// Makes the other namespaces, mounts what the plan says, and changes the root directory.
pub(super) fn furnish(plan: &LaunchPlan, view: &mut View<'_>) -> Result<(), LaunchError> {
    if let Some(network) = &plan.network {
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
    unshare(flags).map_err(step("make namespaces"))?;
    if flags.contains(CloneFlags::CLONE_NEWNET) {
        raise_loopback().map_err(step("start the loopback interface"))?;
    }
    if let Some(hostname) = &plan.hostname {
        nix::unistd::sethostname(hostname).map_err(step("set the host name"))?;
    }
    if !flags.contains(CloneFlags::CLONE_NEWNS) {
        return Ok(());
    }
    // What is mounted here must not appear on the host.
    mount(NONE, "/", NONE, MsFlags::MS_SLAVE | MsFlags::MS_REC, NONE)
        .map_err(step("separate the mounts from those of the host"))?;
    if plan.root.is_none() && plan.enter.is_some() && plan.namespaces.contains(&Namespace::Pid) {
        // The `/proc` of the outer container does not have this process.
        mount(Some("proc"), "/proc", Some("proc"), MsFlags::MS_NOSUID, NONE)
            .map_err(step("mount `/proc`"))?;
    }
    view.mount_all()
}

fn raise_loopback() -> io::Result<()> {
    let socket = std::os::unix::net::UnixDatagram::unbound()?;
    // SAFETY: it consists of numbers, and of a pointer that may be null.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    request.ifr_name[..2].copy_from_slice(&b"lo".map(|byte| byte as libc::c_char));
    request.ifr_ifru.ifru_flags = libc::IFF_UP as libc::c_short;
    // SAFETY: the kernel reads this structure.
    let done = unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS as _, &raw const request) };
    if done < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
