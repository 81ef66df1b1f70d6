//! Messages between nodes over TCP.
//!
//! Two nodes of this library have one long-lived connection, a link. It begins as an HTTP upgrade and carries frames
//! in both directions. A node of Apache's libprocess does not accept the upgrade, or has sent a message first. It
//! gets each message as an HTTP request. Both kinds of connections arrive at the node's one port. Its server passes
//! them to [`accept_native`] and [`deliver_wire_message`].

mod apache;
mod connecting;
mod connection;
mod dial;
mod forward;
mod frame;
mod handshake;
mod outbox;
mod pace;
mod peer;
mod proof;
mod reading;
mod wire;

use std::cell::Cell;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::BytesMut;
use parking_lot::{Mutex, RwLock};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::Semaphore;

use crate::future::Promise;
use crate::host::Transport;
use crate::host::runtime::Runtime;
use crate::http::{Outgoing, Response, StatusCode};
use crate::links::Loss;
use crate::node::NodeInner;
use crate::recent::RecentAddresses;
use crate::socket::Socket;
use crate::tls::Secure;
use crate::upid::{Address, Upid};
use connection::{Connection, Ended};
use handshake::{Greeting, Opened};
use pace::Pace;
pub(crate) use pace::SILENCE_LIMIT;
use peer::Peer;
use proof::Proofs;
pub(crate) use wire::{admit_wire_sender, deliver_wire_message, is_wire_message, wire_sender};

/// The most attempts to connect at the same time; further ones wait. Any client can make this node connect to
/// addresses that never answer, and each attempt takes a file descriptor.
const MAX_ATTEMPTS: usize = 512;
/// The most requests that are passed on to other nodes at the same time. Each takes two file descriptors.
const MAX_FORWARDED: usize = 512;
/// With at least this many peers, unused ones are removed.
const MANY_PEERS: usize = 1024;

/// Accepts a connection whose first bytes, `arrived`, are `GET /__link__ `. If it becomes a link, the returned future
/// serves it until it ends.
pub(crate) async fn accept_native(
    node: Arc<NodeInner>,
    mut stream: Socket,
    arrived: BytesMut,
) -> Option<impl Future<Output = ()>> {
    let transport = TcpTransport::of(&node)?;
    // Dropped, because a connection must not keep its node alive.
    drop(node);
    let from = stream.tcp().peer_addr().ok();
    let require_ip = from.and_then(|from| transport.require_ip(from.ip()));
    match handshake::accept(&mut stream, arrived, require_ip, &transport).await {
        Ok(Some(opened)) => return Some(async move { transport.accepted(opened, stream).await }),
        Ok(None) => {}
        Err(error) => tracing::warn!(?from, %error, "a link was refused"),
    }
    None
}

/// The nodes that this node has exchanged messages with.
struct Peers {
    known: HashMap<Address, Arc<Peer>>,
    /// With this many peers, unused ones are removed.
    cleanup_at: usize,
}

impl Default for Peers {
    fn default() -> Self {
        Peers { known: HashMap::new(), cleanup_at: MANY_PEERS }
    }
}

impl Peers {
    fn add(&mut self, address: Address) -> Arc<Peer> {
        if self.known.len() >= self.cleanup_at {
            // A peer with another reference may be about to be used.
            self.known.retain(|_, peer| Arc::strong_count(peer) > 1 || !peer.is_forgettable());
            // The next search comes at twice this number. Otherwise a cluster of thousands would be searched for each
            // new node.
            self.cleanup_at = (self.known.len() * 2).max(MANY_PEERS);
        }
        self.known.entry(address).or_insert_with(|| Peer::new(address)).clone()
    }
}

/// A set of connections. It may have one for each agent of a cluster.
#[derive(Default)]
struct Connections(HashMap<usize, Arc<Connection>>);

impl Connections {
    fn insert(&mut self, connection: &Arc<Connection>) {
        self.0.insert(Arc::as_ptr(connection).addr(), connection.clone());
    }

    fn remove(&mut self, connection: &Arc<Connection>) {
        self.0.remove(&Arc::as_ptr(connection).addr());
    }

    fn iter(&self) -> impl Iterator<Item = &Arc<Connection>> {
        self.0.values()
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Sends and receives messages between nodes over TCP.
pub(crate) struct TcpTransport {
    me: Weak<TcpTransport>,
    node: Weak<NodeInner>,
    own: Address,
    incarnation: u64,
    runtime: Runtime,
    next_arbiter: AtomicUsize,
    require_ip_match: bool,
    peers: RwLock<Peers>,
    /// All links, including those that only receive messages.
    links: Mutex<Connections>,
    /// The peers that asked for the end of a process of this node, by the process's id.
    watchers: Mutex<HashMap<Box<str>, Connections>>,
    /// The peers that are treated as Apache's.
    apache: RecentAddresses,
    attempts: Semaphore,
    forwarded: Arc<Semaphore>,
    proofs: Proofs,
    /// Set if this node uses TLS.
    secure: Option<Arc<Secure>>,
    closed: AtomicBool,
    /// Settled when the last link has sent its queue and ended.
    closing: Mutex<Option<Promise<()>>>,
}

impl TcpTransport {
    #[allow(clippy::disallowed_methods)]
    pub(crate) fn new(
        node: &Arc<NodeInner>,
        runtime: Runtime,
        require_ip_match: bool,
        secure: Option<Arc<Secure>>,
    ) -> Arc<TcpTransport> {
        Arc::new_cyclic(|me| TcpTransport {
            me: me.clone(),
            node: node.weak(),
            own: node.address(),
            incarnation: rand::random(),
            runtime,
            next_arbiter: AtomicUsize::new(0),
            require_ip_match,
            peers: RwLock::default(),
            links: Mutex::default(),
            watchers: Mutex::default(),
            apache: RecentAddresses::default(),
            attempts: Semaphore::new(MAX_ATTEMPTS),
            forwarded: Arc::new(Semaphore::new(MAX_FORWARDED)),
            proofs: Proofs::default(),
            secure,
            closed: AtomicBool::new(false),
            closing: Mutex::default(),
        })
    }

    /// The node's transport, if it is the one over TCP.
    pub(crate) fn of(node: &NodeInner) -> Option<Arc<TcpTransport>> {
        node.transport()?.clone().as_tcp()
    }

    /// What secures the connections of this node, if it uses TLS.
    pub(crate) fn secure(&self) -> Option<&Arc<Secure>> {
        self.secure.as_ref()
    }

    fn node(&self) -> Option<Arc<NodeInner>> {
        self.node.upgrade()
    }

    fn greeting(&self) -> Greeting {
        Greeting { address: self.own, incarnation: self.incarnation }
    }

    fn wanted_pace(&self) -> Pace {
        Pace::wanted(self.links.lock().0.len())
    }

    /// The only IP address that a peer at `ip` may claim. `None` if it may claim any.
    fn require_ip(&self, ip: IpAddr) -> Option<IpAddr> {
        self.require_ip_match.then(|| ip.to_canonical())
    }

    /// Whether this node already exchanges messages with the node at `address`, or tries to.
    fn knows(&self, address: Address) -> bool {
        self.peers.read().known.contains_key(&address)
    }

    fn peer(&self, address: Address) -> Arc<Peer> {
        if let Some(peer) = self.peers.read().known.get(&address) {
            return peer.clone();
        }
        self.peers.write().add(address)
    }

    /// A peer has connected and sent its greeting.
    async fn accepted(self: &Arc<Self>, opened: Opened, stream: Socket) {
        let greeting = opened.greeting;
        let peer = self.peer(greeting.address);
        let connection = Connection::new(greeting.address, &opened, true);
        if !self.register(&connection) {
            return;
        }
        self.apache.remove(greeting.address);
        if peer.accepted(&connection, self.own) {
            tracing::info!(peer = %greeting.address, "the node has restarted");
            self.lost(greeting.address, Loss::Node);
            peer.relink();
        }
        self.serve(&peer, &connection, stream, opened.arrived).await;
    }

    async fn serve(
        self: &Arc<Self>,
        peer: &Arc<Peer>,
        connection: &Arc<Connection>,
        stream: Socket,
        arrived: BytesMut,
    ) {
        // It may replace a silent connection.
        self.set_responsive(connection, true);
        let why = connection.run(self, stream, arrived).await;
        match why {
            Ended::ByPeer | Ended::ByUs => tracing::debug!(peer = %peer.address, %why, "the link has ended"),
            _ => tracing::info!(peer = %peer.address, %why, "the link is lost"),
        }
        self.unregister(connection);
        if peer.lost(connection) {
            self.lost(peer.address, Loss::Connection);
        }
    }

    /// Notifies every process that is linked to a process at `address`.
    fn lost(&self, address: Address, loss: Loss) {
        if let Some(node) = self.node() {
            node.connection_lost(address, loss);
        }
    }

    /// Notifies linked processes whether the peer answers, if `connection` is the one in use.
    fn set_responsive(&self, connection: &Arc<Connection>, is_responsive: bool) {
        if self.peer(connection.address).uses(connection)
            && let Some(node) = self.node()
        {
            node.set_responsive(connection.address, is_responsive);
        }
    }

    /// Adds a link to the table. False if the node is shutting down.
    fn register(&self, connection: &Arc<Connection>) -> bool {
        let mut links = self.links.lock();
        if self.closed.load(Ordering::SeqCst) {
            return false;
        }
        links.insert(connection);
        true
    }

    fn unregister(&self, connection: &Arc<Connection>) {
        self.links.lock().remove(connection);
        self.settle_if_closed();
        let mut watchers = self.watchers.lock();
        for id in connection.watched() {
            if let Some(connections) = watchers.get_mut(&id) {
                connections.remove(connection);
                if connections.is_empty() {
                    watchers.remove(&id);
                }
            }
        }
    }

    fn settle_if_closed(&self) {
        if self.closed.load(Ordering::SeqCst) && self.links.lock().is_empty() {
            let closing = self.closing.lock().take();
            if let Some(done) = closing {
                done.set(());
            }
        }
    }

    /// `connection` asked to report the end of the process `id`.
    fn watch(&self, id: &str, connection: &Arc<Connection>) {
        self.watchers.lock().entry(id.into()).or_default().insert(connection);
    }

    fn report_exited(&self, id: &str) {
        let connections = self.watchers.lock().remove(id).unwrap_or_default();
        for connection in connections.iter() {
            connection.exited(id);
        }
    }

    /// The peer reports that its process `id` has ended.
    fn remote_exited(&self, node: &NodeInner, connection: &Connection, id: &str) {
        self.peer(connection.address).forget_link(id);
        node.remote_exited(&Upid::new(id, connection.address));
    }

    fn send_body(&self, from: &Upid, to: &Upid, name: &str, body: &[u8]) {
        if self.closed.load(Ordering::Relaxed) {
            return;
        }
        let peer = self.peer(to.address());
        if let Some((attempt, delay)) = peer.send(self.own, from, to, name, body) {
            self.start_connecting(&peer, attempt, delay);
        }
    }
}

thread_local! {
    /// The buffer in which bodies are encoded, before they are copied to a connection's buffer. Encoding is user
    /// code, which must not run under a lock.
    static BODY: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}
/// A buffer that grew beyond this is not kept.
const MAX_KEPT: usize = 1 << 20;

impl Transport for TcpTransport {
    fn send(&self, from: &Upid, to: &Upid, name: &str, body: Vec<u8>) {
        self.send_body(from, to, name, &body);
    }

    fn send_with(&self, from: &Upid, to: &Upid, name: &str, encode: &mut dyn FnMut(&mut Vec<u8>)) {
        let mut body = BODY.take();
        encode(&mut body);
        self.send_body(from, to, name, &body);
        if body.capacity() <= MAX_KEPT {
            body.clear();
            BODY.set(body);
        }
    }

    fn link(&self, to: &Upid, reconnect: bool) {
        if self.closed.load(Ordering::Relaxed) {
            return self.lost(to.address(), Loss::Node);
        }
        let peer = self.peer(to.address());
        if let Some((attempt, delay)) = peer.link(self.own, to.id(), reconnect) {
            self.start_connecting(&peer, attempt, delay);
        }
    }

    fn is_same_process(&self, from: &Upid, linked: &Upid) -> bool {
        let (name, at) = (from.address(), linked.address());
        if from.id() != linked.id() {
            return false;
        }
        let peer = self.peers.read().known.get(&at).cloned();
        let Some(ip) = from.claimed_from() else {
            return peer.is_some_and(|peer| peer.advertised() == Some(name));
        };
        // The peer's connections must come from the address that this node's connection leads to. On this machine a
        // peer may advertise an address other than loopback.
        let there = peer.as_ref().and_then(|peer| peer.apache_ip());
        let is_here = at.ip().is_loopback() || at.ip() == self.own.ip();
        let expected =
            there.unwrap_or(if is_here { crate::socket::LOCALHOST } else { at.ip().to_canonical() });
        let has_name = name == at || ip.is_loopback() && at.ip().is_loopback() && name.port() == at.port();
        has_name
            && ip == expected
            && linked.claimed_from().is_none_or(|known| known == ip)
            && (there.is_some() || self.apache.contains(at))
    }

    fn local_exited(&self, upid: &Upid) {
        self.report_exited(upid.id());
    }

    fn forward(&self, to: Address, request: Outgoing, answer: Promise<Response>) {
        let Ok(permit) = self.forwarded.clone().try_acquire_owned() else {
            let why = format!("This node passes on {MAX_FORWARDED} requests at a time, and no more.");
            return answer.set(Response::text(StatusCode::SERVICE_UNAVAILABLE, why));
        };
        let (next, secure) = (self.next_arbiter.fetch_add(1, Ordering::Relaxed), self.secure.clone());
        self.runtime.arbiter(next).spawn_fn(move || {
            actix_rt::spawn(async move { answer.set(forward::forward(to, request, permit, secure).await) });
        });
    }

    fn close(&self, done: Promise<()>) {
        {
            let links = self.links.lock();
            self.closed.store(true, Ordering::SeqCst);
            *self.closing.lock() = Some(done);
            for connection in links.iter() {
                connection.finish();
            }
        }
        for peer in self.peers.read().known.values() {
            peer.close();
        }
        self.settle_if_closed();
    }

    fn as_tcp(self: Arc<Self>) -> Option<Arc<TcpTransport>> {
        Some(self)
    }
}

/// Writes all of `bytes`. With TLS a part could otherwise wait for the next write.
async fn write_all(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> std::io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}

/// Lets the worker on this thread run before the task continues.
async fn yield_to_worker() {
    let mut yielded = false;
    std::future::poll_fn(|cx| {
        if std::mem::replace(&mut yielded, true) {
            return std::task::Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        std::task::Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use super::connecting::APACHE_FOR;
    use super::*;

    #[test]
    fn an_apache_peer_is_recognized_by_its_name_and_its_ip_address() {
        let node = crate::Node::builder().listen("127.0.0.1:0").start().unwrap();
        let pid = node.spawn("a", Quiet).unwrap();
        let transport = TcpTransport::of(&pid.upid().local().unwrap().node.upgrade().unwrap()).unwrap();
        let at = |id: &str, ip: [u8; 4]| Upid::new(id, (ip, 5050).into());
        let from = |upid: &Upid, ip: [u8; 4]| Upid::claimed(upid.id(), upid.address(), ip.into());
        let master = at("master", [10, 0, 0, 1]);
        let is_master = |from: Upid| transport.is_same_process(&from, &master);
        assert!(!is_master(from(&master, [10, 0, 0, 1])), "not known as one of Apache's");
        transport.apache.add(master.address(), APACHE_FOR);
        assert!(is_master(from(&master, [10, 0, 0, 1])));
        assert!(!is_master(from(&master, [10, 0, 0, 2])), "from another IP address");
        assert!(!is_master(from(&at("slave", [10, 0, 0, 1]), [10, 0, 0, 1])));
        assert!(!is_master(at("master", [10, 0, 0, 2])));
        // Reached at a loopback address, but advertises another one.
        let local = at("master", [127, 0, 0, 1]);
        transport.apache.add(local.address(), APACHE_FOR);
        assert!(transport.is_same_process(&from(&master, [127, 0, 0, 1]), &local));
        assert!(!transport.is_same_process(&from(&master, [10, 0, 0, 1]), &local));
    }

    struct Quiet;

    impl crate::Process for Quiet {}
}

/// The decoders for [`crate::fuzzing`].
pub(crate) mod fuzzing {
    pub(crate) fn frames(stream: &[u8], size: usize) -> usize {
        super::frame::read_all(stream, size)
    }

    pub(crate) fn handshake(bytes: &[u8]) -> bool {
        super::handshake::read_any(bytes)
    }
}
