//! The access policy that a node holds. [`access`](crate::access) applies it.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::peer::Peer;
use super::upid::Upid;
use crate::net::network::Network;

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
}

/// Decides which peers may send and receive which messages. Set it as
/// [`AccessPolicy::peers`], on a node that verifies certificates.
///
/// `peer` is the name in the peer's certificate. It is `None` without a certificate, and in Apache's wire protocol.
/// `message` is a [wire name](crate::Message::name). Messages within a node are not checked. The methods run for
/// every message, possibly under a lock of the transport, so they must not block or send messages.
pub trait PeerPolicy: std::fmt::Debug + Send + Sync {
    /// Returns whether this node refuses new links from `peer`.
    fn is_revoked(&self, peer: &str) -> bool;

    /// Returns how far this node trusts `peer`, or `None` to drop all of its messages. Each process declares with
    /// [`open_to`](crate::Context::open_to) what it accepts from peers that are not trusted.
    fn classify(&self, peer: Option<&str>) -> Option<Peer>;

    /// Returns whether `peer` may receive a `message` that is addressed to `to`. If not, the connection leads to
    /// the wrong node, and is closed.
    fn may_receive(&self, peer: Option<&str>, to: &Upid, message: &str) -> bool;

    /// Returns whether `peer` may receive a [forwarded](crate::daemon::DaemonContext::forward) request that names no
    /// [`server`](crate::http::Outgoing::server).
    fn may_serve(&self, peer: Option<&str>) -> bool;
}
