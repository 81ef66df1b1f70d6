//! Bounded mailboxes.
//!
//! Only a process's own thread can read its event queue. A bounded mailbox is therefore a separate queue that
//! senders can inspect. For each message in it, the event queue holds a placeholder, which keeps messages in order
//! with other events.

use std::collections::VecDeque;

use parking_lot::Mutex;

use super::event::Event;

/// The capacity of a process's mailbox, and what happens when it is full. See [`Process::MAILBOX`](crate::Process::MAILBOX).
///
/// Only messages count. Dispatches, timers, HTTP requests and link notifications are never dropped. A dropped message
/// is reported as [`Undeliverable::MailboxFull`](crate::Undeliverable::MailboxFull), which fails an `ask` at once.
/// No policy makes the sender wait, because handlers do not block; a sender that must slow down uses `ask`.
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
    messages: Mutex<VecDeque<Event>>,
}

impl BoundedMailbox {
    pub(crate) fn new(mailbox: Mailbox) -> Option<Box<BoundedMailbox>> {
        let (capacity, drops_oldest) = match mailbox {
            Mailbox::Unbounded => return None,
            Mailbox::DropNewest(capacity) => (capacity, false),
            Mailbox::DropOldest(capacity) => (capacity, true),
        };
        Some(Box::new(BoundedMailbox { capacity, drops_oldest, messages: Mutex::default() }))
    }

    /// Adds a message, and calls `post_placeholder` if the mailbox has grown. Returns the message that was dropped.
    pub(crate) fn push(&self, message: Event, post_placeholder: impl FnOnce()) -> Option<Event> {
        let mut messages = self.messages.lock();
        if messages.len() < self.capacity {
            messages.push_back(message);
            // Under the lock, so that a sender's next event cannot overtake its message.
            post_placeholder();
            return None;
        }
        if !self.drops_oldest {
            return Some(message);
        }
        messages.push_back(message);
        messages.pop_front()
    }

    pub(crate) fn pop(&self) -> Option<Event> {
        self.messages.lock().pop_front()
    }

    /// Calls `f` with the message at `index`, counted from the oldest.
    pub(crate) fn peek<R>(&self, index: usize, f: impl FnOnce(&Event) -> R) -> Option<R> {
        self.messages.lock().get(index).map(f)
    }
}
