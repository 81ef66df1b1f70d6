//! Combines the replies of the masters.
//!
//! Chunks and records are immutable, so there is no order to agree on: a write needs a quorum, a read needs one copy, and
//! the union of a quorum's listings has every acknowledged record.

use std::collections::BTreeSet;

use crate::protocol::{NAMES_MAX, Operation, Reply, StoreError};

pub(super) struct Tally {
    n_masters: usize,
    is_link: bool,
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
        let (quorum, is_listing) = (self.n_masters / 2 + 1, matches!(reply, Reply::Names(_)));
        self.n_replies += 1;
        match reply {
            Reply::Data(_) | Reply::Repairing(_) | Reply::Repaired(_) => return Some(reply),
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
        if self.n_successes >= quorum {
            let names = || Reply::Names(self.names.iter().take(NAMES_MAX).cloned().collect());
            return Some(if is_listing { names() } else { Reply::Stored });
        }
        (self.n_replies == self.n_masters).then(|| match self.n_missing + self.n_successes >= quorum {
            true => Reply::Missing,
            false if self.n_successes + self.n_unavailable >= quorum => {
                Reply::Failed(StoreError::Unavailable)
            }
            false => Reply::Failed(self.error.clone()),
        })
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
    fn a_minority_decides_nothing_but_a_read() {
        let names = |names: &[&str]| Reply::Names(names.iter().map(ToString::to_string).collect());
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
            (vec![names(&["b"]), DOWN, names(&["a"])], Some(names(&["a", "b"]))),
        ] {
            let mut tally = Tally::new(3, &Operation::GetRecord(String::new()));
            assert_eq!(replies.iter().find_map(|it| tally.add(it.clone())), expected, "{replies:?}");
        }
    }
}
