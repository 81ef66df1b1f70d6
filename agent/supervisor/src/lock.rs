//! The lock that shows whether anything of a supervisor is left. See flock(2).
//!
//! The supervisor's stdout is the locked file. The fork server and each container's first process inherit that open file, and
//! programs do not. A first process exits last, and kills its container if the supervisor dies. So the lock is free once the
//! supervisor and all its containers are gone, and nobody has to search for them. A built-in program is its own first process:
//! the kernel kills it, and at the same moment the processes that it has started.

use std::fs::{File, TryLockError};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// The file, in the supervisor's directory.
pub(crate) const FILE: &str = "lock";

/// Takes the lock for a new supervisor. Returns `None` if it is held.
pub(crate) fn acquire(directory: &Path) -> io::Result<Option<File>> {
    // NFS grants an exclusive lock only on a file that is open for writing.
    let file = File::options().append(true).create(true).mode(0o600).open(directory.join(FILE))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Returns whether a supervisor or one of its containers is alive.
pub(crate) fn is_held(directory: &Path) -> io::Result<bool> {
    let file = match File::open(directory.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        opened => opened?,
    };
    match file.try_lock_shared() {
        // A process that is forked meanwhile would keep the lock until its exec.
        Ok(()) => file.unlock().map(|()| false),
        Err(TryLockError::WouldBlock) => Ok(true),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// In the fork server: returns a descriptor that keeps the lock until its process exits or executes a program.
pub(crate) fn inherit() -> io::Result<OwnedFd> {
    io::stdout().as_fd().try_clone_to_owned()
}
