//! A node that is not a master and spoofs every registrar message, with valid group and member IDs.

use libprocess::{Context, Id, Pid, Process, Upid};
use protobuf::Message as _;
use raft::eraftpb::{Entry, Message, MessageType, Snapshot};
use rand::RngExt as _;

use super::{Duration, Group, at};
use crate::raft::{OutgoingSnapshot, SnapshotPieceReceived};
use crate::registrar::messages::{Hello, Introduction, Purpose, RaftMessage};

pub(super) struct Spoofer;

impl Process for Spoofer {}

/// The spoofed Raft message types.
const KINDS: [MessageType; 9] = [
    MessageType::MsgHeartbeat,
    MessageType::MsgAppend,
    MessageType::MsgSnapshot,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgAppendResponse,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgTimeoutNow,
];
/// The Raft messages, and six others.
const N_MESSAGES: usize = KINDS.len() + 6;

impl Group {
    pub(super) fn spoofer(&mut self) -> Pid<Spoofer> {
        if let Some(pid) = &self.spoofer {
            return pid.clone();
        }
        let node = self.sim.node("10.0.0.200:5050".parse().unwrap());
        let pid = self.sim.spawn(node, Id::prefix("registrar"), Spoofer).unwrap();
        self.spoofer.insert(pid).clone()
    }

    /// Sends one spoofed message to master `n`, with the leader's ID or an unknown ID as sender.
    pub(super) fn send_spoofed(&mut self, n: usize, message_kind: usize) {
        let known = self.rng.random_bool(0.5);
        let Some((id, leader, group, term, last)) = self.look(n, |member| {
            let group = member.members().group;
            (member.id(), member.leader(), group, member.term(), member.last_index())
        }) else {
            return;
        };
        let from = leader.filter(|leader| known && *leader != id).unwrap_or(4_711);
        let spoofer = self.spoofer();
        let (to, own) = (Upid::new("registrar(1)", at(n).address().unwrap()), at(0).to_string());
        let masters: Vec<_> = self.founders.iter().map(ToString::to_string).collect();
        let send = move |_: &mut Spoofer, ctx: &mut Context<Spoofer>| match message_kind
            .checked_sub(KINDS.len())
        {
            None => {
                let mut message =
                    Message { from, to: id, term: term + 1, commit: last, ..Default::default() };
                message.set_msg_type(KINDS[message_kind]);
                (message.index, message.log_term) = (last, term);
                message.entries.push(Entry { index: last + 1, term: term + 1, ..Default::default() });
                let mut snapshot = Snapshot::default();
                let metadata = snapshot.mut_metadata();
                (metadata.index, metadata.term) = (last + 10, term + 1);
                metadata.mut_conf_state().voters = vec![id, from];
                message.set_snapshot(snapshot);
                let bytes = message.write_to_bytes().unwrap();
                ctx.send(&to, OutgoingSnapshot::new(7, group, from, id, bytes.clone()).piece());
                ctx.send(&to, RaftMessage { group, bytes });
            }
            Some(0) => ctx.send(&to, SnapshotPieceReceived::new(from, 7, 1)),
            Some(other @ 1..4) => {
                let purpose = [Purpose::Found, Purpose::Add, Purpose::Ask][other - 1];
                ctx.send(&to, Hello { nonce: 1, own, purpose, group, masters });
            }
            Some(_) => {
                let address = ctx.address();
                let members = vec![(from, address.to_string()), (id, own)];
                let (promised, applied) = (Some(group), last + 100);
                let (nonce, unused) = (group, false);
                let id = from;
                let introduction =
                    Introduction { nonce, id, address, unused, promised, masters, group, applied, members };
                ctx.send(&to, introduction);
            }
        };
        drop(self.sim.dispatch(&spoofer, send));
    }

    pub(super) fn disturb(&mut self) {
        let (n, kind) = (self.rng.random_range(0..self.nodes.len()), self.rng.random_range(0..N_MESSAGES));
        self.send_spoofed(n, kind);
    }
}

#[test]
fn a_group_ignores_spoofed_messages() {
    let mut group = Group::new(5, 3, 1);
    group.run_for(Duration::from_secs(3));
    let seen = |group: &mut Group| {
        let look = |n| group.look(n, |it| (it.term(), it.leader(), it.last_index(), it.is_unused()));
        (0..4).map(look).collect::<Vec<_>>()
    };
    let before = seen(&mut group);
    let disks: Vec<_> = group.disks.iter().map(|disk| disk.load()).collect();
    for _ in 0..4 {
        for n in 0..4 {
            (0..N_MESSAGES).for_each(|kind| group.send_spoofed(n, kind));
        }
        group.run_for(Duration::from_secs(1));
    }
    assert_eq!(seen(&mut group), before);
    assert_eq!(group.disks.iter().map(|disk| disk.load()).collect::<Vec<_>>(), disks);
    // The fourth master has promised nothing to the spoofer, so the group can add it.
    let leader = group.leader().unwrap();
    assert_eq!(group.ask_for(leader, |it, ctx| it.add(at(3), ctx)), Ok(()));
}
