//! One member of the group, without I/O, clock or threads: events come in, and [`Output`] says what to do next.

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

use libprocess::Time;
use prost::Message as _;
use raft::eraftpb::{ConfState, Message};
use raft::{Config, RawNode, SnapshotStatus};

use super::heartbeats::Heartbeats;
use super::log_cache::LogCache;
use super::state_machine::{Image, Outcomes, StateMachine};
use super::stored::{Stored, Write};
use super::{ELECTION_TICKS, HEARTBEAT_TICKS};
use crate::registry::state::Batch;

pub(crate) use change::GroupChange;
use divergence::Divergence;
pub(crate) use status::Role;

/// Why a member cannot continue.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MemberError {
    #[error("Raft failed: {0}")]
    Raft(#[from] raft::Error),
    /// A committed entry, or a snapshot.
    #[error("the registry's log cannot be used: {0}")]
    Unreadable(String),
}

/// A batch that was committed and applied.
#[derive(Debug)]
pub(crate) struct Applied {
    pub(crate) index: u64,
    /// The term of the leader that proposed it.
    pub(crate) term: u64,
    pub(crate) outcomes: Outcomes,
}

/// What the registrar has to do, all of it at once.
#[derive(Default)]
pub(crate) struct Output {
    /// To send now.
    pub(crate) messages: Vec<Message>,
    /// To make durable; then call [`Member::persisted`]. There is one write at a time.
    pub(crate) write: Option<Write>,
    /// In the order of the log.
    pub(crate) applied: Vec<Applied>,
    /// A snapshot to make; then call [`Member::snapshot_made`].
    pub(crate) snapshot: Option<SnapshotJob>,
}

/// A snapshot to make, on another thread, because it may take long.
pub(crate) struct SnapshotJob {
    index: u64,
    term: u64,
    group: ConfState,
    state_machine: Arc<StateMachine>,
}

impl SnapshotJob {
    pub(crate) fn make(self) -> SnapshotMade {
        let SnapshotJob { index, term, group, state_machine } = self;
        SnapshotMade { index, term, group, image: state_machine.to_image() }
    }
}

pub(crate) struct SnapshotMade {
    index: u64,
    term: u64,
    group: ConfState,
    image: Image,
}

/// A write, and what follows when it is durable.
#[derive(Default)]
struct PendingWrite {
    /// The number of the last `Ready` of raft-rs in this write.
    ready: u64,
    write: Write,
    messages: Vec<Message>,
    /// The index of the leader's snapshot in this write.
    installed: Option<u64>,
    /// The term in this write, once it has begun.
    term: Option<u64>,
}

pub(crate) struct Member {
    node: RawNode<LogCache>,
    state_machine: Arc<StateMachine>,
    /// Decides the random part of the election timeouts.
    seed: u64,
    now: Time,
    n_ticks: usize,
    /// Ticks since the start, or since the last message of a leader. The member keeps its vote for some of them.
    ticks_since_leader: usize,
    /// The last term in which this member, as leader, applied an entry of its own.
    leads_in: Option<u64>,
    heartbeats: Heartbeats,
    /// What the next write contains.
    next_write: Option<PendingWrite>,
    writing: Option<PendingWrite>,
    durable_term: u64,
    outbox: Vec<Message>,
    /// Bytes of log entries since the last snapshot.
    log_size: usize,
    snapshot_after: usize,
    making_snapshot: bool,
    n_changes: u64,
    /// The entry that last changed the group.
    group_changed_at: u64,
    /// The last term in which this member, as leader, wrote its address to the log.
    announced_in: u64,
    divergence: Option<Divergence>,
}

impl Member {
    /// Starts from what the disk holds. The only voter of a group becomes leader at once. A member without a group
    /// waits until a leader sends it one.
    ///
    /// `seed` must differ between members, so that their election timeouts do. A snapshot replaces the log when that
    /// has at least `snapshot_after` bytes.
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
            // A connection holds more than what these allow to be under way to a slow member.
            max_size_per_msg: 512 << 10,
            max_inflight_msgs: 64,
            max_uncommitted_size: 64 << 20,
            ..Config::default()
        };
        // Before the restart this member may have promised a leader not to vote. In term 0 it has promised nothing.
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

    /// Starts an election now, before the election timeout.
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
        // A member starts no election while its log may lack entries, nor before a snapshot from the leader is
        // durable: Raft would look for the entries that the snapshot replaced.
        let may_campaign = self.divergence.is_none() && self.applied() >= self.node.store().snapshot.index;
        if may_campaign || self.is_raft_leader() {
            self.node.tick();
        }
        let offered = self.heartbeats.lead_was_offered(self.term());
        if self.is_raft_leader() && offered && !self.is_transferring() {
            // The other member did not take the lead in time, but it still may.
            self.step_down();
        }
        self.randomize_election_timeout();
        if self.n_ticks.is_multiple_of(HEARTBEAT_TICKS) {
            self.renew_lease();
        }
    }

    /// As leader, appends a batch to the log; returns its index and term. Returns `None` when this member does not
    /// lead, or too many entries wait for a majority.
    pub(crate) fn propose(&mut self, batch: &Batch) -> Option<(u64, u64)> {
        self.node.propose(Vec::new(), batch.encode_to_vec()).ok()?;
        Some((self.last_index(), self.term()))
    }

    /// The last [`Output::write`] is durable.
    pub(crate) fn persisted(&mut self) {
        if let Some(written) = self.writing.take() {
            self.after_write(written);
        }
    }

    /// A snapshot message from [`Output::messages`] has arrived, or its transfer was given up.
    pub(crate) fn snapshot_sent(&mut self, to: u64, arrived: bool) {
        let status = if arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.node.report_snapshot(to, status);
    }

    /// The connection to a member broke.
    pub(crate) fn unreachable(&mut self, id: u64) {
        self.node.report_unreachable(id);
    }

    /// Replaces the election timeout that raft-rs drew: its generator has no seed, and a simulation has to replay.
    fn randomize_election_timeout(&mut self) {
        let mut hash = self.seed ^ self.node.raft.term.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        let more = (hash >> 31) as usize % ELECTION_TICKS;
        self.node.raft.set_randomized_election_timeout(ELECTION_TICKS + more);
    }
}
