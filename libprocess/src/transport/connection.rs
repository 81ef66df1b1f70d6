//! A link between two nodes: sends and receives frames over one socket.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Poll;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::frame::{self, Frame, FrameError, Name, ReceivedNames, SentNames};
use super::handshake::Handshake;
use super::keepalive::{KeepaliveAction, KeepaliveConfig, KeepaliveState, SILENT_TICKS, TICK, Traffic};
use super::order::{Epoch, next_epoch};
use super::outbox::Outbox;
use super::peer::Peer;
use super::reading::{ReadOutcome, read_more};
use super::{TcpTransport, write_all, yield_to_worker};
use crate::access::PeerPolicy;
use crate::actor::event::{Event, WireMessage};
use crate::actor::links::SILENCE_LIMIT;
use crate::actor::node::NodeInner;
use crate::actor::trace::TraceContext;
use crate::actor::undeliverable::Header;
use crate::actor::upid::Upid;
use crate::base::reason::{ExitReason, Undeliverable};
use crate::host::worker;
use crate::net::budget::{BODIES, Holder, STEP, Share};
use crate::net::tcp_options::{LinkRetransmission, n_unacknowledged};
use crate::net::unhandled::{Origin, Unhandled};
use crate::net::{Address, NOWHERE, client_ip};
use crate::tls::Socket;

/// Ticks before a replaced connection is closed.
const RETIRED_TICKS: u32 = 4;
/// How long an `ask` waits after its receiver's exit, if the reply may be arriving over another link.
const REPLY_GRACE: Duration = Duration::from_secs(1);
/// How long an exit waits for the messages on another link.
const EXIT_DELAY: Duration = Duration::from_millis(200);
/// Bodies up to this size are copied, so that a process that keeps one does not keep the whole read buffer.
const COPIED: usize = 256;
/// Bodies from a read of up to this size are also copied, because other links share the rest of that buffer.
const SHORT_READ: usize = 16 << 10;

/// One end of a link.
pub(crate) struct Connection {
    /// The address at which this node knows the peer.
    pub(crate) address: Address,
    /// The address that the peer advertises.
    pub(crate) advertised: Address,
    pub(crate) incarnation: u64,
    /// Whether the peer opened the connection.
    pub(crate) accepted: bool,
    /// Whether the peer knows this node by an alias.
    pub(crate) has_alias: bool,
    pub(crate) origin: Option<Origin>,
    /// The name in the peer's certificate.
    certificate: Option<Arc<str>>,
    remote_ip: Option<IpAddr>,
    policy: Option<Arc<dyn PeerPolicy>>,
    pace: KeepaliveConfig,
    outbox: Outbox<SentNames>,
    ended: Notify,
    /// Whether the connection was superseded and will be closed shortly.
    retired: AtomicBool,
    /// The IDs of local processes whose exit must be reported to the peer.
    watched: Mutex<BTreeSet<Box<str>>>,
    /// The budget share of a partially received frame.
    half_read: Mutex<Share>,
}

impl Holder for Connection {
    fn evict(&self) {
        self.half_read.lock().keep(0);
        self.close();
    }
}

/// The time that a graceful shutdown gives the peers to take a node's last messages.
#[derive(Default)]
pub(super) struct Flush {
    deadline: OnceLock<Instant>,
    /// The links that were closed since it began, before their peer had acknowledged everything.
    n_unfinished: AtomicUsize,
}

impl Flush {
    pub(super) fn begin(&self, timeout: Duration) {
        const YEAR: Duration = Duration::from_hours(365 * 24);
        self.deadline.get_or_init(|| Instant::now() + timeout.min(YEAR));
    }

    fn has_time(&self) -> bool {
        self.deadline.get().is_some_and(|deadline| Instant::now() < *deadline)
    }

    fn count_unfinished(&self) {
        self.n_unfinished.fetch_add(self.deadline.get().is_some().into(), Ordering::SeqCst);
    }

    pub(super) fn n_unfinished(&self) -> usize {
        self.n_unfinished.load(Ordering::SeqCst)
    }
}

/// The reason that a connection closed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CloseReason {
    #[error("the peer closed the connection")]
    ByPeer,
    #[error("this side closed the connection")]
    ByUs,
    #[error("no data received from the peer for {} s", .0.as_secs())]
    Silent(Duration),
    #[error("the connection failed: {0}")]
    Broken(#[from] std::io::Error),
    #[error("the peer sent {0}")]
    Garbage(#[from] FrameError),
    #[error("the peer takes messages over links only")]
    MakesLinks,
}

impl Connection {
    pub(crate) fn new(
        address: Address,
        opened: &Handshake,
        accepted: bool,
        policy: Option<Arc<dyn PeerPolicy>>,
    ) -> Arc<Connection> {
        Arc::new(Connection {
            address,
            advertised: opened.greeting.address,
            incarnation: opened.greeting.incarnation,
            accepted,
            has_alias: opened.has_alias,
            origin: opened.origin,
            certificate: opened.certificate.clone(),
            remote_ip: opened.remote_ip,
            policy,
            pace: opened.pace,
            outbox: Outbox::new(SentNames::default()),
            ended: Notify::new(),
            retired: AtomicBool::new(false),
            watched: Mutex::default(),
            half_read: Mutex::new(Share::of(&BODIES)),
        })
    }

    /// Marks the start of this link's use for sending. See `order`.
    pub(crate) fn begin_epoch(&self) {
        let _ = self
            .outbox
            .append(40, |out, _| frame::append(&Frame::BeginEpoch(self.address, next_epoch()), out));
    }

    /// Queues a message.
    pub(crate) fn send(
        &self,
        own: Address,
        Header { from, to, name }: Header<'_>,
        body: &[u8],
        trace: Option<TraceContext>,
    ) -> Result<(), Undeliverable> {
        if !to.may_use(self.origin) {
            return Err(Undeliverable::ReceiverRefused);
        }
        if self.policy.as_ref().is_some_and(|it| !it.may_receive(self.certificate.as_deref(), to, name)) {
            self.close();
            return Err(Undeliverable::ReceiverRefused);
        }
        let address = (from.address() != own).then(|| from.address());
        let sent = self.outbox.append(body.len() + 64, |out, sent_names| {
            let start = out.len();
            trace.inspect(|trace| frame::append(&Frame::Trace(trace.trace_id, trace.span_id), out));
            sent_names
                .append_message(out, to.id(), (from.id(), address), name, body)
                .inspect_err(|_| out.truncate(start))
        });
        sent?.map_err(|_| Undeliverable::Unencodable)
    }

    /// Asks the peer to report when its process `id` exits.
    pub(crate) fn link(&self, id: &str) {
        let _ = self.outbox.append(id.len() + 16, |out, _| frame::append(&Frame::Link(id), out));
    }

    /// Tells the peer that the local process `id` has exited.
    pub(crate) fn exited(&self, id: &str, reason: &ExitReason) {
        if self.watched.lock().remove(id) {
            let mut encoded = Vec::new();
            // Without a reason, the peer reports an unknown one.
            let _ = crate::codec::encode(&reason.truncated(), &mut encoded);
            let _ = self.outbox.append(id.len() + encoded.len() + 48, |out, _| {
                frame::append(&Frame::Exited(id, &encoded), out)
            });
        }
    }

    /// Tells the peer whether the process behind the local proxy `id` responds.
    pub(crate) fn report_responsive(&self, id: &str, is_responsive: bool) {
        let _ = self
            .outbox
            .append(id.len() + 16, |out, _| frame::append(&Frame::Responsive(id, is_responsive), out));
    }

    pub(crate) fn is_alive(&self) -> bool {
        !self.outbox.is_closed()
    }

    /// Closes the connection gracefully, after flushing the queue.
    pub(crate) fn finish(&self) {
        self.outbox.finish();
    }

    /// Closes the connection after a grace period. The peer may not know the replacement connection yet, and
    /// would treat an immediate close as the loss of this node.
    pub(crate) fn retire(&self) {
        let _ = self.outbox.append(32, |out, _| frame::append(&Frame::EndEpoch, out));
        self.retired.store(true, Ordering::Relaxed);
    }

    /// Closes the connection immediately.
    pub(crate) fn close(&self) {
        self.outbox.close();
        self.ended.notify_one();
    }

    pub(crate) fn watched(&self) -> BTreeSet<Box<str>> {
        std::mem::take(&mut *self.watched.lock())
    }

    /// Charges a partial frame to the shared budget. If the budget is exceeded, evicts its oldest holders.
    fn count_half_read(self: &Arc<Self>, bytes: usize) {
        let holder = || {
            let weak = Arc::downgrade(self);
            weak as Weak<dyn Holder>
        };
        // Unlocked before `make_room`, which may close this connection.
        let short = self.half_read.lock().set(bytes, holder);
        if short {
            BODIES.make_room();
        }
    }

    /// Serves the connection until it closes. `arrived` holds bytes that were already read.
    pub(crate) async fn run(
        self: &Arc<Self>,
        transport: &Arc<TcpTransport>,
        peer: &Arc<Peer>,
        stream: Socket,
        arrived: BytesMut,
    ) -> CloseReason {
        let unhandled = Unhandled::of(self.origin);
        let peer_ip = client_ip(stream.tcp()).unwrap_or(self.address.ip());
        let activity = ReadActivity::default();
        let retransmission = LinkRetransmission::new(stream.tcp(), SILENCE_LIMIT);
        let (fd, was_unresponsive) = (stream.tcp().as_raw_fd(), AtomicBool::new(false));
        // A peer that was silent before the shutdown may be gone, and then owes an acknowledgement of keepalives alone.
        let is_unflushed = || !was_unresponsive.load(Ordering::Relaxed) && n_unacknowledged(fd) > 1;
        let must_wait = || transport.flush.has_time() && is_unflushed();
        let (mut read, mut write) = tokio::io::split(stream);
        let mut receiver = Receiver {
            connection: self.clone(),
            transport: transport.clone(),
            peer_ip,
            names: ReceivedNames::default(),
            unhandled,
            peer: peer.clone(),
            epoch: None,
            next_epoch: None,
            unread: Bytes::new(),
            exit_order: ExitOrder::Unchecked,
            trace: None,
        };
        let reader = async {
            let mut bytes = arrived;
            let mut counted = false;
            loop {
                match receiver.receive(&mut bytes) {
                    Ok(false) if bytes.is_empty() => {}
                    Ok(_) => activity.message.store(true, Ordering::Relaxed),
                    Err(error) => return CloseReason::from(error),
                }
                if let Some(epoch) = receiver.next_epoch.take() {
                    receiver.epoch = None;
                    activity.paused.store(true, Ordering::Relaxed);
                    epoch.begin().await;
                    // The previous link may have been served by another thread.
                    worker::flush_inbox();
                    activity.paused.store(false, Ordering::Relaxed);
                    receiver.epoch = Some(epoch);
                    // A peer could send nothing but new epochs.
                    yield_to_worker().await;
                    continue;
                }
                if receiver.exit_order == ExitOrder::MustWait {
                    sleep(EXIT_DELAY).await;
                    worker::flush_inbox();
                    receiver.exit_order = ExitOrder::HasWaited;
                    continue;
                }
                receiver.exit_order = ExitOrder::Unchecked;
                if counted || bytes.len() >= STEP {
                    counted = bytes.len() >= STEP;
                    self.count_half_read(bytes.len());
                }
                if receiver.unhandled.is_full() {
                    tracing::debug!(peer = %self.address, "backpressure: too many unhandled messages");
                    activity.paused.store(true, Ordering::Relaxed);
                    receiver.record_progress(true);
                    receiver.unhandled.wait_for_room().await;
                    receiver.record_progress(false);
                    activity.bytes.store(true, Ordering::Relaxed);
                    activity.paused.store(false, Ordering::Relaxed);
                }
                let found = match read_more(&mut read, &mut bytes).await {
                    Ok(ReadOutcome::Eof) => return CloseReason::ByPeer,
                    Ok(found) => found,
                    Err(error) => return CloseReason::Broken(error),
                };
                activity.bytes.store(true, Ordering::Relaxed);
                receiver.record_progress(false);
                if found == ReadOutcome::Much {
                    yield_to_worker().await;
                }
            }
        };
        let writer = async {
            let mut written = Vec::new();
            while let Some(next) = self.outbox.take(written).await {
                if let Err(error) = write_all(&mut write, &next).await {
                    // The peer may have exited with its last messages still unread. Let the reader deliver
                    // them and close the link.
                    sleep(TICK).await;
                    return CloseReason::Broken(error);
                }
                written = next;
            }
            // The peer reads to EOF and closes its side, which the reader detects.
            let _ = write.shutdown().await;
            sleep(TICK * 2).await;
            while must_wait() {
                sleep(TICK).await;
            }
            CloseReason::ByUs
        };
        let ended = async {
            self.ended.notified().await;
            CloseReason::ByUs
        };
        // Polled in this order, so that received bytes are noticed before silence.
        let why = tokio::select! {
            biased;
            why = reader => why,
            why = writer => why,
            why = ended => why,
            why = self.keep_alive(transport, &activity, &retransmission, &was_unresponsive, &must_wait) => why,
        };
        if matches!(why, CloseReason::ByUs) && is_unflushed() {
            transport.flush.count_unfinished();
        }
        self.outbox.close();
        self.half_read.lock().keep(0);
        why
    }

    /// Sends keepalives, reports an unresponsive peer, and returns when the link must close. Must be polled
    /// after the reader and writer, in the same task, because nothing else wakes it when a message is sent or
    /// received.
    async fn keep_alive(
        self: &Arc<Self>,
        transport: &TcpTransport,
        activity: &ReadActivity,
        retransmission: &LinkRetransmission,
        was_unresponsive_at_close: &AtomicBool,
        must_wait: &impl Fn() -> bool,
    ) -> CloseReason {
        let (mut last_received, mut was_unresponsive) = (Instant::now(), false);
        let (mut keepalive_state, mut retired, mut ending) = (KeepaliveState::new(self.pace), 0, 0);
        loop {
            let mut n_ticks = if retired > 0 { 1 } else { keepalive_state.ticks_to_wait() };
            let is_in_use = || activity.is_asked() || self.outbox.is_in_use();
            let in_use = poll_fn(|_| if is_in_use() { Poll::Ready(()) } else { Poll::Pending });
            if n_ticks > 1 && timeout(TICK * n_ticks, in_use).await.is_ok() {
                n_ticks = 1;
                // Bytes received earlier are not a response to the message being sent now.
                if activity.bytes.swap(false, Ordering::Relaxed) {
                    keepalive_state.reset_silence();
                    last_received = Instant::now();
                }
            }
            if n_ticks == 1 {
                sleep(TICK).await;
            }
            let traffic = activity.take(self.outbox.was_used());
            if traffic.received {
                last_received = Instant::now();
            }
            match keepalive_state.check(n_ticks, traffic) {
                KeepaliveAction::Nothing => {}
                KeepaliveAction::Keepalive => {
                    let _ = self.outbox.append(8, |out, _| frame::append(&Frame::Keepalive, out));
                    self.outbox.was_used();
                }
                KeepaliveAction::Close(silent) => return CloseReason::Silent(silent),
            }
            let is_unresponsive = keepalive_state.is_unresponsive();
            if is_unresponsive != was_unresponsive {
                let state = if is_unresponsive { "unresponsive" } else { "responsive again" };
                tracing::info!(peer = %self.address, "the peer is {state}");
            }
            if was_unresponsive || is_unresponsive {
                retransmission.set_silence(is_unresponsive.then(|| last_received.elapsed()));
                transport.set_responsive(self, !is_unresponsive);
            }
            was_unresponsive = is_unresponsive;
            // A peer that does not read must not keep a closing connection open.
            ending += u32::from(self.outbox.is_closing());
            if ending == 0 {
                was_unresponsive_at_close.store(is_unresponsive, Ordering::Relaxed);
            } else if ending > SILENT_TICKS && !must_wait() {
                return CloseReason::ByUs;
            }
            if self.retired.load(Ordering::Relaxed) {
                retired += 1;
                if retired == RETIRED_TICKS {
                    self.outbox.finish();
                }
            }
        }
    }
}

/// The reader's activity since the last keepalive check.
#[derive(Default)]
struct ReadActivity {
    bytes: AtomicBool,
    /// Whether anything other than keepalives was received.
    message: AtomicBool,
    /// Set while reading is paused for backpressure. Silence then says nothing about the peer, and messages
    /// may be waiting.
    paused: AtomicBool,
}

impl ReadActivity {
    fn is_asked(&self) -> bool {
        self.message.load(Ordering::Relaxed) || self.paused.load(Ordering::Relaxed)
    }

    fn take(&self, sent: bool) -> Traffic {
        let take =
            |flag: &AtomicBool| flag.swap(false, Ordering::Relaxed) || self.paused.load(Ordering::Relaxed);
        Traffic { sent, received: take(&self.bytes), asked: take(&self.message) }
    }
}

/// Decodes frames and delivers their messages.
struct Receiver {
    connection: Arc<Connection>,
    transport: Arc<TcpTransport>,
    peer_ip: IpAddr,
    names: ReceivedNames<ResolvedName>,
    unhandled: Arc<Unhandled>,
    peer: Arc<Peer>,
    /// `None` until the peer sends its messages on this link.
    epoch: Option<Epoch>,
    /// An epoch that must begin before the next frame is handled.
    next_epoch: Option<Epoch>,
    /// The complete frames after the start of that epoch, or from an exit that must wait.
    unread: Bytes,
    /// The trace of the next message.
    trace: Option<TraceContext>,
    exit_order: ExitOrder,
}

/// After a simultaneous open, a peer reports exits on this link, but sends its messages on another. The exits of each
/// read then wait for [`EXIT_DELAY`], so that they do not overtake the last messages of their processes.
#[derive(PartialEq)]
enum ExitOrder {
    Unchecked,
    MustWait,
    HasWaited,
}

/// A name interned by the peer, with its cached PIDs.
struct ResolvedName {
    text: Arc<str>,
    /// The process of this node with this id.
    local: Option<Upid>,
    /// The process of the peer with this id.
    remote: Option<Upid>,
}

impl Receiver {
    /// Handles all complete frames in `bytes` and leaves the rest, or stops after the start of an epoch or before an exit
    /// that must wait. Returns true if any was not a keepalive.
    fn receive(&mut self, bytes: &mut BytesMut) -> Result<bool, FrameError> {
        let mut asked = false;
        loop {
            let chunk = match std::mem::take(&mut self.unread) {
                unread if !unread.is_empty() => unread,
                _ => match frame::whole(bytes)? {
                    0 => return Ok(asked),
                    end => bytes.split_to(end).freeze(),
                },
            };
            // If the node has shut down, drop the messages.
            let Some(node) = self.transport.node() else { return Ok(asked) };
            let mut rest = &chunk[..];
            while let (from_frame, Some(frame)) = (rest, frame::next(&mut rest)?) {
                asked |= !matches!(frame, Frame::Keepalive);
                match frame {
                    Frame::BeginEpoch(address, number) => {
                        self.next_epoch =
                            Some(self.peer.inbound.epoch((self.connection.incarnation, address), number));
                        self.unread = chunk.slice_ref(rest);
                        return Ok(asked);
                    }
                    Frame::EndEpoch => self.epoch.iter().for_each(Epoch::end),
                    Frame::Trace(trace_id, span_id) => self.trace = Some(TraceContext { trace_id, span_id }),
                    Frame::Message(envelope) => self.message(&node, &chunk, &envelope)?,
                    Frame::Keepalive => {}
                    Frame::Forget => self.names.forget(),
                    Frame::Link(id) => self.link(&node, id),
                    Frame::Responsive(id, is_responsive) => {
                        node.set_proxy_responsive(&Upid::new(id, self.connection.address), is_responsive);
                    }
                    Frame::Exited(..)
                        if self.exit_order == ExitOrder::Unchecked
                            && self.epoch.is_none()
                            && self.peer.has_two_links() =>
                    {
                        (self.exit_order, self.unread) = (ExitOrder::MustWait, chunk.slice_ref(from_frame));
                        return Ok(asked);
                    }
                    Frame::Exited(id, encoded) => {
                        let reason = crate::codec::decode::<ExitReason>("ExitReason", encoded)
                            .map_or(ExitReason::Unknown, |reason| reason.truncated());
                        if self.peer.has_two_links() {
                            node.fail_asks_after(REPLY_GRACE, &Upid::new(id, self.peer.address), &reason);
                        }
                        self.transport.remote_exited(&node, &self.connection, id, &reason);
                    }
                }
            }
        }
    }

    fn record_progress(&self, is_paused: bool) {
        if let Some(epoch) = &self.epoch {
            epoch.record_progress(is_paused);
        }
    }

    fn message(
        &mut self,
        node: &NodeInner,
        chunk: &Bytes,
        envelope: &frame::Envelope<'_>,
    ) -> Result<(), FrameError> {
        // Intern all three names before dropping a message, or the two sides' name tables would diverge.
        let to = self.learn(envelope.to)?;
        let from = self.learn(envelope.from)?;
        let name = self.learn(envelope.name)?;
        let trace = self.trace.take();
        let (from, is_refused) = match envelope.from_address {
            None => (self.remote(from, envelope.from), false),
            Some(NOWHERE) => (Upid::anonymous_at(self.peer_ip), false),
            Some(address) => {
                let peer_ip = self.peer_ip;
                (Upid::claimed(self.text(from, envelope.from), address, peer_ip), true)
            }
        };
        let name: Arc<str> = match name {
            Some(number) => self.names.get_mut(number).text.clone(),
            None => self.text(None, envelope.name).into(),
        };
        let Connection { policy, certificate, .. } = &*self.connection;
        let peer =
            policy.as_ref().map_or(Some(crate::Peer::Trusted), |it| it.classify(certificate.as_deref()));
        let (is_refused, peer) = (is_refused || peer.is_none(), peer.unwrap_or(crate::Peer::Anonymous));
        let body = match envelope.body.len() {
            0 => Bytes::new(),
            length if length <= COPIED || chunk.len() <= SHORT_READ => Bytes::copy_from_slice(envelope.body),
            _ => chunk.slice_ref(envelope.body),
        };
        let held = Some(self.unhandled.hold(body.len()));
        let message = Event::Wire(Box::new(WireMessage { from, peer, name, body, held })).traced(trace);
        let process = self.local(node, to, envelope.to);
        let Receiver { names, epoch, .. } = self;
        let id = text(names, to, envelope.to);
        // The reply to an `ask` has no process and no order, and runs user code, so it takes no lock.
        let order = epoch.as_ref().filter(|_| process.is_some()).map(Epoch::lock_unless_superseded);
        let is_overtaken = matches!(order, Some(None));
        if is_refused || is_overtaken {
            drop(order);
            let reason = if is_refused { Undeliverable::SenderRefused } else { Undeliverable::Overtaken };
            node.undeliverable_event(reason, &Upid::new(id, node.address()), message);
        } else {
            node.post_to(process.as_ref(), id, message);
        }
        Ok(())
    }

    fn learn(&mut self, name: Name<'_>) -> Result<Option<usize>, FrameError> {
        self.names.learn(name, |text| ResolvedName { text: text.into(), local: None, remote: None })
    }

    fn text<'a>(&'a mut self, number: Option<usize>, name: Name<'a>) -> &'a str {
        text(&mut self.names, number, name)
    }

    fn remote(&mut self, number: Option<usize>, name: Name<'_>) -> Upid {
        let Connection { address, certificate, remote_ip, .. } = &*self.connection;
        let sender = |id: &str| Upid::new(id, *address).with_link(certificate.clone(), *remote_ip, None);
        match number {
            Some(number) => {
                let known = self.names.get_mut(number);
                known.remote.get_or_insert_with(|| sender(&known.text)).clone()
            }
            None => sender(text(&mut self.names, None, name)),
        }
    }

    fn local(&mut self, node: &NodeInner, number: Option<usize>, name: Name<'_>) -> Option<Upid> {
        let Some(number) = number else { return node.find(self.text(None, name)) };
        let known = self.names.get_mut(number);
        if known.local.as_ref().is_none_or(Upid::has_exited) {
            known.local = node.find(&known.text);
        }
        known.local.clone()
    }

    fn link(&self, node: &NodeInner, id: &str) {
        self.connection.watched.lock().insert(id.into());
        self.transport.watch(id, &self.connection);
        // Check after `watch`, so that an exit in between is not missed.
        if node.find(id).is_none() {
            self.transport.report_exited(id, &ExitReason::NoProcess);
        }
    }
}

fn text<'a>(names: &'a mut ReceivedNames<ResolvedName>, number: Option<usize>, name: Name<'a>) -> &'a str {
    match (number, name) {
        (Some(number), _) => &names.get_mut(number).text,
        (None, Name::Once(text) | Name::New(text)) => text,
        // Cannot happen: a known name has a number.
        (None, Name::Known(_)) => "",
    }
}
