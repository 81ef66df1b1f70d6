//! The identity of a daemon in a *managed* cluster, which `mesos init` creates.

use crate::directory::SharedDirectory;
#[cfg(feature = "server")]
use crate::keyring::{AgentKeys, DaemonKeys, Keyring};

/// What a master or agent of a managed cluster knows about itself.
#[derive(Clone, Debug)]
pub struct Managed {
    /// The common name of the daemon's certificate: `master:ID` or `agent:ID`.
    pub name: String,
    /// The daemon's keys.
    #[cfg(feature = "server")]
    pub keys: DaemonKeys,
    /// The cluster's directory. Always empty on an agent.
    pub directory: SharedDirectory,
}

#[cfg(feature = "server")]
impl Managed {
    /// The keys of a master.
    pub fn keyring(&self) -> Option<&Keyring> {
        if let DaemonKeys::Master(keyring) = &self.keys { Some(keyring) } else { None }
    }

    /// The keys of an agent.
    pub fn agent_keys(&self) -> Option<&AgentKeys> {
        if let DaemonKeys::Agent(keys) = &self.keys { Some(keys) } else { None }
    }
}
