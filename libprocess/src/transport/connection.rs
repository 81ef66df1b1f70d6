//! A link between two nodes: sends and receives frames over one socket.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::frame::{self, Frame, FrameError, Name, ReceivedNames, SentNames};
use super::handshake::Opened;
use super::outbox::{Outbox, Refused};
use super::pace::{Due, Pace, Pulse, SILENCE_LIMIT, SILENT_TICKS, TICK, Traffic};
use super::reading::{Found, read_more};
use super::{TcpTransport, write_all, yield_to_worker};
use crate::budget::{BODIES, Holder, STEP, Share};
use crate::event::{Event, WireMessage};
use crate::node::NodeInner;
use crate::socket::Socket;
use crate::socket::client_ip;
use crate::tcp_options::LinkRetransmission;
use crate::unhandled::Unhandled;
use crate::upid::{Address, NOWHERE, Upid};

/// Ticks before a replaced connection is closed.
const RETIRED_TICKS: u32 = 4;
/// Bodies up to this size are copied, so that a process that keeps one does not keep the whole read buffer.
const COPIED: usize = 256;
/// So are all bodies from a read up to this size, because other links fill the rest of that buffer.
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
    pace: Pace,
    outbox: Outbox<SentNames>,
    ended: Notify,
    /// Replaced by another connection, and closed after a while.
    retired: AtomicBool,
    /// The ids of this node's processes whose end must be reported to the peer.
    watched: Mutex<BTreeSet<Box<str>>>,
    /// The memory of an incomplete frame.
    half_read: Mutex<Share>,
}

impl Holder for Connection {
    fn give_back(&self) {
        self.half_read.lock().keep(0);
        self.close();
    }
}

/// Why a link ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Ended {
    #[error("the peer closed the connection")]
    ByPeer,
    #[error("this side closed the connection")]
    ByUs,
    #[error("nothing came from the peer for {} s", .0.as_secs())]
    Silent(Duration),
    #[error("the connection broke: {0}")]
    Broken(#[from] std::io::Error),
    #[error("the peer sent {0}")]
    Garbage(#[from] FrameError),
    #[error("the peer takes messages over links only")]
    MakesLinks,
}

impl Connection {
    pub(crate) fn new(address: Address, opened: &Opened, accepted: bool) -> Arc<Connection> {
        Arc::new(Connection {
            address,
            advertised: opened.greeting.address,
            incarnation: opened.greeting.incarnation,
            accepted,
            pace: opened.pace,
            outbox: Outbox::new(SentNames::default()),
            ended: Notify::new(),
            retired: AtomicBool::new(false),
            watched: Mutex::default(),
            half_read: Mutex::new(Share::of(&BODIES)),
        })
    }

    /// Queues a message.
    pub(crate) fn send(&self, own: Address, from: &Upid, to: &Upid, name: &str, body: &[u8]) {
        let address = (from.address() != own).then(|| from.address());
        let sent = self.outbox.append(body.len() + 64, |out, sent_names| {
            sent_names.append_message(out, to.id(), (from.id(), address), name, body)
        });
        match sent {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::error!(%to, message = name, %error, "message dropped"),
            // The outbox counts messages that it drops. They are logged once a second.
            Err(Refused::Full) => {}
            Err(Refused::Closed) => tracing::debug!(%to, message = name, "the connection is lost; dropped"),
        }
    }

    /// Asks the peer to report the end of its process `id`.
    pub(crate) fn link(&self, id: &str) {
        let _ = self.outbox.append(id.len() + 16, |out, _| frame::append(&Frame::Link(id), out));
    }

    /// Tells the peer that the process `id` of this node has ended.
    pub(crate) fn exited(&self, id: &str) {
        if self.watched.lock().remove(id) {
            let _ = self.outbox.append(id.len() + 16, |out, _| frame::append(&Frame::Exited(id), out));
        }
    }

    pub(crate) fn is_alive(&self) -> bool {
        !self.outbox.is_closed()
    }

    /// Sends what is queued, then closes.
    pub(crate) fn finish(&self) {
        self.outbox.finish();
    }

    /// Closes the connection after a while. If it ended at once, the peer could take this node for lost, because it
    /// may not know the new connection yet.
    pub(crate) fn retire(&self) {
        self.retired.store(true, Ordering::Relaxed);
    }

    /// Closes at once.
    pub(crate) fn close(&self) {
        self.outbox.close();
        self.ended.notify_one();
    }

    pub(crate) fn watched(&self) -> BTreeSet<Box<str>> {
        std::mem::take(&mut *self.watched.lock())
    }

    /// Counts the memory of an incomplete frame. If all incomplete frames together take too much, closes the
    /// connections that have waited the longest.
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

    /// Serves the connection until it ends. `arrived` are bytes that were already read.
    pub(crate) async fn run(
        self: &Arc<Self>,
        transport: &Arc<TcpTransport>,
        stream: Socket,
        arrived: BytesMut,
    ) -> Ended {
        let unhandled = Unhandled::of(stream.tcp());
        let peer_ip = client_ip(stream.tcp()).unwrap_or(self.address.ip());
        let heard = Heard::default();
        let retransmission = LinkRetransmission::new(stream.tcp(), SILENCE_LIMIT);
        let (mut read, mut write) = tokio::io::split(stream);
        let mut receiver = Receiver {
            connection: self.clone(),
            transport: transport.clone(),
            peer_ip,
            names: ReceivedNames::default(),
            unhandled,
        };
        let reader = async {
            let mut bytes = arrived;
            let mut counted = false;
            loop {
                match receiver.receive(&mut bytes) {
                    Ok(false) if bytes.is_empty() => {}
                    Ok(_) => heard.message.store(true, Ordering::Relaxed),
                    Err(error) => return Ended::from(error),
                }
                if counted || bytes.len() >= STEP {
                    counted = bytes.len() >= STEP;
                    self.count_half_read(bytes.len());
                }
                if receiver.unhandled.is_full() {
                    tracing::debug!(peer = %self.address, "too many unhandled messages; reading is paused");
                    heard.paused.store(true, Ordering::Relaxed);
                    receiver.unhandled.wait_for_room().await;
                    heard.bytes.store(true, Ordering::Relaxed);
                    heard.paused.store(false, Ordering::Relaxed);
                }
                let found = match read_more(&mut read, &mut bytes).await {
                    Ok(Found::End) => return Ended::ByPeer,
                    Ok(found) => found,
                    Err(error) => return Ended::Broken(error),
                };
                heard.bytes.store(true, Ordering::Relaxed);
                if found == Found::Much {
                    yield_to_worker().await;
                }
            }
        };
        let writer = async {
            let mut written = Vec::new();
            while let Some(next) = self.outbox.take(written).await {
                if let Err(error) = write_all(&mut write, &next).await {
                    // The last messages of a peer that has exited may be unread. The reader ends the link after them.
                    sleep(TICK).await;
                    return Ended::Broken(error);
                }
                written = next;
            }
            // The peer reads to the end and closes its side, which the reader notices.
            let _ = write.shutdown().await;
            sleep(TICK * 2).await;
            Ended::ByUs
        };
        let ended = async {
            self.ended.notified().await;
            Ended::ByUs
        };
        // Polled in this order, so that received bytes are noticed before silence.
        let why = tokio::select! {
            biased;
            why = reader => why,
            why = writer => why,
            why = ended => why,
            why = self.keep_alive(transport, &heard, &retransmission) => why,
        };
        self.outbox.close();
        self.half_read.lock().keep(0);
        why
    }

    /// Sends keepalives, reports silence, and returns when the link has to end. Must be polled after the reader and the writer, in their task:
    /// nothing else wakes it when a message is sent or received.
    async fn keep_alive(
        self: &Arc<Self>,
        transport: &TcpTransport,
        heard: &Heard,
        retransmission: &LinkRetransmission,
    ) -> Ended {
        let (mut last_heard, mut was_unresponsive) = (Instant::now(), false);
        let (mut pulse, mut retired, mut ending) = (Pulse::new(self.pace), 0, 0);
        loop {
            let mut n_ticks = if retired > 0 { 1 } else { pulse.ticks_to_wait() };
            let is_in_use = || heard.is_asked() || self.outbox.is_in_use();
            let in_use = poll_fn(|_| if is_in_use() { Poll::Ready(()) } else { Poll::Pending });
            if n_ticks > 1 && timeout(TICK * n_ticks, in_use).await.is_ok() {
                n_ticks = 1;
                // What came before is no answer to a message that is sent now.
                if heard.bytes.swap(false, Ordering::Relaxed) {
                    pulse.reset_silence();
                    last_heard = Instant::now();
                }
            }
            if n_ticks == 1 {
                sleep(TICK).await;
            }
            let traffic = heard.take(self.outbox.was_used());
            if traffic.received {
                last_heard = Instant::now();
            }
            match pulse.check(n_ticks, traffic) {
                Due::Nothing => {}
                Due::Keepalive => {
                    let _ = self.outbox.append(8, |out, _| frame::append(&Frame::Keepalive, out));
                    self.outbox.was_used();
                }
                Due::End(silent) => return Ended::Silent(silent),
            }
            let is_unresponsive = pulse.is_unresponsive();
            if is_unresponsive != was_unresponsive {
                let state = if is_unresponsive { "unresponsive" } else { "responsive again" };
                tracing::info!(peer = %self.address, "the peer is {state}");
            }
            if std::mem::replace(&mut was_unresponsive, is_unresponsive) || is_unresponsive {
                retransmission.set_silence(is_unresponsive.then(|| last_heard.elapsed()));
                transport.set_responsive(self, !is_unresponsive);
            }
            // A peer that does not read must not keep an ending connection open.
            ending += u32::from(self.outbox.is_ending());
            if ending > SILENT_TICKS {
                return Ended::ByUs;
            }
            if self.retired.load(Ordering::Relaxed) {
                retired += 1;
                if retired == RETIRED_TICKS {
                    self.outbox.finish();
                }
            }
            let n_dropped = self.outbox.take_dropped();
            if n_dropped > 0 {
                tracing::warn!(peer = %self.address, n_dropped, "the peer does not read; messages dropped");
            }
        }
    }
}

/// What the reader of a link has noticed since the last check.
#[derive(Default)]
struct Heard {
    bytes: AtomicBool,
    /// More than keepalives.
    message: AtomicBool,
    /// Set while the connection is not read. Then silence is no sign of a lost peer, and messages may be waiting.
    paused: AtomicBool,
}

impl Heard {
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
}

/// A name that the peer has numbered, and the processes that it was resolved to.
struct ResolvedName {
    text: Arc<str>,
    /// The process of this node with this id.
    local: Option<Upid>,
    /// The process of the peer with this id.
    remote: Option<Upid>,
}

impl Receiver {
    /// Handles all whole frames in `bytes` and leaves the rest. True if they were more than keepalives.
    fn receive(&mut self, bytes: &mut BytesMut) -> Result<bool, FrameError> {
        let mut asked = false;
        loop {
            let end = frame::whole(bytes)?;
            if end == 0 {
                return Ok(asked);
            }
            let chunk = bytes.split_to(end).freeze();
            // If the node has ended, its messages are dropped.
            let Some(node) = self.transport.node() else { return Ok(asked) };
            let mut rest = &chunk[..];
            while let Some(frame) = frame::next(&mut rest)? {
                asked |= !matches!(frame, Frame::Keepalive);
                match frame {
                    Frame::Message(envelope) => self.message(&node, &chunk, &envelope)?,
                    Frame::Keepalive => {}
                    Frame::Forget => self.names.forget(),
                    Frame::Link(id) => self.link(&node, id),
                    Frame::Exited(id) => self.transport.remote_exited(&node, &self.connection, id),
                }
            }
        }
    }

    fn message(
        &mut self,
        node: &NodeInner,
        chunk: &Bytes,
        envelope: &frame::Envelope<'_>,
    ) -> Result<(), FrameError> {
        // All three names are read before a message is dropped. Otherwise the two sides would number names
        // differently.
        let to = self.learn(envelope.to)?;
        let from = self.learn(envelope.from)?;
        let name = self.learn(envelope.name)?;
        let from = match envelope.from_address {
            None => self.remote(from, envelope.from),
            Some(NOWHERE) => Upid::anonymous_at(self.peer_ip),
            Some(address) => {
                let peer = self.connection.address;
                let id = self.text(from, envelope.from);
                tracing::debug!(%peer, id, %address, "the sender is not a process of the peer; message dropped");
                return Ok(());
            }
        };
        let name = match name {
            Some(number) => self.names.get_mut(number).text.clone(),
            None => self.text(None, envelope.name).into(),
        };
        let Some(to) = self.local(node, to, envelope.to) else {
            tracing::debug!(to = %self.text(to, envelope.to), message = %name, %from, "no such process; dropped");
            return Ok(());
        };
        let body = match envelope.body.len() {
            0 => Bytes::new(),
            length if length <= COPIED || chunk.len() <= SHORT_READ => Bytes::copy_from_slice(envelope.body),
            _ => chunk.slice_ref(envelope.body),
        };
        let held = Some(self.unhandled.hold(body.len()));
        to.post(Event::Wire(Box::new(WireMessage { from, name, body, held })));
        Ok(())
    }

    fn learn(&mut self, name: Name<'_>) -> Result<Option<usize>, FrameError> {
        self.names.learn(name, |text| ResolvedName { text: text.into(), local: None, remote: None })
    }

    fn text<'a>(&'a mut self, number: Option<usize>, name: Name<'a>) -> &'a str {
        match (number, name) {
            (Some(number), _) => &self.names.get_mut(number).text,
            (None, Name::Once(text) | Name::New(text)) => text,
            // Cannot happen: a known name has a number.
            (None, Name::Known(_)) => "",
        }
    }

    fn remote(&mut self, number: Option<usize>, name: Name<'_>) -> Upid {
        let address = self.connection.address;
        match number {
            Some(number) => {
                let known = self.names.get_mut(number);
                known.remote.get_or_insert_with(|| Upid::new(&*known.text, address)).clone()
            }
            None => Upid::new(self.text(None, name), address),
        }
    }

    fn local(&mut self, node: &NodeInner, number: Option<usize>, name: Name<'_>) -> Option<Upid> {
        let Some(number) = number else { return node.find(self.text(None, name)) };
        let known = self.names.get_mut(number);
        if known.local.as_ref().is_none_or(Upid::has_ended) {
            known.local = node.find(&known.text);
        }
        known.local.clone()
    }

    fn link(&self, node: &NodeInner, id: &str) {
        self.connection.watched.lock().insert(id.into());
        self.transport.watch(id, &self.connection);
        // Checked after `watch`, so that an end in between is not missed.
        if node.find(id).is_none() {
            self.transport.report_exited(id);
        }
    }
}
