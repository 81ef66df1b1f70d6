//! What a node's certificate allows on the links of a managed cluster.
//!
//! Masters may send any message. Everyone else may send only what the receiver has
//! [opened](libprocess::Context::open_to) to them. Handlers still check which agent, framework or executor has sent it.

use libprocess::access::PeerPolicy;
use libprocess::{Peer, Upid};

use crate::Managed;
use crate::directory::nodes::NodeRole;
pub use crate::directory::nodes::{agent_id_prefix, owns_agent_id};

/// The start of an agent certificate's name. Clients reject such servers, so that no agent sees their credentials.
pub const AGENT_PREFIX: &str = "agent:";

/// A revoked agent is still told to shut down. Refusing one of the periodic messages would close its link first.
const TO_REVOKED: &[&str] = &[
    "mesos.internal.ShutdownMessage",
    "mesos.internal.PingSlaveMessage",
    "mesos.internal.LeaseRenewedMessage",
    "mesos.internal.ReadClockMessage",
    "mesos.LeaderIs",
];

/// The processes that only masters run.
const MASTER_PROCESSES: &[&str] =
    &["master", "contender", "registrar(1)", "shipping", "service-table", "program-relay"];

/// Returns whether a certificate's name is the name of a master.
pub fn is_master(name: Option<&str>) -> bool {
    name.and_then(NodeRole::of) == Some(NodeRole::Master)
}

impl PeerPolicy for Managed {
    fn is_revoked(&self, peer: &str) -> bool {
        self.directory.get().is_node_revoked(peer)
    }

    fn classify(&self, peer: Option<&str>) -> Option<Peer> {
        if peer.is_some_and(|peer| self.is_revoked(peer)) {
            return None;
        }
        Some(match peer.and_then(NodeRole::of) {
            Some(NodeRole::Master) => Peer::Trusted,
            Some(NodeRole::Agent) => Peer::Member,
            None => Peer::Anonymous,
        })
    }

    fn may_receive(&self, peer: Option<&str>, to: &Upid, message: &str) -> bool {
        if peer.is_some_and(|peer| self.is_revoked(peer)) && !TO_REVOKED.contains(&message) {
            return false;
        }
        if is_master(to.certificate()) || MASTER_PROCESSES.contains(&to.id()) {
            return is_master(peer);
        }
        // A process that takes over an agent's address must not get that agent's tasks and secrets.
        to.certificate().is_none_or(|expected| peer == Some(expected))
    }

    fn may_serve(&self, peer: Option<&str>) -> bool {
        is_master(peer) && peer.is_some_and(|peer| !self.is_revoked(peer))
    }
}

#[cfg(all(test, feature = "server"))]
pub(crate) mod tests {
    use super::*;
    use crate::directory::nodes::agent_id_prefix;
    use crate::directory::{Directory, SharedDirectory};
    use crate::keyring::{AgentKeys, DaemonKeys, Keyring};

    const PEERS: [Option<&str>; 6] = [
        Some("master:2"),
        Some("agent:1"),
        Some("agent:2"),
        Some("master:revoked"),
        Some("agent:revoked"),
        None,
    ];

    pub(crate) fn node(name: &str) -> Managed {
        let (mut records, directory) = (Directory::default(), SharedDirectory::default());
        for name in ["master:revoked", "agent:revoked"] {
            records.nodes.entry(name.to_owned()).or_default().revoked = true;
        }
        directory.set(records.into());
        static KEYRING: std::sync::LazyLock<Keyring> =
            std::sync::LazyLock::new(|| Keyring::new(crate::keyring::tests::keys(), |_: &_| Ok(())));
        let keys = if is_master(Some(name)) {
            DaemonKeys::Master(KEYRING.clone())
        } else {
            DaemonKeys::Agent(AgentKeys::new(name, KEYRING.get().authority.anchor().clone()))
        };
        Managed { name: name.to_owned(), keys, directory }
    }

    fn allowed(is_allowed: impl Fn(Option<&str>) -> bool) -> String {
        let peers = PEERS.into_iter().filter(|peer| is_allowed(*peer));
        peers.map(|peer| peer.unwrap_or("anonymous")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_certificate_decides_how_far_a_peer_is_trusted() {
        let (trusted, member) = (Some(Peer::Trusted), Some(Peer::Member));
        let classes = PEERS.map(|peer| node("master:1").classify(peer));
        assert_eq!(classes, [trusted, member, member, None, None, Some(Peer::Anonymous)]);
    }

    #[test]
    fn taking_over_an_address_does_not_redirect_messages() {
        let at = |id| Upid::new(id, ([10, 0, 0, 1], 5050).into());
        let agent = |name: &str| at("slave(1)").with_certificate(Some(name.into()));
        for (to, message, receivers) in [
            (at("registrar(1)"), "mesos.raft.Message", "master:2"),
            (agent("agent:1"), "mesos.internal.RunTaskMessage", "agent:1"),
            (agent("agent:revoked"), "mesos.internal.RunTaskMessage", ""),
            (agent("agent:revoked"), "mesos.internal.ShutdownMessage", "agent:revoked"),
        ] {
            assert_eq!(
                allowed(|peer| node("master:1").may_receive(peer, &to, message)),
                receivers,
                "{message}"
            );
        }
        assert_eq!(allowed(|peer| node("master:1").may_serve(peer)), "master:2");
    }

    /// Agents checkpoint their IDs.
    #[test]
    fn the_prefix_of_agent_ids_never_changes() {
        assert_eq!(agent_id_prefix("abc"), "ba7816bf-8f01-cfea-4141-");
    }
}
