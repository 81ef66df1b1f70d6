//! Membership changes, address updates and leadership transfer.

use std::sync::Arc;

use prost::Message as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, Entry};

use super::status::Role;
use super::{Member, MemberError};
use crate::raft::decode;
use crate::raft::state_machine::{Members, ReplayError};
use crate::raft::stored::Write;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ConfigChange {
    /// Adds a non-voting member, which receives the log.
    AddLearner {
        id: u64,
        host_port: String,
    },
    /// Promotes a learner to voter, and atomically removes the member `instead_of`.
    PromoteLearner {
        id: u64,
        instead_of: Option<u64>,
    },
    Remove {
        id: u64,
    },
}

impl Member {
    /// Proposes a membership change if this member is the leader and no other change is in progress. The
    /// caller must watch the configuration for the result, because the next leader may drop the entry.
    ///
    /// Changes to the voters use joint consensus, which requires a quorum of both the old and the new voters.
    /// See section 6 of the Raft paper (Ongaro and Ousterhout, 2014).
    pub(crate) fn propose_change(&mut self, change: &ConfigChange) {
        if !self.leads() || !self.group_is_settled() {
            return;
        }
        let single = |kind, node_id| ConfChangeSingle { change_type: kind, node_id, ..Default::default() };
        let mut conf_change = ConfChangeV2::default();
        match change {
            ConfigChange::AddLearner { id, host_port } => {
                let joined = Members { group: 0, by_id: [(*id, host_port.clone())].into() };
                conf_change.context = joined.encode_to_vec().into();
                conf_change.changes = vec![single(ConfChangeType::AddLearnerNode, *id)].into();
            }
            ConfigChange::PromoteLearner { id, instead_of } => {
                let mut changes = vec![single(ConfChangeType::AddNode, *id)];
                changes.extend(instead_of.map(|id| single(ConfChangeType::RemoveNode, id)));
                conf_change.changes = changes.into();
                conf_change.set_transition(ConfChangeTransition::Explicit);
            }
            ConfigChange::Remove { id } => {
                conf_change.changes = vec![single(ConfChangeType::RemoveNode, *id)].into();
                if self.role(*id) == Role::Voter {
                    conf_change.set_transition(ConfChangeTransition::Explicit);
                }
            }
        }
        if let Err(error) = self.node.propose_conf_change(Vec::new(), conf_change) {
            tracing::debug!(%error, "cannot propose a membership change");
        }
    }

    /// Whether this member is the leader and has not announced its address in this term.
    pub(crate) fn should_announce(&self) -> bool {
        self.leads() && self.announced_in != self.term()
    }

    /// As leader, appends this master's address to the log if it has changed.
    pub(crate) fn announce(&mut self, host_port: &str) {
        let is_known = self.members().by_id.get(&self.id()).is_some_and(|known| known == host_port);
        if is_known || self.propose_address(self.id(), host_port) {
            self.announced_in = self.term();
        }
    }

    /// As leader, proposes a new address for a member. Returns whether Raft accepted the proposal.
    pub(crate) fn propose_address(&mut self, id: u64, host_port: &str) -> bool {
        let moved = Members { group: 0, by_id: [(id, host_port.to_owned())].into() };
        self.node.propose(moved.encode_to_vec(), Vec::new()).is_ok()
    }

    /// As leader, starts a leadership transfer to another voter. Returns false if that is impossible. Once
    /// the target has the whole log it is sent `MsgTimeoutNow`, and this member releases its lease for the
    /// rest of the term. See section 3.10 of the Raft dissertation.
    pub(crate) fn transfer_lead(&mut self, to: u64) -> bool {
        let is_possible = self.leads() && to != self.id() && self.voters().contains(&to);
        if is_possible {
            self.node.transfer_leader(to);
        }
        is_possible
    }

    /// Whether a leadership transfer is in progress.
    pub(crate) fn is_transferring(&self) -> bool {
        self.node.raft.lead_transferee.is_some()
    }

    /// Whether the group is in a joint configuration.
    pub(super) fn is_joint(&self) -> bool {
        !self.node.raft.prs().conf().to_conf_state().voters_outgoing.is_empty()
    }

    /// As leader, proposes to leave a joint configuration, even if an earlier leader entered it. Returns
    /// whether it proposed anything.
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
        let unreadable =
            |error| MemberError::Unreadable(ReplayError::ConfChange { index: entry.index, error });
        let change = decode::conf_change(&entry.data).map_err(unreadable)?;
        let joined = Members::decode(change.context.as_ref()).map_err(|error| unreadable(error.into()))?;
        let conf = match self.node.apply_conf_change(&change) {
            Ok(conf) => conf,
            // Every member gets the same error, so all keep the current configuration.
            Err(error) => {
                tracing::warn!(%error, index = entry.index, "ignored an invalid membership change");
                return Ok(());
            }
        };
        let all = [&conf.voters, &conf.voters_outgoing, &conf.learners, &conf.learners_next];
        let stays = |id| all.iter().any(|ids| ids.contains(&id));
        Arc::make_mut(&mut self.state_machine).change_members(joined, stays);
        self.n_changes += 1;
        self.group_changed_at = entry.index;
        // The commit index must be durable before another member learns that this member has applied the
        // change.
        let hard_state = self.node.store().hard_state.clone();
        let write = Write { hard_state: Some(hard_state), ..Write::default() };
        self.next_write.get_or_insert_default().write.append(write);
        if self.is_raft_leader() && self.role(self.id()) != Role::Voter {
            // An entry from the previous leader removed this member, so it must not count itself towards a
            // quorum.
            self.step_down();
        }
        self.randomize_election_timeout();
        // The quorum that the lease depends on has changed.
        self.renew_lease();
        Ok(())
    }

    pub(super) fn apply_address(&mut self, entry: &Entry) -> Result<(), MemberError> {
        let moved = Members::decode(entry.context.as_ref()).map_err(|error| {
            MemberError::Unreadable(ReplayError::AddressChange { index: entry.index, error })
        })?;
        Arc::make_mut(&mut self.state_machine).change_members(moved, |_| true);
        self.n_changes += 1;
        Ok(())
    }
}
