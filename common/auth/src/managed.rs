//! The identity of a daemon in a *managed* cluster, which `mesos init` creates.

use crate::directory::SharedDirectory;
use crate::token::Key;

/// What a master or agent of a managed cluster knows about itself.
#[derive(Clone, Debug)]
pub struct Managed {
    /// The common name of the daemon's certificate: `master:ID` or `agent:ID`.
    pub name: String,
    /// On a master, the cluster key, from which all other symmetric keys are derived. On an agent, its own
    /// [`agent_key`](Self::agent_key).
    pub key: Key,
    /// The cluster's directory. Always empty on an agent.
    pub directory: SharedDirectory,
}

impl Managed {
    /// On a master, derives the key that it shares with the agent whose common name is `name`.
    pub fn agent_key(&self, name: &str) -> Key {
        self.key.for_purpose(&format!("node {name}"))
    }
}
