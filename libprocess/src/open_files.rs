//! Manages `RLIMIT_NOFILE`, since each connection needs a file descriptor. See getrlimit(2).

use std::sync::OnceLock;

use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit, setrlimit};

/// The soft limit before it was raised.
static ORIGINAL: OnceLock<Option<u64>> = OnceLock::new();

/// Raises the soft `RLIMIT_NOFILE` to the hard limit. Call this before starting a node, which reads the limit
/// at startup.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if limit != raised && setrlimit(Resource::Nofile, raised).is_ok() {
        let _ = ORIGINAL.set(limit.current);
    }
}

/// Restores the original soft `RLIMIT_NOFILE` for the process with PID `child`. Some programs loop over every
/// possible file descriptor, and others cannot handle more than 1,024.
pub fn restore_limit_of(child: u32) {
    let pid = i32::try_from(child).ok().and_then(Pid::from_raw);
    if let (Some(pid), Some(current)) = (pid, ORIGINAL.get()) {
        let maximum = getrlimit(Resource::Nofile).maximum;
        if let Err(error) = prlimit(Some(pid), Resource::Nofile, Rlimit { current: *current, maximum }) {
            tracing::debug!(child, %error, "could not restore RLIMIT_NOFILE for a child process");
        }
    }
}
