//! Access control: which peers a node serves without authentication, and which web origins may use it.
//!
//! The [`AccessPolicy`] is enforced once at each entry point of a node: HTTP requests, links, and messages in
//! Apache's wire protocol. Routes and handlers do not repeat these checks.
//!
//! ```
//! use libprocess::Node;
//! use libprocess::access::AccessPolicy;
//!
//! let policy = AccessPolicy { networks: vec!["10.1.0.0/16".parse()?], ..AccessPolicy::this_machine() };
//! let node = Node::builder().listen("127.0.0.1:0").access(policy).start()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod browser;
mod network;
pub(crate) mod peer_uid;
mod peers;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

pub use network::{InvalidNetwork, Network};
pub use peer_uid::peer_inode;
pub use peers::PeerPolicy;

use crate::http::{Response, StatusCode};

/// The peers and web origins that a node trusts. The default trusts every peer and every `Host`, but rejects
/// cross-origin requests.
///
/// An HTTP request from an untrusted peer gets a 403, unless the node has a [`Guard`](crate::http::Guard),
/// which then decides. See [`RequestInfo::untrusted`](crate::http::RequestInfo::untrusted).
#[derive(Clone, Debug)]
pub struct AccessPolicy {
    /// Trusted networks. The local machine is trusted implicitly.
    pub networks: Vec<Network>,
    /// If set, local peers are trusted only if they run as this UID or as root, or if their address is in
    /// `networks`.
    pub only_uid: Option<u32>,
    /// Which untrusted peers may still send messages.
    pub senders: Senders,
    /// How an admitted peer gets the address under which its messages arrive.
    pub peer_identity: PeerIdentity,
    /// Restricts the messages of admitted peers by their certificates, also in trusted networks.
    pub peers: Option<Arc<dyn PeerPolicy>>,
    /// DNS names allowed in the `Host` header, to prevent DNS rebinding. `None` allows every name. IP
    /// addresses and names that cannot exist in public DNS are always allowed.
    pub hosts: Option<Vec<String>>,
    /// Origins allowed to send cross-origin requests, as `host` or `host:port`. They are also allowed in
    /// `Host`.
    pub origins: Vec<String>,
    /// Like `origins`, for the other nodes of a group. See
    /// [`DaemonContext::set_group_origins`](crate::daemon::DaemonContext::set_group_origins).
    pub group_origins: Vec<String>,
    /// Enables `?jsonp=`. This lets any web page read whatever its visitor's machine is allowed to read.
    pub jsonp: bool,
    /// Returns a hint that is appended to a denial, telling the operator how to allow such requests.
    pub advice: fn(&Denied) -> String,
}

/// Which untrusted peers may send messages, and use [self-authenticating](crate::http::RouteOptions::self_authenticating) routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Senders {
    /// No untrusted peers.
    Trusted,
    /// Any local user, and any node that this node contacted first.
    Related,
    /// Any peer. The node's processes must authenticate senders themselves.
    Anyone,
}

/// How a node keeps the peer of an incoming link from using the address of another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerIdentity {
    /// The node connects to the announced address and asks for confirmation, so the peer must accept connections.
    Callback,
    /// Like `Callback`, but a [client](crate::NodeBuilder::client) gets an [alias](crate::Upid::is_alias), unless it is
    /// on this machine and as reachable as this node.
    AliasForClients,
    /// Like `Callback`, but a peer with a valid TLS certificate may announce any address. Use it only if all holders of
    /// certificates trust each other.
    Certificate,
}

/// The reason a request was denied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The peer is on another machine, outside the trusted networks.
    #[error("{server} does not serve {peer} without authentication.")]
    Address {
        /// The peer's address.
        peer: IpAddr,
        /// The address that the peer connected to.
        server: SocketAddr,
    },
    /// The peer is a different local user, or its UID is unknown.
    #[error("This server serves only root and the user who started it.")]
    User,
    /// The `Host` header has an unknown name.
    #[error(
        "'{0}' is not a known name of this server, so the request may come from a web page (DNS rebinding)."
    )]
    Host(String),
    /// The request is a cross-origin request from a browser.
    #[error("Requests from web pages of other sites are refused ({0}).")]
    Origin(String),
    /// The request asks for JSONP.
    #[error("JSONP is disabled, because it lets any web page read the response.")]
    Jsonp,
}

impl Default for AccessPolicy {
    fn default() -> Self {
        AccessPolicy { networks: Network::ALL.to_vec(), hosts: None, ..AccessPolicy::this_machine() }
    }
}

impl AccessPolicy {
    /// Returns a policy that trusts only the local machine.
    pub fn this_machine() -> AccessPolicy {
        AccessPolicy {
            networks: Vec::new(),
            only_uid: None,
            senders: Senders::Trusted,
            peer_identity: PeerIdentity::Callback,
            peers: None,
            hosts: Some(Vec::new()),
            origins: Vec::new(),
            group_origins: Vec::new(),
            jsonp: false,
            advice: |_| String::new(),
        }
    }

    /// Checks the peer of an accepted connection. `local` is the socket's local address.
    pub(crate) fn check_peer(&self, peer: SocketAddr, local: SocketAddr) -> Result<(), Denied> {
        let ip = peer.ip().to_canonical();
        if self.networks.iter().any(|network| network.contains(ip)) {
            return Ok(());
        }
        if !ip.is_loopback() && ip != local.ip().to_canonical() {
            return Err(Denied::Address { peer: ip, server: local });
        }
        match self.only_uid {
            Some(own) if !peer_uid::of(peer, local).is_some_and(|uid| uid == own || uid == 0) => {
                Err(Denied::User)
            }
            _ => Ok(()),
        }
    }

    /// Calls [`check_peer`](Self::check_peer) with a socket's addresses. Denies the peer if they are no
    /// longer available.
    pub(crate) fn check_socket(&self, socket: &tokio::net::TcpStream) -> Result<(), Denied> {
        match (socket.peer_addr(), socket.local_addr()) {
            (Ok(peer), Ok(local)) => self.check_peer(peer, local),
            _ => Err(Denied::User),
        }
    }

    /// Checks whether a peer may send messages. `peer` is the result of [`check_peer`](Self::check_peer), and
    /// `is_contacted` returns whether this node contacted the peer first.
    pub(crate) fn check_sender(
        &self,
        peer: &Result<(), Denied>,
        is_contacted: impl FnOnce() -> bool,
    ) -> Result<(), Denied> {
        match (self.senders, peer) {
            (Senders::Anyone, _) | (Senders::Related, Err(Denied::User)) => Ok(()),
            (Senders::Related, Err(_)) if is_contacted() => Ok(()),
            _ => peer.clone(),
        }
    }

    /// Formats the denial reason and the hint as one line.
    pub(crate) fn explain(&self, denied: &Denied) -> String {
        format!("{denied} {}", (self.advice)(denied)).trim_end().to_owned()
    }

    pub(crate) fn refuse(&self, denied: &Denied) -> Response {
        refusal(&self.explain(denied))
    }
}

/// Returns a 403 response with `text`. It closes the connection, so that untrusted clients cannot hold
/// connections open.
pub fn refusal(text: &str) -> Response {
    Response::text(StatusCode::FORBIDDEN, format!("{text}\n")).header("Connection", "close")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(policy: &AccessPolicy, peer: &str) -> Result<(), Denied> {
        policy.check_peer(SocketAddr::new(peer.parse().unwrap(), 40_000), "10.0.0.1:5050".parse().unwrap())
    }

    #[test]
    fn the_own_machine_and_the_listed_networks_are_trusted() {
        let policy =
            AccessPolicy { networks: vec!["10.1.0.0/16".parse().unwrap()], ..AccessPolicy::this_machine() };
        for peer in ["127.0.0.1", "127.9.9.9", "::1", "10.0.0.1", "::ffff:10.0.0.1", "10.1.2.3"] {
            assert_eq!(check(&policy, peer), Ok(()), "{peer}");
        }
        for peer in ["10.0.0.2", "2001:db8::1"] {
            assert_eq!(
                check(&policy, peer).unwrap_err().to_string(),
                format!("10.0.0.1:5050 does not serve {peer} without authentication.")
            );
            assert_eq!(check(&AccessPolicy::default(), peer), Ok(()));
        }
    }

    #[test]
    fn a_local_peer_of_unknown_uid_is_trusted_only_by_its_network() {
        let policy = AccessPolicy { only_uid: Some(1000), ..AccessPolicy::this_machine() };
        assert_eq!(check(&policy, "127.0.0.1"), Err(Denied::User));
        let policy = AccessPolicy { networks: vec!["127.0.0.0/8".parse().unwrap()], ..policy };
        assert_eq!(check(&policy, "127.0.0.1"), Ok(()));
    }

    #[test]
    fn untrusted_senders_are_admitted_as_the_policy_says() {
        let remote = check(&AccessPolicy::this_machine(), "10.0.0.2");
        for (senders, peer, is_contacted, admitted) in [
            (Senders::Trusted, &Ok(()), false, true),
            (Senders::Trusted, &remote, true, false),
            (Senders::Trusted, &Err(Denied::User), true, false),
            (Senders::Related, &remote, false, false),
            (Senders::Related, &remote, true, true),
            (Senders::Related, &Err(Denied::User), false, true),
            (Senders::Anyone, &remote, false, true),
        ] {
            let policy = AccessPolicy { senders, ..AccessPolicy::this_machine() };
            let checked = policy.check_sender(peer, || is_contacted);
            assert_eq!(checked.is_ok(), admitted, "{senders:?} {peer:?} {is_contacted}");
        }
    }
}
