//! Outgoing messages in Apache's wire protocol: each one is an HTTP request.

use std::io::Write;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{MissedTickBehavior, interval};

use super::connection::CloseReason;
use super::outbox::Outbox;
use super::write_all;
use crate::access::PeerPolicy;
use crate::actor::undeliverable::Header;
use crate::actor::upid::Upid;
use crate::base::reason::Undeliverable;
use crate::net::tcp_options::tolerate_outages;
use crate::net::unhandled::Origin;
use crate::tls::Socket;

const TICK: Duration = Duration::from_secs(1);
/// Idle timeout, in ticks, for a connection that no link keeps open.
const IDLE_TICKS: u32 = 5;

/// The response prefix from a node that accepts this node's messages only over links.
const UPGRADE: &[u8] = b"HTTP/1.1 426 ";

/// A connection to a node that speaks Apache's wire protocol.
pub(crate) struct ApacheConnection {
    /// The peer's IP address, or a loopback address if the peer is on this machine.
    pub(crate) ip: IpAddr,
    pub(crate) origin: Option<Origin>,
    outbox: Outbox<()>,
    /// Whether a link keeps it open.
    persistent: AtomicBool,
    policy: Option<Arc<dyn PeerPolicy>>,
    /// Set once the policy has refused a message. The next connection then tries a link again.
    needs_link: AtomicBool,
}

/// Appends a message as an HTTP request.
fn append_request(out: &mut Vec<u8>, from: &Upid, to: &Upid, name: &str, body: &[u8]) {
    let slash = if to.id().is_empty() { "" } else { "/" };
    let address = to.address();
    // Writing to a Vec does not fail.
    let _ = write!(
        out,
        "POST {slash}{}/{name} HTTP/1.1\r\nUser-Agent: libprocess/{from}\r\nLibprocess-From: {from}\r\n\
         Connection: Keep-Alive\r\nHost: {address}\r\n",
        to.id()
    );
    if body.is_empty() {
        out.extend_from_slice(b"\r\n");
        return;
    }
    let _ = write!(out, "Transfer-Encoding: chunked\r\n\r\n{:x}\r\n", body.len());
    out.extend_from_slice(body);
    out.extend_from_slice(b"\r\n0\r\n\r\n");
}

/// Returns whether `text` can be embedded in a request line or header without allowing injection.
fn is_safe(text: &str) -> bool {
    !text.bytes().any(|byte| byte.is_ascii_control() || byte == b' ')
}

impl ApacheConnection {
    pub(crate) fn new(
        ip: IpAddr,
        origin: Option<Origin>,
        persistent: bool,
        policy: Option<Arc<dyn PeerPolicy>>,
    ) -> Arc<ApacheConnection> {
        let persistent = AtomicBool::new(persistent);
        Arc::new(ApacheConnection {
            ip,
            origin,
            outbox: Outbox::new(()),
            persistent,
            policy,
            needs_link: AtomicBool::new(false),
        })
    }

    /// Queues a message. Fails with `Unreachable` if the connection is closing and a new one is needed.
    pub(crate) fn send(
        &self,
        Header { from, to, name }: Header<'_>,
        body: &[u8],
    ) -> Result<(), Undeliverable> {
        if !to.may_use(self.origin) {
            return Err(Undeliverable::ReceiverRefused);
        }
        if self.policy.as_ref().is_some_and(|policy| !policy.may_receive(None, to, name)) {
            self.needs_link.store(true, Ordering::Release);
            self.finish();
            return Err(Undeliverable::ReceiverRefused);
        }
        if !is_safe(to.id()) || !is_safe(from.id()) || !is_safe(name) {
            return Err(Undeliverable::Unencodable);
        }
        Ok(self.outbox.append(body.len() + 512, |out, ()| append_request(out, from, to, name, body))?)
    }

    /// Keeps the connection open for a link. Returns false if it is closing and a new one is needed.
    pub(crate) fn persist(&self) -> bool {
        self.persistent.store(true, Ordering::Release);
        self.outbox.append(0, |_, ()| ()).is_ok()
    }

    pub(crate) fn finish(&self) {
        self.outbox.finish();
    }

    /// Serves the connection until it closes.
    pub(crate) async fn run(&self, stream: Socket) -> CloseReason {
        tolerate_outages(stream.tcp());
        let (mut read, mut write) = tokio::io::split(stream);
        let reader = async {
            let mut answers = vec![0; 16 << 10];
            loop {
                match read.read(&mut answers).await {
                    Ok(0) => return CloseReason::ByPeer,
                    // A 426 can only be the first response, and it arrives on its own.
                    Ok(n) if answers[..n].starts_with(UPGRADE) => return CloseReason::MakesLinks,
                    Ok(_) => {}
                    Err(error) => return CloseReason::Broken(error),
                }
            }
        };
        let writer = async {
            let mut written = Vec::new();
            while let Some(next) = self.outbox.take(written).await {
                if let Err(error) = write_all(&mut write, &next).await {
                    return CloseReason::Broken(error);
                }
                written = next;
            }
            // Give the peer time to read. Closing with unread responses would reset the connection.
            let _ = write.shutdown().await;
            tokio::time::sleep(TICK).await;
            CloseReason::ByUs
        };
        let ticker = async {
            let mut ticks = interval(TICK);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let (mut idle, mut ending) = (0, 0);
            loop {
                ticks.tick().await;
                // A peer that does not read must not keep a closing connection open.
                ending += u32::from(self.outbox.is_closing());
                if ending > IDLE_TICKS {
                    return CloseReason::ByUs;
                }
                idle = if self.outbox.was_used() { 0 } else { idle + 1 };
                if idle >= IDLE_TICKS && !self.persistent.load(Ordering::Acquire) {
                    self.outbox.finish_if_unused();
                }
            }
        };
        let why = tokio::select! {
            biased;
            why = reader => why,
            why = writer => why,
            why = ticker => why,
        };
        self.outbox.close();
        if self.needs_link.load(Ordering::Acquire) { CloseReason::MakesLinks } else { why }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(to: &str, body: &[u8]) -> String {
        let from = "slave(1)@10.0.0.2:5051".parse().unwrap();
        let mut out = Vec::new();
        append_request(&mut out, &from, &to.parse().unwrap(), "mesos.internal.Ping", body);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_message_becomes_this_http_request() {
        assert_eq!(
            request("scheduler(1)@10.0.0.1:5050", b"0123456789abcdef"),
            "POST /scheduler(1)/mesos.internal.Ping HTTP/1.1\r\n\
             User-Agent: libprocess/slave(1)@10.0.0.2:5051\r\n\
             Libprocess-From: slave(1)@10.0.0.2:5051\r\n\
             Connection: Keep-Alive\r\n\
             Host: 10.0.0.1:5050\r\n\
             Transfer-Encoding: chunked\r\n\r\n\
             10\r\n0123456789abcdef\r\n0\r\n\r\n"
        );
    }

    #[test]
    fn an_empty_message_has_no_body_and_an_empty_id_no_slash() {
        assert_eq!(
            request("@10.0.0.1:5050", b""),
            "POST /mesos.internal.Ping HTTP/1.1\r\n\
             User-Agent: libprocess/slave(1)@10.0.0.2:5051\r\n\
             Libprocess-From: slave(1)@10.0.0.2:5051\r\n\
             Connection: Keep-Alive\r\n\
             Host: 10.0.0.1:5050\r\n\r\n"
        );
    }
}
