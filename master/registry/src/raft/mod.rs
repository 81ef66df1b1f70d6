//! Raft consensus (Ongaro and Ousterhout, 2014), built on raft-rs. Each master has one [`Member`], which only
//! makes decisions; the registrar performs the writes and sends that it asks for.
//!
//! | file | contents |
//! | --- | --- |
//! | `member` | the protocol: log replication, elections and membership changes |
//! | `bootstrap` | the first write of a new group |
//! | `ancestry` | the lineage, and the groups that this group was restored from |
//! | `heartbeats` | derives the leader lease from acknowledged heartbeats |
//! | `lease` | the lease, readable from any thread |
//! | `validate` | rejects messages that no correct member would send |
//! | `decode` | safe decoding of raft-rs messages |
//! | `log_cache` | the in-memory log that raft-rs reads |
//! | `stored` | a member's persistent state |
//! | `state_machine` | the replicated state: the registry and the membership |
//! | `snapshot_pieces` | chunked snapshot transfer |

mod ancestry;
mod bootstrap;
pub(super) mod decode;
mod heartbeats;
mod lease;
mod log_cache;
mod member;
mod snapshot_pieces;
mod state_machine;
mod stored;
mod validate;

use std::time::Duration;

pub(super) use ancestry::{Ancestry, FORMER_MAX};
pub(super) use bootstrap::first_write;
pub use lease::Lease;
pub(super) use lease::LeaseWriter;
pub(super) use member::{AppliedBatch, ConfigChange, Member, Output, Role, SnapshotJob};
pub(super) use snapshot_pieces::{
    IncomingSnapshot, OutgoingSnapshot, PIECE_BYTES, SnapshotPiece, SnapshotPieceReceived, TransferProgress,
};
#[cfg(test)]
pub(super) use state_machine::Outcomes;
pub(super) use state_machine::{Image, Members, StateMachine};
pub(super) use stored::{Stored, StoredSnapshot, Write};

/// The length of one Raft tick.
pub(super) const TICK: Duration = Duration::from_millis(50);

/// The heartbeat interval, in ticks.
pub(super) const HEARTBEAT_TICKS: usize = 2;

/// The minimum election timeout, in ticks. For this long after a message from its leader, a connected member neither
/// campaigns nor votes. Each member picks a random timeout between this value and twice this value.
pub(super) const ELECTION_TICKS: usize = 16;

/// For how many ticks a member does not vote after a heartbeat with a short lease, even if its connection to the leader
/// closes. While the connection is open, or after a heartbeat with a long lease, it waits for `ELECTION_TICKS`.
pub(super) const SHORT_PROMISE_TICKS: usize = 7;

/// The duration of a long lease, measured from sending a heartbeat that a quorum then acknowledges.
pub(super) const LEASE: Duration = lease_for(ELECTION_TICKS);

/// The duration of a short lease.
pub(super) const SHORT_LEASE: Duration = lease_for(SHORT_PROMISE_TICKS);

/// Returns the lease that a promise not to vote for `n_ticks` supports. The first tick may follow immediately, so at least
/// `n_ticks - 1` full ticks pass. The lease is 10% shorter than that, to allow for clock drift.
const fn lease_for(n_ticks: usize) -> Duration {
    Duration::from_millis((n_ticks as u64 - 1) * TICK.as_millis() as u64 * 9 / 10)
}
