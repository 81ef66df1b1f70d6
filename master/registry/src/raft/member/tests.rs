use raft::eraftpb::{Entry, HardState, MessageType};

use super::*;
use crate::raft::StoredSnapshot;

/// Member 2 of three, with entries 1 to 3 of term 1 and commit index 2.
fn member() -> Member {
    let snapshot = StoredSnapshot { member_id: 2, voters: vec![1, 2, 3], ..Default::default() };
    let entries = (1..=3).map(|index| Entry { index, term: 1, ..Default::default() }).collect();
    let hard_state = HardState { term: 1, commit: 2, ..Default::default() };
    Member::new(Stored { hard_state, snapshot, entries }, 7, 1 << 20, Time::default()).unwrap()
}

fn message(kind: MessageType, term: u64, change: impl FnOnce(&mut Message)) -> Message {
    let mut message = Message { from: 1, to: 2, term, ..Default::default() };
    message.set_msg_type(kind);
    change(&mut message);
    message
}

fn answers(member: &mut Member) -> Vec<(MessageType, bool)> {
    let mut answers = Vec::new();
    loop {
        let output = member.take_output().unwrap();
        answers.extend(output.messages.iter().map(|message| (message.get_msg_type(), message.reject)));
        if output.write.is_none() {
            return answers;
        }
        member.persisted();
    }
}

#[test]
fn a_member_gives_no_vote_soon_after_a_restart() {
    let mut member = member();
    let vote = |term| {
        message(MessageType::MsgRequestVote, term, |message| {
            message.index = 3;
            message.log_term = 1;
        })
    };
    for term in 2..2 + ELECTION_TICKS as u64 {
        member.receive(vote(term), Time::default());
        assert_eq!(answers(&mut member), []);
        member.tick(Time::default());
    }
    member.receive(vote(50), Time::default());
    assert!(answers(&mut member).contains(&(MessageType::MsgRequestVoteResponse, false)));
}

/// Members 1 and 3 acknowledge the log up to `index`.
fn followed(member: &mut Member, term: u64, index: u64) {
    for from in [1, 3] {
        let answer = message(MessageType::MsgAppendResponse, term, |message| message.index = index);
        member.receive(Message { from, ..answer }, Time::default());
        answers(member);
    }
}

#[test]
fn leadership_transferred_back_is_kept() {
    let mut member = member();
    member.campaign().unwrap();
    for kind in [MessageType::MsgRequestPreVoteResponse, MessageType::MsgRequestVoteResponse] {
        answers(&mut member);
        member.receive(message(kind, 2, |_| {}), Time::default());
    }
    answers(&mut member);
    followed(&mut member, 2, 4);
    assert!(member.leads());
    assert!(member.transfer_lead(1));
    assert!(answers(&mut member).contains(&(MessageType::MsgTimeoutNow, false)));

    // Member 1 is the leader, and transfers leadership back.
    let append = message(MessageType::MsgAppend, 3, |message| {
        (message.index, message.log_term, message.commit) = (4, 2, 4);
        message.entries.push(Entry { index: 5, term: 3, ..Default::default() });
    });
    member.receive(append, Time::default());
    answers(&mut member);
    assert!(!member.is_raft_leader());
    member.receive(message(MessageType::MsgTimeoutNow, 3, |_| {}), Time::default());
    answers(&mut member);
    member.receive(message(MessageType::MsgRequestVoteResponse, 4, |_| {}), Time::default());
    answers(&mut member);
    assert!(member.is_raft_leader());
    assert!(!member.leads());
    // A tick arrives before the new leader's first entry is applied.
    member.tick(Time::default());
    answers(&mut member);
    assert!(member.is_raft_leader());
    followed(&mut member, 4, 6);
    assert!(member.leads());
}

#[test]
fn a_response_waits_until_the_write_is_durable() {
    let mut member = member();
    let append = message(MessageType::MsgAppend, 1, |message| {
        (message.index, message.log_term, message.commit) = (3, 1, 4);
        message.entries.push(Entry { index: 4, term: 1, ..Default::default() });
    });
    member.receive(append, Time::default());
    let output = member.take_output().unwrap();
    assert_eq!(output.messages, []);
    assert_eq!(output.write.map(|write| write.entries.len()), Some(1));
    assert_eq!(member.applied(), 3, "entries that are committed and durable are applied");
    member.persisted();
    assert!(answers(&mut member).contains(&(MessageType::MsgAppendResponse, false)));
    assert_eq!(member.applied(), 4);
}

#[test]
fn heartbeats_of_a_durable_term_are_answered_during_a_write() {
    let answers_at_once = |member: &mut Member, message| {
        member.receive(message, Time::default());
        let messages = member.take_output().unwrap().messages;
        messages.iter().map(|it| (it.get_msg_type(), it.commit)).collect::<Vec<_>>()
    };
    let mut member = member();
    assert_eq!(answers_at_once(&mut member, append(1, (3, 1), Some(4))), []);
    assert_eq!(answers_at_once(&mut member, heartbeat(1, 3)), [(MessageType::MsgHeartbeatResponse, 0)]);
    assert_eq!(answers_at_once(&mut member, heartbeat(2, 3)), [], "a restart would forget this term");
    member.persisted();
    assert_eq!(answers(&mut member).len(), 2);
    assert_eq!(answers_at_once(&mut member, heartbeat(2, 3)), [(MessageType::MsgHeartbeatResponse, 3)]);
    assert_eq!(answers_at_once(&mut member, append(2, (4, 1), Some(5))), []);
    assert_eq!(answers_at_once(&mut member, heartbeat(2, 3)), [(MessageType::MsgHeartbeatResponse, 0)]);
}

/// Whether the member votes for a candidate with an identical log.
fn votes(member: &mut Member, term: u64) -> bool {
    (0..ELECTION_TICKS).for_each(|_| member.tick(Time::default()));
    answers(member);
    let vote = message(MessageType::MsgRequestVote, term, |message| {
        (message.index, message.log_term) = (member.last_index(), term - 1);
    });
    member.receive(vote, Time::default());
    answers(member).contains(&(MessageType::MsgRequestVoteResponse, false))
}

fn heartbeat(term: u64, commit: u64) -> Message {
    message(MessageType::MsgHeartbeat, term, |message| message.commit = commit)
}

fn append(term: u64, before: (u64, u64), index: Option<u64>) -> Message {
    message(MessageType::MsgAppend, term, |message| {
        (message.index, message.log_term) = before;
        message.entries.extend(index.map(|index| Entry { index, term, ..Default::default() }));
    })
}

#[test]
fn a_member_that_lost_entries_has_no_vote_until_it_has_them_again() {
    let mut member = member();
    member.receive(heartbeat(1, 4), Time::default());
    let why = member.divergence().unwrap_or_default().to_owned();
    assert!(why.contains("seen entry 4"), "{why}");
    assert!(why.contains("ends at entry 3"), "{why}");
    assert!(!votes(&mut member, 2));
    // The next leader sends the missing entry, and gets the acknowledgement.
    member.receive(append(3, (3, 1), Some(4)), Time::default());
    answers(&mut member);
    assert!(member.divergence().is_some());
    member.receive(heartbeat(3, 4), Time::default());
    assert_eq!(member.divergence(), None);
    assert!(votes(&mut member, 4));
}

#[test]
fn a_leader_of_another_group_is_not_followed() {
    let mut member = member();
    member.receive(append(2, (1, 1), Some(2)), Time::default());
    let text = member.divergence().unwrap_or_default();
    assert!(text.contains("entry 2"), "{text:?}");
    assert_eq!((answers(&mut member), member.last_index(), member.term()), (vec![], 3, 1));
    assert!(!votes(&mut member, 2));
    member.receive(append(3, (3, 1), None), Time::default());
    assert_eq!(member.divergence(), None);
}

#[test]
fn one_wrong_heartbeat_does_no_harm() {
    let mut member = member();
    member.receive(heartbeat(1, 1_000_000_000), Time::default());
    member.receive(heartbeat(1, 3), Time::default());
    assert_eq!(member.divergence(), None);
    assert!(votes(&mut member, 2));
}

/// A member accepts the current term after years of absence, but not a term such as 2^62.
#[test]
fn terms_that_elections_cannot_reach_are_refused() {
    let mut member = member();
    for kind in [
        MessageType::MsgHeartbeat,
        MessageType::MsgAppend,
        MessageType::MsgRequestVote,
        MessageType::MsgRequestVoteResponse,
        MessageType::MsgHeartbeatResponse,
    ] {
        (0..ELECTION_TICKS).for_each(|_| member.tick(Time::default()));
        answers(&mut member);
        member.receive(message(kind, 1 << 62, |_| {}), Time::default());
        assert_eq!(answers(&mut member), [], "{kind:?}");
        assert!(member.term() < 100, "{kind:?}");
    }
    member.receive(heartbeat(1_000_000_000, 2), Time::default());
    assert_eq!(member.term(), 1_000_000_000);
}

#[test]
fn invalid_messages_are_ignored() {
    let mut member = member();
    let from_3 = message(MessageType::MsgHeartbeat, 1, |message| message.from = 3);
    let from_3 = Message { to: 3, ..from_3 };
    let proposal = message(MessageType::MsgPropose, 1, |message| message.entries.push(Entry::default()));
    let hole = message(MessageType::MsgAppend, 1, |message| {
        (message.index, message.log_term) = (3, 1);
        message.entries.push(Entry { index: 5, term: 1, ..Default::default() });
    });
    let snapshot = message(MessageType::MsgSnapshot, 1, |message| {
        let metadata = message.mut_snapshot().mut_metadata();
        (metadata.index, metadata.term) = (9, 1);
        metadata.mut_conf_state().voters = vec![1, 2, 2];
    });
    let endless = message(MessageType::MsgRequestVote, u64::MAX, |_| {});
    for message in [from_3, proposal, hole, snapshot, endless] {
        member.receive(message, Time::default());
    }
    assert_eq!(answers(&mut member), []);
}
