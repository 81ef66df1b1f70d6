//! The messages that a proxy keeps until its actor has handled them.
//!
//! The protocol is Go-Back-N with polling. A host accepts messages only in sequence. The proxy polls it for the number that it has
//! received. A poll travels behind the messages, so any message that was sent before the poll and not counted was lost.
//! The window advances only as the actor handles messages, so those for a busy actor wait here, and not in its container.

use std::collections::{BTreeSet, VecDeque};

use libprocess::daemon::ASK_CANCELLED;
use libprocess::{Undeliverable, Upid};

use crate::host::{Forward, Progress};

const MAX_MESSAGE_BYTES: usize = 32 << 20;
const MAX_QUEUED_BYTES: usize = 256 << 20;
/// Together with the largest message, it fits into the send queue of a link.
const WINDOW_BYTES: usize = 8 << 20;
/// The memory of a message, apart from its name and body.
const MESSAGE_OVERHEAD: usize = 128;

#[derive(Default)]
pub(crate) struct Outbox {
    /// The unacknowledged messages. The first has the sequence number `n_acknowledged`.
    queue: VecDeque<Forward>,
    queued_bytes: usize,
    in_flight_bytes: usize,
    n_acknowledged: u64,
    n_received: u64,
    /// Goes back to `n_received` after a loss.
    n_sent: u64,
    n_ever_sent: u64,
    /// The senders of the cancellations in the queue.
    cancelled: BTreeSet<Upid>,
}

fn size(message: &Forward) -> usize {
    MESSAGE_OVERHEAD + message.name.len() + message.body.len()
}

impl Outbox {
    pub(crate) fn push(&mut self, from: Upid, name: &str, body: Vec<u8>) -> Result<(), Undeliverable> {
        let sequence = self.n_pushed();
        let message = Forward { sequence, from, name: name.to_owned(), body };
        if message.body.len() > MAX_MESSAGE_BYTES {
            return Err(Undeliverable::Unencodable);
        }
        if self.queued_bytes + size(&message) > MAX_QUEUED_BYTES {
            return Err(Undeliverable::MailboxFull);
        }
        self.queued_bytes += size(&message);
        if name == ASK_CANCELLED {
            self.cancelled.insert(message.from.clone());
        }
        self.queue.push_back(message);
        Ok(())
    }

    /// Returns the next message to send, unless the window is full.
    pub(crate) fn send_next(&mut self) -> Option<Forward> {
        let next = self.queue.get((self.n_sent - self.n_acknowledged) as usize);
        let mut message = next.filter(|_| self.in_flight_bytes < WINDOW_BYTES)?.clone();
        self.in_flight_bytes += size(&message);
        if self.cancelled.contains(&message.from) {
            // It keeps its place in the sequence, but does nothing.
            (message.name, message.body) = (ASK_CANCELLED.to_owned(), Vec::new());
        }
        self.n_sent += 1;
        self.n_ever_sent = self.n_ever_sent.max(self.n_sent);
        Some(message)
    }

    /// Applies the answer to a poll that was sent when [`n_sent`](Self::n_sent) was `n_expected`.
    pub(crate) fn acknowledge(&mut self, Progress { n_received, n_handled, .. }: Progress, n_expected: u64) {
        self.n_received = n_received.min(self.n_sent).max(self.n_received);
        while self.n_acknowledged < n_handled.min(self.n_received)
            && let Some(message) = self.queue.pop_front()
        {
            self.queued_bytes -= size(&message);
            self.in_flight_bytes -= size(&message);
            self.n_acknowledged += 1;
            if message.name == ASK_CANCELLED {
                self.cancelled.remove(&message.from);
            }
        }
        if self.n_received < n_expected {
            self.n_sent = self.n_received;
            self.in_flight_bytes =
                self.queue.iter().take((self.n_sent - self.n_acknowledged) as usize).map(size).sum();
        }
    }

    pub(crate) fn n_sent(&self) -> u64 {
        self.n_sent
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) fn n_pushed(&self) -> u64 {
        self.n_acknowledged + self.queue.len() as u64
    }

    /// Returns the messages that were certainly not delivered.
    pub(crate) fn into_unsent(self) -> impl Iterator<Item = Forward> {
        self.queue.into_iter().filter(move |message| message.sequence >= self.n_ever_sent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(outbox: &mut Outbox) -> Vec<u64> {
        std::iter::from_fn(|| outbox.send_next()).map(|message| message.sequence).collect()
    }

    #[test]
    fn the_window_advances_with_acknowledgements_and_goes_back_after_a_loss() {
        let mut outbox = Outbox::default();
        for _ in 0..6 {
            outbox.push(Upid::anonymous(), "half", vec![0; WINDOW_BYTES / 2]).unwrap();
        }
        assert_eq!(sent(&mut outbox), [0, 1]);
        outbox.acknowledge(Progress { n_received: 2, n_handled: 0, is_stuck: false }, 2);
        assert_eq!(sent(&mut outbox), [0; 0]);
        outbox.acknowledge(Progress { n_received: 2, n_handled: 1, is_stuck: false }, 2);
        assert_eq!(sent(&mut outbox), [2]);
        outbox.acknowledge(Progress { n_received: 2, n_handled: 2, is_stuck: false }, 3);
        assert_eq!(sent(&mut outbox), [2, 3]);
        outbox.acknowledge(Progress { n_received: 2, n_handled: 2, is_stuck: false }, 4);
        assert_eq!(outbox.into_unsent().map(|message| message.sequence).collect::<Vec<_>>(), [4, 5]);
    }

    #[test]
    fn messages_and_the_queue_are_bounded() {
        let mut outbox = Outbox::default();
        let mut push = |size| outbox.push(Upid::anonymous(), "large", vec![0; size]);
        assert_eq!(push(MAX_MESSAGE_BYTES + 1), Err(Undeliverable::Unencodable));
        assert_eq!((0..9).position(|_| push(MAX_MESSAGE_BYTES) == Err(Undeliverable::MailboxFull)), Some(7));
    }
}
