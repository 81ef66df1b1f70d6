//! Leader detection for agents, drivers and the CLI.
//!
//! A client is configured with some of the masters. Each master reports the current leader, and reports again
//! after every change. Masters can also be discovered through ZooKeeper.
//!
//! This crate does not depend on the Mesos message types: a leader is only an address and a name.

mod contact;
mod detector;
mod follower;
mod host_port;
mod lineage;
mod masters;
mod messages;
mod search;
pub mod zookeeper;

pub use detector::Detector;
pub use follower::Follower;
pub use host_port::{HostPort, InvalidHostPort};
pub use lineage::Lineage;
pub use masters::{FileError, InvalidMasters, MAX_MASTERS, Masters, UnresolvedMasters};
pub use messages::{Leader, LeaderIs, LineageRefused, RetryAfter, WatchLeader};

/// The ID of the process that responds to [`WatchLeader`] on each master's node.
pub const CONTENDER: &str = "contender";

/// The default port of a master.
pub const DEFAULT_PORT: u16 = 5050;
