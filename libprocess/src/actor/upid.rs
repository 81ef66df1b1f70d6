//! References to processes: [`Upid`] for a process on any node, [`Pid`] for a typed process on this node.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::hash::{BuildHasher, DefaultHasher, Hash, Hasher};
use std::marker::PhantomData;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::num::NonZeroU64;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use crossbeam_utils::atomic::AtomicCell;
use futures_util::task::{ArcWake, WakerRef, waker_ref};
use parking_lot::Mutex;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::activity::{HandlerName, record_dispatch};
use super::any_context::AnyContext;
use super::ask;
use super::context::Context;
use super::event::{self, Call, Event, QueueContents};
use super::hosting::Arena;
use super::mailbox::{BoundedMailbox, Mailbox};
use super::node::{NodeInner, SpawnError};
use super::process::{self, Process};
use super::stop::StopReport;
use super::stuck::Waits;
use super::work;
use crate::base::panic::{catch_panic, discard};
use crate::base::reason::{ExitReason, Undeliverable};
use crate::future::untyped::{self, AnyFuture, Value};
use crate::future::{Future, Promise, boxed};
use crate::net::unhandled::Origin;
use crate::net::{Address, NOWHERE, is_alias};

/// An untyped PID: a reference to a process on any node, written `id@ip:port`. Corresponds to `process::UPID`
/// in Apache's libprocess.
///
/// Cloning is cheap. Two PIDs are equal if their IDs and addresses are equal, except that a merely
/// [claimed](Upid::claimed_from) sender never equals the real process. Comparing a sender with the expected
/// PID is therefore a security check.
///
/// A PID is a name. `send`, `ask`, `link` and `wait` refer to whichever process currently has that name, so a PID
/// reaches a restarted process, on its own node as on another one. Only `dispatch` and `terminate`, which are local,
/// stay bound to the instance that `spawn` returned.
#[derive(Clone)]
pub struct Upid(Arc<Inner>);

/// The order of the fields keeps `local`, which every sender reads, off the cache line of the reference count, which every
/// message changes.
#[repr(C)]
struct Inner {
    is_offer: bool,
    id: Box<str>,
    address: Address,
    claimed_from: Option<IpAddr>,
    /// Hash of the fields above. Stored, because references are looked up far more often than created.
    hash: u64,
    /// Set only in the reference that `spawn` returned.
    local: Option<Local>,
    /// The local process that this reference was resolved to.
    resolved: OnceLock<Weak<Inner>>,
    certificate: Option<Arc<str>>,
    /// The remote IP address of the link that this sender's message arrived on.
    link_ip: Option<IpAddr>,
    /// The only connection that may carry messages to this PID.
    pinned: Option<NonZeroU64>,
}

/// The queue location and lifecycle state of a local process.
pub(crate) struct Local {
    pub(crate) node: Weak<NodeInner>,
    pub(crate) arena: Arc<dyn Arena>,
    pub(crate) key: u64,
    birth: u64,
    /// Set when the process must terminate before its next event.
    pub(crate) terminating: AtomicBool,
    /// Set when the process handles no more events.
    pub(crate) exited: AtomicBool,
    /// Set after `exited`, once its routes, metrics and groups are removed.
    pub(crate) unlisted: AtomicBool,
    /// Set after `exited`, once linked processes are notified and the ID is released.
    pub(crate) gone: AtomicBool,
    /// Whether this process has routes, metrics, groups or children in the node's tables.
    pub(crate) listed: AtomicBool,
    /// See [`inspect_connections`](crate::daemon::DaemonContext::inspect_connections).
    inspects: AtomicBool,
    needs_screening: AtomicBool,
    /// The latest handler.
    handler: AtomicCell<HandlerName>,
    n_drops: AtomicU64,
    /// The number of events that wait for a pause or an async handler to end.
    n_stashed: AtomicUsize,
    mailbox: Option<Box<BoundedMailbox>>,
    pub(crate) parent: Option<Parent>,
    rare: OnceLock<Box<Rare>>,
}

/// The state that most processes never have.
#[derive(Default)]
pub(crate) struct Rare {
    /// The reply addresses of requests whose cancellation is in the queue.
    pub(crate) cancelled: Mutex<UpidSet>,
    pub(crate) stops: Mutex<Vec<Arc<StopReport>>>,
    pub(crate) waits: Mutex<Waits>,
    failure: OnceLock<ExitReason>,
}

impl ArcWake for Inner {
    fn wake_by_ref(process: &Arc<Inner>) {
        if let Some(local) = &process.local
            && !local.exited.load(Ordering::Relaxed)
        {
            local.arena.post(local.key, Event::Wake);
        }
    }
}

/// The process whose exit terminates a child.
pub(crate) struct Parent {
    pub(crate) upid: Upid,
    /// Whether the parent's `exited` is called when the child exits.
    pub(crate) is_notified: bool,
}

impl Local {
    pub(crate) fn new(
        node: Weak<NodeInner>,
        arena: Arc<dyn Arena>,
        mailbox: Mailbox,
        parent: Option<Parent>,
    ) -> Local {
        static BIRTHS: AtomicU64 = AtomicU64::new(1);
        let no = || AtomicBool::new(false);
        Local {
            node,
            key: arena.reserve(),
            birth: BIRTHS.fetch_add(1, Ordering::Relaxed),
            arena,
            terminating: no(),
            exited: no(),
            gone: no(),
            listed: no(),
            inspects: no(),
            needs_screening: AtomicBool::new(mailbox != Mailbox::Unbounded),
            handler: AtomicCell::new(HandlerName::INITIALIZE),
            n_drops: AtomicU64::new(0),
            mailbox: BoundedMailbox::new(mailbox),
            parent,
            n_stashed: AtomicUsize::new(0),
            rare: OnceLock::new(),
            unlisted: no(),
        }
    }
}

impl Upid {
    /// A reference to the process `id` at `address`, which need not exist.
    pub fn new(id: impl Into<Box<str>>, address: Address) -> Upid {
        Upid::from_parts(id.into(), address, None, None)
    }

    /// Creates the claimed sender of a message that arrived over an unverified connection from `ip`.
    pub(crate) fn claimed(id: impl Into<Box<str>>, address: Address, ip: IpAddr) -> Upid {
        Upid::from_parts(id.into(), address, Some(ip), None)
    }

    fn from_parts(
        id: Box<str>,
        address: Address,
        claimed_from: Option<IpAddr>,
        local: Option<Local>,
    ) -> Upid {
        // The same in every run, so that a map with a fixed hasher iterates in the same order. A map that peers
        // fill must use a random hasher, as `HashMap` does by default.
        let mut hasher = DefaultHasher::new();
        hasher.write(id.as_bytes());
        // Each write to this hasher is slow, so the parts of the address are combined first.
        hasher.write_u64(foldhash::fast::FixedState::default().hash_one((address, claimed_from)));
        let hash = hasher.finish();
        Upid(Arc::new(Inner {
            is_offer: id.starts_with(ask::OFFER_PREFIX),
            id,
            address,
            claimed_from,
            hash,
            local,
            resolved: OnceLock::new(),
            certificate: None,
            link_ip: None,
            pinned: None,
        }))
    }

    /// Returns this PID with another [`certificate`](Self::certificate), for example to test a handler.
    #[must_use]
    pub fn with_certificate(&self, certificate: Option<Arc<str>>) -> Upid {
        self.with_link(certificate, self.0.link_ip, self.0.pinned)
    }

    /// Returns an equal PID whose messages travel only over `connection`, and are dropped once it has closed or was
    /// replaced. Use it to send to a peer that you have identified by its socket, because an address can change hands.
    #[must_use]
    pub fn pinned_to(&self, connection: Origin) -> Upid {
        self.with_link(self.0.certificate.clone(), self.0.link_ip, Some(connection.serial))
    }

    /// Returns whether messages to this PID may travel over `connection`.
    pub(crate) fn may_use(&self, connection: Option<Origin>) -> bool {
        self.0.pinned.is_none_or(|pinned| connection.is_some_and(|it| it.serial == pinned))
    }

    pub(crate) fn with_link(
        &self,
        certificate: Option<Arc<str>>,
        link_ip: Option<IpAddr>,
        pinned: Option<NonZeroU64>,
    ) -> Upid {
        let Inner { address, claimed_from, hash, .. } = *self.0;
        let (id, resolved) = (self.0.id.clone(), OnceLock::new());
        Upid(Arc::new(Inner {
            is_offer: id.starts_with(ask::OFFER_PREFIX),
            id,
            address,
            claimed_from,
            hash,
            local: None,
            resolved,
            certificate,
            link_ip,
            pinned,
        }))
    }

    /// Returns the IP address that this sender's message came from, for logs and rate limits. A peer can choose its alias
    /// or its claimed address, but not this. For any other PID, returns the IP of its address.
    pub fn source_ip(&self) -> IpAddr {
        self.0.claimed_from.or(self.0.link_ip).unwrap_or(self.0.address.ip())
    }

    /// If this is the sender of a message that arrived over a link, returns the name in the peer's TLS certificate.
    /// The name is authentic only if this node verifies certificates. It is neither compared nor serialized.
    pub fn certificate(&self) -> Option<&str> {
        self.0.certificate.as_deref()
    }

    /// Returns the sender of messages sent from outside any process. It refers to no process.
    pub fn anonymous() -> Upid {
        static ANONYMOUS: OnceLock<Upid> = OnceLock::new();
        ANONYMOUS.get_or_init(|| Upid::new("", NOWHERE)).clone()
    }

    /// Like [`anonymous`](Upid::anonymous), for a message from another node.
    pub(crate) fn anonymous_at(ip: IpAddr) -> Upid {
        Upid::claimed("", NOWHERE, ip)
    }

    /// Whether this is [`anonymous`](Upid::anonymous).
    pub fn is_anonymous(&self) -> bool {
        self.0.id.is_empty() && self.0.address == NOWHERE && self.0.claimed_from.is_none()
    }

    pub(crate) fn spawned(id: String, address: Address, local: Local) -> Upid {
        Upid::from_parts(id.into(), address, None, Some(local))
    }

    /// The process's id on its node, for example `slave(1)`.
    pub fn id(&self) -> &str {
        &self.0.id
    }

    /// The address of the process's node.
    pub fn address(&self) -> Address {
        self.0.address
    }

    /// Returns the source IP of the connection if this is the unverified sender of a message in Apache's wire
    /// protocol, with loopback standing for any local client. Returns `None` for verified and local PIDs.
    pub fn claimed_from(&self) -> Option<IpAddr> {
        self.0.claimed_from
    }

    /// Returns whether the address is an alias that this node gave to a client (see `NodeBuilder::client`). Only this node can
    /// send to an alias, and only while the client is connected.
    pub fn is_alias(&self) -> bool {
        is_alias(self.address())
    }

    /// Returns the PID of the process `id` on the same node. If this PID is only claimed, so is the result.
    pub fn sibling(&self, id: &str) -> Upid {
        Upid::from_parts(id.into(), self.0.address, self.0.claimed_from, None)
    }

    /// Like [`sibling`](Self::sibling), and keeps what the link has established about the peer. A message to the result reaches only a
    /// node with the same certificate.
    pub fn with_id(&self, id: &str) -> Upid {
        self.sibling(id).with_link(self.0.certificate.clone(), self.0.link_ip, self.0.pinned)
    }

    /// Returns `other` as it would appear as a sender, if this sender may speak for it: if both are on one node, or if this
    /// sender is only claimed and `other` differs in its port. Apache's wire protocol cannot tell the programs of a machine
    /// apart anyway. The result is then claimed too, so it never equals a verified sender or a sender on another machine.
    pub fn vouch_for(&self, other: &Upid) -> Option<Upid> {
        let (own, address) = (self.0.address, other.0.address);
        let may = own == address || self.0.claimed_from.is_some() && own.ip() == address.ip();
        may.then(|| Upid::from_parts(other.id().into(), address, self.0.claimed_from, None))
    }

    /// Whether both processes are on the same node.
    pub fn is_on_same_node(&self, other: &Upid) -> bool {
        self.0.address == other.0.address && self.0.claimed_from == other.0.claimed_from
    }

    #[inline]
    pub(crate) fn local(&self) -> Option<&Local> {
        self.0.local.as_ref()
    }

    /// The reference that `spawn` returned, remembered after the first lookup by id.
    pub(crate) fn resolved(&self) -> Option<Upid> {
        self.0.resolved.get()?.upgrade().map(Upid).filter(|upid| !upid.has_exited())
    }

    pub(crate) fn remember(&self, resolved: &Upid) {
        // Set only once. After that process exits, a successor with the same ID is looked up on every use.
        let _ = self.0.resolved.set(Arc::downgrade(&resolved.0));
    }

    pub(crate) fn has_exited(&self) -> bool {
        self.0.local.as_ref().is_some_and(|local| local.exited.load(Ordering::Acquire))
    }

    /// Appends an event to a local process's queue. Returns false if the process has exited or is not local.
    #[inline]
    pub(crate) fn post(&self, event: Event) -> bool {
        match &self.0.local {
            Some(local) if !local.exited.load(Ordering::Relaxed) => {
                local.arena.post(local.key, event);
                true
            }
            _ => false,
        }
    }

    /// Like [`post`](Self::post), for a message, which the process's mailbox may drop. Returns the message if the
    /// process has exited or is not local.
    #[inline]
    pub(crate) fn post_message(&self, message: Event) -> Result<(), Event> {
        match &self.0.local {
            Some(local) if !local.exited.load(Ordering::Relaxed) => {
                match &local.mailbox {
                    None => local.arena.post(local.key, message),
                    Some(mailbox) => self.post_bounded(mailbox, message),
                }
                Ok(())
            }
            _ => Err(message),
        }
    }

    /// Queues a dispatch. `type_name` names its closure or its argument. Returns false if the process has exited.
    pub(crate) fn post_call(&self, call: Call, type_name: &str) -> bool {
        record_dispatch(self, type_name);
        self.post(work::dispatch_event(self, call).in_current_trace())
    }

    /// See [`Pid::dispatch`].
    fn dispatch(&self, f: Dispatched, type_name: &str) -> AnyFuture {
        let (promise, future) = untyped::pair();
        let call: Call = Box::new(move |process, ctx| match catch_panic(|| f(process, ctx)) {
            Ok(value) => promise.complete(Ok(value)),
            Err(panic) => {
                promise.complete(Err(panic.clone().into()));
                panic.resume()
            }
        });
        self.post_call(call, type_name);
        future.needs(self.birth())
    }

    /// Returns the waker of this process's async handlers.
    #[inline]
    pub(crate) fn waker(&self) -> WakerRef<'_> {
        waker_ref(&self.0)
    }

    pub(crate) fn drop_undelivered(&self, reason: Undeliverable, event: Event) {
        match self.node() {
            Some(node) => node.undeliverable_event(reason, self, event),
            None => discard(event),
        }
    }

    pub(crate) fn node(&self) -> Option<Arc<NodeInner>> {
        self.local()?.node.upgrade()
    }

    pub(crate) fn mailbox(&self) -> Option<&BoundedMailbox> {
        self.local()?.mailbox.as_deref()
    }

    /// Replaces the placeholder of a bounded mailbox by its message. Returns other events unchanged.
    pub(crate) fn open(&self, event: Event) -> Event {
        match event {
            Event::Mailbox => self.mailbox().and_then(BoundedMailbox::pop).unwrap_or(Event::Mailbox),
            event => event,
        }
    }

    /// Reads the queue of a local process. The future is abandoned for other processes.
    pub(crate) fn queue_contents(&self, n_listed: usize) -> Future<QueueContents> {
        let (promise, future) = Promise::new();
        if let Some(local) = self.local() {
            let upid = self.clone();
            let read = move |queue: &mut dyn Iterator<Item = &Event>| {
                let contents = QueueContents::of(&upid, queue, n_listed);
                Box::new(move || promise.set(contents)) as Box<dyn FnOnce()>
            };
            local.arena.read_queue(local.key, Box::new(read));
        }
        future
    }

    #[inline]
    pub(crate) fn set_handler(&self, handler: HandlerName) {
        // A needless store would take the cache line away from senders on other threads.
        if let Some(local) = self.local()
            && !std::ptr::fn_addr_eq(local.handler.load().0, handler.0)
        {
            local.handler.store(handler);
        }
    }

    /// The latest handler of this local process.
    pub(crate) fn handler(&self) -> HandlerName {
        self.local().map_or(HandlerName::INITIALIZE, |local| local.handler.load())
    }

    /// If a handler of this local process is running, returns its name and how long its worker has been in this process.
    /// Does not wait for the process, so it can detect one that is blocked.
    pub fn running_handler(&self) -> Option<(&'static str, Duration)> {
        let local = self.local().filter(|_| !self.has_exited())?;
        let elapsed = local.arena.running_for(local.key)?;
        Some((self.handler().text(), elapsed))
    }

    pub(crate) fn runs_on(&self, arena: &dyn Arena) -> bool {
        self.local().is_some_and(|local| std::ptr::addr_eq(&*local.arena, arena))
    }

    pub(crate) fn count_drop(&self) {
        if let Some(local) = self.local() {
            local.n_drops.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn n_drops(&self) -> u64 {
        self.local().map_or(0, |local| local.n_drops.load(Ordering::Relaxed))
    }

    pub(crate) fn mark_exited(&self) {
        if let Some(local) = &self.0.local {
            local.exited.store(true, Ordering::Release);
        }
    }

    pub(crate) fn mark_gone(&self) {
        if let Some(local) = &self.0.local {
            local.gone.store(true, Ordering::Release);
        }
    }

    pub(crate) fn mark_listed(&self) {
        if let Some(local) = &self.0.local {
            local.listed.store(true, Ordering::Release);
        }
    }

    pub(crate) fn mark_inspecting(&self) {
        if let Some(local) = &self.0.local {
            local.inspects.store(true, Ordering::Release);
        }
    }

    pub(crate) fn inspects_connections(&self) -> bool {
        self.0.local.as_ref().is_some_and(|local| local.inspects.load(Ordering::Acquire))
    }

    pub(crate) fn is_listed(&self) -> bool {
        self.0.local.as_ref().is_some_and(|local| local.listed.load(Ordering::Acquire))
    }

    /// Terminates this instance with `reason`, from any thread. If it is already exiting normally, the reason replaces that.
    pub(crate) fn fail(&self, reason: ExitReason) {
        if let Some(rare) = self.make_rare() {
            _ = rare.failure.set(reason);
        }
        self.terminate();
    }

    /// The first reason that was passed to [`fail`](Self::fail).
    pub(crate) fn failure(&self) -> Option<&ExitReason> {
        self.rare()?.failure.get()
    }

    /// Returns why this instance has exited, if it has given `reason` itself.
    pub(crate) fn failure_or(&self, reason: ExitReason) -> ExitReason {
        match self.failure() {
            Some(failure) if reason.is_normal() => failure.clone(),
            _ => reason,
        }
    }

    /// Returns whether this process has a bounded mailbox, or has ever had a request cancelled.
    #[inline]
    pub(crate) fn needs_screening(&self) -> bool {
        self.local().is_some_and(|local| local.needs_screening.load(Ordering::Acquire))
    }

    pub(crate) fn begin_screening(&self) {
        if let Some(local) = self.local() {
            local.needs_screening.store(true, Ordering::Release);
        }
    }

    /// Returns whether this is the address of a sender that [waits for room](Context::send_timeout).
    #[inline]
    pub(crate) fn is_offer(&self) -> bool {
        self.0.is_offer
    }

    /// Terminates this instance before its next event.
    pub(crate) fn terminate(&self) {
        if let Some(local) = &self.0.local {
            local.terminating.store(true, Ordering::Relaxed);
            self.post(Event::Terminate);
        }
    }

    pub(crate) fn parent(&self) -> Option<&Upid> {
        Some(&self.local()?.parent.as_ref()?.upid)
    }

    /// Numbers the local processes of this program from 1, in the order of their spawn.
    #[inline]
    pub(crate) fn birth(&self) -> u64 {
        self.local().map_or(0, |local| local.birth)
    }

    #[inline]
    pub(crate) fn rare(&self) -> Option<&Rare> {
        self.local()?.rare.get().map(Box::as_ref)
    }

    pub(crate) fn make_rare(&self) -> Option<&Rare> {
        Some(self.local()?.rare.get_or_init(Box::default))
    }

    pub(crate) fn n_stashed(&self) -> usize {
        self.local().map_or(0, |local| local.n_stashed.load(Ordering::Relaxed))
    }

    pub(crate) fn set_n_stashed(&self, n: usize) {
        self.local().into_iter().for_each(|local| local.n_stashed.store(n, Ordering::Relaxed));
    }

    #[inline]
    pub(crate) fn is_terminating(&self) -> bool {
        self.0.local.as_ref().is_some_and(|local| local.terminating.load(Ordering::Relaxed))
    }
}

impl AsRef<Upid> for Upid {
    fn as_ref(&self) -> &Upid {
        self
    }
}

impl PartialEq for Upid {
    fn eq(&self, other: &Upid) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
            || (self.0.hash == other.0.hash && self.0.id == other.0.id && self.is_on_same_node(other))
    }
}

impl Eq for Upid {}

impl Hash for Upid {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.0.hash);
    }
}

impl Ord for Upid {
    fn cmp(&self, other: &Upid) -> std::cmp::Ordering {
        let key = |upid: &Upid| (upid.0.address, upid.0.claimed_from);
        key(self).cmp(&key(other)).then_with(|| self.0.id.cmp(&other.0.id))
    }
}

impl PartialOrd for Upid {
    fn partial_cmp(&self, other: &Upid) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Upid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.0.id, self.0.address)
    }
}

impl fmt::Debug for Upid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// An error from parsing a `Upid`.
#[derive(Debug, thiserror::Error)]
#[error("`{text}` does not name a process: {reason}; expected `id@ip:port`")]
pub struct ParseUpidError {
    text: String,
    reason: String,
}

impl FromStr for Upid {
    type Err = ParseUpidError;

    /// Splits at the first `@`. Resolves a host name to its first IPv4 address, which may block.
    fn from_str(text: &str) -> Result<Upid, ParseUpidError> {
        let error = |reason: &str| ParseUpidError { text: text.to_owned(), reason: reason.to_owned() };
        let (id, at) = text.trim().split_once('@').ok_or_else(|| error("there is no `@`"))?;
        if let Ok(address) = at.parse::<SocketAddr>() {
            return Ok(Upid::new(id, address));
        }
        let (_, port) = at.rsplit_once(':').ok_or_else(|| error("there is no port"))?;
        port.parse::<u16>().map_err(|_| error("the port is not a number up to 65535"))?;
        let address = at
            .to_socket_addrs()
            .map_err(|_| error("the host is neither an IP address nor a known name"))?
            .find(SocketAddr::is_ipv4)
            .ok_or_else(|| error("the host has no IPv4 address"))?;
        Ok(Upid::new(id, address))
    }
}

impl Serialize for Upid {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Upid {
    /// Accepts only IP addresses, because decoding a message must not wait for DNS.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Upid, D::Error> {
        let text = String::deserialize(deserializer)?;
        Upid::parse_ip(&text).ok_or_else(|| serde::de::Error::custom(format!("`{text}` is not `id@ip:port`")))
    }
}

impl Upid {
    /// Parses `id@ip:port` without a DNS lookup. Returns `None` for hostnames and invalid input.
    pub fn parse_ip(text: &str) -> Option<Upid> {
        let (id, at) = text.trim().split_once('@')?;
        Some(Upid::new(id, at.parse().ok()?))
    }
}

/// A typed reference to a process on this node.
pub struct Pid<P> {
    upid: Upid,
    process: PhantomData<fn(P)>,
}

impl<P: Process> Pid<P> {
    pub(crate) fn new(upid: Upid) -> Pid<P> {
        Pid { upid, process: PhantomData }
    }

    /// The untyped reference, which may be sent to other nodes.
    pub fn upid(&self) -> &Upid {
        &self.upid
    }

    /// Returns a future that resolves when this instance has exited and its ID is free. Unlike [`Node::wait`](crate::Node::wait),
    /// it does not wait for a later process with the same ID.
    pub fn exited(&self) -> Future<()> {
        self.upid.node().map_or(Future::ready(()), |node| node.wait_for_instances([&self.upid]).map(drop))
    }

    /// Runs `f` on the process, as one event. The future is abandoned if the process exits first. A panic in `f`
    /// terminates the process, and fails the future with the panic's message.
    pub fn dispatch<R: Send + 'static>(
        &self,
        f: impl FnOnce(&mut P, &mut Context<P>) -> R + Send + 'static,
    ) -> Future<R> {
        let name = std::any::type_name_of_val(&f);
        let f: Dispatched = Box::new(move |process, ctx| boxed(f(process::typed(process), ctx.typed())));
        Future::typed(self.upid.dispatch(f, name))
    }

    /// Like [`dispatch`](Self::dispatch), without a result.
    pub fn call(&self, f: impl FnOnce(&mut P, &mut Context<P>) + Send + 'static) {
        let name = std::any::type_name_of_val(&f);
        self.upid.post_call(event::erased(f), name);
    }
}

type Dispatched = Box<dyn FnOnce(&mut dyn std::any::Any, &mut AnyContext) -> Value + Send>;

impl<P> Clone for Pid<P> {
    fn clone(&self) -> Pid<P> {
        Pid { upid: self.upid.clone(), process: PhantomData }
    }
}

impl<P> AsRef<Upid> for Pid<P> {
    fn as_ref(&self) -> &Upid {
        &self.upid
    }
}

impl<P> fmt::Debug for Pid<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.upid.fmt(f)
    }
}

impl<P> fmt::Display for Pid<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.upid.fmt(f)
    }
}

/// The id of a new process.
#[derive(Clone, Debug)]
pub enum Id {
    /// Exactly this id.
    Fixed(String),
    /// A generated ID, `prefix(N)`. Each node counts N from 1 for each prefix.
    Prefix(String),
}

impl Id {
    /// See [`Id::Prefix`].
    pub fn prefix(prefix: impl Into<String>) -> Id {
        Id::Prefix(prefix.into())
    }

    /// Rejects invalid and reserved IDs.
    pub(crate) fn checked(self) -> Result<Id, SpawnError> {
        const RESERVED: [&str; 6] = ["help", "metrics", "logging", "profiler", "memory-profiler", "system"];
        let (text, fixed) = match &self {
            Id::Fixed(id) => (id, true),
            Id::Prefix(prefix) => (prefix, false),
        };
        // `@` delimits the ID in a PID, `/` in a path, and whitespace in a line of text.
        let separates = |c: char| matches!(c, '@' | '/') || c.is_whitespace() || c.is_control();
        if fixed && text.is_empty() || text.contains(separates) {
            return Err(SpawnError::IdInvalid(text.clone()));
        }
        if text.starts_with("__") || fixed && RESERVED.contains(&text.as_str()) {
            return Err(SpawnError::IdReserved(text.clone()));
        }
        Ok(self)
    }
}

impl From<&str> for Id {
    fn from(id: &str) -> Id {
        Id::Fixed(id.to_owned())
    }
}

impl From<&String> for Id {
    fn from(id: &String) -> Id {
        Id::Fixed(id.clone())
    }
}

impl From<String> for Id {
    fn from(id: String) -> Id {
        Id::Fixed(id)
    }
}

pub(crate) type UpidMap<V> = HashMap<Upid, V>;
pub(crate) type UpidSet = HashSet<Upid>;
