//! The link handshake: an HTTP upgrade, followed by a greeting from each side.
//!
//! The upgrade lets links share a port with HTTP, and lets other HTTP servers decline. Before responding, the
//! accepting node verifies the address that the connecting node announces; see `proof`. A client may get an
//! alias instead; see `alias`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::dial::dial;
use super::keepalive::KeepaliveConfig;
use super::{TcpTransport, proof, write_all};
use crate::access::PeerIdentity;
use crate::base::quoted::quoted;
use crate::http::{Response, StatusCode};
use crate::net::unhandled::Origin;
use crate::net::{Address, client_ip, is_within_machine};
use crate::tls::{Socket, TlsContext, explain, is_tls_error};

/// The version of the link protocol: its frames and its greeting.
pub(super) const VERSION: u16 = 2;
const PACE: &str = "libprocess-pace";
const CLIENT_KEY: &str = "libprocess-client-key";
const ALIAS: &str = "libprocess-alias";
const MAGIC: [u8; 8] = *b"lp\x00link\n";
/// The largest HTTP head in a handshake.
const MAX_HEAD: usize = 8 << 10;
/// Timeout for each step of a handshake. A peer that speaks another protocol may never respond.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for the upgrade response, including the time for the peer to verify this node's address.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(2).saturating_add(proof::VERIFY_TIMEOUT);

/// The identity that a node sends at the start of a link.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Greeting {
    pub(crate) address: Address,
    /// A random number chosen at node start, used to detect restarts.
    pub(crate) incarnation: u64,
}

/// The result of a successful handshake.
pub(crate) struct Handshake {
    /// The peer's greeting. If this node gave the peer an alias, the alias replaces the address.
    pub(crate) greeting: Greeting,
    /// Whether the peer gave this node an alias.
    pub(crate) has_alias: bool,
    pub(crate) pace: KeepaliveConfig,
    pub(crate) origin: Option<Origin>,
    /// The name in the peer's certificate.
    pub(crate) certificate: Option<Arc<str>>,
    /// The source address of an incoming connection.
    pub(crate) remote_ip: Option<IpAddr>,
    /// The bytes that arrived after the greeting.
    pub(crate) arrived: BytesMut,
}

/// The reason that a connection attempt did not establish a link.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error("no connection: {0}")]
    Unreachable(#[source] std::io::Error),
    /// The TLS handshake failed.
    #[error("TLS handshake failed: {0}")]
    Insecure(String),
    /// The peer does not speak this protocol.
    #[error("connected, but {0}")]
    Foreign(String),
    /// The peer responded in HTTP, but not with 101. It will probably always do so.
    #[error("the peer speaks HTTP but does not support links: `{0}`")]
    Http(String),
    /// The peer supports links, but rejects this node.
    #[error("the peer refused the link: {0}")]
    Refused(String),
    #[error(transparent)]
    Greeting(#[from] GreetingError),
}

impl ConnectError {
    /// Classifies an I/O error during the handshake. With TLS 1.3, a client learns only at this point that
    /// its certificate was rejected.
    pub(super) fn broken(error: std::io::Error) -> ConnectError {
        match is_tls_error(&error) {
            true => ConnectError::Insecure(explain(&error)),
            false => ConnectError::Foreign(error.to_string()),
        }
    }
}

/// Why a greeting is invalid.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum GreetingError {
    #[error("the peer did not send a link handshake")]
    NoGreeting,
    #[error("the peer speaks version {0} of the link, this node version {VERSION}")]
    Version(u16),
    #[error("the peer's handshake has no valid address `ip:port`")]
    Address,
}

impl Greeting {
    fn append(&self, out: &mut Vec<u8>) {
        let address = self.address.to_string();
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&VERSION.to_le_bytes());
        out.extend_from_slice(&self.incarnation.to_le_bytes());
        out.push(address.len() as u8);
        out.extend_from_slice(address.as_bytes());
    }

    /// Parses and consumes a greeting at the start of `bytes`. Returns `None` if more bytes are needed.
    fn parse(bytes: &mut BytesMut) -> Result<Option<Greeting>, GreetingError> {
        let n = bytes.len().min(MAGIC.len());
        if bytes[..n] != MAGIC[..n] {
            return Err(GreetingError::NoGreeting);
        }
        let Some(version) = bytes.get(8..10) else { return Ok(None) };
        let version = u16::from_le_bytes([version[0], version[1]]);
        if version != VERSION {
            return Err(GreetingError::Version(version));
        }
        let Some(&length) = bytes.get(18) else { return Ok(None) };
        let end = 19 + usize::from(length);
        if bytes.len() < end {
            return Ok(None);
        }
        let incarnation = bytes[10..18].try_into().map_or(0, u64::from_le_bytes);
        let text = std::str::from_utf8(&bytes[19..end]).map_err(|_| GreetingError::Address)?;
        let address = text.parse().map_err(|_| GreetingError::Address)?;
        bytes.advance(end);
        Ok(Some(Greeting { address, incarnation }))
    }
}

/// Connects to `to` and upgrades to a link.
pub(crate) async fn connect(
    to: Address,
    transport: &TcpTransport,
) -> Result<(Socket, Handshake), ConnectError> {
    let own = transport.greeting();
    let mut stream = dial(to, transport.secure.as_deref()).await?;
    let mut out = Vec::new();
    // Use the connection's actual peer address, because `to` may be 0.0.0.0.
    let attempt = transport.proofs.begin(stream.tcp().peer_addr().map_err(ConnectError::broken)?);
    let pace = transport.wanted_pace();
    let key = optional_header(CLIENT_KEY, transport.is_client.then(|| transport.aliases.key_for(to)));
    let request = format!(
        "GET /__link__ HTTP/1.1\r\nHost: {to}\r\nConnection: Upgrade\r\nUpgrade: libprocess-link/{VERSION}\r\n\
         Libprocess-Address: {}\r\nLibprocess-Token: {}\r\nLibprocess-Pace: {pace}\r\n{key}\r\n",
        own.address,
        attempt.token(),
    );
    write_all(&mut stream, request.as_bytes()).await.map_err(ConnectError::broken)?;
    let mut bytes = BytesMut::new();
    let head = read_head(&mut stream, &mut bytes, UPGRADE_TIMEOUT).await.map_err(ConnectError::broken)?;
    let status = head.lines().next().unwrap_or_default();
    if !status.starts_with("HTTP/1.") {
        return Err(ConnectError::Foreign("the answer is not HTTP".to_owned()));
    }
    match status.split(' ').nth(1) {
        Some("101") => {}
        Some("403") if other_version(&head) == Some(VERSION) => {
            return Err(ConnectError::Refused(read_text(&mut stream, bytes).await));
        }
        Some("426") if wants_tls(&head) => {
            if let Some(secure) = &transport.secure {
                secure.record_tls_peer(to);
            }
            return Err(ConnectError::Refused("it speaks TLS only, and this node did not".to_owned()));
        }
        Some("426") => {
            return Err(other_version(&head).map_or_else(
                || ConnectError::Http(status.to_owned()),
                |version| GreetingError::Version(version).into(),
            ));
        }
        _ => return Err(ConnectError::Http(status.to_owned())),
    }
    own.append(&mut out);
    write_all(&mut stream, &out).await.map_err(ConnectError::broken)?;
    let greeting = read_greeting(&mut stream, &mut bytes).await?;
    let has_alias = header(&head, ALIAS).is_some();
    let (certificate, origin) = (stream.peer_name(), Origin::of(stream.tcp()));
    Ok((
        stream,
        Handshake {
            greeting,
            has_alias,
            certificate,
            origin,
            remote_ip: None,
            pace: pace.agreed(header(&head, PACE)),
            arrived: bytes,
        },
    ))
}

/// Why an incoming link was refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AcceptError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Greeting(#[from] GreetingError),
}

/// Serves a link request, or an address verification request, for which it returns `None`. `bytes` holds the
/// part of the request that was already read. `require_ip` is the IP address that the peer must announce.
pub(crate) async fn accept(
    stream: &mut Socket,
    mut bytes: BytesMut,
    require_ip: Option<IpAddr>,
    transport: &TcpTransport,
) -> Result<Option<Handshake>, AcceptError> {
    stream.tcp().set_nodelay(true)?;
    let own = transport.greeting();
    let head = read_head(stream, &mut bytes, STEP_TIMEOUT).await?;
    if let Some(challenge) = proof::Challenge::parse(&head) {
        let status = if transport.proofs.confirm(&challenge) { "204 No Content" } else { "404 Not Found" };
        write_response(stream, status, "").await?;
        return Ok(None);
    }
    let identified = match announced(&head, require_ip) {
        Ok(address) => {
            identify_peer(stream, &head, address, transport).await.map(|known_as| (address, known_as))
        }
        Err(refusal) => Err(refusal),
    };
    let (announced, known_as) = match identified {
        Ok(addresses) => addresses,
        Err(refusal) => {
            write_response(stream, refusal.status, &refusal.text).await?;
            return Err(AcceptError::Refused(refusal.text));
        }
    };
    let pace = transport.wanted_pace();
    let alias = optional_header(ALIAS, (known_as != announced).then_some(known_as));
    let mut out = format!(
        "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: libprocess-link/{VERSION}\r\n\
         Libprocess-Pace: {pace}\r\n{alias}\r\n"
    )
    .into_bytes();
    own.append(&mut out);
    write_all(stream, &out).await?;
    let greeting = read_greeting(stream, &mut bytes).await?;
    if greeting.address != announced {
        return Err(AcceptError::Refused(format!(
            "the peer announced {announced}, then {}",
            greeting.address
        )));
    }
    let greeting = Greeting { address: known_as, ..greeting };
    let (certificate, origin) = (stream.peer_name(), Origin::of(stream.tcp()));
    Ok(Some(Handshake {
        greeting,
        has_alias: false,
        certificate,
        origin,
        remote_ip: stream.tcp().peer_addr().ok().map(|it| it.ip().to_canonical()),
        pace: pace.agreed(header(&head, PACE)),
        arrived: bytes,
    }))
}

fn optional_header(name: &str, value: Option<impl std::fmt::Display>) -> String {
    value.map(|value| format!("{name}: {value}\r\n")).unwrap_or_default()
}

async fn write_response(stream: &mut Socket, status: &str, text: &str) -> std::io::Result<()> {
    let response = format!(
        "HTTP/1.1 {status}\r\nUpgrade: libprocess-link/{VERSION}\r\nConnection: close\r\n\
         Content-Type: text/plain\r\nContent-Length: {}\r\n\r\n{text}",
        text.len()
    );
    write_all(stream, response.as_bytes()).await?;
    stream.shutdown().await
}

/// Applies the access policy, and returns the address under which the peer's messages arrive.
async fn identify_peer(
    stream: &Socket,
    head: &str,
    announced: Address,
    transport: &TcpTransport,
) -> Result<Address, Refusal> {
    let refuse = |text| Refusal { status: "403 Forbidden", text };
    // The node is dropped at once, because a connection must not keep its node alive.
    let access = transport.node().ok_or_else(|| refuse("this node is shutting down\n".to_owned()))?.access();
    let key = header(head, CLIENT_KEY).filter(|_| access.peer_identity == PeerIdentity::AliasForClients);
    let is_contacted = || key.is_none() && transport.knows(announced);
    let admitted = access.check_sender(&access.check_socket(stream.tcp()), is_contacted);
    admitted.map_err(|denied| refuse(access.explain(&denied)))?;
    if let Some(policy) = &access.peers
        && let Some(name) = stream.peer_name().filter(|name| policy.is_revoked(name))
    {
        return Err(refuse(format!("the certificate of {} is revoked\n", quoted(&name))));
    }
    if access.peer_identity == PeerIdentity::Certificate
        && stream.certificate().is_some()
        && announced != transport.own
    {
        return Ok(announced);
    }
    let Some(key) = key else {
        return verify_peer(stream, head, announced, transport).await.map(|()| announced);
    };
    // A remote client is never called back. Behind a firewall that would cost a timeout, and the client's identity would
    // depend on the state of the network.
    let may_be_reachable = is_within_machine(stream.tcp())
        && (transport.own.ip().is_loopback() || !announced.ip().is_loopback());
    if may_be_reachable && verify_peer(stream, head, announced, transport).await.is_ok() {
        return Ok(announced);
    }
    let alias = transport.aliases.alias_of(key);
    tracing::info!(%alias, from = client_ip(stream.tcp()).map(tracing::field::display), "a client has connected");
    Ok(alias)
}

/// Asks the node at `announced` whether it opened this connection.
async fn verify_peer(
    stream: &Socket,
    head: &str,
    announced: Address,
    transport: &TcpTransport,
) -> Result<(), Refusal> {
    let own = transport.own;
    let refuse = |text| Refusal { status: "403 Forbidden", text };
    let token = header(head, "libprocess-token").unwrap_or_default().to_owned();
    let reached = stream.tcp().local_addr().unwrap_or(own);
    if announced == own {
        return Err(refuse(format!("{announced} is the address of this node\n")));
    }
    let client_ip = client_ip(stream.tcp()).unwrap_or(announced.ip());
    let _permit = transport.proofs.acquire_challenge_permit(client_ip)?;
    let secure = transport.secure.as_deref();
    if let Some(secure) = secure.filter(|_| stream.is_plain()) {
        secure.record_plaintext_peer(announced, client_ip);
    }
    match proof::ask(announced, token, [own, reached], secure).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(refuse(format!(
            "the node at {announced} does not confirm that it connected to {reached}, which is {own}\n"
        ))),
        Err(ConnectError::Insecure(why)) => Err(refuse(format!(
            "this node cannot make a secure connection to {announced}, which you announce: {why}\n"
        ))),
        Err(error) => {
            tracing::debug!(%announced, %error, "could not verify the address of a peer");
            Err(refuse(format!(
                "you announce {announced}, but this node cannot connect to it: set LIBPROCESS_ADVERTISE_IP and \
                 LIBPROCESS_ADVERTISE_PORT to an address that it can reach\n"
            )))
        }
    }
}

/// An HTTP error response that rejects a peer.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(super) status: &'static str,
    pub(super) text: String,
}

impl Refusal {
    /// Rejects a message in Apache's wire protocol whose claimed sender is on a node that supports links.
    pub(super) fn makes_links(address: Address) -> Refusal {
        let text = format!("426 Upgrade Required.\nThe node at {address} sends messages over links only.");
        Refusal { status: "426 Upgrade Required", text }
    }

    pub(super) fn response(self) -> Response {
        let status = self.status.split(' ').next().and_then(|status| status.parse().ok());
        Response::text(status.unwrap_or(StatusCode::BAD_REQUEST), self.text)
    }
}

/// The address that the upgrade request `head` announces.
fn announced(head: &str, require_ip: Option<IpAddr>) -> Result<SocketAddr, Refusal> {
    let refuse = |status, text: String| Err(Refusal { status, text });
    let upgrade = header(head, "upgrade").unwrap_or_default();
    let Some(version) = upgrade.strip_prefix("libprocess-link/") else {
        return refuse(
            "400 Bad Request",
            format!(
                "/__link__ is for links between nodes: `Upgrade: libprocess-link/{VERSION}` is missing\n"
            ),
        );
    };
    if version.parse() != Ok(VERSION) {
        return refuse(
            "426 Upgrade Required",
            format!("you speak version {} of the link, this node version {VERSION}\n", quoted(version)),
        );
    }
    let text = header(head, "libprocess-address").unwrap_or_default();
    let Ok(address) = text.parse::<SocketAddr>() else {
        let text = quoted(text);
        return refuse("400 Bad Request", format!("Libprocess-Address is `{text}`; it must be `ip:port`\n"));
    };
    match require_ip {
        Some(ip) if ip.to_canonical() != address.ip().to_canonical() => refuse(
            "400 Bad Request",
            format!("Libprocess-Address is `{address}`, but the connection comes from {ip}\n"),
        ),
        _ => Ok(address),
    }
}

/// The link version that a peer names in its refusal.
fn other_version(head: &str) -> Option<u16> {
    header(head, "upgrade")?.strip_prefix("libprocess-link/")?.parse().ok()
}

pub(super) fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    head.lines().skip(1).find_map(|line| {
        let (key, value) = line.split_once(':')?;
        key.trim().eq_ignore_ascii_case(name).then(|| value.trim())
    })
}

/// Reads up to the blank line. Later bytes stay in `bytes`.
pub(super) async fn read_head(
    stream: &mut Socket,
    bytes: &mut BytesMut,
    within: Duration,
) -> std::io::Result<String> {
    let read = async {
        loop {
            if let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") {
                let head = bytes.split_to(end + 4);
                return Ok(String::from_utf8_lossy(&head).into_owned());
            }
            if bytes.len() > MAX_HEAD {
                return Err(std::io::Error::other(format!("more than {MAX_HEAD} bytes of HTTP head")));
            }
            if stream.read_buf(bytes).await? == 0 {
                return Err(std::io::Error::other("the peer closed the connection before it answered"));
            }
        }
    };
    timeout(within, read)
        .await
        .unwrap_or_else(|_| Err(std::io::Error::other("the peer did not answer in time")))
}

/// Reads as much of an error response's body as arrives before the timeout.
async fn read_text(stream: &mut Socket, mut bytes: BytesMut) -> String {
    let read =
        async { while bytes.len() < MAX_HEAD && matches!(stream.read_buf(&mut bytes).await, Ok(1..)) {} };
    let _ = timeout(STEP_TIMEOUT, read).await;
    String::from_utf8_lossy(&bytes).trim().to_owned()
}

/// Returns whether the node at `address` supports this link version or requires TLS. In the latter case it
/// cannot have sent a plaintext message. Fails if the node does not respond.
pub(crate) async fn makes_links(address: Address, secure: Option<&TlsContext>) -> Result<bool, ConnectError> {
    let mut stream = dial(address, secure).await?;
    let request = format!(
        "GET /__link__ HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nUpgrade: libprocess-link/{VERSION}\r\n\r\n"
    );
    write_all(&mut stream, request.as_bytes()).await.map_err(ConnectError::broken)?;
    // The request announces no address, so a node that supports links rejects it and reports its link
    // version.
    let head =
        read_head(&mut stream, &mut BytesMut::new(), STEP_TIMEOUT).await.map_err(ConnectError::broken)?;
    if wants_tls(&head) {
        if let Some(secure) = secure {
            secure.record_tls_peer(address);
        }
        return Ok(true);
    }
    Ok(other_version(&head) == Some(VERSION))
}

/// Returns whether the response says that the peer requires TLS.
fn wants_tls(head: &str) -> bool {
    header(head, "upgrade").is_some_and(|protocols| protocols.starts_with("TLS/"))
}

async fn read_greeting(stream: &mut Socket, bytes: &mut BytesMut) -> Result<Greeting, GreetingError> {
    let read = async {
        loop {
            if let Some(greeting) = Greeting::parse(bytes)? {
                return Ok(greeting);
            }
            match stream.read_buf(bytes).await {
                Ok(n) if n > 0 => {}
                _ => return Err(GreetingError::NoGreeting),
            }
        }
    };
    timeout(STEP_TIMEOUT, read).await.unwrap_or(Err(GreetingError::NoGreeting))
}

/// For fuzzing: whether `bytes` are a greeting or the head of an upgrade request.
pub(crate) fn read_any(bytes: &[u8]) -> bool {
    let greeting = Greeting::parse(&mut BytesMut::from(bytes));
    let head = String::from_utf8_lossy(bytes);
    matches!(greeting, Ok(Some(_))) || announced(&head, None).is_ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn greeting() -> Greeting {
        Greeting { address: "10.0.0.1:5050".parse().unwrap(), incarnation: 7 }
    }

    #[test]
    fn a_greeting_can_arrive_in_pieces() {
        let mut out = Vec::new();
        greeting().append(&mut out);
        out.extend(b"more");
        for cut in 0..out.len() {
            let mut bytes = BytesMut::from(&out[..cut]);
            let expected = (cut >= out.len() - 4).then(greeting);
            assert_eq!(Greeting::parse(&mut bytes), Ok(expected), "{cut}");
        }
    }

    #[test]
    fn the_error_names_the_version_of_the_peer() {
        let mut out = Vec::new();
        greeting().append(&mut out);
        out[8] = 9;
        let error = Greeting::parse(&mut BytesMut::from(&out[..])).unwrap_err();
        assert!(matches!(error, GreetingError::Version(9)), "{error}");
    }

    #[test]
    fn the_refusal_of_an_upgrade_names_the_error() {
        let check = |headers: &str, ip: Option<&str>| {
            let head = format!("GET /__link__ HTTP/1.1\r\n{headers}\r\n\r\n");
            announced(&head, ip.map(|ip| ip.parse().unwrap())).map_err(|refusal| refusal.text)
        };
        let good = "upgrade: libprocess-link/2\r\nLIBPROCESS-ADDRESS: 10.0.0.1:5050";
        assert_eq!(check(good, Some("10.0.0.1")), Ok("10.0.0.1:5050".parse().unwrap()));
        assert!(check(good, Some("10.0.0.2")).unwrap_err().contains("comes from 10.0.0.2"));
        assert!(check("Upgrade: libprocess-link/3", None).unwrap_err().contains("version 3"));
        assert!(check("Upgrade: h2c", None).unwrap_err().contains("is missing"));
        let none = "Upgrade: libprocess-link/2\r\nLibprocess-Address: here";
        assert!(check(none, None).unwrap_err().contains("`here`"));
    }

    proptest! {
        #[test]
        fn greeting_parser_never_panics(bytes: Vec<u8>) {
            let mut with_magic = MAGIC.to_vec();
            with_magic.extend(VERSION.to_le_bytes());
            with_magic.extend(&bytes);
            let _ = Greeting::parse(&mut BytesMut::from(&bytes[..]));
            let _ = Greeting::parse(&mut BytesMut::from(&with_magic[..]));
        }
    }
}
