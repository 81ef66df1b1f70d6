//! Another node: the connection to it, and the messages that wait for one.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::apache::ApacheConnection;
use super::connection::Connection;
use super::outbox::MAX_QUEUED;
use crate::upid::{Address, Upid};

const BACK_OFF_MIN: Duration = Duration::from_millis(100);
/// The longest pause between attempts to connect, so that a restarted peer is found soon.
const BACK_OFF_MAX: Duration = Duration::from_secs(1);

/// The node at one address.
pub(crate) struct Peer {
    pub(crate) address: Address,
    state: Mutex<State>,
}

struct State {
    mode: Mode,
    /// The number of the latest attempt to connect. Results of earlier ones are ignored.
    attempt: u64,
    /// The processes of the peer that processes here are linked to. Every new connection sends them to the peer.
    linked: BTreeSet<Box<str>>,
    /// The latest link that the peer opened. It is used for sending if there is no other.
    incoming: Option<Arc<Connection>>,
    failures: u32,
    not_before: Option<Instant>,
    /// Whether the peer makes links, as far as it has shown.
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
    n_dropped: usize,
}

struct Waiting {
    from: Upid,
    to: Upid,
    name: Box<str>,
    body: Box<[u8]>,
}

/// An attempt to start: its number, and how long to wait before it.
type Attempt = (u64, Duration);

impl Queue {
    fn push(&mut self, from: &Upid, to: &Upid, name: &str, body: &[u8]) {
        let size = body.len() + name.len() + std::mem::size_of::<Waiting>();
        if self.n_bytes + size > MAX_QUEUED {
            self.n_dropped += 1;
            return;
        }
        self.n_bytes += size;
        let message = Waiting { from: from.clone(), to: to.clone(), name: name.into(), body: body.into() };
        self.messages.push_back(message);
    }

    fn flush(self, address: Address, mut send: impl FnMut(&Waiting)) {
        if self.n_dropped > 0 {
            let n_dropped = self.n_dropped;
            tracing::warn!(peer = %address, n_dropped, "too many messages while connecting; some were dropped");
        }
        for message in &self.messages {
            send(message);
        }
    }
}

impl State {
    /// Changes to this link. Sends the linked processes to the peer, then the waiting messages.
    fn adopt(&mut self, address: Address, own: Address, connection: &Arc<Connection>) {
        self.attempt += 1;
        self.failures = 0;
        self.not_before = None;
        self.native = true;
        for id in &self.linked {
            connection.link(id);
        }
        if let Mode::Connecting(queue) = std::mem::replace(&mut self.mode, Mode::Native(connection.clone())) {
            queue.flush(address, |m| connection.send(own, &m.from, &m.to, &m.name, &m.body));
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
        Arc::new(Peer { address, state: Mutex::new(state) })
    }

    /// Whether the peer can be removed without losing anything.
    pub(super) fn is_forgettable(&self) -> bool {
        let state = self.state.lock();
        matches!(state.mode, Mode::Idle)
            && state.incoming.is_none()
            && state.not_before.is_none_or(|then| then < Instant::now())
    }

    /// Whether the peer is known to make links. Then silence means a problem, not another protocol.
    pub(super) fn is_native(&self) -> bool {
        self.state.lock().native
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

    /// The peer did not accept an upgrade.
    pub(super) fn set_not_native(&self) {
        self.state.lock().native = false;
    }

    /// Sends a message, or queues it until there is a connection. Returns the attempt to start, if one is needed.
    pub(super) fn send(
        &self,
        own: Address,
        from: &Upid,
        to: &Upid,
        name: &str,
        body: &[u8],
    ) -> Option<Attempt> {
        let mut state = self.state.lock();
        match &mut state.mode {
            Mode::Native(connection) => {
                connection.send(own, from, to, name, body);
                return None;
            }
            Mode::Connecting(queue) => {
                queue.push(from, to, name, body);
                return None;
            }
            Mode::Apache(connection) => {
                // A connection that a link keeps has ended only if it was lost. Linked processes are about to be
                // notified.
                if connection.send(from, to, name, body) || !state.linked.is_empty() {
                    return None;
                }
            }
            Mode::Idle => {}
        }
        if let Some(connection) = state.live_incoming() {
            state.adopt(self.address, own, &connection);
            connection.send(own, from, to, name, body);
            return None;
        }
        let mut queue = Queue::default();
        queue.push(from, to, name, body);
        state.mode = Mode::Connecting(queue);
        Some(state.start_attempt())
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
            // A connection that a link kept has ended, so it was lost. This process will be notified with the others.
            Mode::Apache(connection) if !reconnect && (connection.persist() || kept) => return None,
            // Replaced: sends what is queued, and notifies no process when it ends.
            Mode::Native(connection) => connection.retire(),
            Mode::Apache(connection) => connection.finish(),
            Mode::Idle => {
                if let Some(connection) = state.live_incoming().filter(|_| !reconnect) {
                    state.adopt(self.address, own, &connection);
                    return None;
                }
            }
        }
        state.mode = Mode::Connecting(Queue::default());
        Some(state.start_attempt())
    }

    /// Sends all linked processes to the peer again.
    pub(super) fn relink(&self) {
        let state = self.state.lock();
        if let Mode::Native(connection) = &state.mode {
            state.linked.iter().for_each(|id| connection.link(id));
        }
    }

    pub(super) fn forget_link(&self, id: &str) {
        self.state.lock().linked.remove(id);
    }

    /// An attempt has led to a link. False if the link is no longer needed.
    pub(super) fn connected(&self, attempt: u64, connection: &Arc<Connection>, own: Address) -> bool {
        let mut state = self.state.lock();
        let wanted = state.attempt == attempt;
        if wanted {
            state.adopt(self.address, own, connection);
        }
        wanted
    }

    /// An attempt has led to a connection with Apache's wire protocol. Returns it, if it is still needed.
    pub(super) fn connected_apache(&self, attempt: u64, ip: IpAddr) -> Option<Arc<ApacheConnection>> {
        let mut state = self.state.lock();
        if state.attempt != attempt {
            return None;
        }
        state.failures = 0;
        state.not_before = None;
        let connection = ApacheConnection::new(self.address, ip, !state.linked.is_empty());
        if let Mode::Connecting(queue) = std::mem::replace(&mut state.mode, Mode::Apache(connection.clone()))
        {
            queue.flush(self.address, |m| {
                connection.send(&m.from, &m.to, &m.name, &m.body);
            });
        }
        Some(connection)
    }

    /// An attempt has failed. If the peer is lost, returns the number of dropped messages. `None` if a later attempt
    /// has started, or a link from the peer can be used.
    pub(super) fn failed(&self, attempt: u64, own: Address) -> Option<usize> {
        let mut state = self.state.lock();
        if state.attempt != attempt {
            return None;
        }
        state.failures += 1;
        let back_off = BACK_OFF_MIN.saturating_mul(1 << state.failures.min(10) >> 1).min(BACK_OFF_MAX);
        state.not_before = Some(Instant::now() + jittered(back_off));
        if let Some(connection) = state.live_incoming() {
            state.adopt(self.address, own, &connection);
            return None;
        }
        state.linked.clear();
        match std::mem::replace(&mut state.mode, Mode::Idle) {
            Mode::Connecting(queue) => Some(queue.messages.len() + queue.n_dropped),
            _ => Some(0),
        }
    }

    /// The peer has opened a link. True if the peer has restarted since the last connection.
    pub(super) fn accepted(&self, connection: &Arc<Connection>, own: Address) -> bool {
        let mut state = self.state.lock();
        state.incoming = Some(connection.clone());
        match &state.mode {
            Mode::Idle => {}
            // Both sides connect at the same time. Both keep the connection from the node with the lower address.
            Mode::Connecting(_) if self.address < own => {}
            Mode::Connecting(_) => return false,
            Mode::Native(old) if old.incarnation != connection.incarnation => {
                old.close();
                state.linked.clear();
                state.adopt(self.address, own, connection);
                return true;
            }
            // The peer opened a new link because the previous one may be dead.
            Mode::Native(old) if old.accepted => old.finish(),
            Mode::Native(_) => return false,
            Mode::Apache(old) => old.finish(),
        }
        state.adopt(self.address, own, connection);
        false
    }

    /// A link has ended. True if the peer is lost.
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

    /// A connection with Apache's wire protocol has ended. True if the peer is lost.
    pub(super) fn lost_apache(&self, connection: &Arc<ApacheConnection>) -> bool {
        let mut state = self.state.lock();
        let current = matches!(&state.mode, Mode::Apache(current) if Arc::ptr_eq(current, connection));
        if current {
            state.mode = Mode::Idle;
            state.linked.clear();
        }
        current
    }

    /// Ends all connections to the peer.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.attempt += 1;
        if let Mode::Apache(connection) = std::mem::replace(&mut state.mode, Mode::Idle) {
            connection.finish();
        }
    }
}

/// Changes `duration` by up to a quarter, so that many nodes do not reconnect at the same time.
#[allow(clippy::disallowed_methods)]
fn jittered(duration: Duration) -> Duration {
    duration.mul_f64(rand::random_range(0.75..1.25))
}
