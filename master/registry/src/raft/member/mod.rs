//! One Raft member as a sans-I/O state machine, with no clock or threads: events go in, and [`Output`] says
//! what to do next.

mod change;
mod divergence;
mod output;
#[cfg(test)]
mod random_messages;
mod receive;
mod status;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub(crate) use change::ConfigChange;
use divergence::Divergence;
use libprocess::Time;
use prost::Message as _;
use raft::eraftpb::{ConfState, Message};
use raft::{Config, RawNode, SnapshotStatus};
pub(crate) use status::Role;

use super::heartbeats::Heartbeats;
use super::log_cache::LogCache;
use super::state_machine::{Image, Outcomes, ReplayError, StateMachine};
use super::stored::{Stored, Write};
use super::{ELECTION_TICKS, HEARTBEAT_TICKS};
use crate::state::Batch;

/// A fatal error of a member.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MemberError {
    #[error("Raft failed: {0}")]
    Raft(#[from] raft::Error),
    /// A committed entry or a snapshot cannot be decoded.
    #[error("the registry's log cannot be used: {0}")]
    Unreadable(#[source] ReplayError),
}

/// A batch that was committed and applied.
#[derive(Debug)]
pub(crate) struct AppliedBatch {
    pub(crate) index: u64,
    /// The term of the leader that proposed it.
    pub(crate) term: u64,
    pub(crate) outcomes: Outcomes,
}

/// The actions that the registrar must perform. They may run concurrently.
#[derive(Default)]
pub(crate) struct Output {
    /// Messages to send immediately.
    pub(crate) messages: Vec<Message>,
    /// A write to make durable, followed by a call to [`Member::persisted`]. At most one write is in flight.
    pub(crate) write: Option<Write>,
    /// Applied batches, in log order.
    pub(crate) applied: Vec<AppliedBatch>,
    /// A snapshot to build, followed by a call to [`Member::snapshot_made`].
    pub(crate) snapshot: Option<SnapshotJob>,
}

/// A snapshot to build. Run it on another thread, because it may be slow.
pub(crate) struct SnapshotJob {
    index: u64,
    term: u64,
    group: ConfState,
    state_machine: Arc<StateMachine>,
}

impl SnapshotJob {
    pub(crate) fn make(self) -> BuiltSnapshot {
        let SnapshotJob { index, term, group, state_machine } = self;
        BuiltSnapshot { index, term, group, image: state_machine.to_image() }
    }
}

pub(crate) struct BuiltSnapshot {
    index: u64,
    term: u64,
    group: ConfState,
    image: Image,
}

/// A write, and the actions that must wait until it is durable.
#[derive(Default)]
struct PendingWrite {
    /// The number of the last raft-rs `Ready` included in this write.
    ready: u64,
    write: Write,
    messages: Vec<Message>,
    /// The index of the leader's snapshot in this write.
    installed: Option<u64>,
    /// The term stored by this write. Set when the write is submitted.
    term: Option<u64>,
}

pub(crate) struct Member {
    node: RawNode<LogCache>,
    state_machine: Arc<StateMachine>,
    /// Seeds the randomized election timeouts.
    seed: u64,
    now: Time,
    n_ticks: usize,
    /// Ticks since startup or since the last message from a leader. The member refuses to vote until this
    /// reaches `ELECTION_TICKS`.
    ticks_since_leader: usize,
    /// Ticks until every lease that this member has granted has expired.
    promised_ticks: usize,
    /// The leader and the time at which its connection closed, unless it has sent something since.
    disconnected_leader: Option<(u64, Time)>,
    /// The last term in which this member, as leader, applied an entry of its own.
    leads_in: Option<u64>,
    heartbeats: Heartbeats,
    /// Changes accumulated for the next write.
    next_write: Option<PendingWrite>,
    writing: Option<PendingWrite>,
    durable_term: u64,
    outbox: Vec<Message>,
    /// Bytes of log entries since the last snapshot.
    log_size: usize,
    snapshot_after: usize,
    making_snapshot: bool,
    n_changes: u64,
    /// The index of the last membership change.
    group_changed_at: u64,
    /// The last term in which this member, as leader, wrote its address to the log.
    announced_in: u64,
    divergence: Option<Divergence>,
}

impl Member {
    /// Creates a member from its persisted state. A sole voter becomes leader immediately. A member without a
    /// group waits for a snapshot from a leader.
    ///
    /// `seed` must differ between members, so that their election timeouts differ. The log is not compacted
    /// before it has `snapshot_after` bytes.
    pub(crate) fn new(
        stored: Stored,
        seed: u64,
        snapshot_after: usize,
        now: Time,
    ) -> Result<Member, MemberError> {
        let state_machine =
            StateMachine::from_image(&stored.snapshot.image).map_err(MemberError::Unreadable)?;
        let config = Config {
            id: stored.snapshot.member_id,
            applied: stored.snapshot.index,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            pre_vote: true,
            check_quorum: true,
            // These limits keep the data in flight to a slow member below what a connection can buffer.
            max_size_per_msg: 512 << 10,
            max_inflight_msgs: 64,
            max_uncommitted_size: 64 << 20,
            ..Config::default()
        };
        // Before the restart, this member may have promised a leader not to vote. In term 0 it has promised
        // nothing.
        let durable_term = stored.hard_state.term;
        let ticks_since_leader = if durable_term == 0 { ELECTION_TICKS } else { 0 };
        let log_size = stored.entries.iter().map(|entry| entry.data.len()).sum();
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut member = Member {
            node: RawNode::new(&config, LogCache::new(stored), &logger)?,
            state_machine: Arc::new(state_machine),
            seed,
            now,
            n_ticks: 0,
            ticks_since_leader,
            promised_ticks: ELECTION_TICKS - ticks_since_leader,
            disconnected_leader: None,
            leads_in: None,
            heartbeats: Heartbeats::default(),
            next_write: None,
            writing: None,
            durable_term,
            outbox: Vec::new(),
            log_size,
            snapshot_after,
            making_snapshot: false,
            n_changes: 0,
            group_changed_at: 0,
            announced_in: 0,
            divergence: None,
        };
        member.randomize_election_timeout();
        if member.is_only_voter() {
            member.node.campaign()?;
        }
        Ok(member)
    }

    /// Starts an election without waiting for the election timeout.
    pub(crate) fn campaign(&mut self) -> Result<(), MemberError> {
        self.node.campaign()?;
        self.randomize_election_timeout();
        Ok(())
    }

    /// Call this every [`TICK`](super::TICK).
    pub(crate) fn tick(&mut self, now: Time) {
        self.now = now;
        self.n_ticks += 1;
        self.ticks_since_leader = self.ticks_since_leader.saturating_add(1);
        self.promised_ticks = self.promised_ticks.saturating_sub(1);
        if self.promised_ticks == 0
            && self.disconnected_leader.take().is_some_and(|(id, _)| id == self.node.raft.leader_id)
        {
            self.skip_election_timeout();
        }
        // Do not campaign while the log may lack entries, or before a snapshot from the leader is durable:
        // raft-rs would look up the entries that the snapshot replaced.
        let may_campaign = self.divergence.is_none() && self.applied() >= self.node.store().snapshot.index;
        if may_campaign || self.is_raft_leader() {
            self.node.tick();
        }
        let offered = self.heartbeats.transfer_was_started(self.term());
        if self.is_raft_leader() && offered && !self.is_transferring() {
            // The leadership transfer timed out, but the target may still win an election.
            self.step_down();
        }
        self.randomize_election_timeout();
        if self.n_ticks.is_multiple_of(HEARTBEAT_TICKS) {
            self.renew_lease();
        }
    }

    /// Gives up on a leader that has probably crashed. This is safe even if it has not, because the leases that this
    /// member granted have expired. A quorum must do the same before an election can succeed.
    fn skip_election_timeout(&mut self) {
        let leader = std::mem::take(&mut self.node.raft.leader_id);
        self.ticks_since_leader = self.ticks_since_leader.max(ELECTION_TICKS);
        // The other members get here within one tick. They campaign in the order of their IDs, to avoid a split vote.
        let rank = self.voters().into_iter().filter(|id| *id != leader && *id < self.id()).count();
        let raft = &mut self.node.raft;
        let elapsed = raft.randomized_election_timeout().saturating_sub(2 * (rank + 1));
        raft.election_elapsed = raft.election_elapsed.max(elapsed);
    }

    /// As leader, appends a batch to the log and returns its index and term. Returns `None` if this member is
    /// not the leader, or if too many entries are uncommitted.
    pub(crate) fn propose(&mut self, batch: &Batch) -> Option<(u64, u64)> {
        self.node.propose(Vec::new(), batch.encode_to_vec()).ok()?;
        Some((self.last_index(), self.term()))
    }

    /// Reports that the last [`Output::write`] is durable.
    pub(crate) fn persisted(&mut self) {
        if let Some(written) = self.writing.take() {
            self.after_write(written);
        }
    }

    /// Reports that a snapshot message from [`Output::messages`] was delivered, or that its transfer was
    /// abandoned.
    pub(crate) fn snapshot_sent(&mut self, to: u64, arrived: bool) {
        let status = if arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.node.report_snapshot(to, status);
    }

    /// Reports that the connection to a member broke.
    pub(crate) fn unreachable(&mut self, id: u64, now: Time) {
        self.node.report_unreachable(id);
        if id == self.node.raft.leader_id && id != self.id() {
            self.disconnected_leader = Some((id, now));
        }
    }

    /// Overrides the election timeout that raft-rs picked. Its generator cannot be seeded, and simulations
    /// must be deterministic.
    fn randomize_election_timeout(&mut self) {
        let mut hash = self.seed ^ self.node.raft.term.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        let more = (hash >> 31) as usize % ELECTION_TICKS;
        self.node.raft.set_randomized_election_timeout(ELECTION_TICKS + more);
    }
}
