//! Bounded mailboxes.
//!
//! Only a process's own thread can read its event queue. A bounded mailbox is therefore a separate queue that
//! senders can inspect. For each message in it, the event queue holds a placeholder, which keeps messages in order
//! with other events.

use std::collections::VecDeque;

use parking_lot::Mutex;

use super::event::Event;
use super::upid::Upid;
use crate::base::reason::Undeliverable;

/// The capacity of a process's mailbox, and what happens when it is full. See [`Process::MAILBOX`](crate::Process::MAILBOX).
///
/// Only messages count. Dispatches, timers, HTTP requests and link notifications are never dropped. A dropped message
/// is reported as [`Undeliverable::MailboxFull`](crate::Undeliverable::MailboxFull), which fails an `ask` at once.
/// A sender that uses [`send_timeout`](crate::Context::send_timeout) waits for room instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mailbox {
    /// No limit. Remote senders are still slowed down by backpressure on their connection.
    Unbounded,
    /// Holds this many messages, and drops further ones.
    DropNewest(usize),
    /// Holds this many messages, and drops the oldest one to make room for a new one. Messages stay in order, but the
    /// new one can overtake an earlier dispatch.
    DropOldest(usize),
}

pub(crate) struct BoundedMailbox {
    capacity: usize,
    drops_oldest: bool,
    queues: Mutex<Queues>,
}

#[derive(Default)]
struct Queues {
    messages: VecDeque<Event>,
    /// The messages whose senders wait for room, oldest first.
    offers: VecDeque<Event>,
}

impl BoundedMailbox {
    pub(crate) fn new(mailbox: Mailbox) -> Option<Box<BoundedMailbox>> {
        let (capacity, drops_oldest) = match mailbox {
            Mailbox::Unbounded => return None,
            Mailbox::DropNewest(capacity) => (capacity, false),
            Mailbox::DropOldest(capacity) => (capacity, true),
        };
        Some(Box::new(BoundedMailbox { capacity, drops_oldest, queues: Mutex::default() }))
    }

    pub(crate) fn pop(&self) -> Option<Event> {
        self.queues.lock().messages.pop_front()
    }

    /// Like [`pop`](Self::pop), and then returns the messages that wait for room.
    pub(crate) fn pop_any(&self) -> Option<Event> {
        let mut queues = self.queues.lock();
        queues.messages.pop_front().or_else(|| queues.offers.pop_front())
    }

    /// Removes the message with which `sender` waits for room.
    pub(crate) fn withdraw(&self, sender: &Upid) -> Option<Event> {
        let offers = &mut self.queues.lock().offers;
        let index =
            offers.iter().position(|offer| offer.message().is_some_and(|(from, _)| from == sender))?;
        offers.remove(index)
    }

    /// Calls `f` with the message at `index`, counted from the oldest.
    pub(crate) fn peek<R>(&self, index: usize, f: impl FnOnce(&Event) -> R) -> Option<R> {
        self.queues.lock().messages.get(index).map(f)
    }
}

impl Upid {
    #[inline(never)]
    pub(super) fn post_bounded(&self, mailbox: &BoundedMailbox, message: Event) {
        let mut queues = mailbox.queues.lock();
        if message.message().is_some_and(|(from, _)| from.is_offer()) {
            queues.offers.push_back(message);
            drop(queues);
            return self.admit_waiting_sender();
        }
        // Room that has just become free belongs to a sender that waits.
        if queues.messages.len() + queues.offers.len() < mailbox.capacity {
            queues.messages.push_back(message);
            // Under the lock, so that a sender's next event cannot overtake its message.
            self.post(Event::Mailbox);
            return;
        }
        let dropped = if mailbox.drops_oldest {
            queues.messages.push_back(message);
            queues.messages.pop_front()
        } else {
            Some(message)
        };
        drop(queues);
        if let Some(dropped) = dropped {
            self.drop_undelivered(Undeliverable::MailboxFull, dropped);
        }
    }

    /// If the mailbox has room, moves the oldest waiting message into it, and tells its sender.
    pub(super) fn admit_waiting_sender(&self) {
        let Some(mailbox) = self.mailbox() else { return };
        let mut queues = mailbox.queues.lock();
        if queues.messages.len() >= mailbox.capacity {
            return;
        }
        // A stop would refuse the message of an outsider, after its sender had been told of success.
        let is_admissible = |offer: &Event| {
            !self.is_being_stopped() || offer.message().is_some_and(|(from, _)| self.stops_with(from))
        };
        let Some(index) = queues.offers.iter().position(is_admissible) else { return };
        let Some(mut message) = queues.offers.remove(index) else { return };
        let sender = message.accept_offer();
        queues.messages.push_back(message);
        self.post(Event::Mailbox);
        drop(queues);
        if let Some(sender) = sender {
            self.accept_offer(&sender);
        }
    }
}
