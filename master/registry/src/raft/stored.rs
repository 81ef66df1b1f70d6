//! A member's persistent state: snapshot, log entries, term and vote.

use raft::eraftpb::{ConfState, Entry, HardState};

use super::state_machine::Image;

/// The state machine and configuration at one log index. Replaces all entries up to that index.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct StoredSnapshot {
    /// The index of the last entry covered, or 0 while the member belongs to no group.
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    /// The term of that entry.
    #[prost(uint64, tag = "2")]
    pub(crate) term: u64,
    #[prost(uint64, repeated, tag = "3")]
    pub(crate) voters: Vec<u64>,
    #[prost(uint64, repeated, tag = "4")]
    pub(crate) learners: Vec<u64>,
    /// In a joint configuration, the old voters.
    #[prost(uint64, repeated, tag = "5")]
    pub(crate) voters_outgoing: Vec<u64>,
    /// In a joint configuration, the voters that will become learners.
    #[prost(uint64, repeated, tag = "6")]
    pub(crate) learners_next: Vec<u64>,
    /// The ID of the member that owns this disk.
    #[prost(uint64, tag = "7")]
    pub(crate) member_id: u64,
    #[prost(message, required, tag = "8")]
    pub(crate) image: Image,
}

impl StoredSnapshot {
    pub(super) fn new(index: u64, term: u64, group: &ConfState, member_id: u64, image: Image) -> Self {
        // raft-rs lists members in arbitrary order. Sort them, so that equal snapshots encode identically.
        let sorted = |ids: &[u64]| {
            let mut ids = ids.to_vec();
            ids.sort_unstable();
            ids
        };
        StoredSnapshot {
            index,
            term,
            voters: sorted(&group.voters),
            learners: sorted(&group.learners),
            voters_outgoing: sorted(&group.voters_outgoing),
            learners_next: sorted(&group.learners_next),
            member_id,
            image,
        }
    }

    /// The configuration as a raft-rs `ConfState`.
    pub(super) fn conf_state(&self) -> ConfState {
        ConfState {
            voters: self.voters.clone(),
            learners: self.learners.clone(),
            voters_outgoing: self.voters_outgoing.clone(),
            learners_next: self.learners_next.clone(),
            ..Default::default()
        }
    }
}

/// The complete contents of a member's disk.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Stored {
    /// Term, vote and commit index.
    pub(crate) hard_state: HardState,
    pub(crate) snapshot: StoredSnapshot,
    /// The contiguous entries that follow the snapshot.
    pub(crate) entries: Vec<Entry>,
}

impl Stored {
    /// Whether the member has never joined a group or voted.
    pub(crate) fn is_unused(&self) -> bool {
        self.snapshot.index == 0 && self.hard_state.term == 0
    }

    pub(crate) fn apply(&mut self, write: Write) {
        if let Some(snapshot) = write.install {
            self.entries.clear();
            self.snapshot = snapshot;
        }
        append_entries(&mut self.entries, write.entries);
        if let Some(hard_state) = write.hard_state {
            self.hard_state = hard_state;
        }
        if let Some(snapshot) = write.compact {
            self.entries.retain(|entry| entry.index > snapshot.index);
            self.snapshot = snapshot;
        }
    }
}

/// One atomic write to the disk. Its parts take effect in the order `install`, `entries`, `compact`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Write {
    /// A snapshot from the leader. It replaces the whole log.
    pub(crate) install: Option<StoredSnapshot>,
    /// Entries to append. Existing entries at or after the first new index are discarded.
    pub(crate) entries: Vec<Entry>,
    pub(crate) hard_state: Option<HardState>,
    /// A local snapshot. It replaces the entries that it covers.
    pub(crate) compact: Option<StoredSnapshot>,
}

impl Write {
    pub(super) fn is_empty(&self) -> bool {
        self.install.is_none()
            && self.entries.is_empty()
            && self.hard_state.is_none()
            && self.compact.is_none()
    }

    /// Merges a later write into `self`, with the same effect as applying both in order.
    pub(super) fn append(&mut self, later: Write) {
        if let Some(install) = later.install {
            // The snapshot supersedes the earlier entries and compaction.
            self.entries.clear();
            self.compact = None;
            self.install = Some(install);
        }
        append_entries(&mut self.entries, later.entries);
        self.hard_state = later.hard_state.or(self.hard_state.take());
        self.compact = later.compact.or(self.compact.take());
    }
}

/// Appends to a Raft log, first truncating it at the first new index.
pub(super) fn append_entries(log: &mut Vec<Entry>, new: Vec<Entry>) {
    if let Some(first) = new.first().map(|entry| entry.index) {
        log.truncate(log.partition_point(|entry| entry.index < first));
    }
    log.extend(new);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(term: u64, indexes: std::ops::RangeInclusive<u64>) -> Vec<Entry> {
        indexes.map(|index| Entry { index, term, ..Default::default() }).collect()
    }

    #[test]
    fn a_combined_write_has_the_effect_of_its_parts_in_order() {
        let snapshot = |index| StoredSnapshot { index, term: 3, ..Default::default() };
        let writes = [
            Write { entries: entries(1, 1..=4), ..Default::default() },
            Write { entries: entries(2, 3..=3), compact: Some(snapshot(2)), ..Default::default() },
            Write { install: Some(snapshot(9)), entries: entries(3, 10..=11), ..Default::default() },
            Write { entries: entries(4, 11..=12), ..Default::default() },
            Write { compact: Some(snapshot(10)), ..Default::default() },
        ];
        let (mut in_order, mut combined) = (Stored::default(), Write::default());
        for write in writes {
            in_order.apply(write.clone());
            combined.append(write);
            let mut at_once = Stored::default();
            at_once.apply(combined.clone());
            assert_eq!(in_order, at_once);
        }
    }
}
