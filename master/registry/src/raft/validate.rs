//! Rejects Raft messages that no correct member would send. raft-rs trusts its peers and panics on some
//! malformed messages, but a peer may be faulty or run another version.

use prost::Message as _;
use raft::eraftpb::{Entry, EntryType, Message, MessageType, Snapshot};
use raft::{Raft, StateRole};

use super::decode;
use super::log_cache::LogCache;
use super::state_machine::{Image, Members, StateMachine};
use crate::state::Batch;

/// How far a message's term may be ahead of the receiver's. Elections are at least 0.3 s apart, so a member
/// would have to be offline for decades to miss more terms.
pub(super) const MAX_TERMS_AHEAD: u64 = 1 << 32;

/// The maximum term and index, so that additions cannot overflow.
const LARGEST: u64 = 1 << 62;

/// Whether a correct peer could have sent `message` to the member `own`.
pub(super) fn is_valid(message: &Message, own: &Raft<LogCache>) -> bool {
    let log = &own.raft_log;
    let (term, last) = (message.term, log.last_index());
    let waits = own.prs().conf().voters().ids().is_empty();
    // A member without a group knows no term yet.
    let reachable = waits || term <= own.term.saturating_add(MAX_TERMS_AHEAD);
    let numbers = [term, message.index, message.commit, message.reject_hint];
    if term == 0 || !reachable || message.log_term > term || numbers.iter().any(|it| *it > LARGEST) {
        return false;
    }
    let leads = own.state == StateRole::Leader;
    // A sole voter elects itself, so its group cannot have another leader.
    let follows = !(own.prs().is_singleton() && own.prs().conf().voters().contains(own.id));
    // A member campaigns, and therefore receives vote responses, only when its log is durable.
    let is_flushed = log.persisted == last;
    match message.get_msg_type() {
        MessageType::MsgAppend => {
            // raft-rs treats a missing entry as having term 0.
            let has_matching_term = (message.index == 0) == (message.log_term == 0);
            // A member without a group first needs a snapshot, which carries the membership.
            let precedes_snapshot = waits && message.index == 0 && !message.entries.is_empty();
            follows
                && has_matching_term
                && !precedes_snapshot
                && are_consecutive(message.index, message.log_term, term, &message.entries)
                && message.entries.iter().all(is_readable)
        }
        // A response can refer only to entries that the leader has sent.
        MessageType::MsgAppendResponse => {
            !leads || (message.index <= last && message.commit <= last && message.request_snapshot == 0)
        }
        MessageType::MsgHeartbeatResponse => !leads || message.commit <= last,
        MessageType::MsgSnapshot => {
            let metadata = message.get_snapshot().get_metadata();
            let contradicts =
                metadata.index == log.committed && !log.match_term(metadata.index, metadata.term);
            follows && !contradicts && is_usable(message.get_snapshot(), term)
        }
        MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
            follows && message.commit <= message.index
        }
        MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => is_flushed,
        // Only the current leader can transfer leadership.
        MessageType::MsgTimeoutNow => {
            follows && is_flushed && term == own.term && message.from == own.leader_id
        }
        MessageType::MsgHeartbeat => follows,
        _ => false,
    }
}

/// Whether the entry can be applied once it is committed.
fn is_readable(entry: &Entry) -> bool {
    let members = |bytes: &[u8]| Members::decode(bytes).is_ok();
    match entry.get_entry_type() {
        EntryType::EntryNormal => members(&entry.context) && Batch::decode(entry.data.as_ref()).is_ok(),
        EntryType::EntryConfChangeV2 => {
            decode::conf_change(&entry.data).is_ok_and(|change| members(&change.context))
        }
        EntryType::EntryConfChange => false,
    }
}

/// Whether indexes are consecutive, and terms are non-decreasing and at most `newest`.
fn are_consecutive(mut index: u64, mut term: u64, newest: u64, entries: &[Entry]) -> bool {
    entries.iter().all(|entry| {
        let follows = entry.index == index + 1 && entry.term >= term.max(1) && entry.term <= newest;
        (index, term) = (entry.index, entry.term);
        follows
    })
}

fn is_usable(snapshot: &Snapshot, newest: u64) -> bool {
    let metadata = snapshot.get_metadata();
    let conf = metadata.get_conf_state();
    let (voters, outgoing) = (&conf.voters, &conf.voters_outgoing);
    let all = [voters, outgoing, &conf.learners, &conf.learners_next];
    let distinct = all.iter().all(|ids| {
        let mut sorted = ids.to_vec();
        sorted.sort_unstable();
        sorted.dedup();
        sorted.len() == ids.len() && !sorted.contains(&0)
    });
    let votes = |id: &u64| voters.contains(id) || outgoing.contains(id);
    let staged = conf.learners_next.iter().all(|id| outgoing.contains(id) && !voters.contains(id));
    let has_valid_position = (1..=LARGEST).contains(&metadata.index) && (1..=newest).contains(&metadata.term);
    let has_voting_learner = conf.learners.iter().any(votes);
    let has_valid_members = !voters.is_empty() && distinct && staged && !has_voting_learner;
    has_valid_position
        && has_valid_members
        && !conf.auto_leave
        && Image::decode(snapshot.data.as_ref()).is_ok_and(|image| StateMachine::from_image(&image).is_ok())
}
