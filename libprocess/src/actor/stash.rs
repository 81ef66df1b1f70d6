//! Events that have left the host's queue, and wait for a pause or an async handler to end.

use std::collections::VecDeque;

use super::event::{Event, EventKind};
use super::upid::Upid;

/// The number of HTTP requests after which a stash is pruned.
const PRUNE_INTERVAL: usize = 16;

/// Its length counts as part of its process's queue.
#[derive(Default)]
pub(crate) struct Stash {
    events: VecDeque<Event>,
    n_new_requests: usize,
}

impl Stash {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    pub(crate) fn push(&mut self, process: &Upid, event: Event) {
        let n_before = self.events.len();
        // No mailbox limit and no backpressure bounds the requests of clients that have disconnected.
        self.n_new_requests += usize::from(event.kind() == EventKind::Http);
        if self.n_new_requests == PRUNE_INTERVAL {
            self.n_new_requests = 0;
            self.events.retain(|event| !event.is_abandoned());
        }
        self.events.push_back(event);
        process.set_n_stashed(process.n_stashed() + self.events.len() - n_before);
    }

    pub(crate) fn pop(&mut self, process: &Upid) -> Option<Event> {
        let event = self.events.pop_front()?;
        process.set_n_stashed(process.n_stashed() - 1);
        Some(event)
    }

    pub(crate) fn into_events(self) -> impl Iterator<Item = Event> {
        self.events.into_iter()
    }
}
