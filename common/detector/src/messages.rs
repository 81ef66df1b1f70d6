//! The messages between masters and detectors.

use libprocess::{Address, Message, Upid};
use serde::{Deserialize, Serialize};

/// Asks the contender of any master who leads. It answers with [`LeaderIs`] at once, and again after each change, until
/// the link to the sender breaks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Message)]
#[message(name = "mesos.WatchLeader")]
pub struct WatchLeader {}

/// The answer to [`WatchLeader`]: who leads, as far as the sender knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Message)]
#[message(name = "mesos.LeaderIs")]
pub struct LeaderIs {
    /// The sender, by the address that it gives itself. Its node may have other addresses too.
    pub contender: Upid,
    /// The term of the election. Of two answers, the one with the higher term is newer. A term has only one leader.
    pub term: u64,
    /// `None` while no leader is known.
    pub leader: Option<Leader>,
    /// All current masters, `host:port` each. They may differ from those that the receiver was started with.
    pub masters: Vec<String>,
    /// Over how many milliseconds agents and drivers should spread their registrations with the leader.
    pub spread_ms: u64,
}

/// A master that leads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    /// The process of the master.
    pub pid: Upid,
    /// New each time that a master becomes leader. Empty if no master said it.
    pub id: String,
    /// Shown to people, and used in the `Location` of a redirect.
    pub hostname: String,
}

impl Leader {
    /// A leader that no contender announced: it was given by its process, or there is no other master.
    pub(crate) fn unannounced(id: &str, address: Address) -> Leader {
        Leader { pid: Upid::new(id, address), id: String::new(), hostname: address.ip().to_string() }
    }

    /// Whether `other` may be the same leader, in the same term: the process is equal, and the ids do not contradict.
    pub fn may_be(&self, other: &Leader) -> bool {
        self.pid == other.pid && (self.id == other.id || self.id.is_empty() || other.id.is_empty())
    }
}

/// From a busy master, in answer to a request such as a registration: ask again later.
///
/// The receiver waits this long, and a random time more, instead of its usual interval.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Message)]
#[message(name = "mesos.ComeBack")]
pub struct ComeBack {
    /// Milliseconds from now.
    pub after_ms: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Agents and drivers of this version have to understand masters of a later one, and the other way round.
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
        };
        let written = "17636f6e74656e6465724031302e302e302e313a35303530fb2c0101146d61737465724031302e302e302e313a35303530016d0168\
                       0106683a3530353019";
        check(&leader_is, written);
        check(&WatchLeader {}, "");
        check(&ComeBack { after_ms: 300 }, "fb2c01");
    }

    fn check<M: Message + PartialEq + std::fmt::Debug>(message: &M, written: &str) {
        let mut out = Vec::new();
        message.encode(&mut out);
        let hex: String = out.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, written, "{}", M::name());
        assert_eq!(M::decode(&out).unwrap(), *message);
    }
}
