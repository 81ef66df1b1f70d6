//! `Node`: a handle to a running node, and to its clock.

use std::sync::Arc;
use std::time::Duration;

use super::NodeBuilder;
use crate::actor::addr::Recipient;
use crate::actor::event::Event;
use crate::actor::node::{NodeInner, SpawnError};
use crate::actor::process::Process;
use crate::actor::upid::{Id, Pid, Upid};
use crate::base::clock::ClockInner;
use crate::base::outcome::HandlerResult;
use crate::base::reason::Undeliverable;
use crate::base::time::Time;
#[cfg(feature = "http")]
use crate::builtin;
use crate::extensions::supervision::{RestartPolicy, Supervised};
use crate::future::{Future, Promise};
use crate::host::runtime::Runtime;
use crate::host::worker;
#[cfg(feature = "http")]
use crate::http;
use crate::message::{Ask, Message};
use crate::metrics::Metrics;
use crate::net::Address;
#[cfg(feature = "http")]
use crate::server;

/// A handle to a running node. Dropping the last handle does not stop the node; use
/// [`shutdown`](Self::shutdown).
#[derive(Clone)]
pub struct Node {
    inner: Arc<NodeInner>,
    clock: Arc<ClockInner>,
    runtime: Runtime,
}

impl Node {
    /// Returns a builder for a new node.
    pub fn builder() -> NodeBuilder {
        NodeBuilder::default()
    }

    /// Starts a node without networking.
    ///
    /// # Errors
    ///
    /// Fails if the global runtime cannot be started.
    pub fn local() -> Result<Node, super::StartError> {
        Node::builder().start()
    }

    pub(super) fn new(inner: Arc<NodeInner>, clock: Arc<ClockInner>, runtime: Runtime) -> Node {
        Node { inner, clock, runtime }
    }

    #[cfg(feature = "http")]
    pub(super) fn serve(&self, listener: std::net::TcpListener) {
        self.inner.add_server(server::serve(&self.inner, &self.runtime, listener, server::Port::Node));
    }

    #[cfg(feature = "http")]
    pub(super) fn start_built_ins(&self) {
        builtin::start(&self.inner);
    }

    /// Opens another port on `host:port`, which serves only the routes of this program's processes, without TLS. It accepts no
    /// messages, and hides all built-in endpoints but `/health`. Use it for clients of a node whose own port is private. Returns the bound address.
    ///
    /// # Errors
    ///
    /// Fails if the address cannot be resolved or bound.
    #[cfg(feature = "http")]
    pub fn serve_routes(&self, address: &str) -> Result<Address, super::StartError> {
        let failed = |source| super::StartError::Listen { address: address.to_owned(), source };
        let listener = super::builder::listen(address).map_err(failed)?;
        let bound = listener.local_addr().map_err(failed)?;
        self.inner.add_server(server::serve(&self.inner, &self.runtime, listener, server::Port::Routes));
        Ok(bound)
    }

    /// Answers new HTTP requests with 503 from now on, on all ports, and waits until the open ones have been received and their responses
    /// written. A stream is open until its writer finishes it, but event streams and WebSockets are ended at once. Messages are not affected.
    ///
    /// # Errors
    ///
    /// After `timeout`, the remaining connections are reset, and the future fails with [`HttpCutOff`](crate::StopError::HttpCutOff).
    #[cfg(feature = "http")]
    pub fn drain_http(&self, timeout: Duration) -> Future<()> {
        self.inner.drain_http(timeout)
    }

    /// Returns this node's advertised address.
    pub fn address(&self) -> Address {
        self.inner.address()
    }

    /// Returns a reference for code that also runs in a simulation.
    pub fn reference(&self) -> super::NodeRef {
        super::NodeRef(self.inner.clone())
    }

    /// Returns this node's metrics. Metrics added through this handle have no owning process and live as long
    /// as the node.
    pub fn metrics(&self) -> Metrics {
        Metrics::new(self.inner.metrics().clone(), None)
    }

    /// Installs the guard that authenticates and admits each HTTP request. Only the first call has an effect.
    #[cfg(feature = "http")]
    pub fn set_guard(&self, guard: http::Guard) {
        self.inner.set_guard(guard);
    }

    /// Installs the filter that may replace the response to each HTTP request. Only the first call has an effect.
    #[cfg(feature = "http")]
    pub fn set_response_filter(&self, filter: http::ResponseFilter) {
        self.inner.set_response_filter(filter);
    }

    /// Installs the observer that sees each HTTP request with its outcome. Only the first call has an effect.
    #[cfg(feature = "http")]
    pub fn set_observer(&self, observer: http::Observer) {
        self.inner.set_observer(observer);
    }

    /// Starts serving the HTTP requests that [`NodeBuilder::hold_requests`] delays. Idempotent.
    #[cfg(feature = "http")]
    pub fn resume_requests(&self) {
        self.inner.hold_requests(false);
    }

    /// Spawns a process. Workers are assigned round-robin.
    ///
    /// # Errors
    ///
    /// Fails if the ID is invalid, reserved or in use, or if the node is shutting down.
    pub fn spawn<P: Process>(&self, id: impl Into<Id>, process: P) -> Result<Pid<P>, SpawnError> {
        self.running()?.spawn(id.into().checked()?, process)
    }

    fn running(&self) -> Result<&Arc<NodeInner>, SpawnError> {
        if self.inner.is_draining() { Err(SpawnError::ShuttingDown) } else { Ok(&self.inner) }
    }

    pub(super) fn next_arbiter(&self) -> &actix_rt::ArbiterHandle {
        self.runtime.arbiter(self.inner.next_turn())
    }

    /// Spawns a process that is replaced by a new result of `create` when it panics or fails. If it exceeds the
    /// policy's limit, its [supervisor](Supervised::supervisor) logs an error and exits.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as `spawn`.
    pub fn supervise<P: Process>(
        &self,
        id: impl Into<Id>,
        policy: RestartPolicy,
        create: impl FnMut() -> P + Send + 'static,
    ) -> Result<Supervised, SpawnError> {
        self.running()?.supervise(None, None, id.into(), policy, create)
    }

    /// Like [`supervise`](Self::supervise), for a process whose creation awaits, for example to connect to a database. During a restart,
    /// an error from `create` counts as another failure.
    ///
    /// # Errors
    ///
    /// Fails if the first call of `create` does, and in the same cases as `spawn`.
    pub async fn supervise_async<P: Process>(
        &self,
        id: impl Into<Id>,
        policy: RestartPolicy,
        create: impl AsyncFnMut() -> HandlerResult<P> + Send + 'static,
    ) -> HandlerResult<Supervised> {
        self.running()?.supervise_async(None, id.into(), policy, create).await
    }

    /// Like [`supervise`](Self::supervise), on a [dedicated thread](crate::Context::spawn_dedicated).
    ///
    /// # Errors
    ///
    /// Fails in the same cases as `spawn`, or if the thread cannot be started.
    pub fn supervise_dedicated<P: Process>(
        &self,
        thread: &str,
        id: impl Into<Id>,
        policy: RestartPolicy,
        create: impl FnMut() -> P + Send + 'static,
    ) -> Result<Supervised, SpawnError> {
        self.running()?.supervise(None, Some(thread.to_owned()), id.into(), policy, create)
    }

    /// Spawns the processes with the reserved IDs `profiler` and `memory-profiler`. The program supplies
    /// them, because only it knows its memory allocator.
    ///
    /// # Errors
    ///
    /// Fails if they are already running, or if the node is shutting down.
    pub fn spawn_profilers(&self, cpu: impl Process, memory: impl Process) -> Result<(), SpawnError> {
        self.inner.spawn("profiler".into(), cpu)?;
        self.inner.spawn("memory-profiler".into(), memory).map(drop)
    }

    /// Spawns a process on the worker with index `worker`, modulo the number of workers. Processes on the
    /// same worker exchange messages faster.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as `spawn`.
    pub fn spawn_on<P: Process>(
        &self,
        worker: usize,
        id: impl Into<Id>,
        process: P,
    ) -> Result<Pid<P>, SpawnError> {
        self.running()?.spawn_in(worker, id.into().checked()?, process)
    }

    /// Sends a message from outside any process. Its sender is [anonymous](Upid::anonymous).
    pub fn send<M: Message>(&self, to: impl Recipient<M>, message: M) {
        self.inner.send(&Upid::anonymous(), to.recipient(), message);
    }

    /// Sends a request from outside any process. See [`Context::ask`](crate::Context::ask).
    pub fn ask<M: Ask>(&self, to: impl Recipient<M>, request: M, timeout: Duration) -> Future<M::Reply> {
        self.inner.ask("", to.recipient(), request, timeout)
    }

    /// Waits for room in a mailbox, from outside any process. See [`Context::send_timeout`](crate::Context::send_timeout).
    pub fn send_timeout<M: Message>(
        &self,
        to: impl Recipient<M>,
        message: M,
        timeout: Duration,
    ) -> Future<()> {
        self.inner.send_timeout("", to.recipient(), message, timeout)
    }

    /// Returns the members of a group. See [`Context::join`](crate::Context::join).
    pub fn members(&self, group: &str) -> Vec<Upid> {
        self.inner.group_members(group)
    }

    /// Returns how many messages this node has dropped for `reason`.
    pub fn n_undeliverable(&self, reason: Undeliverable) -> u64 {
        self.inner.n_undeliverable(reason)
    }

    /// Looks up a local process by ID.
    pub fn find(&self, id: &str) -> Option<Upid> {
        self.inner.find(id)
    }

    /// All processes of this node, including the built-in ones.
    pub fn processes(&self) -> Vec<Upid> {
        self.inner.processes()
    }

    /// The wire names of the messages that a process of this node handles, sorted.
    pub fn messages_of(&self, upid: impl AsRef<Upid>) -> Future<Vec<String>> {
        let (promise, future) = Promise::new();
        upid.as_ref().post(Event::Names(promise));
        future
    }

    /// See [`Context::stop`](crate::Context::stop).
    pub fn stop(&self, upid: impl AsRef<Upid>, timeout: Duration) -> Future<()> {
        self.inner.stop(upid.as_ref(), timeout)
    }

    /// See [`Context::terminate`](crate::Context::terminate).
    pub fn terminate(&self, upid: impl AsRef<Upid>) {
        self.inner.terminate(upid.as_ref());
    }

    /// For tests: calls [`Process::exited`] on `to` as if `from` had exited. Links are unaffected. Returns
    /// false if `to` is not a process of this node.
    pub fn inject_exited(&self, from: impl AsRef<Upid>, to: impl AsRef<Upid>) -> bool {
        self.inner.inject_exited(from.as_ref(), to.as_ref())
    }

    /// Returns a future that resolves when a local or remote process has exited or does not exist, or its node refuses
    /// connections. A lost connection is not an exit: the wait continues over a new one.
    pub fn wait(&self, upid: impl AsRef<Upid>) -> Future<()> {
        self.inner.wait(upid.as_ref())
    }

    /// This node's clock.
    pub fn clock(&self) -> ClockHandle {
        ClockHandle { clock: self.clock.clone(), runtime: self.runtime.clone() }
    }

    /// [Stops](crate::Context::stop) all processes, the newest first, and then [shuts the node down](Self::shutdown). A process can
    /// therefore use those that were spawned before it until it has finished. Before that, open HTTP requests get up to half of `timeout`
    /// to finish, as with `drain_http`. Afterwards, other nodes get the rest of `timeout` to take the last messages, unless they
    /// were [unresponsive](Process::unresponsive) before.
    ///
    /// `Ok` is no receipt for messages to other nodes; only the reply to an `ask` is. It does not report what is lost because a peer was
    /// unresponsive before, because a connection breaks, or on a simulated network.
    ///
    /// # Errors
    ///
    /// The future fails like that of `stop` if anything was left after `timeout`. The node is shut down even then.
    pub fn shutdown_gracefully(&self, timeout: Duration) -> Future<()> {
        self.inner.shutdown_gracefully(timeout)
    }

    /// [Shuts the node down gracefully](Self::shutdown_gracefully) when the program gets SIGTERM or SIGINT. The future resolves when
    /// that is complete. From now on, these signals no longer end the program.
    ///
    /// # Panics
    ///
    /// Panics if the operating system refuses the signal handlers.
    pub fn shutdown_on_signal(&self, timeout: Duration) -> Future<()> {
        let node = self.clone();
        self.termination_signal().map(move |()| node.shutdown_gracefully(timeout)).flatten()
    }

    /// Resolves when the program gets SIGTERM or SIGINT. From now on, these signals no longer end the program.
    ///
    /// # Panics
    ///
    /// Panics if the operating system refuses the signal handlers.
    pub fn termination_signal(&self) -> Future<()> {
        self.runtime.termination_signal().expect("SIGTERM and SIGINT can be caught")
    }

    /// Shuts the node down, and cancels the work that its processes have started. The future resolves when that is complete. To
    /// finish the work, use [`shutdown_gracefully`](Self::shutdown_gracefully).
    ///
    /// Messages that were sent before are delivered, whether their receiver is local or remote, unless it is too slow for these steps:
    ///
    /// 1. Processes handle the events that are already queued, for at most 2 s.
    /// 2. All timers are cancelled, and all processes terminated.
    /// 3. Connections that are being opened get 3 s to complete. All connections are then flushed and closed. A peer
    ///    has about 1 s to read the rest.
    pub fn shutdown(&self) -> Future<()> {
        self.inner.shutdown()
    }
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node").field("address", &self.address()).finish_non_exhaustive()
    }
}

/// Controls a node's clock in tests.
#[derive(Clone)]
pub struct ClockHandle {
    clock: Arc<ClockInner>,
    runtime: Runtime,
}

impl ClockHandle {
    /// Reads the [monotonic clock](crate::Context::now).
    pub fn now(&self) -> Time {
        self.clock.now()
    }

    /// Reads the [wall clock](crate::Context::wall_time).
    pub fn wall_time(&self) -> Time {
        self.clock.wall_time()
    }

    /// Pauses the clock. Timers then fire only through [`advance`](Self::advance).
    pub fn pause(&self) {
        self.clock.pause();
    }

    /// Returns whether the clock is paused.
    pub fn is_paused(&self) -> bool {
        self.clock.is_paused()
    }

    /// Moves the time forward and fires the timers that become due, in order.
    pub fn advance(&self, by: Duration) {
        self.clock.advance(by);
    }

    /// Blocks until no process on this node's runtime has a pending event and no timer is due. Does not wait
    /// for connections, child processes or blocking work. If timers keep the processes busy, pause the clock
    /// first.
    ///
    /// # Panics
    ///
    /// Panics if called on a worker thread, where it would deadlock.
    pub fn settle(&self) {
        assert!(
            !worker::is_worker_thread(),
            "`settle` waits for all processes, so a process must not call it"
        );
        let mut before = None;
        loop {
            self.clock.fire();
            let workers = self.runtime.all_workers();
            let idle = workers.iter().all(|worker| worker.is_idle());
            let n_slices: Vec<u64> = workers.iter().map(|worker| worker.n_time_slices()).collect();
            // Idle twice with no time slice in between means that no event was in flight between workers.
            if idle && before.as_ref() == Some(&n_slices) {
                return;
            }
            before = idle.then_some(n_slices);
            std::thread::yield_now();
        }
    }

    /// Resumes a paused clock.
    pub fn resume(&self) {
        self.clock.resume();
    }
}
