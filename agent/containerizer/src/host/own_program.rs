//! Protects the agent's binary, which is also the launcher, from containers.
//!
//! A container's first process runs this binary, so root in the container could open the host's file through
//! `/proc/1/exe` and replace it for the next launch (CVE-2019-5736). Executing it from a detached read-only
//! mount prevents that.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use nix::libc;

/// Opens the binary through a detached read-only mount. Needs root and Linux 5.12. See open_tree(2).
pub fn read_only(program: &Path) -> io::Result<OwnedFd> {
    let path = CString::new(program.as_os_str().as_bytes())?;
    let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC;
    // SAFETY: `path` is NUL-terminated and outlives the call.
    let opened = unsafe { libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, path.as_ptr(), flags) };
    if opened < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the kernel has just returned this file descriptor, and nothing else owns it.
    let file = unsafe { OwnedFd::from_raw_fd(opened as i32) };
    change(&file, libc::MOUNT_ATTR_RDONLY, 0)?;
    Ok(file)
}

/// Sets the attributes and propagation of a detached mount. Needs Linux 5.12. See mount_setattr(2).
pub(crate) fn change(mount: &OwnedFd, attributes: u64, propagation: u64) -> io::Result<()> {
    let wanted = libc::mount_attr { attr_set: attributes, attr_clr: 0, propagation, userns_fd: 0 };
    let (here, size) = (c"".as_ptr(), size_of_val(&wanted));
    // SAFETY: `wanted` is a `mount_attr` of the given size and outlives the call.
    let set = unsafe {
        libc::syscall(libc::SYS_mount_setattr, mount.as_raw_fd(), here, libc::AT_EMPTY_PATH, &wanted, size)
    };
    if set < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
