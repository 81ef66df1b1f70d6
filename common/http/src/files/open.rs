//! Opens files that a task may change at any moment.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::fcntl::OFlag;

/// Opens a file by its real path. Gives its size, too.
pub(super) fn open(path: &Path) -> io::Result<(File, u64)> {
    // Otherwise a pipe would hold this thread until somebody writes to it.
    let file = OpenOptions::new().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(path)?;
    let found = file.metadata()?;
    if found.is_dir() {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    if !found.is_file() {
        return Err(io::Error::other("it is a device or a pipe"));
    }
    // A link that has just taken the place of a directory may lead anywhere.
    if fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))? != path {
        return Err(io::Error::other("it was moved in this moment"));
    }
    Ok((file, found.len()))
}
