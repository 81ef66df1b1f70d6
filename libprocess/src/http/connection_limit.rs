//! Limits the number of a node's HTTP connections, and closes unused ones when there are too many.
//!
//! A connection that has completed a request may belong to a framework. Apache's drivers take its end for the loss of
//! the master, so it is never closed here. Above the limit, the oldest connection without a completed request is closed.
//! If there is none, the new connection is refused, because its client can try again.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use nix::sys::resource::{Resource, getrlimit};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// One in this many files that the program may open is reserved for other uses than accepted connections.
const RESERVED: u64 = 4;
/// The highest limit, even if more files may be open, because each connection takes some memory. It leaves room for
/// clients beside the links of 200,000 agents.
const AT_MOST: u64 = 250_000;
/// How many connections are closed at once when the system has no file descriptor left.
const AT_ONCE: usize = 64;

/// One more connection in this many may be open while evicted ones end.
const ENDING: usize = 16;

/// The connections of one node, and their highest number.
pub(super) struct ConnectionLimit {
    max: usize,
    /// Has a permit for each open connection, evicted or not.
    sockets: Arc<Semaphore>,
    open: Mutex<Open>,
}

#[derive(Default)]
struct Open {
    next: u64,
    /// Connections without a completed request, the oldest first, and what tells them to end.
    evictable: BTreeMap<u64, Arc<Notify>>,
    n_kept: usize,
}

impl ConnectionLimit {
    /// A limit that depends on how many files the program may open.
    pub(super) fn new() -> Arc<ConnectionLimit> {
        let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(1024, |(soft, _)| soft);
        ConnectionLimit::of((files - files / RESERVED).clamp(1, AT_MOST) as usize)
    }

    pub(super) fn of(max: usize) -> Arc<ConnectionLimit> {
        let sockets = Arc::new(Semaphore::new(max + max.div_ceil(ENDING)));
        Arc::new(ConnectionLimit { max, sockets, open: Mutex::default() })
    }

    /// Waits while too many evicted connections have not ended yet. Without this, a burst of clients would use up the
    /// files that are reserved for other purposes.
    pub(super) async fn room(&self) {
        // Fails only if the semaphore is closed, which it never is.
        let _ = self.sockets.acquire().await;
    }

    /// A permit for a new connection. May close another one. `None` if there are too many and none can be closed.
    pub(super) fn admit(self: &Arc<Self>) -> Option<ConnectionPermit> {
        let mut open = self.open.lock();
        if open.evictable.len() + open.n_kept >= self.max && !open.evict_oldest() {
            return None;
        }
        open.next += 1;
        let (key, evict) = (open.next, Arc::new(Notify::new()));
        open.evictable.insert(key, evict.clone());
        let socket = self.sockets.clone().try_acquire_owned().ok();
        Some(ConnectionPermit { of: self.clone(), key, evict, kept: Cell::new(false), _socket: socket })
    }

    /// Closes some connections, because the system has no file descriptor for a new one.
    pub(super) fn evict_some(&self) {
        let mut open = self.open.lock();
        for _ in 0..AT_ONCE {
            if !open.evict_oldest() {
                return;
            }
        }
    }
}

impl Open {
    fn evict_oldest(&mut self) -> bool {
        let oldest = self.evictable.pop_first();
        if let Some((_, oldest)) = &oldest {
            oldest.notify_one();
        }
        oldest.is_some()
    }
}

/// Counts one connection until this is dropped.
pub(super) struct ConnectionPermit {
    of: Arc<ConnectionLimit>,
    key: u64,
    evict: Arc<Notify>,
    kept: Cell<bool>,
    _socket: Option<OwnedSemaphorePermit>,
}

impl ConnectionPermit {
    /// Completes when the connection must end to make room for others.
    pub(super) fn evicted(&self) -> impl Future<Output = ()> + use<> {
        let evict = self.evict.clone();
        async move { evict.notified().await }
    }

    pub(super) fn is_kept(&self) -> bool {
        self.kept.get()
    }

    /// The connection has completed a request, so it will not be closed for others.
    pub(super) fn keep(&self) {
        if !self.kept.get() {
            let mut open = self.of.open.lock();
            // If it was already told to end, it still ends.
            if open.evictable.remove(&self.key).is_some() {
                open.n_kept += 1;
                self.kept.set(true);
            }
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut open = self.of.open.lock();
        if self.kept.get() {
            open.n_kept -= 1;
        } else {
            open.evictable.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn the_oldest_connection_without_a_completed_request_is_closed() {
        let limit = ConnectionLimit::of(3);
        let permits: Vec<_> = (0..3).map(|_| limit.admit().unwrap()).collect();
        let evicted = |nth: usize| permits[nth].evicted().now_or_never().is_some();
        permits[0].keep();
        assert!(!evicted(1));
        let new = limit.admit().unwrap();
        assert!(!evicted(0) && evicted(1) && !evicted(2));
        assert!(limit.room().now_or_never().is_none(), "the evicted connection is still open");
        // Too late.
        permits[1].keep();
        new.keep();
        permits[2].keep();
        assert!(limit.admit().is_none());
        drop(permits);
        assert!(limit.room().now_or_never().is_some());
        let again = [limit.admit(), limit.admit()];
        assert!(again.iter().all(Option::is_some));
        assert!(again[0].as_ref().unwrap().evicted().now_or_never().is_none());
    }
}
