//! The batches that wait for the masters. They take turns, so that a large transfer does not hold up a small one.

use std::collections::{BTreeMap, VecDeque};

use libprocess::Promise;

use super::Replicate;
use crate::batch::BATCH_BYTES;
use crate::protocol::Reply;

/// Bounds on the batches in progress, and so on memory. Clients repeat a rejected batch.
const BATCHES_MAX: usize = 64;
const BATCHES_PER_OWNER_MAX: usize = 16;
/// The most requests that the masters work on, in all and for one batch. The second bounds how far replies exceed [`BATCH_BYTES`].
const STARTED_MAX: usize = 32;
const READS_PER_BATCH_MAX: usize = 6;

/// A request of a batch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    batch: u64,
    position: usize,
}

struct Open {
    owner: u128,
    client: Promise<Vec<Reply>>,
    waiting: VecDeque<Replicate>,
    /// For each request that has started.
    replies: Vec<Option<Reply>>,
    n_unanswered: usize,
    reply_bytes: usize,
}

impl Open {
    fn may_start(&self) -> bool {
        // Only writes are charged, and their replies take no room.
        let has_small_reply = |next: &Replicate| next.request.operation.is_charged();
        self.waiting
            .front()
            .is_some_and(|next| has_small_reply(next) || self.n_unanswered < READS_PER_BATCH_MAX)
    }
}

#[derive(Default)]
pub(super) struct Batches {
    open: BTreeMap<u64, Open>,
    n_batches: u64,
    n_unanswered: usize,
    /// The batch whose turn it was last.
    last_served: u64,
}

impl Batches {
    pub(super) fn has_room_for(&self, owner: u128) -> bool {
        let n_of_owner = self.open.values().filter(|batch| batch.owner == owner).count();
        self.open.len() < BATCHES_MAX && n_of_owner < BATCHES_PER_OWNER_MAX
    }

    /// `requests` must not be empty.
    pub(super) fn add(&mut self, owner: u128, requests: VecDeque<Replicate>, client: Promise<Vec<Reply>>) {
        self.n_batches += 1;
        let open =
            Open { owner, client, waiting: requests, replies: Vec::new(), n_unanswered: 0, reply_bytes: 0 };
        self.open.insert(self.n_batches, open);
    }

    /// Returns the next request to start, unless the masters have enough to do.
    pub(super) fn start_next(&mut self) -> Option<(Ticket, Replicate)> {
        if self.n_unanswered >= STARTED_MAX {
            return None;
        }
        let mut in_turn = self.open.range(self.last_served + 1..).chain(self.open.range(..=self.last_served));
        self.last_served = *in_turn.find(|(_, batch)| batch.may_start())?.0;
        let batch = self.open.get_mut(&self.last_served)?;
        let request = batch.waiting.pop_front()?;
        let ticket = Ticket { batch: self.last_served, position: batch.replies.len() };
        batch.replies.push(None);
        batch.n_unanswered += 1;
        self.n_unanswered += 1;
        Some((ticket, request))
    }

    /// Takes the one reply for a ticket. A batch ends early with a failure, or once its replies are large enough.
    pub(super) fn answer(&mut self, ticket: Ticket, reply: Reply) {
        let Some(batch) = self.open.get_mut(&ticket.batch) else { return };
        batch.reply_bytes += match &reply {
            Reply::Data(data) => data.0.len(),
            // One list can fill the head of a batch.
            Reply::Names(_) => BATCH_BYTES,
            _ => 0,
        };
        if batch.reply_bytes >= BATCH_BYTES || matches!(reply, Reply::Failed(_)) {
            batch.waiting.clear();
        }
        batch.replies[ticket.position] = Some(reply);
        batch.n_unanswered -= 1;
        self.n_unanswered -= 1;
        if batch.n_unanswered == 0
            && batch.waiting.is_empty()
            && let Some(batch) = self.open.remove(&ticket.batch)
        {
            batch.client.set(batch.replies.into_iter().flatten().collect());
        }
    }
}
