//! Creates the user namespace of a team's container, and the network namespace that it owns. See user_namespaces(7).
//!
//! A process cannot leave a user namespace, and only one outside can write its ID maps. So a child creates each namespace,
//! and opens it in the file table that the two share.

use std::ffi::CStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd};
use std::path::Path;

use mesos_api::team_ids::TeamIds;
use nix::errno::Errno;
use nix::libc;
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use rustix::fs::{Mode, OFlags};

use crate::plan::FileId;

const STACK_BYTES: usize = 64 << 10;

/// Creates a user namespace that maps the users and groups from 0 to `ids`. Needs root.
pub(crate) fn create_user_namespace(ids: TeamIds) -> io::Result<File> {
    let (child, users) = in_child(c"/proc/self/ns/user", || unshare(CloneFlags::CLONE_NEWUSER))?;
    let map = format!("0 {} {}", ids.root(), TeamIds::COUNT);
    ["uid_map", "gid_map"]
        .iter()
        .try_for_each(|file| fs::write(format!("/proc/{}/{file}", child.0), &map))?;
    Ok(users)
}

/// Creates a network namespace in which the capabilities of a new user namespace count. Needs root.
pub(crate) fn create_network_namespace(ids: TeamIds) -> io::Result<File> {
    let users = create_user_namespace(ids)?;
    let create = || setns(&users, CloneFlags::CLONE_NEWUSER).and_then(|()| unshare(CloneFlags::CLONE_NEWNET));
    Ok(in_child(c"/proc/self/ns/net", create)?.1)
}

/// Returns the user namespace that owns the namespace at `path`, unless it is this process's. See ioctl_ns(2).
pub(crate) fn owner_of(path: &Path) -> io::Result<Option<File>> {
    // SAFETY: NS_GET_USERNS takes no argument.
    let owner = Errno::result(unsafe { libc::ioctl(File::open(path)?.as_raw_fd(), libc::NS_GET_USERNS) })?;
    // SAFETY: the descriptor is new, so nothing else owns it.
    let owner = unsafe { File::from_raw_fd(owner) };
    Ok((FileId::of(&owner)? != FileId::at("/proc/self/ns/user")?).then_some(owner))
}

/// A child that has exited. It keeps its user namespace in `/proc` until it is dropped.
struct Zombie(Pid);

impl Drop for Zombie {
    fn drop(&mut self) {
        while waitpid(self.0, Some(WaitPidFlag::__WCLONE)) == Err(Errno::EINTR) {}
    }
}

/// Has a child call `enter` and open `path`. `enter` may only make system calls.
fn in_child(path: &CStr, enter: impl Fn() -> nix::Result<()>) -> io::Result<(Zombie, File)> {
    let mut opened = Err(io::Error::from(Errno::ECHILD));
    let open = || Ok(rustix::fs::open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?);
    let mut work = || opened = enter().map_err(io::Error::from).and_then(|()| open());
    let mut work: &mut dyn FnMut() = &mut work;
    extern "C" fn call(work: *mut libc::c_void) -> libc::c_int {
        // SAFETY: the argument points to `work`, which its suspended owner does not use meanwhile.
        unsafe { (*work.cast::<&mut dyn FnMut()>())() };
        libc::EXIT_SUCCESS
    }
    let mut stack = Vec::<u128>::with_capacity(STACK_BYTES / size_of::<u128>());
    let top = stack.spare_capacity_mut().as_mut_ptr_range().end;
    // Without an exit signal, no other wait(2) of this process reaps the child.
    let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::CLONE_FILES;
    // SAFETY: this thread is suspended until the child has exited. The child has an aligned stack of its own, and neither
    // allocates nor takes a lock.
    let child = Errno::result(unsafe { libc::clone(call, top.cast(), flags, (&raw mut work).cast()) })?;
    let child = Zombie(Pid::from_raw(child));
    Ok((child, opened?.into()))
}
