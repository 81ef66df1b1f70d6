//! A daemon's [`NodeKeys`], and how it gets and renews them.

pub(crate) mod enroll;
mod node;
pub(crate) mod renewal;
mod sharing;

use libprocess::Tls;
pub(crate) use mesos_cli::trust::{fetch_authority, install_credentials};
pub(crate) use node::NodeKeys;

/// Allows plaintext within the machine and from its built-in container network, because executors have no certificates.
pub(crate) fn admit_executors(tls: Tls) -> Tls {
    Tls { allow_local_plaintext: true, is_local_container: Some(mesos_agent::is_on_bridge), ..tls }
}
