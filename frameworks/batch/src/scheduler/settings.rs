//! What the daemon that hosts the scheduler decides.

use libprocess::Pid;
use mesos_auth::Permissions;
use mesos_auth::keyring::Keyring;
use mesos_batch_shipping::store::ShipmentStore;

/// Which APIs the scheduler serves.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Whether it runs scheduled jobs, with the APIs of Metronome and Chronos.
    pub has_definitions: bool,
    /// Set in a master, which serves the queue's API.
    pub queue: Option<QueueSettings>,
    /// The store of shipped files on this master. Without it, `mesos submit` does not work.
    pub shipments: Option<Pid<ShipmentStore>>,
}

/// What the queue needs to know about its master.
#[derive(Clone, Debug, Default)]
pub struct QueueSettings {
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
    /// Where the queue reports its size.
    pub metrics: Option<super::QueueMetrics>,
}

impl Settings {
    /// For a daemon other than a master.
    pub const DEFINITIONS_ONLY: Settings = Settings { has_definitions: true, queue: None, shipments: None };
}
