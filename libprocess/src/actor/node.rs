//! A node: processes with unique ids that share one address.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};

use super::activity::Recorder;
use super::any_context::AnyContext;
use super::ask::Asks;
use super::groups::Groups;
use super::hosting::{Arena, Environment, Transport};
use super::instance::Instance;
use super::links::Links;
use super::mailbox::Mailbox;
use super::metric_table::MetricTable;
use super::process::Process;
use super::process_table::ProcessTable;
#[cfg(feature = "http")]
use super::routes::HttpState;
use super::store::StateStore;
use super::undeliverable::Tally;
use super::upid::{Id, Local, Parent, Pid, Upid, UpidMap};
use crate::base::reason::Undeliverable;
use crate::future::{Future, Promise};
use crate::net::Address;

/// An error from spawning a process.
#[derive(Debug, thiserror::Error)]
pub enum SpawnError {
    /// Another process already has this ID.
    #[error("a process `{0}` already exists on this node")]
    IdInUse(String),
    /// The id is reserved for a built-in process.
    #[error(
        "the id `{0}` is reserved for a built-in process: ids must not begin with `__`, nor be \
         `help`, `metrics`, `logging`, `profiler`, `memory-profiler` or `system`"
    )]
    IdReserved(String),
    /// The ID is empty or has characters that are invalid in PIDs or URL paths.
    #[error("`{0}` is not a valid id: it must be visible characters without `@` and `/`, and not empty")]
    IdInvalid(String),
    /// The node is shutting down.
    #[error("this node is shutting down")]
    ShuttingDown,
    /// The named dedicated thread could not be started.
    #[error("could not start the thread `{0}`")]
    NoThread(String),
}

/// The state that all parts of a node share.
pub(crate) struct NodeInner {
    pub(super) address: Address,
    /// The process that gets HTTP requests whose path names no process.
    delegate: Option<String>,
    pub(super) environment: Arc<dyn Environment>,
    arenas: Vec<Arc<dyn Arena>>,
    next_arena: AtomicUsize,
    pub(super) processes: RwLock<ProcessTable>,
    pub(super) links: Mutex<Links>,
    pub(super) waiting: Mutex<UpidMap<Vec<Promise<()>>>>,
    /// The children of each process that has spawned some, by [birth](Upid::birth).
    pub(super) children: Mutex<UpidMap<BTreeMap<u64, Upid>>>,
    pub(crate) asks: Mutex<Asks>,
    pub(crate) groups: Mutex<Groups>,
    pub(crate) tallies: Mutex<BTreeMap<Undeliverable, Tally>>,
    pub(crate) recorder: Recorder,
    pub(super) metrics: Arc<MetricTable>,
    pub(super) transport: OnceLock<Arc<dyn Transport>>,
    /// See [`confine_to`](crate::daemon::DaemonContext::confine_to).
    pub(crate) confined: OnceLock<String>,
    state_store: Mutex<Option<Arc<dyn StateStore>>>,
    #[cfg(feature = "http")]
    pub(super) http: HttpState,
    /// Set when a shutdown begins. Only processes may still spawn.
    pub(super) draining: AtomicBool,
    /// See [`NodeRef::n_dropped_messages`](crate::NodeRef::n_dropped_messages).
    pub(crate) n_dropped: AtomicUsize,
    /// Set when a shutdown terminates the processes.
    pub(super) closing: AtomicBool,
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
            links: Mutex::default(),
            waiting: Mutex::default(),
            children: Mutex::default(),
            asks: Mutex::default(),
            groups: Mutex::default(),
            tallies: Mutex::default(),
            recorder: Recorder::default(),
            draining: AtomicBool::new(false),
            n_dropped: AtomicUsize::new(0),
            transport: OnceLock::new(),
            confined: OnceLock::new(),
            state_store: Mutex::default(),
            #[cfg(feature = "http")]
            http: HttpState::default(),
            closing: AtomicBool::new(false),
        })
    }

    pub(crate) fn set_transport(&self, transport: Arc<dyn Transport>) {
        let _ = self.transport.set(transport);
    }

    pub(crate) fn transport(&self) -> Option<&Arc<dyn Transport>> {
        self.transport.get()
    }

    pub(crate) fn state_store(&self) -> Option<Arc<dyn StateStore>> {
        self.state_store.lock().clone()
    }

    pub(crate) fn set_state_store(&self, store: Arc<dyn StateStore>) {
        *self.state_store.lock() = Some(store);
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

    /// Returns whether a shutdown has begun.
    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Acquire)
    }

    /// Counts up, to assign threads round-robin.
    pub(crate) fn next_turn(&self) -> usize {
        self.next_arena.fetch_add(1, Ordering::Relaxed)
    }

    /// All processes of this node, sorted.
    pub(crate) fn processes(&self) -> Vec<Upid> {
        let mut all: Vec<Upid> = self.processes.read().iter().cloned().collect();
        all.sort();
        all
    }

    pub(crate) fn spawn<P: Process>(self: &Arc<Self>, id: Id, process: P) -> Result<Pid<P>, SpawnError> {
        self.spawn_child(None, id, process)
    }

    pub(crate) fn spawn_child<P: Process>(
        self: &Arc<Self>,
        parent: Option<Parent>,
        id: Id,
        process: P,
    ) -> Result<Pid<P>, SpawnError> {
        let next = self.next_turn();
        let arena = |offset: usize| &self.arenas[next.wrapping_add(offset) % self.arenas.len()];
        // A restarted child must not queue behind a predecessor that is stuck. Other spawns skip that test, which reads the clock.
        let is_usable =
            |arena: &&Arc<dyn Arena>| if parent.is_some() { !arena.is_blocked() } else { !arena.is_lost() };
        let free = (0..self.arenas.len()).map(arena).find(is_usable);
        self.adopt(free.unwrap_or(arena(0)).clone(), parent, id, process)
    }

    pub(crate) fn spawn_in<P: Process>(
        self: &Arc<Self>,
        arena: usize,
        id: Id,
        process: P,
    ) -> Result<Pid<P>, SpawnError> {
        self.adopt(self.arenas[arena % self.arenas.len()].clone(), None, id, process)
    }

    pub(crate) fn spawn_dedicated<P: Process>(
        self: &Arc<Self>,
        thread: &str,
        parent: Option<Parent>,
        id: Id,
        process: P,
    ) -> Result<Pid<P>, SpawnError> {
        match self
            .environment()
            .dedicated_arena(thread)
            .map_err(|_| SpawnError::NoThread(thread.to_owned()))?
        {
            Some(arena) => self.adopt(arena, parent, id, process),
            None => self.spawn_child(parent, id, process),
        }
    }

    fn adopt<P: Process>(
        self: &Arc<Self>,
        arena: Arc<dyn Arena>,
        parent: Option<Parent>,
        id: Id,
        process: P,
    ) -> Result<Pid<P>, SpawnError> {
        let mut process = Some(process);
        self.register(arena, parent, id, P::MAILBOX, &mut |ctx| Some(Instance::new(process.take()?, ctx)))
            .map(Pid::new)
    }

    /// The part of spawning that does not depend on the process's type.
    fn register(
        self: &Arc<Self>,
        arena: Arc<dyn Arena>,
        parent: Option<Parent>,
        id: Id,
        mailbox: Mailbox,
        instantiate: &mut dyn FnMut(AnyContext) -> Option<Box<Instance>>,
    ) -> Result<Upid, SpawnError> {
        let upid = self.enter(&arena, parent, id, mailbox)?;
        // Not under the table's lock: this may wake the worker, whose exiting processes need that lock.
        if let Some(local) = upid.local()
            && let Some(instance) = instantiate(AnyContext::new(upid.clone(), self.clone()))
        {
            arena.adopt(local.key, instance);
        }
        Ok(upid)
    }

    /// Enters a new process into the tables. From then on, it can receive events.
    fn enter(
        self: &Arc<Self>,
        arena: &Arc<dyn Arena>,
        parent: Option<Parent>,
        id: Id,
        mailbox: Mailbox,
    ) -> Result<Upid, SpawnError> {
        let mut processes = self.processes.write();
        // Checked under the lock, so that `shut_down` finds every process that was spawned.
        if self.closing.load(Ordering::Acquire) {
            return Err(SpawnError::ShuttingDown);
        }
        let id = match id {
            Id::Fixed(id) if processes.contains(&id) => return Err(SpawnError::IdInUse(id)),
            Id::Fixed(id) => id,
            Id::Prefix(prefix) => processes.next_id(&prefix),
        };
        let local = Local::new(Arc::downgrade(self), arena.clone(), mailbox, parent);
        let upid = Upid::spawned(id, self.address, local);
        if let Some(parent) = upid.parent() {
            parent.mark_listed();
            self.children.lock().entry(parent.clone()).or_default().insert(upid.birth(), upid.clone());
        }
        processes.insert(upid.clone());
        Ok(upid)
    }

    /// The process with this id.
    pub(crate) fn find(&self, id: &str) -> Option<Upid> {
        self.processes.read().get(id).cloned()
    }

    /// Returns a future that resolves after `duration`. Unlike [`Context::sleep`](crate::Context::sleep), it needs no worker.
    pub(crate) fn sleep(&self, duration: Duration) -> Future<()> {
        let (promise, future) = Promise::new();
        let (elapsed, source) = Promise::new();
        let timer = self.environment.schedule(duration, None, Box::new(move || elapsed.set(())));
        promise.on_discard(move || _ = timer.cancel());
        source.on_complete(move |result| promise.complete(result));
        future
    }

    pub(crate) fn weak(self: &Arc<Self>) -> Weak<NodeInner> {
        Arc::downgrade(self)
    }
}
