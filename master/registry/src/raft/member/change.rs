//! Changes the group, the addresses of members, and who leads.

use std::sync::Arc;

use prost::Message as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, Entry};

use super::status::Role;
use super::{Member, MemberError};
use crate::registry::raft::decode;
use crate::registry::raft::state_machine::Members;
use crate::registry::raft::stored::Write;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum GroupChange {
    /// Adds a member that gets the log, but has no vote.
    AddLearner {
        id: u64,
        host_port: String,
    },
    /// Gives a learner a vote. The member `instead_of` leaves at the same time.
    GiveVote {
        id: u64,
        instead_of: Option<u64>,
    },
    Remove {
        id: u64,
    },
}

impl Member {
    /// As leader, proposes a change of the group, unless another one is under way. Whether it succeeds is seen in the
    /// group later: the next leader may drop it.
    ///
    /// A change of votes uses a joint configuration, in which the old and the new voters both have to agree.
    pub(crate) fn propose_change(&mut self, change: &GroupChange) {
        if !self.leads() || !self.group_is_settled() {
            return;
        }
        let single = |kind, node_id| ConfChangeSingle { change_type: kind, node_id, ..Default::default() };
        let mut conf_change = ConfChangeV2::default();
        match change {
            GroupChange::AddLearner { id, host_port } => {
                let joined = Members { group: 0, by_id: [(*id, host_port.clone())].into() };
                conf_change.context = joined.encode_to_vec().into();
                conf_change.changes = vec![single(ConfChangeType::AddLearnerNode, *id)].into();
            }
            GroupChange::GiveVote { id, instead_of } => {
                let mut changes = vec![single(ConfChangeType::AddNode, *id)];
                changes.extend(instead_of.map(|id| single(ConfChangeType::RemoveNode, id)));
                conf_change.changes = changes.into();
                conf_change.set_transition(ConfChangeTransition::Explicit);
            }
            GroupChange::Remove { id } => {
                conf_change.changes = vec![single(ConfChangeType::RemoveNode, *id)].into();
                if self.role(*id) == Role::Voter {
                    conf_change.set_transition(ConfChangeTransition::Explicit);
                }
            }
        }
        if let Err(error) = self.node.propose_conf_change(Vec::new(), conf_change) {
            tracing::debug!(%error, "a change of the group could not be proposed");
        }
    }

    /// Whether this member leads and has not written its address to the log in this term.
    pub(crate) fn should_announce(&self) -> bool {
        self.leads() && self.announced_in != self.term()
    }

    /// As leader, writes this master's address to the log if it has changed.
    pub(crate) fn announce(&mut self, host_port: &str) {
        let is_known = self.members().by_id.get(&self.id()).is_some_and(|known| known == host_port);
        if is_known || self.propose_address(self.id(), host_port) {
            self.announced_in = self.term();
        }
    }

    /// As leader, writes the address of a member to the log. Returns whether that could be proposed.
    pub(crate) fn propose_address(&mut self, id: u64, host_port: &str) -> bool {
        let moved = Members { group: 0, by_id: [(id, host_port.to_owned())].into() };
        self.node.propose(moved.encode_to_vec(), Vec::new()).is_ok()
    }

    /// As leader, offers the lead to another voter; returns false if that is impossible. When the other has the whole
    /// log, it is told to start an election, and this member gives up its lease for the rest of the term.
    pub(crate) fn transfer_lead(&mut self, to: u64) -> bool {
        let is_possible = self.leads() && to != self.id() && self.voters().contains(&to);
        if is_possible {
            self.node.transfer_leader(to);
        }
        is_possible
    }

    /// Whether the lead is being offered to another member.
    pub(crate) fn is_transferring(&self) -> bool {
        self.node.raft.lead_transferee.is_some()
    }

    /// Whether a joint configuration is in force.
    pub(super) fn is_joint(&self) -> bool {
        !self.node.raft.prs().conf().to_conf_state().voters_outgoing.is_empty()
    }

    /// As leader, ends a joint configuration, also one that an earlier leader began. Returns whether it proposed that.
    pub(super) fn leave_joint_configuration(&mut self) -> bool {
        self.leads()
            && self.is_joint()
            && !self.node.raft.has_pending_conf()
            && self.node.propose_conf_change(Vec::new(), ConfChangeV2::default()).is_ok()
    }

    /// Becomes a follower in the same term.
    pub(super) fn step_down(&mut self) {
        let term = self.node.raft.term;
        self.node.raft.become_follower(term, raft::INVALID_ID);
    }

    pub(super) fn apply_group_change(&mut self, entry: &Entry) -> Result<(), MemberError> {
        let unreadable = |error: String| {
            let why = format!("entry {} changes the group, but cannot be read ({error})", entry.index);
            MemberError::Unreadable(why)
        };
        let change = decode::conf_change(&entry.data).map_err(unreadable)?;
        let joined =
            Members::decode(change.context.as_ref()).map_err(|error| unreadable(error.to_string()))?;
        let conf = match self.node.apply_conf_change(&change) {
            Ok(conf) => conf,
            // Every member gets the same error and keeps the group as it is.
            Err(error) => {
                tracing::warn!(%error, index = entry.index, "ignored an impossible change of the group");
                return Ok(());
            }
        };
        let all = [&conf.voters, &conf.voters_outgoing, &conf.learners, &conf.learners_next];
        let stays = |id| all.iter().any(|ids| ids.contains(&id));
        Arc::make_mut(&mut self.state_machine).change_members(joined, stays);
        self.n_changes += 1;
        self.group_changed_at = entry.index;
        // The commit index has to be durable before another member hears that this one knows of the change.
        let hard_state = self.node.store().hard_state.clone();
        let write = Write { hard_state: Some(hard_state), ..Write::default() };
        self.next_write.get_or_insert_default().write.append(write);
        if self.is_raft_leader() && self.role(self.id()) != Role::Voter {
            // An entry of the previous leader removed this one, so it may not count itself in a majority.
            self.step_down();
        }
        self.randomize_election_timeout();
        // The majority that the lease depends on has changed.
        self.renew_lease();
        Ok(())
    }

    pub(super) fn apply_address(&mut self, entry: &Entry) -> Result<(), MemberError> {
        let moved = Members::decode(entry.context.as_ref()).map_err(|error| {
            MemberError::Unreadable(format!(
                "entry {} moves a member, but cannot be read ({error})",
                entry.index
            ))
        })?;
        Arc::make_mut(&mut self.state_machine).change_members(moved, |_| true);
        self.n_changes += 1;
        Ok(())
    }
}
