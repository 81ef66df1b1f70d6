//! For agents without the rights of root: a container gets a namespace for users, in which it may make its other ones.

use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use caps::{CapSet, Capability};
use nix::errno::Errno;
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{getegid, geteuid};

/// Whether this process may make namespaces and mounts.
pub(crate) fn is_administrator() -> bool {
    caps::has_cap(None, CapSet::Effective, Capability::CAP_SYS_ADMIN).unwrap_or(true)
}

/// Whether [`separate`] works on this machine. Only a try tells: options of the kernel, AppArmor and the filters of an outer container can
/// forbid it.
pub(crate) fn may_separate() -> bool {
    let may_have_rights = fs::read_to_string("/proc/sys/kernel/apparmor_restrict_unprivileged_userns")
        .map_or(true, |restricts| restricts.trim() == "0");
    let mut never_run = Command::new("/");
    let attempt = || Err(unshare(CloneFlags::CLONE_NEWUSER).err().unwrap_or(Errno::ECANCELED).into());
    // SAFETY: a system call, and no memory is allocated.
    unsafe { never_run.pre_exec(attempt) };
    let told = never_run.spawn().err().and_then(|error| error.raw_os_error());
    may_have_rights && told == Some(Errno::ECANCELED as i32)
}

/// Enters a new namespace with the same user and group as now, and no others. The process has all rights there, until it executes a
/// program.
pub(super) fn separate() -> io::Result<()> {
    let (user, group) = (geteuid(), getegid());
    unshare(CloneFlags::CLONE_NEWUSER)?;
    // The kernel wants this before the group.
    fs::write("/proc/self/setgroups", "deny")?;
    fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
    fs::write("/proc/self/gid_map", format!("{group} {group} 1"))
}
