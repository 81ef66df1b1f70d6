//! The worker's way to the shipments on the masters.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use libprocess::Deferred;
use mesos_batch_shipping::protocol::{Frame, Hash, Operation, Reply, Request, StoreError, hash};
use mesos_batch_shipping::{ShipError, Transport};

use super::sleep;
use crate::event::Event;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// An unanswered request is repeated at doubling intervals between these bounds.
const RESEND_MIN: Duration = Duration::from_secs(2);
const RESEND_MAX: Duration = Duration::from_secs(16);
/// Enough for about 64 GiB.
const SENT_CHUNKS_MAX: usize = 1 << 18;

/// Sends requests as framework messages, which need neither credentials nor a route from the container to the masters.
pub(super) struct QueueLink {
    events: Deferred<Event>,
    n_requests: Cell<u64>,
    /// The masters do not tell a job which chunks they have, so this keeps a save from sending its unchanged files again.
    sent: RefCell<BTreeSet<Hash>>,
}

impl QueueLink {
    pub(super) fn new(events: Deferred<Event>) -> QueueLink {
        QueueLink { events, n_requests: Cell::new(0), sent: RefCell::default() }
    }

    /// Waits through any outage of the masters. Fails if the executor gives up.
    fn send(&self, body: Request) -> Result<Reply, ShipError> {
        let number = self.n_requests.replace(self.n_requests.get() + 1);
        let (message, mut timeout) = (Frame { number, body }.encode(), RESEND_MIN);
        loop {
            let (sender, reply) = sync_channel(1);
            self.events.call(Event::Transfer { number, message: message.clone(), reply: sender });
            match reply.recv_timeout(timeout) {
                Ok(Reply::Failed(StoreError::Unavailable)) => sleep(RETRY_INTERVAL),
                Ok(reply) => return Ok(reply),
                Err(RecvTimeoutError::Timeout) => timeout = RESEND_MAX.min(2 * timeout),
                Err(RecvTimeoutError::Disconnected) => return Err(StoreError::Unavailable.into()),
            }
        }
    }
}

impl Transport for QueueLink {
    fn call(&self, request: Request) -> Result<Reply, ShipError> {
        let mut sent = self.sent.borrow_mut();
        let chunk = match &request.operation {
            Operation::LinkChunk(hash) => {
                return Ok(if sent.contains(hash) { Reply::Stored } else { Reply::Missing });
            }
            Operation::PutChunk(data) => Some(hash(&data.0)),
            _ => None,
        };
        let reply = self.send(request)?;
        // After `Missing`, the masters may have deleted or lost any chunk.
        if reply == Reply::Missing || sent.len() >= SENT_CHUNKS_MAX {
            sent.clear();
        }
        sent.extend(chunk.filter(|_| reply == Reply::Stored));
        Ok(reply)
    }
}
