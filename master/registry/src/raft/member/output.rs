//! Turns the `Ready`s of raft-rs into an [`Output`]: writes, messages and applied batches.

use std::sync::Arc;

use prost::Message as _;
use raft::StateRole;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use super::{AppliedBatch, BuiltSnapshot, Member, MemberError, Output, PendingWrite, SnapshotJob};
use crate::raft::heartbeats::Heartbeats;
use crate::raft::state_machine::{Image, ReplayError, StateMachine};
use crate::raft::stored::{StoredSnapshot, Write};
use crate::state::{Batch, RegistryOperation};

impl Member {
    /// Collects the pending actions. Call this after every event.
    pub(crate) fn take_output(&mut self) -> Result<Output, MemberError> {
        let mut output = Output::default();
        loop {
            while self.node.has_ready() {
                self.take_ready(&mut output)?;
            }
            if self.leave_joint_configuration() {
                continue;
            }
            if self.writing.is_some() {
                break;
            }
            let Some(mut next) = self.next_write.take() else { break };
            if next.write.is_empty() {
                self.after_write(next);
                continue;
            }
            // The commit index is piggybacked on every write; alone it does not justify one.
            next.write.hard_state = Some(self.node.store().hard_state.clone());
            next.term = Some(self.node.store().hard_state.term);
            output.write = Some(std::mem::take(&mut next.write));
            self.writing = Some(next);
            break;
        }
        output.messages.append(&mut self.outbox);
        output.snapshot = self.start_snapshot();
        Ok(output)
    }

    fn take_ready(&mut self, output: &mut Output) -> Result<(), MemberError> {
        let mut ready = self.node.ready();
        let messages = ready.take_messages();
        if messages.iter().any(|message| message.get_msg_type() == MessageType::MsgTimeoutNow) {
            self.heartbeats.start_transfer();
        }
        output.messages.extend(messages);
        let next = self.next_write.get_or_insert_default();
        next.ready = ready.number();
        for message in ready.take_persisted_messages() {
            let is_alive = message.get_msg_type() == MessageType::MsgHeartbeatResponse;
            if is_alive && self.writing.is_some() && message.term == self.durable_term {
                // Reply without waiting for the write, so that a slow disk does not cost the leader its
                // lease. The commit index may not be durable yet, so it is omitted.
                output.messages.push(Message { commit: 0, ..message });
            } else {
                next.messages.push(message);
            }
        }

        if !ready.snapshot().is_empty() {
            let metadata = ready.snapshot().get_metadata();
            let image = Image::decode(ready.snapshot().data.as_ref())
                .map_err(|error| MemberError::Unreadable(ReplayError::Snapshot { error }))?;
            self.state_machine = Arc::new(StateMachine::from_image(&image).map_err(MemberError::Unreadable)?);
            let (index, group, id) = (metadata.index, metadata.get_conf_state(), self.node.raft.id);
            let snapshot = StoredSnapshot::new(index, metadata.term, group, id, image);
            self.n_changes += 1;
            next.installed = Some(index);
            next.write.append(Write { install: Some(snapshot.clone()), ..Write::default() });
            self.node.mut_store().install(snapshot);
            self.log_size = 0;
        }
        let entries = ready.take_entries();
        self.log_size += entries.iter().map(|entry| entry.data.len()).sum::<usize>();
        let hard_state = ready.hs().cloned();
        let written = hard_state.clone().filter(|_| ready.must_sync());
        next.write.append(Write { entries: entries.clone(), hard_state: written, ..Write::default() });
        let store = self.node.mut_store();
        store.append(entries);
        if let Some(hard_state) = hard_state {
            store.hard_state = hard_state;
        }

        let (committed, reads) = (ready.take_committed_entries(), ready.take_read_states());
        self.node.advance_append_async(ready);
        // raft-rs also lists the heartbeats that precede an acknowledged one.
        if let Some(read) = reads.last().filter(|_| self.heartbeats.term == self.node.raft.term) {
            self.heartbeats.answered(&read.request_ctx);
        }
        if let Some(last) = committed.last().map(|entry| entry.index) {
            self.apply(committed, output)?;
            self.node.advance_apply_to(last);
        }
        Ok(())
    }

    pub(super) fn after_write(&mut self, written: PendingWrite) {
        self.node.on_persist_ready(written.ready);
        self.durable_term = written.term.unwrap_or(self.durable_term);
        if let Some(index) = written.installed {
            self.node.advance_apply_to(index);
        }
        self.outbox.extend(written.messages);
    }

    fn apply(&mut self, entries: Vec<Entry>, output: &mut Output) -> Result<(), MemberError> {
        for entry in entries {
            let (index, term) = (entry.index, entry.term);
            if self.node.raft.state == StateRole::Leader
                && term == self.node.raft.term
                && self.leads_in != Some(term)
            {
                self.leads_in = Some(term);
                self.heartbeats = Heartbeats::new(term);
                // A new leader does not know yet which members have applied the last membership change.
                self.group_changed_at = self.group_changed_at.max(index);
                self.renew_lease();
            }
            match entry.get_entry_type() {
                EntryType::EntryNormal => {}
                EntryType::EntryConfChangeV2 => {
                    self.apply_group_change(&entry)?;
                    continue;
                }
                EntryType::EntryConfChange => {
                    return Err(MemberError::Unreadable(ReplayError::LegacyConfChange { index }));
                }
            }
            if !entry.context.is_empty() {
                self.apply_address(&entry)?;
            }
            // A new term begins with an empty entry.
            if entry.data.is_empty() {
                continue;
            }
            let batch = Batch::decode(entry.data.as_ref())
                .map_err(|error| MemberError::Unreadable(ReplayError::Batch { index, error }))?;
            if batch
                .operations
                .iter()
                .any(|operation| matches!(operation.kind, Some(RegistryOperation::Recover(_))))
            {
                self.n_changes += 1;
            }
            let outcomes = Arc::make_mut(&mut self.state_machine).apply(&batch, term);
            output.applied.push(AppliedBatch { index, term, outcomes });
        }
        Ok(())
    }

    /// Sends a heartbeat (a ReadIndex request). The lease is extended once a quorum acknowledges it.
    pub(super) fn renew_lease(&mut self) {
        if self.is_only_voter() || !self.leads() {
            return;
        }
        if let Some(mark) = self.heartbeats.send(self.now) {
            self.node.read_index(mark);
        }
    }

    /// Starts a snapshot when the log reaches half the size of the last snapshot. That keeps disk usage and
    /// restart time proportional to the registry size, and snapshot writes proportional to the operations.
    fn start_snapshot(&mut self) -> Option<SnapshotJob> {
        let index = self.applied();
        let snapshot = &self.node.store().snapshot;
        let size = snapshot.image.registry.len() + snapshot.image.store.len();
        let is_due = self.log_size >= self.snapshot_after && 2 * self.log_size >= size
            || self.node.store().wants_snapshot();
        if self.making_snapshot || !is_due || index <= snapshot.index {
            return None;
        }
        let term = self.node.raft.raft_log.term(index).ok()?;
        self.making_snapshot = true;
        self.log_size = 0;
        let group = self.node.raft.prs().conf().to_conf_state();
        Some(SnapshotJob { index, term, group, state_machine: Arc::clone(&self.state_machine) })
    }

    /// Compacts the log, and adds the snapshot to the next write.
    pub(crate) fn snapshot_made(&mut self, made: BuiltSnapshot) {
        self.making_snapshot = false;
        let BuiltSnapshot { index, term, group, image } = made;
        let id = self.node.raft.id;
        let store = self.node.mut_store();
        // The leader may have sent a newer snapshot in the meantime.
        if index <= store.snapshot.index {
            return;
        }
        let snapshot = StoredSnapshot::new(index, term, &group, id, image);
        store.compact(snapshot.clone());
        let next = self.next_write.get_or_insert_default();
        next.write.append(Write { compact: Some(snapshot), ..Write::default() });
    }
}
