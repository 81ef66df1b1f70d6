//! Per-connection backpressure, based on the messages that no process has handled yet.
//!
//! Process queues are unbounded. To stop a peer from filling one indefinitely, reading from a connection
//! pauses while too many of its messages are pending, so that the peer's own buffers fill up. The
//! per-connection limit is lower while the shared budget is exceeded. Local messages are not counted.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures_util::task::AtomicWaker;
use tokio::net::TcpStream;

use super::budget::{MESSAGES, STEP};

/// Reading pauses while a connection's unhandled messages exceed this many bytes. The last frame or request
/// read may overshoot the limit.
const MAX: usize = 64 << 20;
/// The reduced limit that applies while the shared budget is exceeded.
const MAX_OVER_BUDGET: usize = STEP;
/// Reading resumes at half the limit. The hysteresis avoids pausing and resuming for every message.
const RESUME: usize = MAX / 2;
const RESUME_OVER_BUDGET: usize = MAX_OVER_BUDGET / 2;
/// Per-message overhead in bytes, in addition to the body.
const OVERHEAD: usize = 256;
/// The longest time that the response to a connection's first message waits for its [`Delivery`] to be dropped.
const INSPECTION_MAX: Duration = Duration::from_secs(3);

/// One TCP connection of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    /// Distinguishes the connection from earlier ones between the same ports.
    pub(crate) serial: NonZeroU64,
    /// The address of the peer's socket.
    pub peer: SocketAddr,
    /// The address of this node's socket.
    pub local: SocketAddr,
}

impl Origin {
    /// Names a new connection. Returns `None` if it was reset before its addresses could be read.
    pub(crate) fn of(stream: &TcpStream) -> Option<Origin> {
        static SERIAL: AtomicU64 = AtomicU64::new(0);
        let serial = NonZeroU64::MIN.saturating_add(SERIAL.fetch_add(1, Ordering::Relaxed));
        Some(Origin { serial, peer: stream.peer_addr().ok()?, local: stream.local_addr().ok()? })
    }
}

/// How messages travel to a process. See [`DaemonContext::path_to`](crate::daemon::DaemonContext::path_to).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessagePath {
    /// Without a socket: the process is on this node, or in a simulation.
    Direct,
    /// There is no connection yet.
    Connecting,
    /// Over this connection.
    Tcp(Origin),
}

/// A guard that keeps a message counted as unhandled, so that backpressure still applies while a process
/// holds it in its own queue. See [`DaemonContext::take_delivery`](crate::daemon::DaemonContext::take_delivery).
pub struct Delivery(pub(crate) BackpressureGuard);

impl Delivery {
    /// The message's connection. `None` if it was reset before its addresses could be read.
    pub fn origin(&self) -> Option<Origin> {
        self.0.of.origin
    }
}

/// The unhandled bytes of one connection.
#[derive(Default)]
pub(crate) struct Unhandled {
    bytes: AtomicUsize,
    reader: AtomicWaker,
    origin: Option<Origin>,
    /// Whether a message went to a process that inspects connections.
    was_inspected: AtomicBool,
    /// Whether the response to that message is waiting.
    is_inspected: AtomicBool,
}

impl Unhandled {
    pub(crate) fn of(origin: Option<Origin>) -> Arc<Unhandled> {
        Arc::new(Unhandled { origin, ..Unhandled::default() })
    }

    /// Call before delivering a message to a process that inspects connections.
    pub(crate) fn begin_inspection(&self) {
        if !self.was_inspected.swap(true, Ordering::SeqCst) {
            self.is_inspected.store(true, Ordering::SeqCst);
        }
    }

    /// After the first [`begin_inspection`](Self::begin_inspection), waits until the message is handled. Only the
    /// connection's reader may wait.
    pub(crate) async fn wait_for_inspection(&self) {
        if !self.is_inspected.load(Ordering::SeqCst) {
            return;
        }
        let handled = poll_fn(|cx| {
            self.reader.register(cx.waker());
            if self.bytes.load(Ordering::SeqCst) == 0 { Poll::Ready(()) } else { Poll::Pending }
        });
        // After the timeout the client may close its socket, and the process finds no owner.
        let _ = tokio::time::timeout(INSPECTION_MAX, handled).await;
        self.is_inspected.store(false, Ordering::SeqCst);
    }

    /// Counts a message with a body of `body` bytes until the returned value is dropped.
    pub(crate) fn hold(self: &Arc<Self>, body: usize) -> BackpressureGuard {
        let size = body + OVERHEAD;
        let before = self.bytes.fetch_add(size, Ordering::Relaxed);
        MESSAGES.change(before, before + size);
        BackpressureGuard { of: self.clone(), size }
    }

    /// Returns whether reading from the connection must pause.
    pub(crate) fn is_full(&self) -> bool {
        let bytes = self.bytes.load(Ordering::Relaxed);
        bytes > MAX || bytes > MAX_OVER_BUDGET && MESSAGES.is_exceeded()
    }

    /// If the connection is over its limit, waits until it is down to half. Only the connection's reader may
    /// wait.
    pub(crate) async fn wait_for_room(&self) {
        if !self.is_full() {
            return;
        }
        poll_fn(|cx| {
            // Registered before the check, so that no wake-up is missed.
            self.reader.register(cx.waker());
            let bytes = self.bytes.load(Ordering::Relaxed);
            let room = bytes <= RESUME_OVER_BUDGET || bytes <= RESUME && !MESSAGES.is_exceeded();
            if room { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

/// Counts one message as unhandled. Dropped when the message is handled or its queue is dropped.
pub(crate) struct BackpressureGuard {
    of: Arc<Unhandled>,
    size: usize,
}

impl Drop for BackpressureGuard {
    fn drop(&mut self) {
        let before = self.of.bytes.fetch_sub(self.size, Ordering::Relaxed);
        let after = before - self.size;
        MESSAGES.change(before, after);
        let has_room = [RESUME, RESUME_OVER_BUDGET].iter().any(|resume| before > *resume && after <= *resume);
        if has_room || after == 0 && self.of.is_inspected.load(Ordering::SeqCst) {
            self.of.reader.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_connection_is_full_above_its_limit_and_has_room_at_half_of_it() {
        let unhandled = Arc::new(Unhandled::default());
        let body = (1 << 20) - OVERHEAD;
        let mut held: Vec<_> = (0..64).map(|_| unhandled.hold(body)).collect();
        assert!(!unhandled.is_full());
        assert_eq!(unhandled.wait_for_room().now_or_never(), Some(()));
        held.push(unhandled.hold(0));
        assert!(unhandled.is_full());
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            let mut room = pin!(unhandled.wait_for_room());
            assert_eq!(room.as_mut().now_or_never(), None);
            held.truncate(33);
            assert_eq!(room.as_mut().now_or_never(), None, "33 MiB are left");
            let handled = std::thread::spawn(move || held.truncate(32));
            room.await;
            handled.join().unwrap();
        });
        assert_eq!(unhandled.bytes.load(Ordering::Relaxed), 0);

        // The limit is lower while the shared budget is exceeded.
        let few = unhandled.hold(MAX_OVER_BUDGET);
        assert!(!unhandled.is_full());
        let others: Vec<_> = (0..20).map(|_| Arc::new(Unhandled::default()).hold(MAX)).collect();
        assert!(unhandled.is_full());
        assert_eq!(unhandled.wait_for_room().now_or_never(), None);
        drop(others);
        assert!(!unhandled.is_full());
        assert_eq!(unhandled.wait_for_room().now_or_never(), Some(()));
        drop(few);
    }
}
