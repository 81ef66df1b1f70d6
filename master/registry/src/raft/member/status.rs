//! Accessors for the state of a member and its group.

use std::sync::Arc;

use libprocess::Time;
use raft::StateRole;

use super::Member;
use crate::raft::ELECTION_TICKS;
use crate::raft::state_machine::{Members, StateMachine};
use crate::state::Registry;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// A voter, including an outgoing voter of a joint configuration.
    Voter,
    /// Receives the log, but does not vote.
    Learner,
    NotMember,
}

impl Member {
    pub(crate) fn id(&self) -> u64 {
        self.node.raft.id
    }

    pub(crate) fn is_only_voter(&self) -> bool {
        let prs = self.node.raft.prs();
        prs.is_singleton() && prs.conf().voters().contains(self.id())
    }

    /// False for the leader of a single-member group, which has no timeouts.
    pub(crate) fn needs_ticks(&self) -> bool {
        !(self.is_raft_leader() && self.is_only_voter() && self.node.raft.prs().iter().len() == 1)
    }

    /// Whether this member has not joined a group yet.
    pub(crate) fn waits_for_group(&self) -> bool {
        self.node.raft.prs().conf().voters().ids().iter().next().is_none()
    }

    /// Whether this member has never joined a group or voted.
    pub(crate) fn is_unused(&self) -> bool {
        self.waits_for_group() && self.term() == 0
    }

    /// The role of `id` in the current configuration.
    pub(crate) fn role(&self, id: u64) -> Role {
        let conf = self.node.raft.prs().conf();
        match () {
            () if conf.voters().contains(id) => Role::Voter,
            () if conf.learners().contains(&id) => Role::Learner,
            () => Role::NotMember,
        }
    }

    /// The voters, sorted. In a joint configuration, the incoming voters.
    pub(crate) fn voters(&self) -> Vec<u64> {
        let mut voters = self.node.raft.prs().conf().to_conf_state().voters;
        voters.sort_unstable();
        voters
    }

    /// All members, sorted.
    pub(crate) fn ids(&self) -> Vec<u64> {
        let mut ids: Vec<_> = self.node.raft.prs().iter().map(|(id, _)| *id).collect();
        ids.sort_unstable();
        ids
    }

    /// Whether a membership change is in progress.
    pub(crate) fn is_changing(&self) -> bool {
        self.is_joint() || self.node.raft.has_pending_conf()
    }

    /// Whether the last membership change is complete and a quorum of voters knows that it is committed. Only
    /// then is it safe to destroy removed members, because a member that does not know still needs their
    /// votes. Only meaningful on the leader.
    pub(crate) fn group_is_settled(&self) -> bool {
        let voters = self.voters();
        let knows = |id: &&u64| {
            let progress = self.node.raft.prs().get(**id);
            **id == self.id() || progress.is_some_and(|it| it.committed_index >= self.group_changed_at)
        };
        !self.is_changing() && 2 * voters.iter().filter(knows).count() > voters.len()
    }

    /// A counter of changes to the membership, the members' addresses, and the leader recorded in the
    /// registry.
    pub(crate) fn n_changes(&self) -> u64 {
        self.n_changes
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.node.raft.raft_log.last_index()
    }

    /// The address of a member, or its ID if unknown. For error messages.
    pub(super) fn describe(&self, id: u64) -> String {
        self.members().by_id.get(&id).cloned().unwrap_or_else(|| format!("number {id}"))
    }

    /// Whether this member is the leader and holds the lease, so that no other member can have been elected.
    #[cfg(test)]
    pub(crate) fn may_act(&self, now: Time) -> bool {
        self.lease_until().is_some_and(|until| now < until)
    }

    /// When the lease expires, or `None` without a lease.
    pub(crate) fn lease_until(&self) -> Option<Time> {
        match () {
            () if !self.leads() => None,
            () if self.is_only_voter() => Some(Time::from_nanos(u64::MAX)),
            () => self.heartbeats.lease_until(),
        }
    }

    /// Whether this member is the Raft leader and has applied an entry of its own term, and therefore
    /// everything committed in earlier terms.
    pub(crate) fn leads(&self) -> bool {
        self.is_raft_leader() && self.leads_in == Some(self.node.raft.term)
    }

    /// The match index of another member. `None` unless this member is the leader.
    pub(crate) fn matched(&self, id: u64) -> Option<u64> {
        let progress = self.node.raft.prs().get(id).filter(|_| self.is_raft_leader())?;
        Some(progress.matched)
    }

    pub(crate) fn is_raft_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// The current leader as far as this member knows, possibly itself.
    pub(crate) fn leader(&self) -> Option<u64> {
        // A learner never starts an election, so raft-rs would report a lost leader forever.
        let is_current = self.is_raft_leader() || self.ticks_since_leader < 2 * ELECTION_TICKS;
        Some(self.node.raft.leader_id).filter(|id| *id != 0 && is_current)
    }

    /// The highest term that this member has seen.
    pub(crate) fn term(&self) -> u64 {
        self.node.raft.term
    }

    /// The index of the last applied entry.
    pub(crate) fn applied(&self) -> u64 {
        self.node.raft.raft_log.applied
    }

    pub(crate) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    pub(crate) fn state_machine(&self) -> &Arc<StateMachine> {
        &self.state_machine
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.state_machine.registry
    }

    pub(crate) fn members(&self) -> &Members {
        &self.state_machine.members
    }

    /// The log entries in memory.
    #[cfg(test)]
    pub(crate) fn entries(&self) -> &[raft::eraftpb::Entry] {
        self.node.store().entries()
    }
}
