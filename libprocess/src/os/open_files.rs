//! Manages `RLIMIT_NOFILE`, since each connection needs a file descriptor. See getrlimit(2).

use std::sync::OnceLock;

use rustix::process::{Pid, Resource, Rlimit, getrlimit, setrlimit};

/// The soft limit before it was raised.
static ORIGINAL: OnceLock<Option<u64>> = OnceLock::new();
/// The number of file descriptors that [`reserve_cache`] has set aside.
static CACHE: OnceLock<u64> = OnceLock::new();
/// Upper bound on the cache, because each open file costs kernel memory.
const CACHE_MAX: u64 = 65_536;

/// Raises the soft `RLIMIT_NOFILE` to the hard limit. Call this before starting a node, which reads the limit
/// at startup.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if limit != raised && setrlimit(Resource::Nofile, raised).is_ok() {
        let _ = ORIGINAL.set(limit.current);
    }
}

/// Sets aside two fifths of `RLIMIT_NOFILE`, at most 65,536, for files that the program keeps open as a cache. Nodes that
/// start afterwards accept fewer connections, so clients and the cache together cannot exhaust the limit.
pub fn reserve_cache() {
    CACHE.get_or_init(|| (getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 5 * 2).min(CACHE_MAX));
}

/// Returns the number of files that the whole program may keep open as a cache: 0 without [`reserve_cache`].
pub fn cache_capacity() -> u64 {
    CACHE.get().copied().unwrap_or(0)
}

/// Restores the original soft `RLIMIT_NOFILE` for the process with PID `child`. Some programs loop over every
/// possible file descriptor, and others cannot handle more than 1,024.
pub fn restore_limit_of(child: u32) {
    let pid = i32::try_from(child).ok().and_then(Pid::from_raw);
    if let (Some(pid), Some(current)) = (pid, ORIGINAL.get()) {
        let maximum = getrlimit(Resource::Nofile).maximum;
        if let Err(error) = crate::os::linux::limit_open_files(pid, Rlimit { current: *current, maximum }) {
            tracing::debug!(child, %error, "could not restore RLIMIT_NOFILE for a child process");
        }
    }
}
