//! The buffer of bytes that wait to be written to a socket.

use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::task::{Poll, Waker};

use parking_lot::Mutex;

use crate::budget::MESSAGES;

/// The most bytes that wait for a peer. Further messages are dropped.
pub(crate) const MAX_QUEUED: usize = 64 << 20;
/// The limit while all connections together have too much.
const MAX_QUEUED_WHEN_SHORT: usize = 1 << 20;
/// The sizes of buffers that are kept for the next write. Smaller ones are cheap to make, and would add up over many quiet
/// connections.
const KEPT: RangeInclusive<usize> = (16 << 10)..=(1 << 20);

/// Bytes that wait to be written. Senders append to the buffer, and the connection's task writes all of it at once.
/// `T` is the state that encoding needs.
pub(crate) struct Outbox<T>(Mutex<Inner<T>>);

struct Inner<T> {
    buffer: Vec<u8>,
    encoder: T,
    /// Bytes that are being written.
    in_flight: usize,
    /// Bytes of both that are counted in the common budget.
    counted: usize,
    /// Set while the writer waits.
    waker: Option<Waker>,
    end: End,
    /// Whether anything was appended since the last `was_used`.
    used: bool,
    dropped: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Open,
    /// Accepts nothing more, but writes what is queued.
    Finishing,
    Closed,
}

/// Why a message was not queued.
#[derive(Debug, PartialEq)]
pub(crate) enum Refused {
    /// The peer does not read fast enough.
    Full,
    /// The connection has ended.
    Closed,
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
            end: End::Open,
            used: false,
            dropped: 0,
        }))
    }

    /// Appends what `encode` writes, about `size` bytes.
    pub(crate) fn append<R>(
        &self,
        size: usize,
        encode: impl FnOnce(&mut Vec<u8>, &mut T) -> R,
    ) -> Result<R, Refused> {
        let mut inner = self.0.lock();
        let inner = &mut *inner;
        if inner.end != End::Open {
            return Err(Refused::Closed);
        }
        let queued = inner.queued();
        if queued + size > MAX_QUEUED || queued > MAX_QUEUED_WHEN_SHORT && MESSAGES.is_over() {
            inner.dropped += 1;
            return Err(Refused::Full);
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

    /// Waits for bytes and takes them all. Reuses `written` as the next buffer. `None` if there will be no more.
    pub(crate) async fn take(&self, mut written: Vec<u8>) -> Option<Vec<u8>> {
        written.clear();
        if !KEPT.contains(&written.capacity()) {
            written = Vec::new();
        }
        poll_fn(|cx| {
            let mut inner = self.0.lock();
            inner.in_flight = 0;
            inner.count();
            if inner.end == End::Closed {
                return Poll::Ready(None);
            }
            if inner.buffer.is_empty() {
                if inner.end == End::Finishing {
                    return Poll::Ready(None);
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

    /// Accepts nothing more, but writes what is queued.
    pub(crate) fn finish(&self) {
        self.end(End::Finishing);
    }

    /// Accepts nothing more and drops what is queued.
    pub(crate) fn close(&self) {
        self.end(End::Closed);
    }

    fn end(&self, end: End) {
        let mut inner = self.0.lock();
        if inner.end != End::Closed {
            inner.end = end;
        }
        if end == End::Closed {
            inner.buffer = Vec::new();
            inner.count();
        }
        if let Some(waker) = inner.waker.take() {
            waker.wake();
        }
    }

    /// Whether it accepts nothing more.
    pub(crate) fn is_ending(&self) -> bool {
        self.0.lock().end != End::Open
    }

    /// Whether it is ending, or anything was appended since the last `was_used`.
    pub(crate) fn is_in_use(&self) -> bool {
        let inner = self.0.lock();
        inner.used || inner.end != End::Open
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.0.lock().end == End::Closed
    }

    /// Ends it if it is empty and nothing was appended since the last `was_used`.
    pub(crate) fn finish_if_unused(&self) {
        let mut inner = self.0.lock();
        if inner.end == End::Open && inner.buffer.is_empty() && inner.in_flight == 0 && !inner.used {
            inner.end = End::Finishing;
            if let Some(waker) = inner.waker.take() {
                waker.wake();
            }
        }
    }

    /// Whether anything was appended since the last call.
    pub(crate) fn was_used(&self) -> bool {
        std::mem::take(&mut self.0.lock().used)
    }

    /// The number of messages that were dropped since the last call.
    pub(crate) fn take_dropped(&self) -> u64 {
        std::mem::take(&mut self.0.lock().dropped)
    }
}
