//! A daemon's [`NodeKeys`], and how it gets and renews them.
//!
//! # Invariants
//!
//! - A node's private key never leaves its machine, and its name is a hash of its public key.
//! - A master renews its certificate without a quorum, and an agent without a valid certificate, so a cluster
//!   starts however long it was off.

pub(crate) mod enroll;
mod node;
pub(crate) mod renewal;
mod sharing;
pub(crate) mod token;

use libprocess::Tls;
pub(crate) use mesos_cli::trust::{fetch_authority, install_credentials};
pub(crate) use node::NodeKeys;

/// Allows plaintext within the machine and from its built-in container network, because executors have no certificates.
pub(crate) fn admit_executors(tls: Tls) -> Tls {
    Tls { allow_local_plaintext: true, is_local_container: Some(mesos_agent::is_on_bridge), ..tls }
}
