//! Finds the leading master. Agents, drivers and commands know some of the masters. Each master says who leads, and
//! says it again after each change. Masters can also be found in ZooKeeper.
//!
//! This crate knows nothing of Mesos's messages: a leader is an address and a name.

mod contact;
mod detector;
mod follower;
mod host_port;
mod masters;
mod messages;
mod search;
pub mod zookeeper;

pub use detector::Detector;
pub use follower::Follower;
pub use host_port::{HostPort, InvalidHostPort};
pub use masters::{FileError, InvalidMasters, MAX_MASTERS, Masters, UnresolvedMasters};
pub use messages::{ComeBack, Leader, LeaderIs, WatchLeader};

/// The id of the process that answers [`WatchLeader`] on the node of each master.
pub const CONTENDER: &str = "contender";

/// The default port of a master.
pub const DEFAULT_PORT: u16 = 5050;
