//! Property test: members in every state receive random valid and invalid Raft messages, and must never panic
//! or fail.

use std::ops::Range;

use proptest::collection::vec;
use proptest::prelude::*;
use protobuf::{Message as _, ProtobufEnum as _};
use raft::CAMPAIGN_TRANSFER;
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState, Entry, EntryType, HardState, Message,
    MessageType, Snapshot,
};

use super::*;
use crate::raft::StoredSnapshot;

/// The member under test. Members 1 and 3 are in its group; 4 and 5 are not.
const OWN: u64 = 2;

#[derive(Debug, Clone)]
enum Event {
    Tick(usize),
    /// Completes the write in flight, if any.
    Persisted,
    Received(Box<Message>),
}

#[derive(Debug, Clone, Copy)]
enum Start {
    WithoutGroup,
    Alone,
    Follower,
    Learner,
    Joint,
    Candidate,
    Leader,
}

const STARTS: [Start; 7] = [
    Start::WithoutGroup,
    Start::Alone,
    Start::Follower,
    Start::Learner,
    Start::Joint,
    Start::Candidate,
    Start::Leader,
];

fn member(start: Start) -> Member {
    let snapshot = |voters: &[u64]| StoredSnapshot {
        index: 3,
        term: 1,
        voters: voters.to_vec(),
        member_id: OWN,
        ..StoredSnapshot::default()
    };
    let snapshot = match start {
        Start::WithoutGroup => StoredSnapshot { member_id: OWN, ..StoredSnapshot::default() },
        Start::Alone => snapshot(&[OWN]),
        Start::Learner => StoredSnapshot { learners: vec![OWN], ..snapshot(&[1, 3]) },
        Start::Joint => StoredSnapshot { voters_outgoing: vec![1, OWN], ..snapshot(&[OWN, 3]) },
        Start::Follower | Start::Candidate | Start::Leader => snapshot(&[1, OWN, 3]),
    };
    let has_group = snapshot.index > 0;
    let entry = |index| Entry { index, term: 1, ..Default::default() };
    let stored = match has_group {
        true => Stored {
            snapshot,
            entries: (4..=6).map(entry).collect(),
            hard_state: HardState { term: 2, commit: 4, ..Default::default() },
        },
        false => Stored { snapshot, ..Stored::default() },
    };
    let mut member = Member::new(stored, 7, 200, Time::default()).unwrap();
    settle(&mut member);
    if matches!(start, Start::Candidate | Start::Leader) {
        member.campaign().unwrap();
        settle(&mut member);
    }
    if matches!(start, Start::Leader) {
        for kind in [MessageType::MsgRequestPreVoteResponse, MessageType::MsgRequestVoteResponse] {
            let mut vote = Message { from: 1, to: OWN, term: 3, ..Default::default() };
            vote.set_msg_type(kind);
            member.receive(vote, Time::default());
            settle(&mut member);
        }
        assert!(member.is_raft_leader());
    }
    member
}

fn settle(member: &mut Member) {
    while member.take_output().unwrap().write.is_some() {
        member.persisted();
    }
}

/// Mostly ordinary numbers, occasionally extreme values.
fn number(usual: Range<u64>) -> impl Strategy<Value = u64> {
    prop_oneof![
        20 => usual,
        1 => prop_oneof![Just(1 << 32), Just(1 << 62), Just(u64::MAX - 1), Just(u64::MAX), any::<u64>()],
    ]
}

fn members() -> impl Strategy<Value = Vec<u64>> {
    vec(0..5u64, 0..4)
}

fn conf_change() -> impl Strategy<Value = Vec<u8>> {
    let single = (0..3i32, 0..6u64).prop_map(|(kind, node_id)| ConfChangeSingle {
        change_type: ConfChangeType::from_i32(kind).unwrap_or_default(),
        node_id,
        ..Default::default()
    });
    (vec(single, 0..3), 0..3i32).prop_map(|(changes, transition)| {
        let mut change = ConfChangeV2 { changes: changes.into(), ..Default::default() };
        change.set_transition(protobuf::ProtobufEnum::from_i32(transition).unwrap_or_default());
        change.write_to_bytes().unwrap()
    })
}

/// An entry without index and term.
fn entry() -> impl Strategy<Value = Entry> {
    let content = prop_oneof![
        6 => Just((EntryType::EntryNormal, Vec::new())),
        3 => conf_change().prop_map(|change| (EntryType::EntryConfChangeV2, change)),
        1 => (0..3i32, vec(any::<u8>(), 0..9))
            .prop_map(|(kind, data)| (EntryType::from_i32(kind).unwrap_or_default(), data)),
    ];
    (content, prop_oneof![9 => Just(Vec::new()), 1 => vec(any::<u8>(), 0..5)]).prop_map(
        |((kind, data), context)| {
            let mut entry = Entry { data: data.into(), context: context.into(), ..Default::default() };
            entry.set_entry_type(kind);
            entry
        },
    )
}

fn entries() -> impl Strategy<Value = Vec<(Entry, u64, u64)>> {
    // Offsets that make an entry's index and term wrong; mostly 0.
    let off = || prop_oneof![30 => Just(0u64), 1 => 0..3u64, 1 => Just(u64::MAX)];
    vec((entry(), off(), off()), 0..4)
}

fn snapshot() -> impl Strategy<Value = Snapshot> {
    let conf =
        (members(), members(), prop_oneof![3 => Just(Vec::new()), 1 => members()], members(), any::<bool>());
    let data = prop_oneof![5 => Just(Vec::new()), 1 => vec(any::<u8>(), 0..9)];
    (number(0..9), number(0..4), conf, data).prop_map(|(index, term, conf, data)| {
        let (voters, learners, voters_outgoing, learners_next, auto_leave) = conf;
        let mut snapshot = Snapshot { data: data.into(), ..Default::default() };
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = (index, term);
        let learners_next = if voters_outgoing.is_empty() { Vec::new() } else { learners_next };
        let conf =
            ConfState { voters, learners, voters_outgoing, learners_next, auto_leave, ..Default::default() };
        metadata.set_conf_state(conf);
        snapshot
    })
}

fn message() -> impl Strategy<Value = Message> {
    let head = (0..19i32, number(1..6), number(1..6), any::<bool>());
    let numbers = (number(0..9), number(0..4), number(0..9), number(0..4), number(0..9), number(0..2));
    let context =
        prop_oneof![3 => Just(Vec::new()), 1 => Just(CAMPAIGN_TRANSFER.to_vec()), 1 => vec(any::<u8>(), 8)];
    (head, numbers, entries(), snapshot(), context).prop_map(|(head, numbers, entries, snapshot, context)| {
        let (kind, from, term, reject) = head;
        let (index, log_term, commit, commit_term, reject_hint, request_snapshot) = numbers;
        let mut message =
            Message { from, to: OWN, term, reject, index, log_term, commit, ..Default::default() };
        message.set_msg_type(MessageType::from_i32(kind).unwrap_or_default());
        (message.commit_term, message.reject_hint) = (commit_term, reject_hint);
        (message.request_snapshot, message.context) = (request_snapshot, context.into());
        let place = |(n, (mut entry, index_off, term_off)): (usize, (Entry, u64, u64))| {
            entry.index = index.wrapping_add(1 + n as u64).wrapping_add(index_off);
            entry.term = log_term.max(1).wrapping_add(term_off);
            entry
        };
        message.entries = entries.into_iter().enumerate().map(place).collect::<Vec<_>>().into();
        message.set_snapshot(snapshot);
        message
    })
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        1 => (1..40usize).prop_map(Event::Tick),
        4 => Just(Event::Persisted),
        12 => message().prop_map(|message| Event::Received(Box::new(message))),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: mesos_testkit::n_seeds(200, 2_000), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_message_crashes_a_member(start in 0..STARTS.len(), events in vec(event(), 1..40)) {
        let mut member = member(STARTS[start]);
        let mut writing = false;
        for event in events {
            match event {
                Event::Tick(n) => (0..n).for_each(|_| member.tick(Time::default())),
                Event::Persisted if writing => {
                    member.persisted();
                    writing = false;
                }
                Event::Persisted => {}
                Event::Received(message) => member.receive(*message, Time::default()),
            }
            let output = member.take_output();
            prop_assert!(output.is_ok(), "{:?}", output.err());
            let output = output.unwrap();
            writing |= output.write.is_some();
            if let Some(job) = output.snapshot {
                member.snapshot_made(job.make());
            }
        }
    }
}
