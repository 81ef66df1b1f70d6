//! The first write of a new group, with an empty registry or with the registry of an old group.

use prost::Message as _;
use raft::eraftpb::{EntryType, HardState};

use super::decode;
use super::state_machine::{Members, ReplayError, StateMachine};
use super::stored::{Stored, StoredSnapshot, Write};
use super::validate::MAX_TERMS_AHEAD;
use crate::state::Batch;

impl Members {
    /// The write that bootstraps this group on member `id`. The other members receive the state from the
    /// leader.
    pub(crate) fn first_write(&self, id: u64) -> Write {
        first_write(&StateMachine { members: self.clone(), ..StateMachine::default() }, 1, id)
    }
}

impl Stored {
    /// Returns this disk's state machine and its highest term.
    ///
    /// Applies all entries. Some may never have been committed, but no committed entry may be lost.
    ///
    /// # Errors
    ///
    /// Fails if the snapshot or an entry cannot be decoded.
    pub(crate) fn replay(&self) -> Result<(StateMachine, u64), ReplayError> {
        let mut state_machine = StateMachine::from_image(&self.snapshot.image)?;
        for entry in &self.entries {
            // Empty entries start a term or update a member's address.
            if entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty() {
                let batch = Batch::decode(entry.data.as_ref())
                    .map_err(|error| ReplayError::Batch { index: entry.index, error })?;
                state_machine.apply(&batch, entry.term);
            }
            // Removed members are kept: the addresses are only used to fence old masters.
            let added = match entry.get_entry_type() {
                EntryType::EntryConfChangeV2 => {
                    decode::conf_change(&entry.data).ok().and_then(|it| Members::decode(&it.context[..]).ok())
                }
                _ => Members::decode(&entry.context[..]).ok(),
            };
            state_machine.change_members(added.unwrap_or_default(), |_| true);
        }
        // A term above the limit cannot come from an election, only from a bogus message.
        let terms =
            self.entries.iter().map(|entry| entry.term).chain([self.snapshot.term, self.hard_state.term]);
        let term = terms.filter(|term| *term <= MAX_TERMS_AHEAD).max().unwrap_or(0);
        Ok((state_machine, term))
    }
}

/// Starts the log with a snapshot at index 1. A member that joins later lacks that index, so the leader sends
/// it a snapshot, which includes the membership.
pub(crate) fn first_write(state_machine: &StateMachine, term: u64, member_id: u64) -> Write {
    let snapshot = StoredSnapshot {
        index: 1,
        term,
        voters: state_machine.members.by_id.keys().copied().collect(),
        member_id,
        image: state_machine.to_image(),
        ..StoredSnapshot::default()
    };
    let hard_state = HardState { term, commit: 1, ..Default::default() };
    Write { install: Some(snapshot), hard_state: Some(hard_state), ..Write::default() }
}
