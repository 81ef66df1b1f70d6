//! Sends and receives Raft messages. A large one goes in pieces, so that heartbeats never wait behind it on the connection.

use std::collections::VecDeque;

use libprocess::{Context, Upid};
use protobuf::Message as _;
use raft::eraftpb::{Message, MessageType};

use super::messages::RaftMessage;
use super::{Registrar, State};
use crate::raft::{
    IncomingSnapshot, OutgoingSnapshot, PIECE_BYTES, SnapshotPiece, SnapshotPieceReceived, TransferProgress,
    decode,
};

/// How many appends may wait for one member. Raft sends again what is dropped.
const WAITING_MAX: usize = 128;

/// A message that is being sent in pieces.
pub(super) struct Transfer {
    pieces: OutgoingSnapshot,
    content: Content,
    /// The member would reject these appends if they arrived first.
    waiting: VecDeque<Message>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Snapshot,
    /// The entries after this index, from the leader of this term.
    Entries {
        index: u64,
        term: u64,
    },
}

impl Content {
    fn of(message: &Message) -> Content {
        match message.get_msg_type() {
            MessageType::MsgSnapshot => Content::Snapshot,
            _ => Content::Entries { index: message.index, term: message.term },
        }
    }
}

impl Registrar {
    pub(super) fn raft_message(&mut self, from: &Upid, message: RaftMessage, ctx: &mut Context<Self>) {
        if self.known_masters.include(from) {
            self.receive(from, message.group, &message.bytes, ctx);
        }
    }

    fn receive(&mut self, at: &Upid, group: u64, bytes: &[u8], ctx: &mut Context<Self>) {
        let own_group = self.group();
        let State::Open(open) = &mut self.state else { return };
        let Ok(message) = decode::message(bytes) else { return };
        // The sender need not be in the local configuration, because this member may be lagging.
        let (from, own) = (message.from, open.member.id());
        if message.to != own || from == 0 || from == own || own_group.is_some_and(|own| own != group) {
            return;
        }
        self.peers.record_contact(from, at, ctx.now());
        let is_writing = message.get_msg_type() == MessageType::MsgHeartbeatResponse && message.commit == 0;
        self.peers.record_writing(from, is_writing, ctx.now());
        if open.member.waits_for_group() {
            // The promise is not persisted, but after a restart the group still counts on this master.
            self.discovery.promised = Some(group);
            self.discovery.group_exists = true;
        }
        open.member.receive(message, ctx.now());
        self.drive(ctx);
    }

    /// The only group whose messages this member accepts. `None` accepts any group, while this member has
    /// neither joined one nor promised to.
    fn group(&self) -> Option<u64> {
        match self.member() {
            Some(member) if !member.waits_for_group() => Some(member.members().group),
            _ => self.discovery.promised,
        }
    }

    pub(super) fn send(&mut self, message: Message, ctx: &mut Context<Self>) {
        let Some(member) = self.member() else { return };
        let group = self.group().unwrap_or(member.members().group);
        let own = member.id();
        let Some(upid) = self.peers.upid(message.to) else { return };
        let (kind, content) = (message.get_msg_type(), Content::of(&message));
        if kind == MessageType::MsgAppend
            && let Some(transfer) = self.outgoing.get_mut(&message.to)
        {
            // While Raft probes a member, it repeats the append after each heartbeat.
            if content != transfer.content && transfer.waiting.len() < WAITING_MAX {
                transfer.waiting.push_back(message);
            }
            return;
        }
        let Ok(bytes) = message.write_to_bytes() else { return };
        if kind == MessageType::MsgSnapshot || (kind == MessageType::MsgAppend && bytes.len() > PIECE_BYTES) {
            let pieces = OutgoingSnapshot::new(ctx.uuid().as_u64_pair().0, group, own, message.to, bytes);
            ctx.send(upid, pieces.piece());
            self.outgoing.insert(message.to, Transfer { pieces, content, waiting: VecDeque::new() });
        } else {
            ctx.send(upid, RaftMessage { group, bytes });
        }
    }

    /// Call this on every tick.
    pub(super) fn resend_pieces(&mut self, ctx: &mut Context<Self>) {
        let mut abandoned = Vec::new();
        for (&to, transfer) in &mut self.outgoing {
            match (transfer.pieces.tick(), self.peers.upid(to)) {
                (Ok(Some(piece)), Some(upid)) => ctx.send(upid, piece),
                (Ok(_), _) => {}
                (Err(()), _) => abandoned.push(to),
            }
        }
        for to in abandoned {
            self.end_transfer(to, false, ctx);
        }
    }

    fn end_transfer(&mut self, to: u64, has_arrived: bool, ctx: &mut Context<Self>) {
        let (Some(transfer), State::Open(open)) = (self.outgoing.remove(&to), &mut self.state) else {
            return;
        };
        if transfer.content == Content::Snapshot {
            open.member.snapshot_sent(to, has_arrived);
        }
        if has_arrived {
            for message in transfer.waiting {
                self.send(message, ctx);
            }
        }
    }

    pub(super) fn piece(&mut self, at: &Upid, piece: SnapshotPiece, ctx: &mut Context<Self>) {
        let Some(member) = self.member() else { return };
        let (group, from) = (piece.group, piece.from);
        if !self.known_masters.include(at)
            || piece.to != member.id()
            || self.group().is_some_and(|own| own != group)
        {
            return;
        }
        // Only the leader sends pieces, so a transfer from another sender is obsolete.
        if self.incoming.as_ref().is_none_or(|(sender, _)| *sender != from) {
            self.incoming = Some((from, IncomingSnapshot::default()));
        }
        let Some((_, incoming)) = &mut self.incoming else { return };
        let Some((receipt, snapshot)) = incoming.take(piece) else { return };
        ctx.send(at, receipt);
        if let Some(bytes) = snapshot {
            self.receive(at, group, &bytes, ctx);
        }
    }

    pub(super) fn piece_received(
        &mut self,
        at: &Upid,
        receipt: SnapshotPieceReceived,
        ctx: &mut Context<Self>,
    ) {
        if !self.known_masters.include(at) {
            return;
        }
        let to = receipt.by;
        let Some(Transfer { pieces: outgoing, .. }) = self.outgoing.get_mut(&to) else { return };
        match outgoing.receipt(&receipt) {
            None => {}
            Some(TransferProgress::Partial) => ctx.send(at, outgoing.piece()),
            Some(TransferProgress::Complete) => {
                self.end_transfer(to, true, ctx);
                self.drive(ctx);
            }
        }
    }
}
