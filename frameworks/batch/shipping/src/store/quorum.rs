//! Combines the replies of the masters.
//!
//! Chunks and records are immutable, so there is no order to agree on: a write needs a quorum, a read needs one copy, and
//! the union of a quorum's listings has every acknowledged record. That does not hold until a new master is repaired, so a
//! listing or a miss is *provisional* while other masters may still reply.

use std::collections::BTreeSet;

use crate::protocol::{NAMES_MAX, Operation, Reply, StoreError};

pub(super) struct Tally {
    n_masters: usize,
    is_link: bool,
    is_listing: bool,
    n_replies: usize,
    n_successes: usize,
    n_missing: usize,
    n_unavailable: usize,
    names: BTreeSet<String>,
    error: StoreError,
}

impl Tally {
    pub(super) fn new(n_masters: usize, operation: &Operation) -> Tally {
        Tally {
            n_masters,
            is_link: matches!(operation, Operation::LinkChunk(_)),
            is_listing: matches!(operation, Operation::ListAfter(_)),
            n_replies: 0,
            n_successes: 0,
            n_missing: 0,
            n_unavailable: 0,
            names: BTreeSet::new(),
            error: StoreError::Unavailable,
        }
    }

    /// Returns the combined reply once it is known, at the latest with the last master's reply.
    pub(super) fn add(&mut self, reply: Reply) -> Option<Reply> {
        self.n_replies += 1;
        match reply {
            Reply::Data(_) | Reply::Limit(_) | Reply::Repairing(_) | Reply::Repaired(_) => {
                return Some(reply);
            }
            // The client then sends the chunk, which also repairs that master.
            Reply::Missing if self.is_link => return Some(reply),
            Reply::Missing => self.n_missing += 1,
            Reply::Stored => self.n_successes += 1,
            Reply::Names(names) => {
                self.names.extend(names);
                self.n_successes += 1;
            }
            Reply::Failed(StoreError::Unavailable) => self.n_unavailable += 1,
            Reply::Failed(error) => self.error = error,
        }
        if self.n_successes >= self.quorum() && !self.is_listing {
            return Some(Reply::Stored);
        }
        (self.n_replies == self.n_masters).then(|| self.provisional().unwrap_or_else(|| self.failure()))
    }

    /// Returns the reply to give if the remaining masters stay silent.
    pub(super) fn provisional(&self) -> Option<Reply> {
        if self.is_listing && self.n_successes >= self.quorum() {
            return Some(Reply::Names(self.names.iter().take(NAMES_MAX).cloned().collect()));
        }
        (self.n_missing >= self.quorum()).then_some(Reply::Missing)
    }

    fn failure(&self) -> Reply {
        if self.n_successes + self.n_missing >= self.quorum() {
            Reply::Missing
        } else if self.n_successes + self.n_missing + self.n_unavailable >= self.quorum() {
            Reply::Failed(StoreError::Unavailable)
        } else {
            Reply::Failed(self.error.clone())
        }
    }

    fn quorum(&self) -> usize {
        self.n_masters / 2 + 1
    }
}

#[cfg(test)]
mod tests {
    use super::Reply::{Failed, Missing, Stored};
    use super::*;
    use crate::protocol::Data;

    const DOWN: Reply = Failed(StoreError::Unavailable);
    const FULL: Reply = Failed(StoreError::Full { limit: 1 });

    #[test]
    fn a_listing_is_provisional_until_all_masters_have_replied() {
        let names = |names: &[&str]| Reply::Names(names.iter().map(ToString::to_string).collect());
        let mut tally = Tally::new(3, &Operation::ListAfter(String::new()));
        assert_eq!((tally.add(names(&["b"])), tally.provisional()), (None, None));
        assert_eq!((tally.add(names(&[])), tally.provisional()), (None, Some(names(&["b"]))));
        assert_eq!(tally.add(names(&["a"])), Some(names(&["a", "b"])));
    }

    #[test]
    fn a_minority_decides_nothing_but_a_read() {
        let data = || Reply::Data(Data::default());
        for (replies, expected) in [
            (vec![Stored], None),
            (vec![Stored, Stored], Some(Stored)),
            (vec![Stored, DOWN, FULL], Some(DOWN)),
            (vec![Stored, DOWN, Missing], Some(Missing)),
            (vec![Stored, FULL, FULL], Some(FULL)),
            (vec![Missing, Missing, data()], Some(data())),
            (vec![Missing, DOWN, DOWN], Some(DOWN)),
            (vec![Missing, DOWN, Missing], Some(Missing)),
        ] {
            let mut tally = Tally::new(3, &Operation::GetRecord(String::new()));
            assert_eq!(replies.iter().find_map(|it| tally.add(it.clone())), expected, "{replies:?}");
        }
    }
}
