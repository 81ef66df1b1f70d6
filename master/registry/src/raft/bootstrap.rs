//! The first write of a new group: with an empty registry, or with that of an old group.

use prost::Message as _;
use raft::eraftpb::{EntryType, HardState};

use super::state_machine::{Members, StateMachine};
use super::stored::{Stored, StoredSnapshot, Write};
use super::validate::MAX_TERMS_AHEAD;
use crate::registry::state::Batch;

impl Members {
    /// What founds this group on the disk of its member `id`. The other members get the group from the leader.
    pub(crate) fn first_write(&self, id: u64) -> Write {
        first_write(&StateMachine { members: self.clone(), ..StateMachine::default() }, 1, id)
    }
}

impl Stored {
    /// What founds the group of `members` on the disk of its member `id`, with the registry of this disk; and its state
    /// machine. The error says why this disk cannot be used.
    ///
    /// All entries are applied. Some may never have been committed, but no committed one may be missing.
    pub(crate) fn first_write_of(&self, members: Members, id: u64) -> Result<(Write, StateMachine), String> {
        let mut state_machine = StateMachine::from_image(&self.snapshot.image)?;
        for entry in &self.entries {
            // Entries without data begin a term, or move a member.
            if entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty() {
                let batch = Batch::decode(entry.data.as_ref())
                    .map_err(|error| format!("entry {} is no batch of operations ({error})", entry.index))?;
                state_machine.apply(&batch, entry.term);
            }
        }
        state_machine.members = members;
        // Agents and drivers believe the highest term that they heard of, so the new group continues the old terms. No
        // election reaches a term above the limit: it came from a wrong message.
        let terms =
            self.entries.iter().map(|entry| entry.term).chain([self.snapshot.term, self.hard_state.term]);
        let term = terms.filter(|term| *term <= MAX_TERMS_AHEAD).max().unwrap_or(0) + 1;
        Ok((first_write(&state_machine, term, id), state_machine))
    }
}

/// A snapshot as the first entry. A member that joins later lacks it, so the leader sends it a snapshot, which names
/// the members.
fn first_write(state_machine: &StateMachine, term: u64, member_id: u64) -> Write {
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
