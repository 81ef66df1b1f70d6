//! The node that all drivers of this JVM share, one after another or at once. So a fixed `LIBPROCESS_PORT` is enough for all.

use std::time::Duration;

use libprocess::Node;
use parking_lot::Mutex;

/// How long the JVM waits at its end until the last messages have left, such as the end of a framework.
const LAST_MESSAGES: Duration = Duration::from_secs(1);

static NODE: Mutex<Option<Node>> = Mutex::new(None);

/// The shared node. The first driver starts it.
pub(crate) fn shared<E>(start: impl FnOnce() -> Result<Node, E>) -> Result<Node, E> {
    let mut shared = NODE.lock();
    if let Some(node) = &*shared {
        return Ok(node.clone());
    }
    let node = start()?;
    // SAFETY: the function does not unwind, and the library is never unloaded.
    let failed = unsafe { nix::libc::atexit(send_rest) } != 0;
    if failed {
        tracing::warn!("the last messages of this program may be lost");
    }
    Ok(shared.insert(node).clone())
}

extern "C" fn send_rest() {
    // Another thread may hold the lock while the program ends.
    if let Some(node) = NODE.try_lock().and_then(|mut shared| shared.take()) {
        let _ = node.shutdown().wait(LAST_MESSAGES);
    }
}
