//! What the master that hosts the queue decides.

use libprocess::Pid;
use mesos_auth::Permissions;
use mesos_auth::keyring::Keyring;
use mesos_batch_shipping::store::ShipmentStore;

/// What the queue needs to know about its master.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Whether a token and `ca` are enough to connect to the masters.
    pub issues_tokens: bool,
    /// The CA's certificate in PEM, if the masters use TLS.
    pub ca: Option<String>,
    /// The master's `--roles`. Empty allows all roles.
    pub roles: Vec<String>,
    /// The keys of a managed cluster. Their current CA replaces `ca`.
    pub keyring: Option<Keyring>,
    /// The permissions of an anonymous client, from which those of each job's owner follow.
    pub permissions: Permissions,
    /// The store of shipped files on this master. Without it, `mesos submit` does not work.
    pub shipments: Option<Pid<ShipmentStore>>,
    /// Where the queue reports its size.
    pub metrics: Option<super::QueueMetrics>,
}
