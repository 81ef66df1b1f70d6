//! Limits the number of a node's HTTP connections, and evicts unused ones at the limit.
//!
//! A connection that has completed a request may belong to a framework. Apache's drivers treat its closing as
//! the loss of the master, so it is never evicted. At the limit, the oldest connection without a completed
//! request is evicted. If there is none, the new connection is refused, because its client can retry.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use nix::sys::resource::{Resource, getrlimit};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// `1 / RESERVED` of `RLIMIT_NOFILE` is reserved for file descriptors other than accepted connections.
const RESERVED: u64 = 4;
/// Upper bound on the limit regardless of `RLIMIT_NOFILE`, because each connection costs memory. Leaves room
/// for clients alongside the links of 200,000 agents.
const CONNECTIONS_MAX: u64 = 250_000;
/// Number of connections to evict when the system runs out of file descriptors.
const EVICTION_BATCH: usize = 64;

/// The limit may be exceeded by this fraction (1/N) while evicted connections are closing.
const CLOSING_SLACK_DIVISOR: usize = 16;

/// Tracks a node's connections against its limit.
pub(super) struct ConnectionLimit {
    max: usize,
    /// Each open socket holds a permit, even after its connection is evicted.
    sockets: Arc<Semaphore>,
    open: Mutex<Open>,
}

#[derive(Default)]
struct Open {
    next: u64,
    /// Connections without a completed request, oldest first, with their eviction signals.
    evictable: BTreeMap<u64, Arc<Notify>>,
    n_kept: usize,
}

impl ConnectionLimit {
    /// Creates a limit derived from `RLIMIT_NOFILE`.
    pub(super) fn new() -> Arc<ConnectionLimit> {
        let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(1024, |(soft, _)| soft);
        let available = (files - files / RESERVED).saturating_sub(crate::os::open_files::cache_capacity());
        ConnectionLimit::of(available.clamp(1, CONNECTIONS_MAX) as usize)
    }

    pub(super) fn of(max: usize) -> Arc<ConnectionLimit> {
        let sockets = Arc::new(Semaphore::new(max + max.div_ceil(CLOSING_SLACK_DIVISOR)));
        Arc::new(ConnectionLimit { max, sockets, open: Mutex::default() })
    }

    /// Waits while too many evicted connections are still open. Otherwise a burst of clients would use up the
    /// reserved file descriptors.
    pub(super) async fn room(&self) {
        // Fails only if the semaphore is closed, which it never is.
        let _ = self.sockets.acquire().await;
    }

    /// Admits a new connection, evicting another if necessary. Returns `None` if the limit is reached and
    /// none is evictable.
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

    /// Evicts a batch of connections. Called when the system runs out of file descriptors.
    pub(super) fn evict_some(&self) {
        let mut open = self.open.lock();
        for _ in 0..EVICTION_BATCH {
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

/// Counts one connection against the limit until dropped.
pub(super) struct ConnectionPermit {
    of: Arc<ConnectionLimit>,
    key: u64,
    evict: Arc<Notify>,
    kept: Cell<bool>,
    _socket: Option<OwnedSemaphorePermit>,
}

impl ConnectionPermit {
    /// Completes when the connection is evicted.
    pub(super) fn evicted(&self) -> impl Future<Output = ()> + use<> {
        let evict = self.evict.clone();
        async move { evict.notified().await }
    }

    pub(super) fn is_kept(&self) -> bool {
        self.kept.get()
    }

    /// Exempts the connection from eviction, once it has completed a request.
    pub(super) fn keep(&self) {
        if !self.kept.get() {
            let mut open = self.of.open.lock();
            // An eviction that was already signalled still takes effect.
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
