//! The messages between masters and detectors.

use libprocess::{Address, Message, Upid};
use serde::{Deserialize, Serialize};

use crate::Lineage;

/// Subscribes to leader changes at a master's contender. The contender replies with [`LeaderIs`] immediately
/// and after every change, until its link to the sender breaks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Message)]
#[message(name = "mesos.WatchLeader", codec = libprocess::codec::bincode)]
pub struct WatchLeader {}

/// The reply to [`WatchLeader`]: the current leader, as known to the sender.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Message)]
#[message(name = "mesos.LeaderIs", codec = libprocess::codec::bincode)]
pub struct LeaderIs {
    /// The sender, at its advertised address. Its node may have other addresses too.
    pub contender: Upid,
    /// The election term. A reply with a higher term is newer, and each term has at most one leader.
    pub term: u64,
    /// `None` while no leader is known.
    pub leader: Option<Leader>,
    /// All current masters, as `host:port`. May differ from the list that the receiver was configured with.
    pub masters: Vec<String>,
    /// The window, in milliseconds, over which agents and drivers should spread their registrations.
    pub spread_ms: u64,
    /// The lineage of `term`. `None` from a master that has no group yet.
    pub lineage: Option<Lineage>,
}

/// A detector's reply to a [`LeaderIs`] of a superseded lineage. Anyone may watch a master, so the master only
/// reports this to its operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Message)]
#[message(name = "mesos.LineageRefused", codec = libprocess::codec::bincode)]
pub struct LineageRefused {
    /// The lineage that the detector follows.
    pub newer: Lineage,
}

/// A leading master.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    /// The master's PID.
    pub pid: Upid,
    /// The master ID, which changes each time a master is elected. Empty if no master reported it.
    pub id: String,
    /// The hostname for display and for the `Location` header of redirects.
    pub hostname: String,
}

impl Leader {
    /// Creates a leader that no contender reported, because it was appointed or is the only master.
    pub(crate) fn unannounced(id: &str, address: Address) -> Leader {
        Leader { pid: Upid::new(id, address), id: String::new(), hostname: address.ip().to_string() }
    }

    /// Returns whether `other` may be the same leader in the same term: the PIDs are equal, and the IDs are
    /// equal or one is unknown.
    pub fn may_be(&self, other: &Leader) -> bool {
        self.pid == other.pid && (self.id == other.id || self.id.is_empty() || other.id.is_empty())
    }
}

/// Backpressure from a busy master: asks the sender of a request, such as a registration, to retry later.
///
/// The receiver waits for this delay plus jitter instead of its usual retry interval.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Message)]
#[message(name = "mesos.ComeBack", codec = libprocess::codec::bincode)]
pub struct RetryAfter {
    /// The retry delay in milliseconds.
    pub after_ms: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These messages must stay compatible in both directions between this version and later ones.
    #[test]
    fn the_first_version_of_each_message_is_read_and_written() {
        let master = |id| Upid::new(id, ([10, 0, 0, 1], 5050).into());
        let leader = Leader { pid: master("master"), id: "m".into(), hostname: "h".into() };
        let leader_is = LeaderIs {
            contender: master("contender"),
            term: 300,
            leader: Some(leader),
            masters: vec!["h:5050".into()],
            spread_ms: 25,
            lineage: None,
        };
        let written = "17636f6e74656e6465724031302e302e302e313a35303530fb2c0101146d61737465724031302e302e302e313a35303530016d0168\
                       0106683a3530353019";
        check(&leader_is, &format!("{written}00"));
        let lineage = Some(Lineage { cluster: 9, generation: 2 });
        check(&LeaderIs { lineage, ..leader_is }, &format!("{written}010902"));
        check(&WatchLeader {}, "");
        check(&RetryAfter { after_ms: 300 }, "fb2c01");
    }

    fn check<M: Message + PartialEq + std::fmt::Debug>(message: &M, written: &str) {
        let mut out = Vec::new();
        message.encode(&mut out).unwrap();
        let hex: String = out.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, written, "{}", M::name());
        assert_eq!(M::decode(&out).unwrap(), *message);
    }
}
