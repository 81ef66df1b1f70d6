//! A queue that serves its senders in turn.

use std::collections::{BTreeMap, VecDeque};

/// Each sender's items stay in order, and a sender's first item waits for at most one item of every other sender. See Nagle,
/// RFC 970.
pub(super) struct FairQueue<T> {
    /// No list is empty.
    items: BTreeMap<String, VecDeque<T>>,
    turns: VecDeque<String>,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        FairQueue { items: BTreeMap::new(), turns: VecDeque::new() }
    }
}

impl<T> FairQueue<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    pub(super) fn push(&mut self, sender: String, item: T) {
        if !self.items.contains_key(&sender) {
            self.turns.push_back(sender.clone());
        }
        self.items.entry(sender).or_default().push_back(item);
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        let sender = self.turns.pop_front()?;
        let items = self.items.get_mut(&sender)?;
        let item = items.pop_front();
        if items.is_empty() {
            self.items.remove(&sender);
        } else {
            self.turns.push_back(sender);
        }
        item
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_delays_another_sender_by_one_item() {
        let mut queue = FairQueue::default();
        for (sender, item) in [("a", 1), ("a", 2), ("a", 3), ("b", 4)] {
            queue.push(sender.to_owned(), item);
        }
        assert!(std::iter::from_fn(|| queue.pop()).eq([1, 4, 2, 3]));
        assert!(queue.is_empty());
    }
}
