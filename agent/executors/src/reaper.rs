//! Reaps the orphans that a built-in executor adopts.
//!
//! The executor is the subreaper of its container, and PID 1 if that has a PID namespace. An orphan that exits stays a zombie
//! until it is reaped, and zombies count against `pids.max` and `RLIMIT_NPROC`. See wait(2) and PR_SET_CHILD_SUBREAPER(2const).

use nix::sys::signal::{SigHandler, Signal, signal};

/// Makes the kernel reap all children. The executors start none whose exit status they need.
pub(super) fn start() -> std::io::Result<()> {
    // SAFETY: this is no handler function.
    Ok(unsafe { signal(Signal::SIGCHLD, SigHandler::SigIgn) }.map(drop)?)
}
