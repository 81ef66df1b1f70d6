//! Keeps a peer's messages in order when it moves from one link to another.
//!
//! A sender starts each use of a link with a new epoch number, and marks the end of that epoch if it leaves a link
//! that may still be healthy. The receiver reads a new epoch only once the previous one has ended, or has stopped
//! making progress. Messages of an earlier epoch that arrive after that are dropped, so none is overtaken.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::net::Address;

/// How long a new epoch waits for an earlier one that delivers nothing. This delays a reconnect that replaces a
/// half-open link.
const IDLE_TIMEOUT: Duration = Duration::from_millis(250);

/// Returns a number higher than all that this program has sent.
pub(super) fn next_epoch() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// The messages that one run of a peer sends to one address of this node. Only these are ordered among themselves.
type StreamId = (u64, Address);

/// The streams that a node receives from one peer. A stream is forgotten with its last link.
#[derive(Default)]
pub(super) struct InboundStreams(Mutex<Vec<(StreamId, Weak<Stream>)>>);

impl InboundStreams {
    pub(super) fn epoch(&self, id: StreamId, number: u64) -> Epoch {
        let mut streams = self.0.lock();
        streams.retain(|(_, stream)| stream.strong_count() > 0);
        let known = streams.iter().find(|(known, _)| *known == id).and_then(|(_, stream)| stream.upgrade());
        let stream = known.unwrap_or_else(|| {
            let stream = Arc::default();
            streams.push((id, Arc::downgrade(&stream)));
            stream
        });
        Epoch { stream, number }
    }
}

/// One use of a link for a stream. Dropping it ends the epoch.
pub(super) struct Epoch {
    stream: Arc<Stream>,
    number: u64,
}

#[derive(Default)]
struct Stream {
    state: Mutex<State>,
    ended: Notify,
}

#[derive(Default)]
pub(super) struct State {
    current: u64,
    is_open: bool,
    /// Whether the current epoch's link is not being read because of backpressure.
    is_paused: bool,
    n_reads: u64,
}

impl Epoch {
    /// Makes this epoch the current one, after waiting for its predecessor.
    pub(super) async fn begin(&self) {
        let mut n_reads_before = None;
        loop {
            let ended = self.stream.ended.notified();
            {
                let Some(mut state) = self.lock_unless_superseded() else { return };
                let is_idle =
                    !state.is_paused && n_reads_before.replace(state.n_reads) == Some(state.n_reads);
                if !state.is_open || is_idle {
                    *state = State { current: self.number, is_open: true, is_paused: false, n_reads: 0 };
                    return;
                }
            }
            let _ = tokio::time::timeout(IDLE_TIMEOUT, ended).await;
        }
    }

    pub(super) fn end(&self) {
        let mut state = self.stream.state.lock();
        if state.current == self.number {
            state.is_open = false;
            self.stream.ended.notify_waiters();
        }
    }

    /// Records that this epoch's link was read, or is paused.
    pub(super) fn record_progress(&self, is_paused: bool) {
        let mut state = self.stream.state.lock();
        if state.current == self.number {
            (state.is_paused, state.n_reads) = (is_paused, state.n_reads + 1);
        }
    }

    /// Hold the guard while posting a message of this epoch, so that the next epoch cannot begin in between.
    pub(super) fn lock_unless_superseded(&self) -> Option<MutexGuard<'_, State>> {
        Some(self.stream.state.lock()).filter(|state| state.current <= self.number)
    }
}

impl Drop for Epoch {
    fn drop(&mut self) {
        self.end();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    fn stream(port: u16) -> StreamId {
        (7, ([10, 0, 0, 1], port).into())
    }

    #[actix_rt::test]
    async fn an_epoch_waits_for_its_predecessor_and_then_supersedes_it() {
        let streams = InboundStreams::default();
        let (old, new) = (streams.epoch(stream(1), 1), streams.epoch(stream(1), 2));
        old.begin().await;
        let mut begun = pin!(new.begin());
        assert!(begun.as_mut().now_or_never().is_none());
        assert!(old.lock_unless_superseded().is_some());
        old.end();
        assert!(begun.now_or_never().is_some());
        assert!(old.lock_unless_superseded().is_none());
    }

    #[actix_rt::test]
    async fn a_half_open_link_is_superseded_but_a_link_to_another_address_is_not() {
        let streams = InboundStreams::default();
        let epochs = [(1, 1), (2, 2), (2, 3)].map(|(port, number)| streams.epoch(stream(port), number));
        for epoch in &epochs {
            epoch.begin().await;
        }
        assert_eq!(
            epochs.each_ref().map(|epoch| epoch.lock_unless_superseded().is_some()),
            [true, false, true]
        );
    }
}
