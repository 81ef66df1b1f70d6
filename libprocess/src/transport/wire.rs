//! Incoming messages in Apache's wire protocol, which are HTTP requests.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;

use super::TcpTransport;
use super::handshake::Refusal;
use crate::access::Denied;
use crate::actor::event::{Event, WireMessage};
use crate::actor::node::NodeInner;
use crate::actor::upid::Upid;
use crate::http::{HeaderMap, Method, Response, StatusCode, header};
use crate::net::NOWHERE;
use crate::net::unhandled::Unhandled;

const FROM: &str = "libprocess-from";

/// Whether a request is a message in Apache's wire protocol.
pub(crate) fn is_wire_message(method: &Method, headers: &HeaderMap) -> bool {
    *method == Method::POST && (headers.contains_key(FROM) || agent(headers).is_some())
}

/// The sender that the `User-Agent` of a message names.
fn agent(headers: &HeaderMap) -> Option<&str> {
    headers.get(header::USER_AGENT)?.to_str().ok()?.strip_prefix("libprocess/")
}

/// Applies the node's access policy to a message. `trust` is the policy's result for the connection.
pub(crate) fn admit_wire_sender(
    node: &NodeInner,
    headers: &HeaderMap,
    client_ip: IpAddr,
    trust: &Result<(), Denied>,
) -> Result<(), Response> {
    let access = node.access();
    // A page can set `Libprocess-From` after DNS rebinding, but browsers add `Origin` to every POST.
    if headers.contains_key(header::ORIGIN) {
        return Err(access.refuse(&Denied::Origin("a message".to_owned())));
    }
    let is_contacted = || {
        let claimed = claimed_sender(headers, client_ip).address();
        claimed.ip() == client_ip && TcpTransport::of(node).is_some_and(|it| it.knows(claimed))
    };
    access.check_sender(trust, is_contacted).map_err(|denied| {
        // Apache's daemons and drivers ignore the response, so only this log line shows the cause.
        tracing::warn!(why = access.explain(&denied), "a message was refused");
        access.refuse(&denied)
    })
}

/// Returns a message's claimed sender, or a response that rejects the message. Called before the body is
/// read, because it may take a while. `client_ip` is the IP address of `peer`, or loopback for a local
/// client. `is_plain` is true if the message came without TLS.
pub(crate) async fn wire_sender(
    node: &NodeInner,
    headers: &HeaderMap,
    peer: Option<SocketAddr>,
    client_ip: IpAddr,
    is_plain: bool,
) -> Result<Upid, Response> {
    let sender = claimed_sender(headers, client_ip);
    if let Some(transport) = TcpTransport::of(node) {
        if transport.require_ip_match {
            check_ip(&sender, peer)
                .map_err(|error| Response::text(StatusCode::BAD_REQUEST, error.to_string()))?;
        }
        if sender.address() != NOWHERE {
            if let Some(secure) = transport.secure().filter(|_| is_plain) {
                secure.record_plaintext_peer(sender.address(), client_ip);
            }
            transport.admit_claim(sender.address(), client_ip).await.map_err(Refusal::response)?;
        }
    }
    Ok(sender)
}

/// Delivers a message and counts it in `unhandled`.
pub(crate) fn deliver_wire_message(
    node: &NodeInner,
    sender: &Upid,
    path: &str,
    body: &Bytes,
    unhandled: &Arc<Unhandled>,
) -> Response {
    let Some((id, name)) = target(path) else {
        return Response::text(StatusCode::BAD_REQUEST, "400 Bad Request.\nThe path has to begin with `/`.");
    };
    // This protocol does not carry the sender's certificate.
    let peer = if node.access().peers.is_some() { crate::Peer::Anonymous } else { crate::Peer::Trusted };
    let deliver = |id: &str| {
        if node.find(id).is_some_and(|to| to.inspects_connections()) {
            unhandled.begin_inspection();
        }
        let held = Some(unhandled.hold(body.len()));
        let message = WireMessage { from: sender.clone(), peer, name: name.into(), body: body.clone(), held };
        node.deliver(id, Event::Wire(Box::new(message)))
    };
    if deliver(id) {
        Response::new(StatusCode::ACCEPTED)
    } else {
        Response::text(StatusCode::NOT_FOUND, "404 Not Found.")
    }
}

/// The sender that the headers name, or an anonymous one.
fn claimed_sender(headers: &HeaderMap, client_ip: IpAddr) -> Upid {
    let named = headers.get(FROM).and_then(|from| from.to_str().ok());
    // Host names are not resolved: DNS takes time, and the client chooses the name.
    named.or_else(|| agent(headers)).and_then(Upid::parse_ip).map_or_else(
        || Upid::anonymous_at(client_ip),
        |claimed| Upid::claimed(claimed.id(), claimed.address(), client_ip),
    )
}

/// Why the sender's IP address failed the check against the peer's. The text is the body of the response.
#[derive(Debug, thiserror::Error)]
enum SenderIpError {
    #[error("400 Bad Request.\nThe sender claims the address {claimed} and connects from {peer}.")]
    Mismatch { claimed: IpAddr, peer: IpAddr },
    #[error("400 Bad Request.\nThe sender's address cannot be checked.")]
    UnknownPeer,
}

fn check_ip(sender: &Upid, peer: Option<SocketAddr>) -> Result<(), SenderIpError> {
    let claimed = sender.address().ip().to_canonical();
    match peer.map(|peer| peer.ip().to_canonical()) {
        Some(peer) if peer == claimed => Ok(()),
        Some(peer) => Err(SenderIpError::Mismatch { claimed, peer }),
        None => Err(SenderIpError::UnknownPeer),
    }
}

/// Splits a path into the process ID and the message name, which is everything after the second slash.
fn target(path: &str) -> Option<(&str, &str)> {
    let path = path.strip_prefix('/')?;
    Some(path.split_once('/').unwrap_or((path, "")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::daemon::DaemonContext;
    use crate::http::{HeaderName, HeaderValue};

    const LOCALHOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn headers(headers: &[(&str, &str)]) -> HeaderMap {
        let of = |(name, value): &(&str, &str)| {
            (HeaderName::try_from(*name).unwrap(), HeaderValue::try_from(*value).unwrap())
        };
        headers.iter().map(of).collect()
    }

    #[test]
    fn only_a_post_with_a_sender_is_a_message() {
        let check = |method, named: &[(&str, &str)]| {
            let headers = headers(named);
            is_wire_message(&method, &headers).then(|| claimed_sender(&headers, LOCALHOST).to_string())
        };
        let from = ("Libprocess-From", " a@1.2.3.4:5 ");
        let agent = ("User-Agent", "libprocess/b@1.2.3.4:5");
        assert_eq!(check(Method::GET, &[from, agent]), None);
        assert_eq!(check(Method::POST, &[("User-Agent", "curl/8")]), None);
        assert_eq!(check(Method::POST, &[from, agent]).as_deref(), Some("a@1.2.3.4:5"));
        assert_eq!(check(Method::POST, &[agent]).as_deref(), Some("b@1.2.3.4:5"));
        let bad = [("Libprocess-From", "rubbish"), agent];
        assert_eq!(check(Method::POST, &bad).as_deref(), Some("@0.0.0.0:0"));
    }

    #[test]
    fn the_name_is_everything_after_the_second_slash() {
        assert_eq!(target("/slave(1)/a.b"), Some(("slave(1)", "a.b")));
        assert_eq!(target("/a/b/c"), Some(("a", "b/c")));
        assert_eq!(target("/a"), Some(("a", "")));
        assert_eq!(target("a/b"), None);
    }

    /// Reports the sender and body of messages named `b`.
    struct Reporter(std::sync::mpsc::Sender<(Upid, Vec<u8>)>);

    impl crate::Process for Reporter {
        fn initialize(&mut self, ctx: &mut crate::Context<Self>) {
            ctx.install_raw("b", |shower: &mut Reporter, from, _, body, _| {
                let _ = shower.0.send((from.clone(), body.to_vec()));
            });
        }
    }

    #[test]
    fn response_reports_whether_message_was_delivered() {
        let builder = crate::Node::builder().listen("127.0.0.1:0").require_peer_address_ip_match(true);
        let node = builder.start().unwrap();
        let (show, shown) = std::sync::mpsc::channel();
        let pid = node.spawn("a", Reporter(show)).unwrap();
        let inner = pid.upid().local().unwrap().node.upgrade().unwrap();
        // No program listens there.
        let from = [("Libprocess-From", "x@127.0.0.9:1")];
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let check = |path: &str, peer: Option<&str>| {
            let (headers, peer) = (headers(&from), peer.map(|ip| format!("{ip}:1000").parse().unwrap()));
            let sender = runtime.block_on(wire_sender(&inner, &headers, peer, LOCALHOST, true));
            let deliver =
                |sender| deliver_wire_message(&inner, &sender, path, &"body".into(), &Arc::default());
            sender.map_or_else(|refused| refused, deliver).status.as_u16()
        };
        let good = Some("127.0.0.9");
        assert_eq!(check("/a/b", good), 202);
        let (from, body) = shown.recv_timeout(std::time::Duration::from_secs(10)).unwrap();
        assert_eq!((from.to_string().as_str(), &body[..]), ("x@127.0.0.9:1", &b"body"[..]));
        assert_eq!(from.claimed_from(), Some(LOCALHOST));
        assert_ne!(from, "x@127.0.0.9:1".parse().unwrap(), "a claim is not the process");
        // Unknown message names are accepted, because the process decides about them.
        assert_eq!(check("/a/unknown", good), 202);
        assert_eq!(check("/missing/b", good), 404);
        assert_eq!(check("a/b", good), 400);
        assert_eq!(check("/a/b", Some("127.0.0.8")), 400);
        assert_eq!(check("/a/b", None), 400);
        assert!(shown.try_recv().is_err());
    }
}
