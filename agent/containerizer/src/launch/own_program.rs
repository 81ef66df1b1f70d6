//! The program of the launcher, which is that of the agent, as containers see it.
//!
//! The first process of a container runs it, so root in the container could open the file of the host by `/proc/1/exe`, and replace
//! the program of the next launch (CVE-2019-5736). Through a mount of its own, which is nowhere, the file is read-only.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use nix::libc;

/// Opens the program for execution only. Needs an agent that runs as root, and Linux 5.12.
pub(crate) fn read_only(program: &Path) -> io::Result<OwnedFd> {
    let path = CString::new(program.as_os_str().as_bytes())?;
    let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC;
    // SAFETY: the path ends with a zero, and outlives the call.
    let opened = unsafe { libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, path.as_ptr(), flags) };
    if opened < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the kernel has just opened it.
    let file = unsafe { OwnedFd::from_raw_fd(opened as i32) };
    change(&file, libc::MOUNT_ATTR_RDONLY, 0)?;
    Ok(file)
}

/// Changes a mount that is nowhere yet. Needs Linux 5.12.
pub(super) fn change(mount: &OwnedFd, attributes: u64, propagation: u64) -> io::Result<()> {
    let wanted = libc::mount_attr { attr_set: attributes, attr_clr: 0, propagation, userns_fd: 0 };
    let (here, size) = (c"".as_ptr(), size_of_val(&wanted));
    // SAFETY: the structure is that of this call, and outlives it.
    let set = unsafe {
        libc::syscall(libc::SYS_mount_setattr, mount.as_raw_fd(), here, libc::AT_EMPTY_PATH, &wanted, size)
    };
    if set < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
