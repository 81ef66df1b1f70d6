//! User namespaces for unprivileged agents. Inside one, the launcher may create the container's other
//! namespaces. See user_namespaces(7).

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::{fs, io};

use caps::{CapSet, Capability};
use nix::errno::Errno;
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{getegid, geteuid};

/// Returns whether this process has CAP_SYS_ADMIN, which creating namespaces and mounts requires.
pub(crate) fn has_sys_admin() -> bool {
    caps::has_cap(None, CapSet::Effective, Capability::CAP_SYS_ADMIN).unwrap_or(true)
}

/// Returns whether [`unshare_user_namespace`] works on this host. It has to be tried, because kernel options,
/// AppArmor or an enclosing container's seccomp filter can forbid it.
pub(crate) fn has_user_namespaces() -> bool {
    let may_have_rights = fs::read_to_string("/proc/sys/kernel/apparmor_restrict_unprivileged_userns")
        .map_or(true, |restricts| restricts.trim() == "0");
    let mut never_run = Command::new("/");
    let attempt = || Err(unshare(CloneFlags::CLONE_NEWUSER).err().unwrap_or(Errno::ECANCELED).into());
    // SAFETY: the closure makes one system call and does not allocate.
    unsafe { never_run.pre_exec(attempt) };
    let told = never_run.spawn().err().and_then(|error| error.raw_os_error());
    may_have_rights && told == Some(Errno::ECANCELED as i32)
}

/// Enters a new user namespace that maps only the current uid and gid. The process has all capabilities there
/// until it calls exec.
pub(crate) fn unshare_user_namespace() -> io::Result<()> {
    SingleIdMap::new(geteuid().as_raw(), getegid().as_raw()).unshare()
}

/// The ID maps of a user namespace that has only this process's user and group.
pub(crate) struct SingleIdMap {
    uid_map: String,
    gid_map: String,
}

impl SingleIdMap {
    /// `uid` and `gid` are the IDs inside the namespace.
    pub(crate) fn new(uid: u32, gid: u32) -> SingleIdMap {
        SingleIdMap { uid_map: format!("{uid} {} 1", geteuid()), gid_map: format!("{gid} {} 1", getegid()) }
    }

    /// Enters a new user namespace with these maps. Does not allocate.
    pub(crate) fn unshare(&self) -> io::Result<()> {
        unshare(CloneFlags::CLONE_NEWUSER)?;
        // The kernel requires this before an unprivileged write to `gid_map`.
        fs::write("/proc/self/setgroups", "deny")?;
        fs::write("/proc/self/uid_map", &self.uid_map)?;
        fs::write("/proc/self/gid_map", &self.gid_map)
    }
}

/// Returns whether this agent depends on user namespaces for its containers.
pub fn is_rootless() -> bool {
    !geteuid().is_root() && !has_sys_admin()
}
