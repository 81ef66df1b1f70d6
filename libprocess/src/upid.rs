//! References to processes: [`Upid`] for a process on any node, [`Pid`] for a typed process on this node.

use std::borrow::Borrow;
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::hash::{BuildHasher, BuildHasherDefault, Hash, Hasher, RandomState};
use std::marker::PhantomData;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock, Weak};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::context::Context;
use crate::event::Event;
use crate::future::{Future, Promise};
use crate::host::Arena;
use crate::node::{NodeInner, SpawnError};
use crate::process::Process;

/// The address at which other nodes reach a node.
pub type Address = SocketAddr;

/// The address in a reference to no process.
pub(crate) const NOWHERE: Address = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// A reference to a process on any node, by id and address. Its text form is `id@ip:port`.
///
/// Cloning is cheap. Two references are equal if id and address are equal. A sender that only
/// [claims](Upid::claimed_from) to be a process never equals that process, so comparing a sender with the expected
/// process is a security check. A reference may outlive its process. Messages to it are then dropped.
#[derive(Clone)]
pub struct Upid(Arc<Inner>);

struct Inner {
    id: Box<str>,
    address: Address,
    claimed_from: Option<IpAddr>,
    /// Hash of the fields above. Stored, because references are looked up far more often than created.
    hash: u64,
    /// Set only in the reference that `spawn` returned.
    local: Option<Local>,
    /// The local process that this reference was resolved to.
    resolved: OnceLock<Weak<Inner>>,
}

/// Where a process of this node has its queue, and how far it has ended.
pub(crate) struct Local {
    pub(crate) node: Weak<NodeInner>,
    pub(crate) arena: Arc<dyn Arena>,
    pub(crate) key: u64,
    /// Set when the process must end before its next event.
    pub(crate) terminating: AtomicBool,
    /// Set when the process handles no more events.
    pub(crate) ended: AtomicBool,
    /// Set later, when linked processes are notified and the id is free.
    pub(crate) gone: AtomicBool,
    /// Whether this process has routes or metrics in the node's tables.
    pub(crate) listed: AtomicBool,
    /// See [`Context::inspect_connections`].
    inspects: AtomicBool,
}

impl Local {
    pub(crate) fn new(node: Weak<NodeInner>, arena: Arc<dyn Arena>, key: u64) -> Local {
        let no = || AtomicBool::new(false);
        Local { node, arena, key, terminating: no(), ended: no(), gone: no(), listed: no(), inspects: no() }
    }
}

impl Upid {
    /// A reference to the process `id` at `address`, which need not exist.
    pub fn new(id: impl Into<Box<str>>, address: Address) -> Upid {
        Upid::made(id.into(), address, None, None)
    }

    /// The sender that a message over an unproven connection from `ip` claims to have.
    pub(crate) fn claimed(id: impl Into<Box<str>>, address: Address, ip: IpAddr) -> Upid {
        Upid::made(id.into(), address, Some(ip), None)
    }

    fn made(id: Box<str>, address: Address, claimed_from: Option<IpAddr>, local: Option<Local>) -> Upid {
        // A random seed, because a peer could choose ids and addresses with equal hashes.
        static SEED: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        let hash = SEED.hash_one((&id, address, claimed_from));
        Upid(Arc::new(Inner { id, address, claimed_from, hash, local, resolved: OnceLock::new() }))
    }

    /// The sender of messages that no process sent. It refers to no process.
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
        Upid::made(id.into(), address, None, Some(local))
    }

    /// The process's id on its node, for example `slave(1)`.
    pub fn id(&self) -> &str {
        &self.0.id
    }

    /// The address of its node.
    pub fn address(&self) -> Address {
        self.0.address
    }

    /// For the sender of a message over Apache's wire protocol, which proves nothing: the IP address of its
    /// connection, or a loopback address if that is this machine. `None` for every other reference.
    pub fn claimed_from(&self) -> Option<IpAddr> {
        self.0.claimed_from
    }

    /// The process `id` on the same node. If this reference is only claimed, so is that one.
    pub fn beside(&self, id: &str) -> Upid {
        Upid::made(id.into(), self.0.address, self.0.claimed_from, None)
    }

    /// Whether both processes are on the same node.
    pub fn is_on_same_node(&self, other: &Upid) -> bool {
        self.0.address == other.0.address && self.0.claimed_from == other.0.claimed_from
    }

    pub(crate) fn local(&self) -> Option<&Local> {
        self.0.local.as_ref()
    }

    /// The reference that `spawn` returned, remembered after the first lookup by id.
    pub(crate) fn resolved(&self) -> Option<Upid> {
        self.0.resolved.get()?.upgrade().map(Upid).filter(|upid| !upid.has_ended())
    }

    pub(crate) fn remember(&self, resolved: &Upid) {
        // Set only once. If the process has ended, a later process with its id is looked up each time.
        let _ = self.0.resolved.set(Arc::downgrade(&resolved.0));
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.0.local.as_ref().is_some_and(|local| local.ended.load(Ordering::Acquire))
    }

    /// Appends an event to a local process's queue. False if it has ended or is not local.
    #[inline]
    pub(crate) fn post(&self, event: Event) -> bool {
        match &self.0.local {
            Some(local) if !local.ended.load(Ordering::Relaxed) => {
                local.arena.post(local.key, event);
                true
            }
            _ => false,
        }
    }

    pub(crate) fn mark_ended(&self) {
        if let Some(local) = &self.0.local {
            local.ended.store(true, Ordering::Release);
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

    /// Tells the node that this process has ended.
    pub(crate) fn ended(&self, panic: Option<String>) {
        if let Some(node) = self.0.local.as_ref().and_then(|local| local.node.upgrade()) {
            node.process_ended(self, panic);
        }
    }

    pub(crate) fn mark_terminating(&self) {
        if let Some(local) = &self.0.local {
            local.terminating.store(true, Ordering::Relaxed);
        }
    }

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

/// Text that is not a reference to a process.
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
    /// Parses `id@ip:port` without DNS.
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

    /// Runs `f` on the process, as one event. The future is abandoned if the process ends first.
    pub fn dispatch<R: Send + 'static>(
        &self,
        f: impl FnOnce(&mut P, &mut Context<P>) -> R + Send + 'static,
    ) -> Future<R> {
        let (promise, future) = Promise::new();
        self.call(move |process, ctx| promise.set(f(process, ctx)));
        future
    }

    /// Like [`dispatch`](Self::dispatch), without a result.
    pub fn call(&self, f: impl FnOnce(&mut P, &mut Context<P>) + Send + 'static) {
        self.upid.post(Event::call(f));
    }
}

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
    /// `prefix(N)`. Each node counts N from 1 for each prefix.
    Prefix(String),
}

impl Id {
    /// See [`Id::Prefix`].
    pub fn prefix(prefix: impl Into<String>) -> Id {
        Id::Prefix(prefix.into())
    }

    /// Refuses invalid and reserved ids.
    pub(crate) fn checked(self) -> Result<Id, SpawnError> {
        const RESERVED: [&str; 6] = ["help", "metrics", "logging", "profiler", "memory-profiler", "system"];
        let (text, fixed) = match &self {
            Id::Fixed(id) => (id, true),
            Id::Prefix(prefix) => (prefix, false),
        };
        // `@` ends the id in a reference, `/` in a path, and white space in a line of text.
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

impl From<String> for Id {
    fn from(id: String) -> Id {
        Id::Fixed(id)
    }
}

/// For tables with [`Upid`] keys, which store their own hash.
#[derive(Default)]
pub(crate) struct UpidHasher(u64);

impl Hasher for UpidHasher {
    fn finish(&self) -> u64 {
        self.0
    }
    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(byte);
        }
    }
    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}

pub(crate) type UpidMap<V> = HashMap<Upid, V, BuildHasherDefault<UpidHasher>>;
pub(crate) type UpidSet = HashSet<Upid, BuildHasherDefault<UpidHasher>>;

/// A process that is compared and hashed by its id alone.
pub(crate) struct ById(pub(crate) Upid);

impl Borrow<str> for ById {
    fn borrow(&self) -> &str {
        self.0.id()
    }
}

impl Hash for ById {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.id().hash(state);
    }
}

impl PartialEq for ById {
    fn eq(&self, other: &ById) -> bool {
        self.0.id() == other.0.id()
    }
}

impl Eq for ById {}
