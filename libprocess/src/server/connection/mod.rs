//! The state and timeouts of an HTTP connection.

mod empty_host;
pub(super) mod request_body;
mod socket;

use std::cell::{Cell, OnceCell, RefCell};
use std::net::{IpAddr, Ipv4Addr};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Waker;

use request_body::BodyMemory;
pub(super) use socket::Connection;

use super::admitted::AdmittedRequest;
use super::connection_limit::ConnectionPermit;
use super::framing::Framing;
use crate::access::{Denied, peer_uid};
use crate::http::drain::{Client, Clients, Phase};
use crate::http::response_stream::Watch;
use crate::net::client_ip;
use crate::net::unhandled::Unhandled;
use crate::tls::{CertificateSubject, Socket};

/// Base timeout for a request body, in seconds. Each [`BODY_RATE`] bytes received add one second.
const BODY_SECS: u32 = 60;
/// Minimum transfer rate of a request body, in bytes per second.
const BODY_RATE: u64 = 16 << 10;
/// Write timeout, in seconds.
const WRITE_SECS: u32 = 60;
/// Maximum bytes of a rejected request to read and discard, so that the client can read the error response.
const MAX_DISCARDED: usize = 4 << 20;
/// Timeout for discarding them, in seconds.
const DISCARD_SECS: u32 = 15;

/// A coarse one-second clock for the timeouts of one arbiter's connections.
#[derive(Default)]
pub(crate) struct Ticker {
    now: Cell<u32>,
    connections: RefCell<Vec<Weak<State>>>,
}

impl Ticker {
    /// Advances the clock by one second, and aborts connections that have timed out or lost their credential.
    pub(crate) fn tick(&self) {
        let now = self.now.get().saturating_add(1);
        self.now.set(now);
        let mut expired = Vec::new();
        self.connections.borrow_mut().retain(|connection| {
            let Some(connection) = connection.upgrade() else { return false };
            if now >= connection.read_by.get().min(connection.write_by.get()) || connection.is_revoked() {
                expired.push(connection);
            }
            true
        });
        for connection in expired {
            connection.aborted.set(true);
            connection.wake();
        }
    }

    /// Starts a graceful shutdown: closes idle connections now, and the others after their current response.
    pub(crate) fn close_idle(&self) {
        let connections: Vec<_> = self.connections.borrow().iter().filter_map(Weak::upgrade).collect();
        connections.iter().for_each(|connection| connection.close_when_idle());
    }
}

const NEVER: u32 = u32::MAX;

/// The state that a connection shares with the request it carries.
pub(crate) struct State {
    /// The client's IP address, or a loopback address if the client is on this machine.
    pub(crate) client_ip: IpAddr,
    /// Looked up when the connection opens, because another user can get the client's port once it has closed.
    pub(crate) peer_uid: Option<u32>,
    /// Whether the node trusts the peer of this connection.
    pub(crate) trust: Result<(), Denied>,
    /// Whether the connection is plaintext rather than TLS.
    pub(crate) is_plain: bool,
    /// The name in the client's certificate.
    pub(crate) certificate: Option<String>,
    /// The current request, if it is authenticated.
    pub(crate) admitted: RefCell<Option<AdmittedRequest>>,
    ticker: Rc<Ticker>,
    framing: Cell<Framing>,
    /// Whether bytes of a pipelined request, or EOF, have already been read.
    waiting: Cell<bool>,
    /// Whether a request is being served. If so, new bytes belong to a later request.
    serving: Cell<bool>,
    read_by: Cell<u32>,
    write_by: Cell<u32>,
    body_since: Cell<u32>,
    body_read: Cell<u64>,
    /// How many more bytes of an unread body may be discarded.
    discard: Cell<Option<usize>>,
    /// The memory accounting for a large request body.
    body_memory: RefCell<Option<Arc<BodyMemory>>>,
    /// The response body that is being streamed.
    stream: RefCell<Option<Watch>>,
    /// Whether the connection must be reset immediately.
    aborted: Cell<bool>,
    /// Whether the connection must close once it is idle.
    closing: Cell<bool>,
    client: OnceCell<Client>,
    /// Unhandled messages in Apache's wire protocol. Other requests are handled one at a time.
    pub(crate) unhandled: Arc<Unhandled>,
    waker: RefCell<Option<Waker>>,
    permit: ConnectionPermit,
}

impl State {
    fn new(
        socket: &Socket,
        trust: Result<(), Denied>,
        ticker: Rc<Ticker>,
        permit: ConnectionPermit,
    ) -> Rc<State> {
        let owner = socket.certificate().and_then(CertificateSubject::of);
        // If the connection is already closed, it has no address and no request.
        let client_ip = client_ip(socket.tcp()).unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let state = Rc::new(State {
            client_ip,
            peer_uid: client_ip.is_loopback().then(|| peer_uid::of_stream(socket.tcp())).flatten(),
            trust,
            is_plain: socket.is_plain(),
            certificate: owner.and_then(|owner| owner.name),
            admitted: RefCell::new(None),
            framing: Cell::new(Framing::START),
            waiting: Cell::new(false),
            serving: Cell::new(false),
            read_by: Cell::new(NEVER),
            write_by: Cell::new(NEVER),
            body_since: Cell::new(0),
            body_read: Cell::new(0),
            discard: Cell::new(None),
            body_memory: RefCell::new(None),
            stream: RefCell::new(None),
            aborted: Cell::new(false),
            closing: Cell::new(false),
            client: OnceCell::new(),
            unhandled: Unhandled::of(crate::Origin::of(socket.tcp())),
            waker: RefCell::new(None),
            permit,
            ticker: ticker.clone(),
        });
        ticker.connections.borrow_mut().push(Rc::downgrade(&state));
        state
    }

    /// A request that only waits for its handler is not rechecked: it may be the one that revokes the credential.
    fn is_revoked(&self) -> bool {
        let is_open = !self.is_read() || self.stream.borrow().is_some();
        is_open
            && self.admitted.borrow().as_ref().is_some_and(|it| it.is_revoked(self.certificate.as_deref()))
    }

    /// Counts this connection among `clients`. Returns false if they are being drained.
    pub(super) fn join(&self, clients: &Arc<Clients>) -> bool {
        self.is_client() || clients.admit().is_some_and(|client| self.client.set(client).is_ok())
    }

    /// Applies the drain of `clients` to this connection. Never returns.
    pub(super) async fn follow<T>(&self, clients: &Clients) -> T {
        let mut phase = clients.phase();
        // Cannot fail, because `clients` owns the sender.
        let _ = phase.wait_for(|phase| *phase >= Phase::Draining).await;
        if self.is_client() {
            self.close_when_idle();
            let _ = phase.wait_for(|phase| *phase == Phase::CutOff).await;
            // A stream would otherwise end with its process, and look complete.
            self.abort();
        }
        std::future::pending().await
    }

    fn is_client(&self) -> bool {
        self.client.get().is_some()
    }

    fn close_when_idle(&self) {
        self.closing.set(true);
        self.stream.borrow().iter().for_each(Watch::end_if_endless);
        self.wake();
    }

    pub(super) fn is_closing(&self) -> bool {
        self.closing.get()
    }

    fn wake(&self) {
        if let Some(waker) = &*self.waker.borrow() {
            waker.wake_by_ref();
        }
    }

    fn in_secs(&self, secs: u32) -> u32 {
        self.ticker.now.get().saturating_add(secs)
    }

    /// Starts a request after its head was read. `body` is the body's framing.
    pub(crate) fn begin(&self, body: Framing) {
        self.serving.set(true);
        self.discard.set(None);
        self.framing.set(body);
        if body == Framing::Done {
            self.read_by.set(NEVER);
            self.permit.keep();
        } else {
            self.body_since.set(self.ticker.now.get());
            self.body_read.set(0);
            self.body_progress(0);
            self.wake();
        }
    }

    /// Upgrades the connection to a WebSocket, which has no read timeout.
    pub(crate) fn upgrade_to_websocket(&self) {
        self.framing.set(Framing::Socket);
        self.wake();
    }

    /// Returns whether the WebSocket's last frame was sent. Nothing more is read then, so that the connection
    /// closes immediately.
    fn socket_ended(&self) -> bool {
        self.framing.get() == Framing::Socket && self.discard.get().is_some()
    }

    /// Records `n` more bytes of the body, and extends the read deadline.
    pub(crate) fn body_progress(&self, n: usize) {
        let read = self.body_read.get() + n as u64;
        self.body_read.set(read);
        if self.is_read() {
            return;
        }
        let earned = u32::try_from(read / BODY_RATE).unwrap_or(NEVER);
        self.read_by.set(self.body_since.get().saturating_add(BODY_SECS).saturating_add(earned));
    }

    /// Called when the whole body has arrived, including the remainder of a rejected one.
    fn body_complete(&self) {
        self.permit.keep();
        let is_to_end = self.serving.get() && self.discard.get().is_some();
        if !is_to_end {
            self.read_by.set(NEVER);
        }
    }

    /// Keeps the body's memory charged until [`body_done`](Self::body_done).
    pub(crate) fn hold(&self, body_memory: Option<Arc<BodyMemory>>) {
        *self.body_memory.borrow_mut() = body_memory;
    }

    /// Releases the body's memory and clears the read deadline.
    pub(crate) fn body_done(&self) {
        self.read_by.set(NEVER);
        self.body_memory.borrow_mut().take();
    }

    /// Starts a streaming response.
    pub(crate) fn stream(&self, watch: Watch) {
        if self.is_closing() {
            watch.end_if_endless();
        }
        *self.stream.borrow_mut() = Some(watch);
        self.wake();
    }

    /// Aborts the connection, so that the client does not take its response for complete.
    pub(crate) fn abort(&self) {
        self.aborted.set(true);
        self.wake();
    }

    /// Finishes the current request. Unless it was the `last`, the next request may be read. The parser
    /// discards the rest of an unread body.
    pub(crate) fn finish(&self, last: bool) {
        self.serving.set(last);
        self.admitted.take();
        self.stream.borrow_mut().take();
        let read_all = self.framing.get() == Framing::Done;
        self.discard.set((!read_all).then_some(MAX_DISCARDED));
        // The body may not be written yet. The write timeout covers that.
        self.read_by.set(if read_all { NEVER } else { self.in_secs(DISCARD_SECS) });
        if self.waiting.get() || self.closing.get() || self.socket_ended() {
            self.wake();
        }
    }

    /// Returns whether the current request has been read completely.
    pub(crate) fn is_read(&self) -> bool {
        self.framing.get() == Framing::Done
    }
}
