//! The in-memory Raft log, which raft-rs can read at any time, even while a disk write is in progress.

use std::cell::Cell;

use prost::Message as _;
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use super::stored::{Stored, StoredSnapshot, append_entries};

/// The number of entries retained before a snapshot, so that slightly lagging members can catch up without
/// it.
const RETAINED_ENTRIES: u64 = 1024;
/// The size limit for those entries. A single store change can be several megabytes.
const RETAINED_BYTES: usize = 8 << 20;

/// The log, including entries that are not durable yet.
pub(super) struct LogCache {
    pub(super) hard_state: HardState,
    pub(super) snapshot: StoredSnapshot,
    /// Index and term of the entry before the first one in `entries`.
    before: (u64, u64),
    entries: Vec<Entry>,
    /// Set when a member needs a newer snapshot than `snapshot`.
    wants_snapshot: Cell<bool>,
}

impl LogCache {
    pub(super) fn new(stored: Stored) -> LogCache {
        let Stored { hard_state, snapshot, entries } = stored;
        let before = (snapshot.index, snapshot.term);
        LogCache { hard_state, snapshot, before, entries, wants_snapshot: Cell::new(false) }
    }

    pub(super) fn wants_snapshot(&self) -> bool {
        self.wants_snapshot.get()
    }

    pub(super) fn append(&mut self, entries: Vec<Entry>) {
        append_entries(&mut self.entries, entries);
    }

    /// Replaces the whole log with a snapshot from the leader.
    pub(super) fn install(&mut self, snapshot: StoredSnapshot) {
        self.before = (snapshot.index, snapshot.term);
        self.entries.clear();
        self.snapshot = snapshot;
    }

    /// Discards old entries that a local snapshot covers.
    pub(super) fn compact(&mut self, snapshot: StoredSnapshot) {
        let mut n_bytes = 0;
        let replaced = self.entries.iter().rev().skip_while(|entry| entry.index > snapshot.index);
        let fitting = replaced.take_while(|entry| {
            n_bytes += entry.data.len();
            n_bytes <= RETAINED_BYTES
        });
        let until = snapshot.index.saturating_sub(RETAINED_ENTRIES.min(fitting.count() as u64));
        self.snapshot = snapshot;
        self.wants_snapshot.set(false);
        let n_old = self.entries.partition_point(|entry| entry.index <= until);
        if let Some(last) = n_old.checked_sub(1).and_then(|last| self.entries.get(last)) {
            self.before = (last.index, last.term);
            self.entries.drain(..n_old);
        }
    }

    #[cfg(test)]
    pub(super) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    fn last(&self) -> u64 {
        self.entries.last().map_or(self.before.0, |entry| entry.index)
    }

    fn get(&self, index: u64) -> Option<&Entry> {
        let offset = index.checked_sub(self.before.0 + 1)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }
}

impl Storage for LogCache {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.snapshot.conf_state()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.before.0 {
            return Err(StorageError::Compacted.into());
        }
        if high > self.last() + 1 {
            return Err(StorageError::Unavailable.into());
        }
        let at = |index: u64| usize::try_from(index - self.before.0 - 1).unwrap_or(usize::MAX);
        let mut entries = self.entries[at(low)..at(high)].to_vec();
        raft::util::limit_size(&mut entries, max_size.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.before.0 {
            return Ok(self.before.1);
        }
        if index < self.before.0 {
            return Err(StorageError::Compacted.into());
        }
        Ok(self.get(index).ok_or(StorageError::Unavailable)?.term)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.before.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let conf_state: ConfState = self.snapshot.conf_state();
        // A member ignores a snapshot whose configuration does not include it.
        let members = [&conf_state.voters, &conf_state.learners, &conf_state.voters_outgoing];
        let is_member = members.into_iter().flatten().any(|id| *id == to);
        if self.snapshot.index < request_index || self.snapshot.index == 0 || !is_member {
            self.wants_snapshot.set(true);
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = self.snapshot.index;
        metadata.term = self.snapshot.term;
        *metadata.mut_conf_state() = conf_state;
        snapshot.data = self.snapshot.image.encode_to_vec().into();
        Ok(snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retained_entries_are_limited_in_number_and_size() {
        for (size, n_kept) in [(1, RETAINED_ENTRIES), (1 << 20, 8)] {
            let mut log = LogCache::new(Stored::default());
            let entry = Entry { data: vec![0; size].into(), ..Entry::default() };
            log.append((1..=2_010).map(|index| Entry { index, ..entry.clone() }).collect());
            log.compact(StoredSnapshot { index: 2_000, ..StoredSnapshot::default() });
            assert_eq!((log.first_index().unwrap(), log.last()), (2_001 - n_kept, 2_010));
        }
    }
}
