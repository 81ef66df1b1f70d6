//! A streamed response body: a process writes it while a client reads it.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use crate::future::{Future, Promise};
use crate::net::budget::{BODIES, Holder, Share};

/// Maximum chunk size in bytes; larger bodies are split.
pub(crate) const CHUNK_SIZE: usize = 64 << 10;

/// Maximum bytes buffered for one client. A slower client is disconnected; otherwise memory would be
/// unbounded or the process would have to wait for its slowest client. When the shared budget is exceeded,
/// the clients that have lagged longest are disconnected too.
const CAPACITY: usize = 8 << 20;

/// An error from writing to a streaming response body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The client has disconnected.
    #[error("the client has disconnected")]
    Closed,
    /// The client read too slowly, so the buffer overflowed and the connection was aborted.
    #[error("the client reads too slowly and was cut off")]
    Full,
}

struct Pipe {
    chunks: VecDeque<Bytes>,
    waiting: usize,
    share: Share,
    /// Whether the body is complete if nothing more is written.
    may_end: bool,
    /// Whether the writer has been dropped.
    writer_gone: bool,
    reader_gone: bool,
    cut_off: bool,
    waker: Option<Waker>,
    closed: Vec<Promise<()>>,
}

/// The writing half of a streaming response body. Only [`finish`](Self::finish) completes the body. Dropping the writer, as a process
/// does when it exits, [aborts](Self::abort) it, unless it is an [event stream](super::Response::event_stream).
#[derive(Debug)]
pub struct BodyWriter(Arc<Mutex<Pipe>>);

/// The reading half of a streaming response body, polled by the connection.
#[derive(Debug)]
pub struct BodyReader(Arc<Mutex<Pipe>>);

impl std::fmt::Debug for Pipe {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pipe").field("waiting", &self.waiting).finish_non_exhaustive()
    }
}

impl Pipe {
    /// Pops the next chunk, splitting it if it is large. The connection copies popped bytes, so they no
    /// longer count as buffered.
    fn next_piece(&mut self) -> Option<Bytes> {
        match self.chunks.front_mut()? {
            long if long.len() > CHUNK_SIZE => Some(long.split_to(CHUNK_SIZE)),
            _ => self.chunks.pop_front(),
        }
    }
}

/// Discards the buffered bytes and notifies both halves that the body is cut off.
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
    fn evict(&self) {
        cut_off(self.lock());
    }
}

/// Charges the buffered bytes to the shared budget. Returns true if holders may have to be evicted.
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
            may_end: false,
            writer_gone: false,
            reader_gone: false,
            cut_off: false,
            waker: None,
            closed: Vec::new(),
        }));
        (BodyWriter(pipe.clone()), BodyReader(pipe))
    }

    /// Queues one chunk without blocking.
    ///
    /// # Errors
    ///
    /// `Closed` if the client has disconnected. `Full` if it was cut off for lagging more than 8 MiB behind
    /// or to free memory. After an error, every further write fails too.
    pub fn write(&self, chunk: impl Into<Bytes>) -> Result<(), WriteError> {
        write(&self.0, chunk.into())
    }

    /// Returns the number of buffered bytes not yet sent to the client.
    pub fn n_waiting(&self) -> usize {
        self.0.lock().waiting
    }

    /// Returns a future that resolves when the client disconnects or is cut off.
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

    /// Completes the body.
    pub fn finish(self) {
        self.allow_end();
    }

    pub(super) fn allow_end(&self) {
        self.0.lock().may_end = true;
    }

    /// Aborts the connection, so that the client sees an incomplete body. Use this when the body cannot be
    /// completed.
    pub fn abort(self) {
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
    // An oversized chunk is accepted if the buffer is empty, because there is no other way to send it.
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
        // This may evict this body too, in which case the next write fails.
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
        if !pipe.may_end && !pipe.reader_gone && !pipe.cut_off {
            tracing::warn!("a response is cut off, because its writer was dropped without `finish`");
            return cut_off(pipe);
        }
        pipe.writer_gone = true;
        let (waker, _closed) = (pipe.waker.take(), std::mem::take(&mut pipe.closed));
        drop(pipe);
        wake(waker, Vec::new());
    }
}

/// The body was truncated, so the connection must be aborted rather than finished normally.
#[derive(Debug, thiserror::Error)]
#[error("the body was cut off because the client reads too slowly")]
pub struct CutOff;

/// The connection's handle to a streaming body.
#[derive(Debug)]
pub(crate) struct Watch(Arc<Mutex<Pipe>>);

impl Watch {
    /// Appends a chunk, like `BodyWriter::write`.
    pub(crate) fn write(&self, chunk: Bytes) -> Result<(), WriteError> {
        write(&self.0, chunk)
    }

    /// Completes the body after `last`. The process sees this as a client disconnect.
    pub(crate) fn end(&self, last: Bytes) {
        let _ = write(&self.0, last);
        let mut pipe = self.0.lock();
        (pipe.writer_gone, pipe.reader_gone) = (true, true);
        let (waker, closed) = (pipe.waker.take(), std::mem::take(&mut pipe.closed));
        drop(pipe);
        wake(waker, closed);
    }

    /// Ends an event stream or a WebSocket after what has been written. Other bodies go on.
    pub(crate) fn end_if_endless(&self) {
        if self.0.lock().may_end {
            self.end(Bytes::new());
        }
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
    fn longest_lagging_clients_are_evicted_when_over_budget() {
        const LAG: usize = 7 << 20;
        // The maximum size of the shared budget.
        const ALL: usize = 512 << 20;
        // The bodies share one allocation, but each is charged for it.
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
