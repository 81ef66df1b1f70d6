//! The TCP transport for messages between nodes.
//!
//! Two nodes of this library share one long-lived connection, a link, which begins as an HTTP upgrade and
//! carries frames in both directions. An Apache libprocess node is recognized because it declines the upgrade
//! or sends a message first, and receives each message as an HTTP request. Both kinds of connection arrive on
//! the node's single port, whose server passes them to [`accept_native`] and [`deliver_wire_message`].
//!
//! A peer cannot use the address of another node. Its address is confirmed by a callback (`proof.rs`), or
//! replaced by an alias (`alias.rs`). Only nodes that share a private TLS key, as in `frameworks/actors`,
//! skip both.

mod alias;
mod apache;
mod connecting;
mod connection;
mod dial;
mod forward;
#[cfg(feature = "websocket")]
mod forward_web_socket;
mod frame;
mod handshake;
mod idle;
mod keepalive;
mod order;
mod outbox;
mod peer;
mod proof;
mod reading;
mod wire;

use std::any::Any;
use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use alias::Aliases;
use bytes::BytesMut;
use connection::{CloseReason, Connection, Flush};
use handshake::{Greeting, Handshake};
use keepalive::KeepaliveConfig;
use parking_lot::{Mutex, RwLock};
use peer::Peer;
use proof::Proofs;
use rand::RngExt as _;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::Semaphore;
pub(crate) use wire::{admit_wire_sender, deliver_wire_message, is_wire_message, wire_sender};

use crate::access::PeerPolicy;
use crate::actor::hosting::Transport;
use crate::actor::links::Loss;
use crate::actor::node::NodeInner;
use crate::actor::trace::TraceContext;
use crate::actor::undeliverable::Header;
use crate::actor::upid::Upid;
use crate::base::entropy::os_rng;
use crate::base::reason::{ExitReason, Undeliverable};
use crate::future::{Future, Promise};
use crate::host::runtime::Runtime;
use crate::http::{Outgoing, Response, StatusCode};
use crate::net::Address;
use crate::net::recent::RecentAddresses;
use crate::net::unhandled::MessagePath;
use crate::tls::{Socket, TlsContext};

/// Maximum concurrent connection attempts; further attempts wait. Any client can make this node connect to
/// addresses that never respond, and each attempt holds a file descriptor.
const MAX_ATTEMPTS: usize = 512;
/// Maximum concurrent proxied requests. Each holds two file descriptors.
const MAX_FORWARDED: usize = 512;
/// How long a shutdown waits for connections that have messages to send.
const CONNECT_GRACE: Duration = Duration::from_secs(3);
const CONNECT_POLL: Duration = Duration::from_millis(2);
/// Minimum table size at which unused peers are pruned.
const MANY_PEERS: usize = 1024;

/// Accepts a connection whose first bytes, `arrived`, are `GET /__link__ `. If the handshake establishes a
/// link, the returned future serves it until it closes.
pub(crate) async fn accept_native(
    node: Arc<NodeInner>,
    mut stream: Socket,
    arrived: BytesMut,
) -> Option<impl std::future::Future<Output = ()>> {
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
    /// The table size that triggers the next pruning.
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
            // Double the threshold to amortize the cost. Otherwise each new node would trigger a scan of
            // thousands of peers.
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
    /// The connections to notify when a local process exits, by process ID.
    watchers: Mutex<HashMap<Box<str>, Connections>>,
    /// The peers treated as Apache libprocess nodes.
    apache: RecentAddresses,
    /// The peers that refused the latest attempt to connect, oldest first, with their reasons.
    refusals: Mutex<VecDeque<(Address, String)>>,
    attempts: Semaphore,
    forwarded: Arc<Semaphore>,
    idle: idle::IdleConnections,
    proofs: Proofs,
    aliases: Aliases,
    /// Whether this node accepts an alias from its peers.
    is_client: bool,
    /// Set if this node uses TLS.
    secure: Option<Arc<TlsContext>>,
    closed: AtomicBool,
    /// Fulfilled once the last link has flushed its queue and closed.
    closing: Mutex<Option<Promise<()>>>,
    flush: Flush,
}

impl TcpTransport {
    #[allow(clippy::disallowed_methods)]
    pub(crate) fn new(
        node: &Arc<NodeInner>,
        runtime: Runtime,
        require_ip_match: bool,
        is_client: bool,
        secure: Option<Arc<TlsContext>>,
    ) -> Arc<TcpTransport> {
        Arc::new_cyclic(|me| TcpTransport {
            me: me.clone(),
            node: node.weak(),
            own: node.address(),
            incarnation: os_rng().random(),
            runtime,
            next_arbiter: AtomicUsize::new(0),
            require_ip_match,
            peers: RwLock::default(),
            links: Mutex::default(),
            watchers: Mutex::default(),
            apache: RecentAddresses::default(),
            refusals: Mutex::default(),
            attempts: Semaphore::new(MAX_ATTEMPTS),
            forwarded: Arc::new(Semaphore::new(MAX_FORWARDED)),
            idle: idle::IdleConnections::default(),
            proofs: Proofs::default(),
            aliases: Aliases::default(),
            is_client,
            secure,
            closed: AtomicBool::new(false),
            closing: Mutex::default(),
            flush: Flush::default(),
        })
    }

    /// The node's transport, if it is the one over TCP.
    pub(crate) fn of(node: &NodeInner) -> Option<Arc<TcpTransport>> {
        let transport: Arc<dyn Any + Send + Sync> = node.transport()?.clone();
        transport.downcast().ok()
    }

    /// Returns the node's TLS context, if it uses TLS.
    pub(crate) fn secure(&self) -> Option<&Arc<TlsContext>> {
        self.secure.as_ref()
    }

    fn node(&self) -> Option<Arc<NodeInner>> {
        self.node.upgrade()
    }

    fn peer_policy(&self) -> Option<Arc<dyn PeerPolicy>> {
        self.node()?.access().peers.clone()
    }

    fn greeting(&self) -> Greeting {
        Greeting { address: self.own, incarnation: self.incarnation }
    }

    fn wanted_pace(&self) -> KeepaliveConfig {
        KeepaliveConfig::wanted(self.links.lock().0.len())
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

    /// Serves an incoming link after its handshake.
    async fn accepted(self: &Arc<Self>, opened: Handshake, stream: Socket) {
        let greeting = opened.greeting;
        let peer = self.peer(greeting.address);
        let connection = Connection::new(greeting.address, &opened, true, self.peer_policy());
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
        let why = connection.run(self, peer, stream, arrived).await;
        match why {
            CloseReason::ByPeer | CloseReason::ByUs => {
                tracing::debug!(peer = %peer.address, %why, "the link closed")
            }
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

    /// Reports the peer's responsiveness to linked processes, if `connection` is the active one.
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
        self.finish_closing();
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

    fn finish_closing(&self) {
        if self.closed.load(Ordering::SeqCst) && self.links.lock().is_empty() {
            let closing = self.closing.lock().take();
            if let Some(done) = closing {
                done.set(());
            }
        }
    }

    /// Subscribes `connection` to the exit of the local process `id`.
    fn watch(&self, id: &str, connection: &Arc<Connection>) {
        self.watchers.lock().entry(id.into()).or_default().insert(connection);
    }

    fn report_exited(&self, id: &str, reason: &ExitReason) {
        let connections = self.watchers.lock().remove(id).unwrap_or_default();
        for connection in connections.iter() {
            connection.exited(id, reason);
        }
    }

    /// Handles a peer's report that its process `id` has exited.
    fn remote_exited(&self, node: &NodeInner, connection: &Connection, id: &str, reason: &ExitReason) {
        self.peer(connection.address).forget_link(id);
        node.remote_exited(&Upid::new(id, connection.address), reason);
    }
}

impl Transport for TcpTransport {
    fn send(
        &self,
        header: Header<'_>,
        body: &[u8],
        trace: Option<TraceContext>,
    ) -> Result<(), Undeliverable> {
        if self.closed.load(Ordering::Relaxed) {
            return Err(Undeliverable::Unreachable);
        }
        frame::check_size(header.to.id(), header.from.id(), header.name, body)
            .map_err(|_| Undeliverable::Unencodable)?;
        let peer = self.peer(header.to.address());
        if let Some((attempt, delay)) = peer.send(self.own, header, body, trace)? {
            self.start_connecting(&peer, attempt, delay);
        }
        Ok(())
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
        let expected = there.unwrap_or(if is_here { crate::net::LOCALHOST } else { at.ip().to_canonical() });
        let has_name = name == at || ip.is_loopback() && at.ip().is_loopback() && name.port() == at.port();
        if !has_name || ip != expected {
            return false;
        }
        let matches_earlier_claim = linked.claimed_from().is_none_or(|known| known == ip);
        let is_apache = there.is_some() || self.apache.contains(at);
        matches_earlier_claim && is_apache
    }

    fn path_to(&self, to: &Upid) -> MessagePath {
        let peer = self.peer(to.address());
        let (connection, attempt) = peer.connection(self.own);
        if let Some((attempt, delay)) = attempt {
            self.start_connecting(&peer, attempt, delay);
        }
        connection.map_or(MessagePath::Connecting, MessagePath::Tcp)
    }

    fn has_alias_at(&self, peer: &Upid) -> bool {
        self.peers.read().known.get(&peer.address()).is_some_and(|peer| peer.has_assigned_alias())
    }

    fn refusal_by(&self, peer: &Upid) -> Option<String> {
        self.refusals
            .lock()
            .iter()
            .find(|(address, _)| *address == peer.address())
            .map(|(_, why)| why.clone())
    }

    fn local_exited(&self, upid: &Upid, reason: &ExitReason) {
        self.report_exited(upid.id(), reason);
    }

    fn report_responsive(&self, proxy: &Upid, is_responsive: bool) {
        for connection in self.watchers.lock().get(proxy.id()).into_iter().flat_map(|all| all.iter()) {
            connection.report_responsive(proxy.id(), is_responsive);
        }
    }

    fn finish_connecting(&self) -> Future<()> {
        let peers: Vec<_> =
            self.peers.read().known.values().filter(|peer| peer.expects_connection()).cloned().collect();
        if peers.is_empty() {
            return Future::ready(());
        }
        let (promise, future) = Promise::new();
        let connected = async move {
            while peers.iter().any(|peer| peer.expects_connection()) {
                tokio::time::sleep(CONNECT_POLL).await;
            }
        };
        self.runtime.control().spawn(async move {
            let _ = tokio::time::timeout(CONNECT_GRACE, connected).await;
            promise.set(());
        });
        future
    }

    fn forward(&self, to: Address, request: Outgoing, answer: Promise<Response>) {
        let Ok(permit) = self.forwarded.clone().try_acquire_owned() else {
            let why = format!("This node proxies at most {MAX_FORWARDED} requests at a time.");
            return answer.set(Response::text(StatusCode::SERVICE_UNAVAILABLE, why));
        };
        let (next, secure) = (self.next_arbiter.fetch_add(1, Ordering::Relaxed), self.secure.clone());
        let (policy, idle) = (self.peer_policy(), self.idle.clone());
        self.runtime.arbiter(self.runtime.responsive_worker(next)).spawn_fn(move || {
            actix_rt::spawn(async move {
                answer.set(forward::forward(to, request, permit, secure, policy, idle).await)
            });
        });
    }

    fn flush_within(&self, timeout: Duration) {
        self.flush.begin(timeout);
    }

    fn n_unflushed(&self) -> usize {
        self.flush.n_unfinished()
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
        let peers: Vec<_> = self.peers.read().known.values().cloned().collect();
        for peer in peers {
            let n_dropped = peer.close();
            self.node().inspect(|node| {
                node.undeliverable_to_node(peer.address, n_dropped, &"this node has shut down")
            });
        }
        self.finish_closing();
    }
}

/// Writes all of `bytes` and flushes, because TLS could otherwise buffer the tail until the next write.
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
    use super::connecting::APACHE_TTL;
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
        transport.apache.add(master.address(), APACHE_TTL);
        assert!(is_master(from(&master, [10, 0, 0, 1])));
        assert!(!is_master(from(&master, [10, 0, 0, 2])), "from another IP address");
        assert!(!is_master(from(&at("slave", [10, 0, 0, 1]), [10, 0, 0, 1])));
        assert!(!is_master(at("master", [10, 0, 0, 2])));
        // Reached at a loopback address, but advertises another one.
        let local = at("master", [127, 0, 0, 1]);
        transport.apache.add(local.address(), APACHE_TTL);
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
