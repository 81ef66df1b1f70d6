//! What a member knows about itself and its group.

use std::sync::Arc;

use libprocess::Time;
use raft::StateRole;

use super::Member;
use crate::registry::raft::ELECTION_TICKS;
use crate::registry::raft::state_machine::{Members, StateMachine};
use crate::registry::state::Registry;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// Has a vote, perhaps until the current change of the group is complete.
    Voter,
    /// Gets the log, but has no vote.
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

    /// False for a leader without other members: no timeout concerns it.
    pub(crate) fn needs_ticks(&self) -> bool {
        !(self.is_raft_leader() && self.is_only_voter() && self.node.raft.prs().iter().len() == 1)
    }

    /// Whether it belongs to no group yet.
    pub(crate) fn waits_for_group(&self) -> bool {
        self.node.raft.prs().conf().voters().ids().iter().next().is_none()
    }

    /// Whether it has never belonged to a group, nor voted.
    pub(crate) fn is_unused(&self) -> bool {
        self.waits_for_group() && self.term() == 0
    }

    /// The role of any member, or of none.
    pub(crate) fn role(&self, id: u64) -> Role {
        let conf = self.node.raft.prs().conf();
        match () {
            () if conf.voters().contains(id) => Role::Voter,
            () if conf.learners().contains(&id) => Role::Learner,
            () => Role::NotMember,
        }
    }

    /// The members with a vote, sorted. During a change of the group: those with a vote after it.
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

    /// Whether a change of the group is under way.
    pub(crate) fn is_changing(&self) -> bool {
        self.is_joint() || self.node.raft.has_pending_conf()
    }

    /// Whether the last change of the group is complete, and a majority of the voters knows that. Only then can removed
    /// members be destroyed: a member that does not know it still needs their votes. Only a leader can tell.
    pub(crate) fn group_is_settled(&self) -> bool {
        let voters = self.voters();
        let knows = |id: &&u64| {
            let progress = self.node.raft.prs().get(**id);
            **id == self.id() || progress.is_some_and(|it| it.committed_index >= self.group_changed_at)
        };
        !self.is_changing() && 2 * voters.iter().filter(knows).count() > voters.len()
    }

    /// Counts changes of the group, of the members' addresses, and of the leader that the registry names.
    pub(crate) fn n_changes(&self) -> u64 {
        self.n_changes
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.node.raft.raft_log.last_index()
    }

    /// For error texts: the address of a member, or its number.
    pub(super) fn describe(&self, id: u64) -> String {
        self.members().by_id.get(&id).cloned().unwrap_or_else(|| format!("number {id}"))
    }

    /// Whether this member leads and holds the lease, so that no other member can have been elected yet.
    #[cfg(test)]
    pub(crate) fn may_act(&self, now: Time) -> bool {
        self.lease_until().is_some_and(|until| now < until)
    }

    /// The end of the lease; `None` without one.
    pub(crate) fn lease_until(&self) -> Option<Time> {
        match () {
            () if !self.leads() => None,
            () if self.is_only_voter() => Some(Time::from_nanos(u64::MAX)),
            () => self.heartbeats.lease_until(),
        }
    }

    /// Whether it is Raft leader and has applied an entry of its own term. So it has all that was committed before.
    pub(crate) fn leads(&self) -> bool {
        self.is_raft_leader() && self.leads_in == Some(self.node.raft.term)
    }

    /// Up to which entry another member has the same log; only a leader knows.
    pub(crate) fn matched(&self, id: u64) -> Option<u64> {
        let progress = self.node.raft.prs().get(id).filter(|_| self.is_raft_leader())?;
        Some(progress.matched)
    }

    pub(crate) fn is_raft_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// The leader that this member knows, possibly itself.
    pub(crate) fn leader(&self) -> Option<u64> {
        // A member without a vote never starts an election, so Raft would name a lost leader for ever.
        let is_current = self.is_raft_leader() || self.ticks_since_leader < 2 * ELECTION_TICKS;
        Some(self.node.raft.leader_id).filter(|id| *id != 0 && is_current)
    }

    /// The highest term that this member has heard of.
    pub(crate) fn term(&self) -> u64 {
        self.node.raft.term
    }

    /// The last entry that this member has applied.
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
