//! The interface between an agent's router and its data plane.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::{Instance, ServiceTable};

/// Routes traffic on one agent.
pub trait Backend: Send {
    /// Makes the machine's routing match `table`, and returns what it could not apply. May block.
    ///
    /// It is idempotent, and is called again after a failure. When it returns, no new connection reaches an instance that is not
    /// published. A table without services removes everything. `agent_id` identifies the local instances.
    fn apply(&mut self, table: &ServiceTable, agent_id: &str) -> Vec<RouteFailure>;

    /// If traffic to `instance` takes a tunnel, returns a TCP address at its far end that refuses connections.
    fn tunnel_probe(&self, _instance: &Instance) -> Option<SocketAddr> {
        None
    }
}

/// Why an address of a service does not work on an agent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RouteFailure {
    /// The service's ID.
    pub service: String,
    /// The cause and the remedy, such as `port 80/tcp is in use; stop that program or publish another port`.
    pub reason: String,
}
