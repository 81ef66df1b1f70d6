//! A connection's write buffer.

use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::task::{Poll, Waker};

use parking_lot::Mutex;

use crate::base::reason::Undeliverable;
use crate::net::budget::MESSAGES;

/// Maximum bytes queued for a peer. Further messages are dropped.
pub(crate) const MAX_QUEUED: usize = 64 << 20;
/// The reduced limit that applies while the shared budget is exceeded.
const MAX_QUEUED_OVER_BUDGET: usize = 1 << 20;
/// The capacities of buffers that are reused for the next write. Smaller buffers are cheap to allocate, and
/// would add up over many idle connections.
const REUSED_CAPACITY: RangeInclusive<usize> = (16 << 10)..=(1 << 20);

/// A write buffer. Senders append to it, and the connection's task writes it out in batches. `T` is the
/// encoder state.
pub(crate) struct Outbox<T>(Mutex<Inner<T>>);

struct Inner<T> {
    buffer: Vec<u8>,
    encoder: T,
    /// Bytes that are being written.
    in_flight: usize,
    /// The bytes of `buffer` and `in_flight` that are charged to the shared budget.
    counted: usize,
    /// Set while the writer waits.
    waker: Option<Waker>,
    state: OutboxState,
    /// Whether anything was appended since the last `was_used`.
    used: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum OutboxState {
    Open,
    /// Rejects new messages, but flushes the queued ones.
    Finishing,
    Closed,
}

/// Why a message was not queued.
#[derive(Debug, PartialEq)]
pub(crate) enum EnqueueError {
    /// The peer does not read fast enough.
    Full,
    /// The connection is closing or closed.
    Closed,
}

impl From<EnqueueError> for Undeliverable {
    fn from(error: EnqueueError) -> Undeliverable {
        match error {
            EnqueueError::Full => Undeliverable::SendQueueFull,
            EnqueueError::Closed => Undeliverable::Unreachable,
        }
    }
}

impl<T> Inner<T> {
    fn queued(&self) -> usize {
        self.buffer.len() + self.in_flight
    }

    fn count(&mut self) {
        let queued = self.queued();
        MESSAGES.change(self.counted, queued);
        self.counted = queued;
    }
}

impl<T> Drop for Inner<T> {
    fn drop(&mut self) {
        MESSAGES.change(self.counted, 0);
    }
}

impl<T> Outbox<T> {
    pub(crate) fn new(encoder: T) -> Outbox<T> {
        Outbox(Mutex::new(Inner {
            buffer: Vec::new(),
            encoder,
            in_flight: 0,
            counted: 0,
            waker: None,
            state: OutboxState::Open,
            used: false,
        }))
    }

    /// Appends what `encode` writes, about `size` bytes.
    pub(crate) fn append<R>(
        &self,
        size: usize,
        encode: impl FnOnce(&mut Vec<u8>, &mut T) -> R,
    ) -> Result<R, EnqueueError> {
        let mut inner = self.0.lock();
        let inner = &mut *inner;
        if inner.state != OutboxState::Open {
            return Err(EnqueueError::Closed);
        }
        let queued = inner.queued();
        if queued + size > MAX_QUEUED || queued > MAX_QUEUED_OVER_BUDGET && MESSAGES.is_exceeded() {
            return Err(EnqueueError::Full);
        }
        inner.buffer.reserve(size);
        let result = encode(&mut inner.buffer, &mut inner.encoder);
        inner.count();
        inner.used = true;
        if let Some(waker) = inner.waker.take() {
            waker.wake();
        }
        Ok(result)
    }

    /// Waits for queued bytes and takes them all. Reuses `written` as the next buffer. Returns `None` once
    /// the outbox is closed, or finished and drained.
    pub(crate) async fn take(&self, mut written: Vec<u8>) -> Option<Vec<u8>> {
        written.clear();
        if !REUSED_CAPACITY.contains(&written.capacity()) {
            written = Vec::new();
        }
        poll_fn(|cx| {
            let mut inner = self.0.lock();
            inner.in_flight = 0;
            inner.count();
            if inner.state == OutboxState::Closed {
                return Poll::Ready(None);
            }
            if inner.buffer.is_empty() {
                if inner.state == OutboxState::Finishing {
                    return Poll::Ready(None);
                }
                // While the writer waits, its spare buffer stays where `was_used` can free it.
                if written.capacity() > 0 {
                    inner.buffer = std::mem::take(&mut written);
                }
                if !inner.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
                    inner.waker = Some(cx.waker().clone());
                }
                return Poll::Pending;
            }
            inner.in_flight = inner.buffer.len();
            let taken = std::mem::replace(&mut inner.buffer, std::mem::take(&mut written));
            Poll::Ready(Some(taken))
        })
        .await
    }

    /// Rejects new messages, but flushes the queued ones.
    pub(crate) fn finish(&self) {
        self.set_state(OutboxState::Finishing);
    }

    /// Rejects new messages and drops the queued ones.
    pub(crate) fn close(&self) {
        self.set_state(OutboxState::Closed);
    }

    fn set_state(&self, state: OutboxState) {
        let mut inner = self.0.lock();
        if inner.state != OutboxState::Closed {
            inner.state = state;
        }
        if state == OutboxState::Closed {
            inner.buffer = Vec::new();
            inner.count();
        }
        if let Some(waker) = inner.waker.take() {
            waker.wake();
        }
    }

    /// Returns whether the outbox rejects new messages.
    pub(crate) fn is_closing(&self) -> bool {
        self.0.lock().state != OutboxState::Open
    }

    /// Returns whether the outbox is closing, or anything was appended since the last `was_used`.
    pub(crate) fn is_in_use(&self) -> bool {
        let inner = self.0.lock();
        inner.used || inner.state != OutboxState::Open
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.0.lock().state == OutboxState::Closed
    }

    /// Finishes the outbox if it is empty and nothing was appended since the last `was_used`.
    pub(crate) fn finish_if_unused(&self) {
        let mut inner = self.0.lock();
        if inner.state == OutboxState::Open && inner.buffer.is_empty() && inner.in_flight == 0 && !inner.used
        {
            inner.state = OutboxState::Finishing;
            if let Some(waker) = inner.waker.take() {
                waker.wake();
            }
        }
    }

    /// Whether anything was appended since the last call. If not, frees the spare buffer, because one burst to each of
    /// a thousand peers would otherwise hold a hundred megabytes forever.
    pub(crate) fn was_used(&self) -> bool {
        let mut inner = self.0.lock();
        if !inner.used && inner.buffer.is_empty() {
            inner.buffer = Vec::new();
        }
        std::mem::take(&mut inner.used)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn an_idle_outbox_frees_its_buffer() {
        let outbox = Outbox::new(());
        outbox.append(100_000, |out, ()| out.resize(100_000, 0)).unwrap();
        let written = outbox.take(Vec::new()).now_or_never().flatten().unwrap();
        assert_eq!(outbox.take(written).now_or_never(), None);
        let tick = || (outbox.was_used(), outbox.0.lock().buffer.capacity());
        assert_eq!([tick(), tick()], [(true, 100_000), (false, 0)]);
    }
}
