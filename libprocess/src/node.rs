//! A node: processes with unique ids that share one address.

mod builder;
mod env;
mod handle;

pub use builder::{NodeBuilder, StartError};
pub use handle::{ClockHandle, Node};

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use crate::access::AccessPolicy;
use crate::context::Context;
use crate::event::{Event, WireMessage};
use crate::future::{Future, Promise};
use crate::host::{Arena, Environment, Transport};
use crate::http;
use crate::links::{Links, Loss};
use crate::message::{AnyMessage, Message};
use crate::metrics::MetricTable;
use crate::panic::discard;
use crate::process::{Process, ProcessCell};
use crate::unhandled::Held;
use crate::upid::{Address, ById, Id, Local, NOWHERE, Pid, Upid, UpidMap};

/// Why a process was not spawned.
#[derive(Debug, thiserror::Error)]
pub enum SpawnError {
    /// Another process has the id.
    #[error("a process `{0}` already exists on this node")]
    IdInUse(String),
    /// The id is reserved for a built-in process.
    #[error(
        "the id `{0}` is reserved for a built-in process: ids must not begin with `__`, nor be \
         `help`, `metrics`, `logging`, `profiler`, `memory-profiler` or `system`"
    )]
    IdReserved(String),
    /// The id would break references or paths.
    #[error("`{0}` is not a valid id: it must be visible characters without `@` and `/`, and not empty")]
    IdInvalid(String),
    /// The node is shutting down.
    #[error("this node is shutting down")]
    ShuttingDown,
    /// The operating system did not start the dedicated thread with this name.
    #[error("could not start the thread `{0}`")]
    NoThread(&'static str),
}

/// The state that all parts of a node share.
pub(crate) struct NodeInner {
    address: Address,
    /// The process that gets HTTP requests whose path names no process.
    delegate: Option<String>,
    environment: Arc<dyn Environment>,
    arenas: Vec<Arc<dyn Arena>>,
    next_arena: AtomicUsize,
    processes: RwLock<HashSet<ById>>,
    prefixes: Mutex<HashMap<String, u64>>,
    links: Mutex<Links>,
    waiting: Mutex<UpidMap<Vec<Promise<()>>>>,
    routes: RwLock<BTreeMap<Box<str>, BTreeMap<String, http::Route>>>,
    metrics: Arc<MetricTable>,
    transport: OnceLock<Arc<dyn Transport>>,
    serving: Mutex<Option<http::Serving>>,
    guard: OnceLock<http::Guard>,
    access: RwLock<Arc<AccessPolicy>>,
    closing: AtomicBool,
}

impl NodeInner {
    pub(crate) fn new(
        address: Address,
        delegate: Option<String>,
        environment: Arc<dyn Environment>,
        arenas: Vec<Arc<dyn Arena>>,
    ) -> Arc<NodeInner> {
        Arc::new(NodeInner {
            address,
            delegate,
            metrics: MetricTable::new(environment.clone()),
            environment,
            arenas,
            next_arena: AtomicUsize::new(0),
            processes: RwLock::default(),
            prefixes: Mutex::default(),
            links: Mutex::default(),
            waiting: Mutex::default(),
            routes: RwLock::default(),
            transport: OnceLock::new(),
            serving: Mutex::default(),
            guard: OnceLock::new(),
            access: RwLock::default(),
            closing: AtomicBool::new(false),
        })
    }

    pub(crate) fn set_transport(&self, transport: Arc<dyn Transport>) {
        let _ = self.transport.set(transport);
    }

    pub(crate) fn transport(&self) -> Option<&Arc<dyn Transport>> {
        self.transport.get()
    }

    pub(crate) fn set_serving(&self, serving: http::Serving) {
        *self.serving.lock() = Some(serving);
    }

    pub(crate) fn set_guard(&self, guard: http::Guard) {
        if self.guard.set(guard).is_err() {
            tracing::error!("this node has a guard already, and keeps it");
        }
    }

    pub(crate) fn has_guard(&self) -> bool {
        self.guard.get().is_some()
    }

    pub(crate) fn access(&self) -> Arc<AccessPolicy> {
        self.access.read().clone()
    }

    pub(crate) fn change_access(&self, change: impl FnOnce(&mut AccessPolicy)) {
        change(Arc::make_mut(&mut self.access.write()));
    }

    /// Asks the guard of this node, if it has one, who sends a request.
    pub(crate) fn identify(
        &self,
        visitor: &http::Visitor<'_>,
    ) -> Result<Option<http::Principal>, http::Response> {
        match (self.guard.get(), visitor.untrusted) {
            (Some(guard), _) => guard(visitor),
            (None, Some(why)) => Err(crate::access::refusal(why)),
            (None, None) => Ok(None),
        }
    }

    pub(crate) fn address(&self) -> Address {
        self.address
    }

    pub(crate) fn delegate(&self) -> Option<&str> {
        self.delegate.as_deref()
    }

    pub(crate) fn environment(&self) -> &dyn Environment {
        &*self.environment
    }

    pub(crate) fn metrics(&self) -> &Arc<MetricTable> {
        &self.metrics
    }

    /// All processes of this node, sorted.
    pub(crate) fn processes(&self) -> Vec<Upid> {
        let mut all: Vec<Upid> = self.processes.read().iter().map(|process| process.0.clone()).collect();
        all.sort();
        all
    }

    pub(crate) fn spawn<P: Process>(self: &Arc<Self>, id: Id, process: P) -> Result<Pid<P>, SpawnError> {
        let next = self.next_arena.fetch_add(1, Ordering::Relaxed);
        self.spawn_in(next, id, process)
    }

    pub(crate) fn spawn_in<P: Process>(
        self: &Arc<Self>,
        arena: usize,
        id: Id,
        process: P,
    ) -> Result<Pid<P>, SpawnError> {
        self.adopt(self.arenas[arena % self.arenas.len()].clone(), id, process)
    }

    pub(crate) fn spawn_dedicated<P: Process>(
        self: &Arc<Self>,
        thread: &'static str,
        id: Id,
        process: P,
    ) -> Result<Pid<P>, SpawnError> {
        match self.environment().dedicated_arena(thread).map_err(|_| SpawnError::NoThread(thread))? {
            Some(arena) => self.adopt(arena, id, process),
            None => self.spawn(id, process),
        }
    }

    fn adopt<P: Process>(
        self: &Arc<Self>,
        arena: Arc<dyn Arena>,
        id: Id,
        process: P,
    ) -> Result<Pid<P>, SpawnError> {
        // Locked until the arena has the process, so that every process in the table can receive events.
        let mut processes = self.processes.write();
        // Checked under the lock, so that `shut_down` finds every process that was spawned.
        if self.closing.load(Ordering::Acquire) {
            return Err(SpawnError::ShuttingDown);
        }
        let id = match id {
            Id::Fixed(id) if processes.contains(id.as_str()) => return Err(SpawnError::IdInUse(id)),
            Id::Fixed(id) => id,
            Id::Prefix(prefix) => {
                let mut prefixes = self.prefixes.lock();
                let n = match prefixes.get_mut(&prefix) {
                    Some(n) => n,
                    None => prefixes.entry(prefix.clone()).or_insert(0),
                };
                loop {
                    *n += 1;
                    let id = format!("{prefix}({n})");
                    // A process may already have this text as its fixed id.
                    if !processes.contains(id.as_str()) {
                        break id;
                    }
                }
            }
        };
        let key = arena.reserve();
        let local = Local::new(Arc::downgrade(self), arena.clone(), key);
        let upid = Upid::spawned(id, self.address, local);
        let ctx = Context::new(upid.clone(), self.clone());
        arena.adopt(key, Box::new(ProcessCell::new(process, ctx)));
        processes.insert(ById(upid.clone()));
        Ok(Pid::new(upid))
    }

    /// The process with this id.
    pub(crate) fn find(&self, id: &str) -> Option<Upid> {
        self.processes.read().get(id).map(|process| process.0.clone())
    }

    /// The process on this node that `upid` refers to. The reference that `spawn` returned means only that process. A
    /// reference made of id and address means the current process with that id.
    pub(crate) fn resolve(&self, upid: &Upid) -> Option<Upid> {
        if let Some(local) = upid.local()
            && std::ptr::eq(local.node.as_ptr(), self)
        {
            return (!upid.has_ended()).then(|| upid.clone());
        }
        if let Some(resolved) = upid.resolved() {
            return Some(resolved);
        }
        let found = self.find(upid.id())?;
        upid.remember(&found);
        Some(found)
    }

    /// Whether the process that `upid` refers to still has its id. It keeps the id after its last event, until linked
    /// processes are notified.
    fn is_known(&self, upid: &Upid) -> bool {
        match upid.local() {
            Some(local) if std::ptr::eq(local.node.as_ptr(), self) => !local.gone.load(Ordering::Acquire),
            _ => upid.address() == self.address && self.processes.read().contains(upid.id()),
        }
    }

    pub(crate) fn send<M: Message>(&self, from: &Upid, to: &Upid, message: M) {
        if let Some(local) = to.local()
            && std::ptr::eq(local.node.as_ptr(), self)
        {
            // The common case: a reference from this node, which needs no lookup.
            if to.post(Event::Message { from: from.clone(), message: Box::new(message) }) {
                return;
            }
        } else if to.address() == self.address {
            if let Some(to) = self.resolve(to) {
                to.post(Event::Message { from: from.clone(), message: Box::new(message) });
                return;
            }
        } else {
            if to.address() == NOWHERE {
                return;
            }
            return match self.transport.get().filter(|transport| transport.takes_values()) {
                Some(transport) => transport.send_value(from, to, Box::new(message)),
                None => self.send_away(from, to, M::name(), &mut |out| message.encode(out)),
            };
        }
        tracing::debug!(%to, message = M::name(), "no such process; dropped");
    }

    pub(crate) fn send_any(&self, from: &Upid, to: &Upid, message: Box<dyn AnyMessage>) {
        if to.address() == self.address {
            if let Some(to) = self.resolve(to) {
                to.post(Event::Message { from: from.clone(), message });
            }
            return;
        }
        self.send_away(from, to, message.wire_name(), &mut |out| message.encode_into(out));
    }

    pub(crate) fn send_encoded(&self, from: &Upid, to: &Upid, name: &str, body: Bytes, held: Option<Held>) {
        if to.address() == self.address {
            self.deliver(to.id(), from.clone(), name, body, held);
        } else {
            self.send_away(from, to, name, &mut |out| out.extend_from_slice(&body));
        }
    }

    fn send_away(&self, from: &Upid, to: &Upid, name: &str, encode: &mut dyn FnMut(&mut Vec<u8>)) {
        match self.transport.get() {
            Some(transport) => transport.send_with(from, to, name, encode),
            None => tracing::debug!(%to, message = name, "this node has no network; dropped"),
        }
    }

    /// Queues a message from another node. False if the process does not exist.
    pub(crate) fn deliver(&self, id: &str, from: Upid, name: &str, body: Bytes, held: Option<Held>) -> bool {
        let Some(to) = self.find(id) else { return false };
        to.post(Event::Wire(Box::new(WireMessage { from, name: name.into(), body, held })))
    }

    pub(crate) fn link(&self, linker: &Upid, linkee: &Upid, reconnect: bool) {
        if linkee.address() == NOWHERE {
            return;
        }
        if linkee.address() == self.address {
            let mut links = self.links.lock();
            // Checked under the lock, so that the process cannot end before the link is added.
            if self.is_known(linkee) {
                links.add(linker, linkee, false);
            } else {
                drop(links);
                linker.post(Event::Exited(linkee.clone()));
            }
            return;
        }
        match self.transport.get() {
            Some(transport) => {
                let mut links = self.links.lock();
                links.add(linker, linkee, true);
                if !reconnect && links.is_unresponsive(linkee.address()) {
                    linker.post(Event::Unresponsive(linkee.clone()));
                }
                drop(links);
                transport.link(linkee, reconnect);
            }
            None => {
                linker.post(Event::Exited(linkee.clone()));
            }
        }
    }

    /// See [`Context::is_same_process`].
    pub(crate) fn is_same_process(&self, from: &Upid, linked: &Upid) -> bool {
        from == linked
            || self.transport.get().is_some_and(|transport| transport.is_same_process(from, linked))
    }

    /// The connection to a node is lost. Notifies every process that is linked to a process there.
    pub(crate) fn connection_lost(&self, address: Address, loss: Loss) {
        // All links are removed first: a process that links again when it is notified makes a new link.
        let lost = self.links.lock().take_linkers_at(address);
        for (linkee, linkers) in lost {
            for linker in linkers {
                linker.post(match loss {
                    Loss::Node => Event::Exited(linkee.clone()),
                    Loss::Connection => Event::ConnectionLost(linkee.clone()),
                });
            }
        }
    }

    /// Records whether a node answers. On a change, notifies every process that is linked to a process there.
    pub(crate) fn set_responsive(&self, address: Address, is_responsive: bool) {
        // Posted under the lock, so that a linker gets the notifications in the order of the changes.
        let mut links = self.links.lock();
        for (linkee, linker) in links.set_responsive(address, is_responsive) {
            linker.post(if is_responsive { Event::Responsive(linkee) } else { Event::Unresponsive(linkee) });
        }
    }

    /// A process on another node has ended, or its node is lost.
    pub(crate) fn remote_exited(&self, linkee: &Upid) {
        let linkers = self.links.lock().take_linkers(linkee);
        for linker in linkers {
            linker.post(Event::Exited(linkee.clone()));
        }
    }

    /// For tests: notifies `to` that `from` has ended, even if it has not. False if `to` does not exist here.
    pub(crate) fn inject_exited(&self, from: &Upid, to: &Upid) -> bool {
        let to = (to.address() == self.address).then(|| self.resolve(to)).flatten();
        to.is_some_and(|to| to.post(Event::Exited(from.clone())))
    }

    pub(crate) fn terminate(&self, upid: &Upid, skip_queue: bool) {
        if let Some(upid) = (upid.address() == self.address).then(|| self.resolve(upid)).flatten() {
            if skip_queue {
                upid.mark_terminating();
            }
            upid.post(Event::Terminate);
        }
    }

    /// Called by the host when a process has ended.
    pub(crate) fn process_ended(&self, upid: &Upid, panic: Option<String>) {
        match panic {
            Some(panic) => tracing::error!(process = %upid, %panic, "a process panicked and has ended"),
            None => tracing::trace!(process = %upid, "ended"),
        }
        // Done before the id is free, because the next process with this id has its own routes and metrics.
        if upid.is_listed() {
            let routes = self.routes.write().remove(upid.id());
            discard(routes);
            self.metrics.remove_all_of(upid);
        }
        let (linkers, waiting) = {
            let mut links = self.links.lock();
            let mut waiting = self.waiting.lock();
            // Under the same locks as the tables of links and waits. These are keyed by id, and must keep the entries
            // of the next process with this id.
            self.processes.write().remove(upid.id());
            upid.mark_gone();
            links.forget_linker(upid);
            (links.take_linkers(upid), waiting.remove(upid))
        };
        for linker in linkers {
            linker.post(Event::Exited(upid.clone()));
        }
        if let Some(transport) = self.transport.get() {
            transport.local_exited(upid);
        }
        for promise in waiting.into_iter().flatten() {
            promise.set(());
        }
    }

    /// Settled when the process has ended, or at once if it does not exist.
    pub(crate) fn wait(&self, upid: &Upid) -> Future<()> {
        let (promise, future) = Promise::new();
        let mut waiting = self.waiting.lock();
        // Checked under the lock, because a process that ends is removed from both tables together.
        if self.is_known(upid) {
            waiting.entry(upid.clone()).or_default().push(promise);
        } else {
            drop(waiting);
            promise.set(());
        }
        future
    }

    pub(crate) fn add_route(&self, upid: &Upid, path: &str, route: http::Route) {
        upid.mark_listed();
        let before = self.routes.write().entry(upid.id().into()).or_default().insert(path.to_owned(), route);
        // Unlocked, because the old route holds user code.
        drop(before);
    }

    /// The longest route of a process that matches `rest`, the path after the process's id.
    pub(crate) fn find_route(&self, upid: &Upid, rest: &str) -> Option<(String, http::Route)> {
        let routes = self.routes.read();
        let routes = routes.get(upid.id())?;
        let mut path = rest.trim_matches('/');
        loop {
            if let Some(route) = routes.get(path) {
                return Some((path.to_owned(), route.clone()));
            }
            path = match path.rsplit_once('/') {
                Some((above, _)) => above,
                // The route `/` matches longer paths only if it is a `catch_all`.
                None => {
                    let root = routes.get("").filter(|root| root.options.catch_all)?;
                    return Some((String::new(), root.clone()));
                }
            };
        }
    }

    /// The options of all routes, by process id and path.
    pub(crate) fn routes(&self) -> BTreeMap<String, BTreeMap<String, http::RouteOptions>> {
        let routes = self.routes.read();
        routes
            .iter()
            .map(|(id, routes)| {
                let routes = routes.iter().map(|(path, route)| (path.clone(), route.options.clone()));
                (id.to_string(), routes.collect())
            })
            .collect()
    }

    /// Refuses new processes, ends the existing ones, then closes the connections.
    pub(crate) fn shut_down(&self) -> Future<()> {
        self.closing.store(true, Ordering::Release);
        let processes = self.processes();
        for upid in &processes {
            self.terminate(upid, true);
        }
        let (promise, future) = Promise::new();
        let last = Future::all(processes.iter().map(|upid| self.wait(upid)));
        let transport = self.transport.get().cloned();
        let serving = self.serving.lock().take();
        last.settled(move |_| {
            let (sent, all_sent) = Promise::new();
            match transport {
                Some(transport) => transport.close(sent),
                None => sent.set(()),
            }
            let served = match serving {
                Some(serving) => serving.stop(),
                None => Future::ready(()),
            };
            promise.follow(all_sent.map(move |()| served).flatten());
        });
        future
    }

    pub(crate) fn weak(self: &Arc<Self>) -> Weak<NodeInner> {
        Arc::downgrade(self)
    }
}
