//! The network of a container whose agent is not root.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The network that the launcher sets up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SlirpPlan {
    /// The directory for the API socket of slirp4netns.
    pub(crate) directory: PathBuf,
    /// The published ports, as `(host port, container port)`.
    pub(crate) tcp: Vec<(u16, u16)>,
    pub(crate) udp: Vec<(u16, u16)>,
    /// The agent's address, if the container has an executor.
    pub(crate) agent: Option<SocketAddr>,
    pub(crate) stack: Option<StackPlan>,
}

/// A container's place in its stack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StackPlan {
    pub(crate) ip: Ipv4Addr,
    pub(crate) prefix_len: u8,
    /// The common prefix of the stack's socket paths. It keeps stacks apart.
    pub(crate) sockets: String,
    pub(crate) routes: PathBuf,
}
