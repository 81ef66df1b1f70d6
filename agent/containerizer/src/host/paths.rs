//! Opens and creates files below directories that a task controls. See openat2(2).

use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{AtFlags, Gid, Mode, OFlags, ResolveFlags, Uid, fstat, openat2};
use rustix::io::Errno;

/// How often a path with `..` is resolved. Any concurrent mount or rename on the host fails an attempt. See openat2(2).
const OPEN_ATTEMPTS: usize = 128;

pub(crate) fn open(path: &Path) -> rustix::io::Result<OwnedFd> {
    rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
}

/// Returns the path of a file descriptor, relative to `/proc`.
pub(crate) fn in_proc(file: &OwnedFd) -> PathBuf {
    format!("self/fd/{}", file.as_raw_fd()).into()
}

/// Opens a path with `O_PATH`, without following symlinks in the part under `untrusted`.
pub(crate) fn open_path(path: &Path, untrusted: &Path) -> rustix::io::Result<OwnedFd> {
    match path.strip_prefix(untrusted) {
        Ok(below) => open_below(&open(untrusted)?, below, true),
        Err(_) => open(path),
    }
}

/// Returns the `/proc/self/fd` path of an open file, which stays valid if the file is renamed.
pub(crate) fn path_of(file: &OwnedFd) -> PathBuf {
    Path::new("/proc").join(in_proc(file))
}

/// Opens a path under `base`. Symlinks resolve with `base` as the root, or are rejected if `untrusted` is
/// true.
pub(crate) fn open_below(base: &OwnedFd, path: &Path, untrusted: bool) -> rustix::io::Result<OwnedFd> {
    let resolve =
        if untrusted { ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS } else { ResolveFlags::IN_ROOT };
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    let mut attempts = (0..OPEN_ATTEMPTS)
        .map(|_| openat2(base, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve));
    attempts.find(|it| !matches!(it, Err(Errno::AGAIN))).unwrap_or(Err(Errno::AGAIN))
}

/// Yields `(parent, name, is_last)` for each component of a relative path.
pub(crate) fn steps(path: &Path) -> impl Iterator<Item = (PathBuf, &Path, bool)> {
    let n_parts = path.iter().count();
    path.iter()
        .enumerate()
        .map(move |(n, name)| (path.iter().take(n).collect(), Path::new(name), n + 1 == n_parts))
}

pub(crate) fn create(directory: &OwnedFd, name: &Path, is_directory: bool) -> io::Result<()> {
    if is_directory {
        rustix::fs::mkdirat(directory, name, Mode::from_raw_mode(0o755))?;
    } else {
        let flags = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::CLOEXEC;
        rustix::fs::openat(directory, name, flags, Mode::from_raw_mode(0o644))?;
    }
    Ok(())
}

/// Chowns a new file to the sandbox's owner, who owns everything in the sandbox.
pub(crate) fn chown_to_owner_of(sandbox: &OwnedFd, directory: &OwnedFd, name: &Path) -> io::Result<()> {
    let owner = fstat(sandbox)?;
    let (uid, gid) = (Uid::from_raw(owner.st_uid), Gid::from_raw(owner.st_gid));
    Ok(rustix::fs::chownat(directory.as_fd(), name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)?)
}

/// Creates the missing directories of a relative path in a sandbox, from the agent's mount namespace, and
/// opens the last one. Never follows symlinks.
pub(crate) fn create_in_sandbox(sandbox: &OwnedFd, path: &Path) -> io::Result<OwnedFd> {
    for (above, name, _) in steps(path) {
        let directory = open_below(sandbox, &above, true)?;
        match create(&directory, name, true) {
            Ok(()) => chown_to_owner_of(sandbox, &directory, name)?,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    Ok(open_below(sandbox, path, true)?)
}

/// Creates a directory with mode 0700 for image files. Tasks must not reach it, because an image can contain
/// setuid-root binaries.
pub(crate) fn make_private(directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    fs::set_permissions(directory, fs::Permissions::from_mode(0o700))
}
