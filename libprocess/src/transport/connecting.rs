//! Connects to a peer, over a link if it supports links and otherwise with Apache's wire protocol.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::TcpTransport;
use super::connection::{CloseReason, Connection};
use super::dial::dial;
use super::handshake::{self, ConnectError, Refusal};
use super::peer::Peer;
use crate::actor::links::Loss;
use crate::base::quoted::quoted;
use crate::net::{Address, client_ip, is_alias};
use crate::tls::Socket;

/// How long a peer that responded in plain HTTP is treated as an Apache libprocess node.
pub(super) const APACHE_TTL: Duration = Duration::from_secs(600);
/// Like `APACHE_TTL`, for a peer that did not respond or closed the connection.
const FOREIGN_TTL: Duration = Duration::from_secs(10);

impl TcpTransport {
    /// Checks whether a message in Apache's wire protocol may claim a sender at `address`. The claim is
    /// rejected if that node supports links: such a node always uses them, so no other program can spoof it
    /// or receive its replies. An address that responds but does not support links is cached as an Apache
    /// node.
    pub(super) async fn admit_claim(&self, address: Address, client_ip: IpAddr) -> Result<(), Refusal> {
        let is_linked = || self.peers.read().known.get(&address).is_some_and(|peer| peer.is_linked());
        if address == self.own || is_alias(address) || is_linked() {
            return Err(Refusal::makes_links(address));
        }
        if self.apache.contains(address) {
            return Ok(());
        }
        let _permit = self.proofs.acquire_challenge_permit(client_ip)?;
        let makes_links = handshake::makes_links(address, self.secure.as_deref()).await;
        if matches!(makes_links, Ok(true)) || is_linked() {
            return Err(Refusal::makes_links(address));
        }
        // Do not cache an unresponsive address, because a node may be about to start there.
        if makes_links.is_ok() {
            self.apache.add(address, APACHE_TTL);
        }
        Ok(())
    }

    /// Starts a connection attempt after `delay`.
    pub(super) fn start_connecting(&self, peer: &Arc<Peer>, attempt: u64, delay: Duration) {
        let Some(me) = self.me.upgrade() else { return };
        let peer = peer.clone();
        let next = self.next_arbiter.fetch_add(1, Ordering::Relaxed);
        self.runtime.arbiter(self.runtime.responsive_worker(next)).spawn(async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            me.connect(&peer, attempt).await;
        });
    }

    fn record_refusal(&self, address: Address, error: Option<&ConnectError>) {
        const REFUSALS_MAX: usize = 16;
        let mut refusals = self.refusals.lock();
        refusals.retain(|(other, _)| *other != address);
        let why = match error {
            Some(ConnectError::Refused(why)) => quoted(why).to_string(),
            Some(error @ ConnectError::Insecure(_)) => error.to_string(),
            _ => return,
        };
        if refusals.len() == REFUSALS_MAX {
            refusals.pop_front();
        }
        refusals.push_back((address, why));
    }

    async fn connect(self: Arc<Self>, peer: &Arc<Peer>, attempt: u64) {
        let address = peer.address;
        // Always succeeds, because the semaphore is never closed.
        let permit = self.attempts.acquire().await;
        let error = if self.apache.contains(address) && !peer.is_native() {
            None
        } else {
            let connected = handshake::connect(address, &self).await;
            self.record_refusal(address, connected.as_ref().err());
            match connected {
                Ok((stream, opened)) => {
                    drop(permit);
                    let connection = Connection::new(address, &opened, false, self.peer_policy());
                    if self.register(&connection) && peer.connected(attempt, &connection, self.own) {
                        tracing::debug!(peer = %address, "linked");
                        self.serve(peer, &connection, stream, opened.arrived).await;
                    } else {
                        self.unregister(&connection);
                    }
                    return;
                }
                Err(error) => Some(error),
            }
        };
        match &error {
            Some(ConnectError::Unreachable(_)) => {}
            Some(ConnectError::Http(_)) => {
                peer.set_not_native();
                self.apache.add(address, APACHE_TTL);
            }
            Some(ConnectError::Foreign(_)) if peer.is_native() => {}
            Some(ConnectError::Foreign(_)) => self.apache.add(address, FOREIGN_TTL),
            Some(ConnectError::Refused(why)) => {
                tracing::error!(peer = %address, own = %self.own, why = %quoted(why), "the peer refused the link");
            }
            Some(ConnectError::Insecure(why)) => {
                tracing::warn!(peer = %address, why, "TLS handshake failed");
            }
            Some(ConnectError::Greeting(error)) => {
                peer.set_not_native();
                tracing::warn!(peer = %address, %error, "no link; using Apache's wire protocol");
                self.apache.add(address, APACHE_TTL);
            }
            None => {}
        }
        let error = match error {
            Some(
                error @ (ConnectError::Unreachable(_) | ConnectError::Refused(_) | ConnectError::Insecure(_)),
            ) => error,
            Some(error @ ConnectError::Foreign(_)) if peer.is_native() => error,
            _ => match dial(address, self.secure.as_deref()).await {
                Ok(stream) => {
                    drop(permit);
                    return self.serve_apache(peer, attempt, stream).await;
                }
                Err(error) => error,
            },
        };
        if let Some(n_dropped) = peer.failed(attempt, self.own) {
            tracing::debug!(peer = %address, %error, n_dropped, "could not connect; queued messages dropped");
            self.node().inspect(|node| node.undeliverable_to_node(address, n_dropped, &error));
            let is_refused = matches!(&error, ConnectError::Unreachable(why) if why.kind() == ErrorKind::ConnectionRefused);
            self.lost(address, if is_refused { Loss::Node } else { Loss::Connection });
        }
    }

    async fn serve_apache(&self, peer: &Arc<Peer>, attempt: u64, stream: Socket) {
        let ip = client_ip(stream.tcp()).unwrap_or(peer.address.ip());
        let origin = crate::Origin::of(stream.tcp());
        let Some(connection) = peer.connected_apache(attempt, ip, origin, self.peer_policy()) else { return };
        tracing::debug!(peer = %peer.address, "connected with Apache's wire protocol");
        let why = connection.run(stream).await;
        tracing::debug!(peer = %peer.address, %why, "the connection closed");
        if matches!(why, CloseReason::MakesLinks) {
            self.apache.remove(peer.address);
        }
        if peer.lost_apache(&connection) {
            self.lost(peer.address, Loss::Connection);
        }
    }
}
