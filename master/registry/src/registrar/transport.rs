//! Sends and receives Raft messages and snapshots.

use libprocess::{Context, Upid};
use protobuf::Message as _;
use raft::eraftpb::{Message, MessageType};

use super::messages::RaftMessage;
use super::{Registrar, State};
use crate::raft::{
    IncomingSnapshot, OutgoingSnapshot, SnapshotPiece, SnapshotPieceReceived, TransferProgress, decode,
};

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
        let Ok(bytes) = message.write_to_bytes() else { return };
        if message.get_msg_type() == MessageType::MsgSnapshot {
            let transfer = ctx.uuid().as_u64_pair().0;
            let outgoing = OutgoingSnapshot::new(transfer, group, own, message.to, bytes);
            ctx.send(upid, outgoing.piece());
            self.outgoing.insert(message.to, outgoing);
        } else {
            ctx.send(upid, RaftMessage { group, bytes });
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
        // Only the leader sends snapshots, so a transfer from another sender is obsolete.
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
        let State::Open(open) = &mut self.state else { return };
        let to = receipt.by;
        let Some(outgoing) = self.outgoing.get_mut(&to) else { return };
        match outgoing.receipt(&receipt) {
            None => {}
            Some(TransferProgress::Partial) => ctx.send(at, outgoing.piece()),
            Some(TransferProgress::Complete) => {
                self.outgoing.remove(&to);
                open.member.snapshot_sent(to, true);
                self.drive(ctx);
            }
        }
    }
}
