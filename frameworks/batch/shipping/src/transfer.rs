//! Moves chunks to and from the masters, with several batches in flight, so that the delay of a link does not limit its rate.

use std::collections::VecDeque;
use std::panic::resume_unwind;
use std::thread::{Scope, ScopedJoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::batch::{BATCH_BYTES, BATCH_ITEMS_MAX};
use crate::protocol::{Data, Hash, Operation, Reply, hash};
use crate::{Remote, ShipError};

/// Sending a smaller chunk is cheaper than asking whether the masters have it.
const LINK_BYTES_MIN: usize = 8 << 10;

/// An upload begins with batches of this size. They double while they take less than [`BATCH_TIME`], and otherwise shrink, so that no
/// request times out on a slow link.
const BATCH_BYTES_MIN: usize = 512 << 10;
const BATCH_TIME: Duration = Duration::from_secs(2);

/// Requests that wait for their replies, each on a thread.
struct InFlight<'scope, 'env, T> {
    scope: &'scope Scope<'scope, 'env>,
    threads: VecDeque<ScopedJoinHandle<'scope, Result<T, ShipError>>>,
}

impl<'scope, T: Send + 'scope> InFlight<'scope, '_, T> {
    fn start(
        &mut self,
        call: impl FnOnce() -> Result<T, ShipError> + Send + 'scope,
    ) -> Result<(), ShipError> {
        let thread = std::thread::Builder::new().name("transfer".to_owned()).spawn_scoped(self.scope, call);
        self.threads.push_back(thread.map_err(|error| ShipError::Transport(error.into()))?);
        Ok(())
    }

    /// Waits for the oldest request.
    fn finish_one(&mut self) -> Result<Option<T>, ShipError> {
        let oldest = self.threads.pop_front();
        oldest.map(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic))).transpose()
    }
}

/// Stores the chunks that it is given, unless the masters have them.
pub(crate) struct Uploader<'scope, 'env> {
    remote: Remote<'env>,
    batch: Vec<(Hash, Bytes)>,
    batch_bytes: usize,
    batch_bytes_max: usize,
    /// For each batch, the bytes that had to be sent, and how long that took.
    in_flight: InFlight<'scope, 'env, (u64, Duration)>,
    n_bytes_sent: u64,
}

impl<'scope, 'env> Uploader<'scope, 'env> {
    pub(crate) fn new(remote: Remote<'env>, scope: &'scope Scope<'scope, 'env>) -> Self {
        let in_flight = InFlight { scope, threads: VecDeque::new() };
        Uploader {
            remote,
            batch: Vec::new(),
            batch_bytes: 0,
            batch_bytes_max: BATCH_BYTES_MIN,
            in_flight,
            n_bytes_sent: 0,
        }
    }

    #[expect(clippy::disallowed_methods, reason = "not an actor")]
    pub(crate) fn add(&mut self, name: Hash, chunk: Bytes) -> Result<(), ShipError> {
        self.batch_bytes += chunk.len();
        self.batch.push((name, chunk));
        if self.batch_bytes < self.batch_bytes_max && self.batch.len() < BATCH_ITEMS_MAX {
            return Ok(());
        }
        self.await_free_lane()?;
        let remote = self.remote;
        let batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        let started = Instant::now();
        self.in_flight.start(move || {
            let (n_bytes, writes) = missing_chunks(remote, batch)?;
            remote.write_all(writes)?;
            Ok((n_bytes, started.elapsed()))
        })
    }

    /// Waits for the batches in flight. Returns the number of bytes that are sent in all, and the writes of the last batch,
    /// which the caller must send.
    pub(crate) fn finish(mut self) -> Result<(u64, Vec<Operation>), ShipError> {
        self.await_free_lane()?;
        let (n_last_bytes, writes) = missing_chunks(self.remote, self.batch)?;
        while let Some((n_bytes, _)) = self.in_flight.finish_one()? {
            self.n_bytes_sent += n_bytes;
        }
        Ok((self.n_bytes_sent + n_last_bytes, writes))
    }

    fn await_free_lane(&mut self) -> Result<(), ShipError> {
        if self.in_flight.threads.len() >= self.remote.n_lanes()
            && let Some((n_bytes, time)) = self.in_flight.finish_one()?
        {
            self.n_bytes_sent += n_bytes;
            let next = if time < BATCH_TIME { 2 * self.batch_bytes_max } else { self.batch_bytes_max / 2 };
            self.batch_bytes_max = next.clamp(BATCH_BYTES_MIN, BATCH_BYTES);
        }
        Ok(())
    }
}

/// Links the chunks that the masters have. Returns the size of the others, and the operations that write them.
fn missing_chunks(remote: Remote<'_>, batch: Vec<(Hash, Bytes)>) -> Result<(u64, Vec<Operation>), ShipError> {
    let large = batch.iter().filter(|(_, chunk)| chunk.len() >= LINK_BYTES_MIN);
    let linked = remote.link(large.map(|(name, _)| *name).collect())?;
    let mut n_bytes = 0;
    let mut puts = Vec::new();
    for (name, chunk) in batch {
        if !linked.contains(&name) {
            n_bytes += chunk.len() as u64;
            puts.push(Operation::PutChunk(Data(chunk)));
        }
    }
    Ok((n_bytes, puts))
}

/// The chunks of one reply, and how many were asked for. A chunk that the masters lack is `None`.
type Fetched = (Vec<Option<Bytes>>, usize);

/// Reads a list of chunks ahead of their use.
pub(crate) struct Downloader<'scope, 'env> {
    remote: Remote<'env>,
    names: &'env [Hash],
    n_requested: usize,
    n_received: usize,
    /// How many chunks fit into a reply, judging by the latest one. `None` before the first.
    batch_len: Option<usize>,
    in_flight: InFlight<'scope, 'env, Fetched>,
    ready: VecDeque<Option<Bytes>>,
}

impl<'scope, 'env> Downloader<'scope, 'env> {
    pub(crate) fn new(remote: Remote<'env>, names: &'env [Hash], scope: &'scope Scope<'scope, 'env>) -> Self {
        Downloader {
            remote,
            names,
            n_requested: 0,
            n_received: 0,
            batch_len: None,
            in_flight: InFlight { scope, threads: VecDeque::new() },
            ready: VecDeque::new(),
        }
    }

    /// Returns the next chunk of the list, or `None` if the masters lack it.
    pub(crate) fn next_chunk(&mut self) -> Result<Option<Bytes>, ShipError> {
        if self.ready.is_empty() {
            self.request_more()?;
            self.receive()?;
            self.request_more()?;
        }
        self.ready.pop_front().ok_or(ShipError::Corrupt)
    }

    fn request_more(&mut self) -> Result<(), ShipError> {
        let n_lanes = if self.batch_len.is_some() { self.remote.n_lanes() } else { 1 };
        while self.in_flight.threads.len() < n_lanes && self.n_requested < self.names.len() {
            let rest = &self.names[self.n_requested..];
            let names = &rest[..rest.len().min(self.batch_len.unwrap_or(BATCH_ITEMS_MAX))];
            self.n_requested += names.len();
            let remote = self.remote;
            self.in_flight.start(move || fetch(remote, names))?;
        }
        Ok(())
    }

    fn receive(&mut self) -> Result<(), ShipError> {
        let Some((chunks, n_asked)) = self.in_flight.finish_one()? else { return Ok(()) };
        self.n_received += chunks.len();
        if chunks.len() < n_asked {
            // The reply was full, so the requests after it begin at the wrong place.
            while self.in_flight.finish_one()?.is_some() {}
            self.n_requested = self.n_received;
        }
        // Half of what would fit, because the sizes of chunks vary.
        let n_bytes: usize = chunks.iter().flatten().map(Bytes::len).sum();
        self.batch_len = Some((chunks.len() * (BATCH_BYTES / 2) / n_bytes.max(1)).clamp(1, BATCH_ITEMS_MAX));
        self.ready.extend(chunks);
        self.remote.report(self.n_received as f64 / self.names.len() as f64);
        Ok(())
    }
}

fn fetch(remote: Remote<'_>, names: &[Hash]) -> Result<Fetched, ShipError> {
    let requests = remote.requests(names.iter().copied().map(Operation::GetChunk));
    let mut chunks = Vec::new();
    for (reply, name) in remote.call_once(&requests)?.into_iter().zip(names) {
        chunks.push(match reply {
            Reply::Data(Data(chunk)) if hash(&chunk) == *name => Some(chunk),
            Reply::Missing => None,
            _ => return Err(ShipError::Corrupt),
        });
    }
    Ok((chunks, names.len()))
}
