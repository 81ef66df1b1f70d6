//! The node shared by all drivers in this JVM, so that one fixed `LIBPROCESS_PORT` serves them all.

use std::time::Duration;

use libprocess::Node;
use parking_lot::Mutex;

/// How long JVM exit waits for outgoing messages, such as a framework's teardown, to be flushed.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static NODE: Mutex<Option<Node>> = Mutex::new(None);

/// The shared node. The first driver starts it.
pub(crate) fn shared<E>(start: impl FnOnce() -> Result<Node, E>) -> Result<Node, E> {
    let mut shared = NODE.lock();
    if let Some(node) = &*shared {
        return Ok(node.clone());
    }
    let node = start()?;
    // SAFETY: the function does not unwind, and the library is never unloaded.
    let failed = unsafe { nix::libc::atexit(flush_at_exit) } != 0;
    if failed {
        tracing::warn!("cannot register an exit handler; unsent messages may be lost at exit");
    }
    Ok(shared.insert(node).clone())
}

extern "C" fn flush_at_exit() {
    // Another thread may hold the lock while the process exits.
    if let Some(node) = NODE.try_lock().and_then(|mut shared| shared.take()) {
        let _ = node.shutdown().wait(FLUSH_TIMEOUT);
    }
}
