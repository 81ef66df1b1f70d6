//! Chunked, stop-and-wait snapshot transfer. The acknowledgement of one piece requests the next, so at most
//! one piece is buffered in addition to the snapshot. A large append takes the same way.

use serde::{Deserialize, Serialize};

pub(crate) const PIECE_BYTES: usize = 256 << 10;

/// A receiver rejects larger snapshots.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;

/// Ticks after which an unacknowledged piece is retransmitted.
const RESEND_TICKS: u32 = 10;

/// Transmissions of one piece before the transfer is abandoned. Raft then starts a new transfer.
const ATTEMPTS: u32 = 6;

/// One chunk of an encoded snapshot message.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, libprocess::Message)]
#[message(name = "mesos.raft.SnapshotPiece", codec = libprocess::codec::bincode)]
pub(crate) struct SnapshotPiece {
    /// The group ID.
    pub(crate) group: u64,
    pub(crate) from: u64,
    pub(crate) to: u64,
    transfer: u64,
    offset: u64,
    total: u64,
    bytes: Vec<u8>,
}

/// The acknowledgement of a [`SnapshotPiece`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, libprocess::Message)]
#[message(name = "mesos.raft.SnapshotPieceReceived", codec = libprocess::codec::bincode)]
pub(crate) struct SnapshotPieceReceived {
    /// The ID of the receiving member.
    pub(crate) by: u64,
    transfer: u64,
    /// Bytes received so far.
    length: u64,
}

#[cfg(test)]
impl SnapshotPieceReceived {
    pub(crate) fn new(by: u64, transfer: u64, length: u64) -> SnapshotPieceReceived {
        SnapshotPieceReceived { by, transfer, length }
    }
}

/// A snapshot that is being sent.
pub(crate) struct OutgoingSnapshot {
    transfer: u64,
    group: u64,
    from: u64,
    to: u64,
    bytes: Vec<u8>,
    received: usize,
    /// Ticks since the piece was sent.
    waited: u32,
    attempts: u32,
}

impl OutgoingSnapshot {
    pub(crate) fn new(transfer: u64, group: u64, from: u64, to: u64, bytes: Vec<u8>) -> OutgoingSnapshot {
        OutgoingSnapshot { transfer, group, from, to, bytes, received: 0, waited: 0, attempts: 1 }
    }

    /// The next piece to send.
    pub(crate) fn piece(&self) -> SnapshotPiece {
        let end = self.bytes.len().min(self.received + PIECE_BYTES);
        SnapshotPiece {
            group: self.group,
            from: self.from,
            to: self.to,
            transfer: self.transfer,
            offset: self.received as u64,
            total: self.bytes.len() as u64,
            bytes: self.bytes[self.received..end].to_vec(),
        }
    }

    /// Processes an acknowledgement. Returns `None` if it is stale.
    pub(crate) fn receipt(&mut self, receipt: &SnapshotPieceReceived) -> Option<TransferProgress> {
        let length = usize::try_from(receipt.length).ok()?;
        let has_lost_all = length == 0 && self.received > 0;
        let has_grown = length > self.received && length <= self.bytes.len();
        if receipt.transfer != self.transfer || !(has_grown || has_lost_all) {
            return None;
        }
        self.received = length;
        self.waited = 0;
        self.attempts = 1;
        Some(if length == self.bytes.len() { TransferProgress::Complete } else { TransferProgress::Partial })
    }

    /// Call this on every tick. Returns the piece if it is due for retransmission, or an error if the
    /// transfer must be abandoned.
    pub(crate) fn tick(&mut self) -> Result<Option<SnapshotPiece>, ()> {
        self.waited += 1;
        if self.waited < RESEND_TICKS {
            return Ok(None);
        }
        self.waited = 0;
        self.attempts += 1;
        if self.attempts > ATTEMPTS { Err(()) } else { Ok(Some(self.piece())) }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum TransferProgress {
    Partial,
    Complete,
}

/// A snapshot that is being received.
#[derive(Default)]
pub(crate) struct IncomingSnapshot {
    transfer: u64,
    total: u64,
    received: u64,
    /// Emptied when the snapshot is complete.
    bytes: Vec<u8>,
}

impl IncomingSnapshot {
    /// Processes a piece. Returns the acknowledgement to send, and the snapshot message if it is now
    /// complete.
    pub(crate) fn take(&mut self, piece: SnapshotPiece) -> Option<(SnapshotPieceReceived, Option<Vec<u8>>)> {
        if piece.total > SNAPSHOT_BYTES_MAX || piece.bytes.len() > PIECE_BYTES {
            return None;
        }
        if piece.transfer != self.transfer {
            if piece.offset != 0 {
                // This member has restarted meanwhile, so the sender must start over.
                return Some((
                    SnapshotPieceReceived { by: piece.to, transfer: piece.transfer, length: 0 },
                    None,
                ));
            }
            *self = IncomingSnapshot {
                transfer: piece.transfer,
                total: piece.total,
                ..IncomingSnapshot::default()
            };
        }
        let (mut complete, by) = (None, piece.to);
        let length = piece.bytes.len() as u64;
        if piece.offset == self.received && self.total - self.received >= length && length > 0 {
            self.bytes.extend(piece.bytes);
            self.received += length;
            if self.received == self.total {
                complete = Some(std::mem::take(&mut self.bytes));
            }
        }
        Some((SnapshotPieceReceived { by, transfer: self.transfer, length: self.received }, complete))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_and_repeated_pieces_produce_the_snapshot_once() {
        let bytes: Vec<u8> = (0..PIECE_BYTES * 3 + 7).map(|n| n as u8).collect();
        let mut outgoing = OutgoingSnapshot::new(5, 1, 2, 3, bytes.clone());
        let mut incoming = IncomingSnapshot::default();
        let mut messages = Vec::new();
        let mut n = 0;
        loop {
            n += 1;
            let piece = outgoing.piece();
            let (receipt, whole) = incoming.take(piece.clone()).unwrap();
            messages.extend(whole);
            let (again, whole) = incoming.take(piece).unwrap();
            assert_eq!((&again, whole), (&receipt, None));
            if n % 2 == 0 {
                continue; // The receipt is lost, the piece is sent again.
            }
            if outgoing.receipt(&receipt) == Some(TransferProgress::Complete) {
                break;
            }
        }
        assert_eq!(messages, [bytes]);
    }

    #[test]
    fn a_receiver_that_restarts_gets_the_first_piece_again_at_once() {
        let mut outgoing = OutgoingSnapshot::new(5, 1, 2, 3, vec![1; 2 * PIECE_BYTES]);
        let first = outgoing.piece();
        for _ in 0..2 {
            let (receipt, _) = IncomingSnapshot::default().take(outgoing.piece()).unwrap();
            assert_eq!(outgoing.receipt(&receipt), Some(TransferProgress::Partial));
        }
        assert!(outgoing.piece() == first);
    }

    #[test]
    fn unacknowledged_transfers_abort_and_large_snapshots_are_rejected() {
        let mut outgoing = OutgoingSnapshot::new(5, 1, 2, 3, vec![1]);
        let mut sent = 1;
        while let Ok(piece) = outgoing.tick() {
            sent += u32::from(piece.is_some());
        }
        assert_eq!(sent, ATTEMPTS);
        let total = SNAPSHOT_BYTES_MAX + 1;
        let huge = SnapshotPiece { group: 1, from: 2, to: 3, transfer: 1, offset: 0, total, bytes: vec![0] };
        assert!(IncomingSnapshot::default().take(huge).is_none());
    }
}
