//! The state of a remote node: its connection, and the messages queued while connecting.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::time::Instant;

use super::apache::ApacheConnection;
use super::connection::Connection;
use super::order::InboundStreams;
use super::outbox::MAX_QUEUED;
use crate::access::PeerPolicy;
use crate::actor::trace::TraceContext;
use crate::actor::undeliverable::Header;
use crate::actor::upid::Upid;
use crate::base::entropy::os_rng;
use crate::base::reason::Undeliverable;
use crate::net::unhandled::Origin;
use crate::net::{Address, is_alias};

const BACK_OFF_MIN: Duration = Duration::from_millis(100);
/// Maximum reconnect backoff, kept short so that a restarted peer is found quickly.
const BACK_OFF_MAX: Duration = Duration::from_secs(1);

/// The node at one address.
pub(crate) struct Peer {
    pub(crate) address: Address,
    state: Mutex<State>,
    pub(super) inbound: InboundStreams,
}

struct State {
    mode: Mode,
    /// The number of the latest connection attempt. Results of earlier attempts are ignored.
    attempt: u64,
    /// The peer's processes that local processes are linked to. These links are re-sent on every new
    /// connection.
    linked: BTreeSet<Box<str>>,
    /// The latest link that the peer opened. It is used for sending if there is no other.
    incoming: Option<Arc<Connection>>,
    failures: u32,
    not_before: Option<Instant>,
    /// Whether the peer is known to support links.
    native: bool,
}

enum Mode {
    Idle,
    Connecting(Queue),
    Native(Arc<Connection>),
    Apache(Arc<ApacheConnection>),
}

/// Messages that wait for a connection, in order.
#[derive(Default)]
struct Queue {
    messages: VecDeque<Waiting>,
    n_bytes: usize,
}

struct Waiting {
    from: Upid,
    to: Upid,
    name: Box<str>,
    body: Box<[u8]>,
    trace: Option<TraceContext>,
}

impl Waiting {
    fn header(&self) -> Header<'_> {
        Header { from: &self.from, to: &self.to, name: &self.name }
    }
}

/// A connection attempt to start: its number and its delay.
type Attempt = (u64, Duration);

impl Queue {
    fn push(
        &mut self,
        Header { from, to, name }: Header<'_>,
        body: &[u8],
        trace: Option<TraceContext>,
    ) -> Result<(), Undeliverable> {
        let size = body.len() + name.len() + std::mem::size_of::<Waiting>();
        if self.n_bytes + size > MAX_QUEUED {
            return Err(Undeliverable::SendQueueFull);
        }
        self.n_bytes += size;
        let message =
            Waiting { from: from.clone(), to: to.clone(), name: name.into(), body: body.into(), trace };
        self.messages.push_back(message);
        Ok(())
    }

    fn flush(self, mut send: impl FnMut(&Waiting) -> Result<(), Undeliverable>) {
        let mut failures =
            self.messages.iter().filter_map(|message| Some((message.header(), send(message).err()?)));
        // The peer's lock is held, so these cannot be reported to the node, which may run user code.
        if let Some((first, reason)) = failures.next() {
            let n = 1 + failures.count();
            tracing::warn!(n, %first, %reason, "messages that waited for a connection were dropped");
        }
    }
}

impl State {
    /// Makes `connection` the active link. Re-sends the process links, and then flushes the queued messages.
    fn adopt(&mut self, own: Address, connection: &Arc<Connection>) {
        self.attempt += 1;
        self.failures = 0;
        self.not_before = None;
        self.native = true;
        connection.begin_epoch();
        for id in &self.linked {
            connection.link(id);
        }
        if let Mode::Connecting(queue) = std::mem::replace(&mut self.mode, Mode::Native(connection.clone())) {
            queue.flush(|message| connection.send(own, message.header(), &message.body, message.trace));
        }
    }

    fn live_incoming(&self) -> Option<Arc<Connection>> {
        self.incoming.clone().filter(|connection| connection.is_alive())
    }

    fn start_attempt(&mut self) -> Attempt {
        self.attempt += 1;
        let now = Instant::now();
        (self.attempt, self.not_before.map_or(Duration::ZERO, |then| then.saturating_duration_since(now)))
    }
}

impl Peer {
    pub(super) fn new(address: Address) -> Arc<Peer> {
        let state = State {
            mode: Mode::Idle,
            attempt: 0,
            linked: BTreeSet::new(),
            incoming: None,
            failures: 0,
            not_before: None,
            native: false,
        };
        Arc::new(Peer { address, state: Mutex::new(state), inbound: InboundStreams::default() })
    }

    /// Whether the peer can be removed without losing anything.
    pub(super) fn is_forgettable(&self) -> bool {
        let state = self.state.lock();
        matches!(state.mode, Mode::Idle)
            && state.incoming.is_none()
            && state.not_before.is_none_or(|then| then < Instant::now())
    }

    /// Returns whether the peer is known to support links. If so, silence indicates a failure rather than
    /// another protocol.
    pub(super) fn is_native(&self) -> bool {
        self.state.lock().native
    }

    /// Whether messages wait for a connection, and the last attempt, if any, has succeeded.
    pub(super) fn expects_connection(&self) -> bool {
        let state = self.state.lock();
        state.failures == 0 && matches!(&state.mode, Mode::Connecting(queue) if !queue.messages.is_empty())
    }

    /// Whether the peer may send over another link than this node does, as after a simultaneous open.
    pub(super) fn has_two_links(&self) -> bool {
        let state = self.state.lock();
        matches!((&state.mode, state.live_incoming()), (Mode::Native(own), Some(other)) if !Arc::ptr_eq(own, &other))
    }

    /// Whether there is a link to the peer.
    pub(super) fn is_linked(&self) -> bool {
        let state = self.state.lock();
        matches!(&state.mode, Mode::Native(connection) if connection.is_alive())
            || state.live_incoming().is_some()
    }

    /// Whether messages to the peer are sent over this link.
    pub(super) fn uses(&self, connection: &Arc<Connection>) -> bool {
        matches!(&self.state.lock().mode, Mode::Native(current) if Arc::ptr_eq(current, connection))
    }

    /// The IP address of the connection with Apache's wire protocol, if there is one.
    pub(super) fn apache_ip(&self) -> Option<IpAddr> {
        match &self.state.lock().mode {
            Mode::Apache(connection) => Some(connection.ip),
            _ => None,
        }
    }

    /// The address that the peer advertises, if there is a link.
    pub(super) fn advertised(&self) -> Option<Address> {
        match &self.state.lock().mode {
            Mode::Native(connection) => Some(connection.advertised),
            _ => None,
        }
    }

    /// Whether the peer knows this node by an alias on the active link.
    pub(super) fn has_assigned_alias(&self) -> bool {
        matches!(&self.state.lock().mode, Mode::Native(connection) if connection.has_alias)
    }

    /// Records that the peer declined the upgrade.
    pub(super) fn set_not_native(&self) {
        self.state.lock().native = false;
    }

    /// Sends a message, or queues it until there is a connection. Returns the attempt to start, if one is needed.
    pub(super) fn send(
        &self,
        own: Address,
        header: Header<'_>,
        body: &[u8],
        trace: Option<TraceContext>,
    ) -> Result<Option<Attempt>, Undeliverable> {
        let mut state = self.state.lock();
        let State { mode, linked, .. } = &mut *state;
        match mode {
            Mode::Native(connection) => return connection.send(own, header, body, trace).map(|()| None),
            Mode::Connecting(queue) => return queue.push(header, body, trace).map(|()| None),
            Mode::Apache(connection) => match connection.send(header, body) {
                // An idle connection has closed. One that a link keeps open closes only if it was lost, and the linked
                // processes are about to be notified.
                Err(Undeliverable::Unreachable) if linked.is_empty() => {}
                sent => return sent.map(|()| None),
            },
            Mode::Idle => {}
        }
        if let Some(connection) = state.live_incoming() {
            state.adopt(own, &connection);
            return connection.send(own, header, body, trace).map(|()| None);
        }
        let mut queue = Queue::default();
        queue.push(header, body, trace)?;
        state.mode = Mode::Connecting(queue);
        Ok(Some(state.start_attempt()))
    }

    /// Returns the connection that messages take, and keeps it open. Without one, returns the attempt to start, if one is
    /// needed.
    pub(super) fn connection(&self, own: Address) -> (Option<Origin>, Option<Attempt>) {
        let mut state = self.state.lock();
        match &state.mode {
            Mode::Native(connection) => return (connection.origin.filter(|_| connection.is_alive()), None),
            Mode::Apache(connection) => return (connection.origin.filter(|_| connection.persist()), None),
            Mode::Connecting(_) => return (None, None),
            Mode::Idle => {}
        }
        if let Some(connection) = state.live_incoming() {
            state.adopt(own, &connection);
            return (connection.origin, None);
        }
        state.mode = Mode::Connecting(Queue::default());
        (None, Some(state.start_attempt()))
    }

    /// Links to the peer's process `id`. Returns the attempt to start, if one is needed.
    pub(super) fn link(&self, own: Address, id: &str, reconnect: bool) -> Option<Attempt> {
        let mut state = self.state.lock();
        let kept = !state.linked.is_empty();
        state.linked.insert(id.into());
        match &state.mode {
            Mode::Connecting(_) => return None,
            Mode::Native(connection) if !reconnect => {
                connection.link(id);
                return None;
            }
            // If a connection kept open by a link has closed, it was lost. This process will be notified with
            // the others.
            Mode::Apache(connection) if !reconnect && (connection.persist() || kept) => return None,
            // Replace the connection. The old one flushes its queue, and notifies no process when it closes.
            Mode::Native(connection) => connection.retire(),
            Mode::Apache(connection) => connection.finish(),
            Mode::Idle => {
                if let Some(connection) = state.live_incoming().filter(|_| !reconnect) {
                    state.adopt(own, &connection);
                    return None;
                }
            }
        }
        state.mode = Mode::Connecting(Queue::default());
        Some(state.start_attempt())
    }

    /// Re-sends all process links to the peer.
    pub(super) fn relink(&self) {
        let state = self.state.lock();
        if let Mode::Native(connection) = &state.mode {
            state.linked.iter().for_each(|id| connection.link(id));
        }
    }

    pub(super) fn forget_link(&self, id: &str) {
        self.state.lock().linked.remove(id);
    }

    /// Handles an attempt that established a link. Returns false if the attempt was superseded.
    pub(super) fn connected(&self, attempt: u64, connection: &Arc<Connection>, own: Address) -> bool {
        let mut state = self.state.lock();
        let wanted = state.attempt == attempt;
        if wanted {
            state.adopt(own, connection);
        }
        wanted
    }

    /// Handles an attempt that connected with Apache's wire protocol. Returns the connection, unless the
    /// attempt was superseded.
    pub(super) fn connected_apache(
        &self,
        attempt: u64,
        ip: IpAddr,
        origin: Option<Origin>,
        policy: Option<Arc<dyn PeerPolicy>>,
    ) -> Option<Arc<ApacheConnection>> {
        let mut state = self.state.lock();
        if state.attempt != attempt {
            return None;
        }
        state.failures = 0;
        state.not_before = None;
        let connection = ApacheConnection::new(ip, origin, !state.linked.is_empty(), policy);
        if let Mode::Connecting(queue) = std::mem::replace(&mut state.mode, Mode::Apache(connection.clone()))
        {
            queue.flush(|message| connection.send(message.header(), &message.body));
        }
        Some(connection)
    }

    /// Handles a failed attempt. If the peer is lost, returns the number of dropped messages. Returns `None`
    /// if the attempt was superseded or an incoming link can be used instead.
    pub(super) fn failed(&self, attempt: u64, own: Address) -> Option<usize> {
        let mut state = self.state.lock();
        if state.attempt != attempt {
            return None;
        }
        state.failures += 1;
        let back_off = BACK_OFF_MIN.saturating_mul(1 << state.failures.min(10) >> 1).min(BACK_OFF_MAX);
        state.not_before = Some(Instant::now() + jittered(back_off));
        if let Some(connection) = state.live_incoming() {
            state.adopt(own, &connection);
            return None;
        }
        state.linked.clear();
        match std::mem::replace(&mut state.mode, Mode::Idle) {
            Mode::Connecting(queue) => Some(queue.messages.len()),
            _ => Some(0),
        }
    }

    /// Handles an incoming link. Returns true if the peer has restarted since the last connection.
    pub(super) fn accepted(&self, connection: &Arc<Connection>, own: Address) -> bool {
        let mut state = self.state.lock();
        state.incoming = Some(connection.clone());
        match &state.mode {
            Mode::Idle => {}
            // On a simultaneous open, both sides keep the connection opened by the node with the lower
            // address.
            Mode::Connecting(_) if self.address < own || is_alias(self.address) => {}
            Mode::Connecting(_) => return false,
            Mode::Native(old) if old.incarnation != connection.incarnation => {
                old.close();
                state.linked.clear();
                state.adopt(own, connection);
                return true;
            }
            // The peer opened a new link because the previous one may be dead.
            Mode::Native(old) if old.accepted => old.finish(),
            Mode::Native(_) => return false,
            Mode::Apache(old) => old.finish(),
        }
        state.adopt(own, connection);
        false
    }

    /// Handles a closed link. Returns true if it was the active one, so that the peer is lost.
    pub(super) fn lost(&self, connection: &Arc<Connection>) -> bool {
        let mut state = self.state.lock();
        if state.incoming.as_ref().is_some_and(|incoming| Arc::ptr_eq(incoming, connection)) {
            state.incoming = None;
        }
        let lost = matches!(&state.mode, Mode::Native(current) if Arc::ptr_eq(current, connection));
        if lost {
            state.mode = Mode::Idle;
            state.linked.clear();
        }
        lost
    }

    /// Like `lost`, for a connection with Apache's wire protocol.
    pub(super) fn lost_apache(&self, connection: &Arc<ApacheConnection>) -> bool {
        let mut state = self.state.lock();
        let current = matches!(&state.mode, Mode::Apache(current) if Arc::ptr_eq(current, connection));
        if current {
            state.mode = Mode::Idle;
            state.linked.clear();
        }
        current
    }

    /// Cancels any connection attempt and finishes any Apache connection. The transport closes links itself.
    /// Returns the number of messages that still waited for a connection.
    pub(super) fn close(&self) -> usize {
        let mut state = self.state.lock();
        state.attempt += 1;
        match std::mem::replace(&mut state.mode, Mode::Idle) {
            Mode::Connecting(queue) => return queue.messages.len(),
            Mode::Apache(connection) => connection.finish(),
            Mode::Idle | Mode::Native(_) => {}
        }
        0
    }
}

/// Applies ±25% jitter, so that nodes do not all reconnect at once.
#[allow(clippy::disallowed_methods)]
fn jittered(duration: Duration) -> Duration {
    duration.mul_f64(os_rng().random_range(0.75..1.25))
}
