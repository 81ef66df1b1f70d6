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
pub(crate) mod peer_uid;

use std::net::SocketAddr;

pub use peer_uid::peer_inode;

pub use crate::actor::policy::{AccessPolicy, Denied, PeerIdentity, PeerPolicy, Senders};
use crate::http::{Response, StatusCode};
pub use crate::net::network::{InvalidNetwork, Network};

impl AccessPolicy {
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
