//! The queue through which other threads reach a worker.
//!
//! The worker takes all items at once, so it pays for one lock per batch. A lock-free queue would cost it three atomic operations
//! per item.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

/// It has its own cache line, so that senders do not disturb the readers of its neighbours.
#[repr(align(128))]
pub(super) struct Inbox<T> {
    items: Mutex<VecDeque<T>>,
    /// Changed only under the lock, and read without it.
    has_items: AtomicBool,
}

impl<T> Inbox<T> {
    pub(super) fn new() -> Inbox<T> {
        Inbox { items: Mutex::default(), has_items: AtomicBool::new(false) }
    }

    /// Returns whether the inbox was empty. Only that sender has to wake the worker.
    #[inline]
    pub(super) fn push(&self, item: T) -> bool {
        let mut items = self.items.lock();
        let was_empty = items.is_empty();
        items.push_back(item);
        if was_empty {
            self.has_items.store(true, Ordering::SeqCst);
        }
        was_empty
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        !self.has_items.load(Ordering::SeqCst)
    }

    /// Moves all items to the end of `taken`.
    pub(super) fn take_all(&self, taken: &mut VecDeque<T>) {
        let mut items = self.items.lock();
        if taken.is_empty() {
            std::mem::swap(&mut *items, taken);
        } else {
            taken.append(&mut items);
        }
        self.has_items.store(false, Ordering::Release);
    }
}
