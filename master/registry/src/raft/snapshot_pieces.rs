//! Transfers a snapshot in pieces. The receipt for one piece requests the next, so neither side nor the connection
//! holds more than one piece in addition to the snapshot.

use serde::{Deserialize, Serialize};

const PIECE_BYTES: usize = 256 << 10;

/// A receiver refuses larger snapshots.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;

/// A piece without a receipt is sent again after this time.
const RESEND_TICKS: u32 = 10;

/// How often a piece is sent before the transfer is given up. Then Raft starts a new one.
const ATTEMPTS: u32 = 6;

/// A part of an encoded snapshot message.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, libprocess::Message)]
#[message(name = "mesos.raft.SnapshotPiece")]
pub(crate) struct Piece {
    /// The number of the group.
    pub(crate) group: u64,
    pub(crate) from: u64,
    pub(crate) to: u64,
    transfer: u64,
    offset: u64,
    total: u64,
    bytes: Vec<u8>,
}

/// The receipt for a [`Piece`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, libprocess::Message)]
#[message(name = "mesos.raft.SnapshotPieceReceived")]
pub(crate) struct PieceReceived {
    /// The member that received it.
    pub(crate) by: u64,
    transfer: u64,
    /// Bytes received so far.
    length: u64,
}

#[cfg(test)]
impl PieceReceived {
    pub(crate) fn new(by: u64, transfer: u64, length: u64) -> PieceReceived {
        PieceReceived { by, transfer, length }
    }
}

/// A snapshot that is being sent.
pub(crate) struct Outgoing {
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

impl Outgoing {
    pub(crate) fn new(transfer: u64, group: u64, from: u64, to: u64, bytes: Vec<u8>) -> Outgoing {
        Outgoing { transfer, group, from, to, bytes, received: 0, waited: 0, attempts: 1 }
    }

    /// The next piece to send.
    pub(crate) fn piece(&self) -> Piece {
        let end = self.bytes.len().min(self.received + PIECE_BYTES);
        Piece {
            group: self.group,
            from: self.from,
            to: self.to,
            transfer: self.transfer,
            offset: self.received as u64,
            total: self.bytes.len() as u64,
            bytes: self.bytes[self.received..end].to_vec(),
        }
    }

    /// Takes a receipt; returns `None` when it is an old one.
    pub(crate) fn receipt(&mut self, receipt: &PieceReceived) -> Option<Progress> {
        let length = usize::try_from(receipt.length).ok()?;
        if receipt.transfer != self.transfer || length <= self.received || length > self.bytes.len() {
            return None;
        }
        self.received = length;
        self.waited = 0;
        self.attempts = 1;
        Some(if length == self.bytes.len() { Progress::Complete } else { Progress::Partial })
    }

    /// Call this every tick. Returns the piece to send again, if it is time, or an error to give up the transfer.
    pub(crate) fn tick(&mut self) -> Result<Option<Piece>, ()> {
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
pub(crate) enum Progress {
    Partial,
    Complete,
}

/// A snapshot that is being received.
#[derive(Default)]
pub(crate) struct Incoming {
    transfer: u64,
    total: u64,
    received: u64,
    /// Empty again when the snapshot is complete.
    bytes: Vec<u8>,
}

impl Incoming {
    /// Takes a piece. Returns the receipt to send, and the snapshot message if it is complete now.
    pub(crate) fn take(&mut self, piece: Piece) -> Option<(PieceReceived, Option<Vec<u8>>)> {
        if piece.total > SNAPSHOT_BYTES_MAX || piece.bytes.len() > PIECE_BYTES {
            return None;
        }
        if piece.transfer != self.transfer {
            if piece.offset != 0 {
                return None;
            }
            *self = Incoming { transfer: piece.transfer, total: piece.total, ..Incoming::default() };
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
        Some((PieceReceived { by, transfer: self.transfer, length: self.received }, complete))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_and_repeated_pieces_produce_the_snapshot_once() {
        let bytes: Vec<u8> = (0..PIECE_BYTES * 3 + 7).map(|n| n as u8).collect();
        let mut outgoing = Outgoing::new(5, 1, 2, 3, bytes.clone());
        let mut incoming = Incoming::default();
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
            if outgoing.receipt(&receipt) == Some(Progress::Complete) {
                break;
            }
        }
        assert_eq!(messages, [bytes]);
    }

    #[test]
    fn a_transfer_without_receipts_ends_and_a_large_snapshot_is_refused() {
        let mut outgoing = Outgoing::new(5, 1, 2, 3, vec![1]);
        let mut sent = 1;
        while let Ok(piece) = outgoing.tick() {
            sent += u32::from(piece.is_some());
        }
        assert_eq!(sent, ATTEMPTS);
        let total = SNAPSHOT_BYTES_MAX + 1;
        let huge = Piece { group: 1, from: 2, to: 3, transfer: 1, offset: 0, total, bytes: vec![0] };
        assert!(Incoming::default().take(huge).is_none());
    }
}
