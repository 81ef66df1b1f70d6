//! The worker's way to the shipments on the masters.

use std::collections::BTreeSet;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use libprocess::Deferred;
use mesos_batch_shipping::batch::Batch;
use mesos_batch_shipping::protocol::{Frame, Hash, Operation, Reply, Request, StoreError, hash};
use mesos_batch_shipping::{ShipError, Transport};
use parking_lot::Mutex;

use super::sleep;
use crate::event::Event;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// An unanswered batch is repeated at doubling intervals between these bounds.
const RESEND_MIN: Duration = Duration::from_secs(4);
const RESEND_MAX: Duration = Duration::from_secs(32);
/// Enough for about 64 GiB.
const SENT_CHUNKS_MAX: usize = 1 << 18;

/// Sends requests as framework messages, which need neither credentials nor a route from the container to the masters.
pub(super) struct QueueLink {
    events: Deferred<Event>,
    /// See [`Launch::takes_batches`](mesos_batch_api::protocol::Launch::takes_batches).
    takes_batches: bool,
    /// Held during a call, because the executor waits for one reply at a time.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    n_batches: u64,
    /// The masters do not tell a job which chunks they have, so this keeps a save from sending its unchanged files again.
    sent: BTreeSet<Hash>,
}

impl QueueLink {
    pub(super) fn new(events: Deferred<Event>, takes_batches: bool) -> QueueLink {
        QueueLink { events, takes_batches, state: Mutex::default() }
    }

    /// Waits through any outage of the masters. Fails if the executor gives up.
    fn send(&self, number: u64, requests: &[Request]) -> Result<Vec<Reply>, ShipError> {
        let mut timeout = RESEND_MIN;
        loop {
            let (sender, replies) = sync_channel(1);
            let message = match requests {
                [first, ..] if !self.takes_batches => Frame { number, body: first.clone() }.encode(),
                _ => Batch::encode(number, requests),
            };
            self.events.call(Event::Transfer { number, message, reply: sender });
            match replies.recv_timeout(timeout).map(Reply::until_unavailable) {
                Ok(replies) if replies.is_empty() => sleep(RETRY_INTERVAL),
                Ok(replies) => return Ok(replies),
                Err(RecvTimeoutError::Timeout) => timeout = RESEND_MAX.min(2 * timeout),
                Err(RecvTimeoutError::Disconnected) => return Err(StoreError::Unavailable.into()),
            }
        }
    }
}

impl Transport for QueueLink {
    fn call(&self, requests: &[Request]) -> Result<Vec<Reply>, ShipError> {
        let mut state = self.state.lock();
        let link = |request: &Request| match &request.operation {
            Operation::LinkChunk(name) if state.sent.contains(name) => Some(Reply::Stored),
            Operation::LinkChunk(_) => Some(Reply::Missing),
            _ => None,
        };
        let links = Vec::from_iter(requests.iter().map_while(link));
        if !links.is_empty() {
            return Ok(links);
        }
        state.n_batches += 1;
        let replies = self.send(state.n_batches, requests)?;
        for (request, reply) in requests.iter().zip(&replies) {
            match (&request.operation, reply) {
                (Operation::PutChunk(chunk), Reply::Stored) => _ = state.sent.insert(hash(&chunk.0)),
                // The masters may have deleted or lost any chunk.
                (_, Reply::Missing | Reply::Failed(_)) => state.sent.clear(),
                _ => {}
            }
        }
        if state.sent.len() >= SENT_CHUNKS_MAX {
            state.sent.clear();
        }
        Ok(replies)
    }
}
