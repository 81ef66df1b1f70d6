//! Safely opens files that a task may replace at any time.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::fcntl::OFlag;

/// Opens a regular file by its canonical path, and returns it with its size. Fails with `InvalidInput` for a FIFO, a socket or a
/// device.
pub(super) fn open(path: &Path) -> io::Result<(File, u64)> {
    // Without O_NONBLOCK, opening a FIFO would block until a writer opens it. See fifo(7).
    let file = match OpenOptions::new().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(path) {
        // A socket cannot be opened.
        Err(error) if error.raw_os_error() == Some(nix::libc::ENXIO) => {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        file => file?,
    };
    let found = file.metadata()?;
    if found.is_dir() {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    if !found.is_file() {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    pin(&file, path)?;
    Ok((file, found.len()))
}

/// Lists a directory by its canonical path. Use the names of the entries, not their paths.
pub(super) fn list(path: &Path) -> io::Result<fs::ReadDir> {
    let directory = OpenOptions::new().read(true).custom_flags(OFlag::O_DIRECTORY.bits()).open(path)?;
    fs::read_dir(pin(&directory, path)?)
}

/// Returns a path that refers to the open `file`. Fails if `file` is not at `path`: a path component may have been
/// replaced by a symlink since it was resolved.
fn pin(file: &File, path: &Path) -> io::Result<String> {
    let link = format!("/proc/self/fd/{}", file.as_raw_fd());
    if fs::read_link(&link)? != path {
        return Err(io::Error::other("the path changed while it was being opened"));
    }
    Ok(link)
}
