//! Authorizes peers by the names in their TLS certificates.

use crate::peer::Peer;
use crate::upid::Upid;

/// Decides which peers may send and receive which messages. Set it as
/// [`AccessPolicy::peers`](super::AccessPolicy::peers), on a node that verifies certificates.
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
