//! Raft: each master has one [`Member`]. A member only decides; the registrar writes and sends what it asks for.
//!
//! | file | contents |
//! | --- | --- |
//! | `member` | the protocol: what to write, what to send, who leads, how the group changes |
//! | `founding` | the first write of a new group |
//! | `heartbeats` | how long the lease of a leader lasts |
//! | `lease` | the lease, readable from every thread |
//! | `validate` | refuses messages that no correct member sends |
//! | `decode` | decodes what raft-rs encodes |
//! | `log_cache` | the log in memory, where raft-rs reads it |
//! | `stored` | what a member writes to its disk |
//! | `state_machine` | the replicated state: the registry and the members |
//! | `snapshot_pieces` | transfers snapshots in pieces |

pub(super) mod decode;
mod founding;
mod heartbeats;
mod lease;
mod log_cache;
mod member;
mod snapshot_pieces;
mod state_machine;
mod stored;
mod validate;

use std::time::Duration;

pub(crate) use lease::Lease;
pub(super) use lease::LeaseWriter;
pub(super) use member::{Applied, GroupChange, Member, Output, Role, SnapshotJob};
pub(super) use snapshot_pieces::{Incoming, Outgoing, Piece, PieceReceived, Progress};
pub(super) use state_machine::Members;
#[cfg(test)]
pub(super) use state_machine::{Image, Outcomes, StateMachine};
pub(super) use stored::{Stored, StoredSnapshot, Write};

/// A member's time advances in ticks of this length.
pub(super) const TICK: Duration = Duration::from_millis(50);

/// The number of ticks between two heartbeats of a leader.
pub(super) const HEARTBEAT_TICKS: usize = 2;

/// The shortest election timeout. For this time after a message of its leader, a member neither starts an election nor
/// gives a vote. Each member draws its own timeout between this and twice as much.
pub(super) const ELECTION_TICKS: usize = 16;

/// How long a leader may act after it sent a heartbeat that a majority answered.
///
/// A member that answers gives no vote for `ELECTION_TICKS` of its own ticks. The first tick may follow at once, so at
/// least `ELECTION_TICKS - 1` whole ticks pass. The lease is a tenth shorter, because clocks run at different speeds.
pub(super) const LEASE: Duration = Duration::from_millis((ELECTION_TICKS as u64 - 1) * 50 * 9 / 10);
