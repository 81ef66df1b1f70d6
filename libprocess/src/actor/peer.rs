//! Which peers may send a process which messages.

use super::context::Context;
use super::handlers::Registration;
use super::process::Process;

/// How far a node trusts another node. Its `PeerPolicy` decides that from the certificate. Without a policy, all peers are trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peer {
    /// May send any message. In a Mesos cluster, a master.
    Trusted,
    /// Has a valid certificate, whose name is in [`Upid::certificate`](crate::Upid::certificate). In a Mesos cluster, an agent.
    Member,
    /// Anyone who can reach the port. In a Mesos cluster, schedulers and executors are among them.
    Anonymous,
}

impl<P: Process> Context<P> {
    /// Lets `peers` send the messages whose handlers `install` installs. All other messages to this process are accepted only from
    /// its own node and from [trusted](Peer::Trusted) peers. The reply to an [`ask`](Self::ask) needs no permission.
    pub fn open_to(&mut self, peers: &'static [Peer], install: impl FnOnce(&mut Self)) {
        let n_before = self.any.installed.len();
        install(self);
        let names: Vec<String> =
            self.any.installed[n_before..].iter().filter_map(Registration::name).collect();
        self.any.installed.extend(names.into_iter().map(|name| Registration::Open { name, peers }));
    }
}
