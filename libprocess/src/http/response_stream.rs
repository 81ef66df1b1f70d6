//! A streamed response body: a process writes it while a client reads it.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use crate::budget::{BODIES, Holder, Share};
use crate::future::{Future, Promise};

/// Larger bodies are sent in pieces of this size.
pub(super) const PIECE: usize = 64 << 10;

/// The most bytes that may wait for one client. A client that reads more slowly is cut off. Otherwise the memory
/// would have no limit, or the process would have to wait for its slowest client. While too much waits for all
/// clients together, those that have lagged the longest are cut off too.
const CAPACITY: usize = 8 << 20;

/// Why nothing more can be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The client has disconnected.
    #[error("the client has disconnected")]
    Closed,
    /// The client reads too slowly and was cut off.
    #[error("the client reads too slowly and was cut off")]
    Full,
}

struct Pipe {
    chunks: VecDeque<Bytes>,
    waiting: usize,
    share: Share,
    /// Nothing more is written.
    writer_gone: bool,
    reader_gone: bool,
    cut_off: bool,
    waker: Option<Waker>,
    closed: Vec<Promise<()>>,
}

/// The end that a process writes to. Dropping it ends the body.
#[derive(Debug)]
pub struct BodyWriter(Arc<Mutex<Pipe>>);

/// The end that the connection reads from.
#[derive(Debug)]
pub struct BodyReader(Arc<Mutex<Pipe>>);

impl std::fmt::Debug for Pipe {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pipe").field("waiting", &self.waiting).finish_non_exhaustive()
    }
}

impl Pipe {
    /// Takes out the next chunk, or a piece of a long one. What is taken out is copied, and no longer counted.
    fn next_piece(&mut self) -> Option<Bytes> {
        match self.chunks.front_mut()? {
            long if long.len() > PIECE => Some(long.split_to(PIECE)),
            _ => self.chunks.pop_front(),
        }
    }
}

/// Drops the waiting bytes and tells both ends that the body is cut off.
fn cut_off(mut pipe: MutexGuard<'_, Pipe>) {
    pipe.cut_off = true;
    pipe.chunks.clear();
    pipe.waiting = 0;
    pipe.share.keep(0);
    let (waker, closed) = (pipe.waker.take(), std::mem::take(&mut pipe.closed));
    drop(pipe);
    wake(waker, closed);
}

impl Holder for Mutex<Pipe> {
    fn give_back(&self) {
        cut_off(self.lock());
    }
}

/// Counts the waiting bytes in the budget of all bodies. True if others may have to give memory back.
fn count(of: &Arc<Mutex<Pipe>>, pipe: &mut Pipe) -> bool {
    let waiting = pipe.waiting;
    pipe.share.set(waiting, || {
        let pipe: Weak<Mutex<Pipe>> = Arc::downgrade(of);
        pipe
    })
}

impl BodyWriter {
    pub(crate) fn new() -> (BodyWriter, BodyReader) {
        let pipe = Arc::new(Mutex::new(Pipe {
            chunks: VecDeque::new(),
            waiting: 0,
            share: Share::of(&BODIES),
            writer_gone: false,
            reader_gone: false,
            cut_off: false,
            waker: None,
            closed: Vec::new(),
        }));
        (BodyWriter(pipe.clone()), BodyReader(pipe))
    }

    /// Writes one chunk. After an error, every further write fails too.
    pub fn write(&self, chunk: impl Into<Bytes>) -> Result<(), WriteError> {
        write(&self.0, chunk.into())
    }

    /// Bytes that the client has not read yet.
    pub fn n_waiting(&self) -> usize {
        self.0.lock().waiting
    }

    /// Settled when the client has disconnected or was cut off.
    pub fn closed(&self) -> Future<()> {
        let (promise, future) = Promise::new();
        let mut pipe = self.0.lock();
        if pipe.reader_gone || pipe.cut_off {
            drop(pipe);
            promise.set(());
        } else {
            pipe.closed.push(promise);
        }
        future
    }

    /// Ends the connection instead of the body, because the body cannot be completed.
    pub fn break_off(self) {
        cut_off(self.0.lock());
    }

    /// Whether the client has disconnected or was cut off.
    pub fn is_closed(&self) -> bool {
        let pipe = self.0.lock();
        pipe.reader_gone || pipe.cut_off
    }
}

fn write(to: &Arc<Mutex<Pipe>>, chunk: Bytes) -> Result<(), WriteError> {
    let mut pipe = to.lock();
    if pipe.cut_off {
        return Err(WriteError::Full);
    }
    if pipe.reader_gone {
        return Err(WriteError::Closed);
    }
    if chunk.is_empty() {
        return Ok(());
    }
    // A chunk above the capacity is accepted if nothing waits, because there is no other way to send it.
    if pipe.waiting > 0 && pipe.waiting + chunk.len() > CAPACITY {
        cut_off(pipe);
        return Err(WriteError::Full);
    }
    pipe.waiting += chunk.len();
    pipe.chunks.push_back(chunk);
    let short = count(to, &mut pipe);
    let waker = pipe.waker.take();
    drop(pipe);
    wake(waker, Vec::new());
    if short {
        // This can cut off this very body. Then the next write fails.
        BODIES.make_room();
    }
    Ok(())
}

fn wake(waker: Option<Waker>, closed: Vec<Promise<()>>) {
    if let Some(waker) = waker {
        waker.wake();
    }
    for promise in closed {
        promise.set(());
    }
}

impl Drop for BodyWriter {
    fn drop(&mut self) {
        let mut pipe = self.0.lock();
        pipe.writer_gone = true;
        let (waker, _closed) = (pipe.waker.take(), std::mem::take(&mut pipe.closed));
        drop(pipe);
        wake(waker, Vec::new());
    }
}

/// The body was cut off in the middle, so the connection must not end it as if it were complete.
#[derive(Debug, thiserror::Error)]
#[error("the body was cut off because the client reads too slowly")]
pub struct CutOff;

/// The connection's view of a body that it streams.
#[derive(Debug)]
pub(crate) struct Watch(Arc<Mutex<Pipe>>);

impl Watch {
    /// Adds to the body, as the process does.
    pub(crate) fn write(&self, chunk: Bytes) -> Result<(), WriteError> {
        write(&self.0, chunk)
    }

    /// Ends the body after `last`. The process is told that the client has disconnected.
    pub(crate) fn end(&self, last: Bytes) {
        let _ = write(&self.0, last);
        let mut pipe = self.0.lock();
        (pipe.writer_gone, pipe.reader_gone) = (true, true);
        let (waker, closed) = (pipe.waker.take(), std::mem::take(&mut pipe.closed));
        drop(pipe);
        wake(waker, closed);
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.0.lock().cut_off
    }
}

impl BodyReader {
    pub(crate) fn watch(&self) -> Watch {
        Watch(self.0.clone())
    }

    /// The next chunk; `None` at the end.
    pub(crate) fn poll_chunk(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, CutOff>>> {
        let mut pipe = self.0.lock();
        if pipe.cut_off {
            return Poll::Ready(Some(Err(CutOff)));
        }
        // Stored even if a chunk is ready, because the body can be cut off while that chunk is sent.
        if !pipe.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            pipe.waker = Some(cx.waker().clone());
        }
        if let Some(chunk) = pipe.next_piece() {
            pipe.waiting -= chunk.len();
            count(&self.0, &mut pipe);
            return Poll::Ready(Some(Ok(chunk)));
        }
        if pipe.writer_gone {
            return Poll::Ready(None);
        }
        Poll::Pending
    }
}

impl futures_util::Stream for BodyReader {
    type Item = Result<Bytes, CutOff>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_chunk(cx)
    }
}

impl Drop for BodyReader {
    fn drop(&mut self) {
        let mut pipe = self.0.lock();
        pipe.reader_gone = true;
        pipe.chunks.clear();
        pipe.waiting = 0;
        pipe.share.keep(0);
        let closed = std::mem::take(&mut pipe.closed);
        drop(pipe);
        wake(None, closed);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, StreamExt};

    use super::*;

    #[test]
    fn clients_that_lag_the_longest_are_cut_off_when_all_together_take_too_much() {
        const LAG: usize = 7 << 20;
        // The common limit on the largest machine.
        const ALL: usize = 512 << 20;
        // All bodies share the same bytes, but each one counts them.
        let news = Bytes::from(vec![b'x'; LAG]);
        let (to_reader, mut reader) = BodyWriter::new();
        let lagging: Vec<_> = (0..2 * ALL / LAG)
            .map(|_| {
                let (writer, lags) = BodyWriter::new();
                writer.write(news.clone()).unwrap();
                to_reader.write(news.clone()).unwrap();
                while let Some(chunk) = reader.next().now_or_never() {
                    chunk.unwrap().expect("a client that reads is not cut off");
                }
                (writer, lags)
            })
            .collect();
        let is_cut_off = |nth: usize| lagging[nth].0.is_closed();
        let n_left = (0..lagging.len()).filter(|nth| !is_cut_off(*nth)).count();
        assert!(n_left * LAG <= ALL, "{n_left} have {LAG} bytes waiting each");
        assert!(is_cut_off(0) && !is_cut_off(lagging.len() - 1), "the oldest go, the newest stay");
    }
}
