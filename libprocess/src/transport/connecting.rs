//! Connects to a peer: with a link if the peer makes links, otherwise with Apache's wire protocol.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::TcpTransport;
use super::connection::{Connection, Ended};
use super::dial::dial;
use super::handshake::{self, ConnectError, Refusal};
use super::peer::Peer;
use crate::links::Loss;
use crate::quoted::quoted;
use crate::socket::Socket;
use crate::socket::client_ip;
use crate::upid::Address;

/// How long a peer that answered in HTTP is treated as one of Apache's.
pub(super) const APACHE_FOR: Duration = Duration::from_secs(600);
/// The same for a peer that did not answer or closed the connection.
const FOREIGN_FOR: Duration = Duration::from_secs(10);

impl TcpTransport {
    /// Checks whether a message over Apache's wire protocol may claim a sender at `address`. It may not if that node
    /// makes links. Such a node sends its messages over links, so no other program can send in its name or receive
    /// its answers. An address that answers but makes no links is remembered as one of Apache's.
    pub(super) async fn admit_claim(&self, address: Address, client_ip: IpAddr) -> Result<(), Refusal> {
        let is_linked = || self.peers.read().known.get(&address).is_some_and(|peer| peer.is_linked());
        if address == self.own || is_linked() {
            return Err(Refusal::makes_links(address));
        }
        if self.apache.contains(address) {
            return Ok(());
        }
        let _question = self.proofs.question(client_ip)?;
        let makes_links = handshake::makes_links(address, self.secure.as_deref()).await;
        if matches!(makes_links, Ok(true)) || is_linked() {
            return Err(Refusal::makes_links(address));
        }
        // Not remembered if it does not answer, because a node may be about to start there.
        if makes_links.is_ok() {
            self.apache.add(address, APACHE_FOR);
        }
        Ok(())
    }

    /// Starts an attempt to connect, after `delay`.
    pub(super) fn start_connecting(&self, peer: &Arc<Peer>, attempt: u64, delay: Duration) {
        let Some(me) = self.me.upgrade() else { return };
        let peer = peer.clone();
        let next = self.next_arbiter.fetch_add(1, Ordering::Relaxed);
        self.runtime.arbiter(next).spawn(async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            me.connect(&peer, attempt).await;
        });
    }

    async fn connect(self: Arc<Self>, peer: &Arc<Peer>, attempt: u64) {
        let address = peer.address;
        // Always succeeds, because the semaphore is never closed.
        let permit = self.attempts.acquire().await;
        let error = if self.apache.contains(address) && !peer.is_native() {
            None
        } else {
            match handshake::connect(address, &self).await {
                Ok((stream, opened)) => {
                    drop(permit);
                    let connection = Connection::new(address, &opened, false);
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
                self.apache.add(address, APACHE_FOR);
            }
            Some(ConnectError::Foreign(_)) if peer.is_native() => {}
            Some(ConnectError::Foreign(_)) => self.apache.add(address, FOREIGN_FOR),
            Some(ConnectError::Refused(why)) => {
                tracing::error!(peer = %address, own = %self.own, why = %quoted(why), "the peer refuses the link");
            }
            Some(ConnectError::Insecure(why)) => {
                tracing::warn!(peer = %address, why, "no secure connection");
            }
            Some(ConnectError::Greeting(error)) => {
                peer.set_not_native();
                tracing::warn!(peer = %address, %error, "no link; using Apache's wire protocol");
                self.apache.add(address, APACHE_FOR);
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
            let is_refused = matches!(&error, ConnectError::Unreachable(why) if why.kind() == ErrorKind::ConnectionRefused);
            self.lost(address, if is_refused { Loss::Node } else { Loss::Connection });
        }
    }

    async fn serve_apache(&self, peer: &Arc<Peer>, attempt: u64, stream: Socket) {
        let ip = client_ip(stream.tcp()).unwrap_or(peer.address.ip());
        let Some(connection) = peer.connected_apache(attempt, ip) else { return };
        tracing::debug!(peer = %peer.address, "connected with Apache's wire protocol");
        let why = connection.run(stream).await;
        tracing::debug!(peer = %peer.address, %why, "the connection has ended");
        if matches!(why, Ended::MakesLinks) {
            self.apache.remove(peer.address);
        }
        if peer.lost_apache(&connection) {
            self.lost(peer.address, Loss::Connection);
        }
    }
}
