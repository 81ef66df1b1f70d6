//! `Context`: a process's handle to the runtime.

use std::any::Any;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use rand::SeedableRng;

use crate::clock::{ProcessTimers, Stalls, Timer};
use crate::event::Event;
use crate::exit::ExitReason;
use crate::future::{Future, FutureError, Promise};
use crate::handlers::{Handler, Registration};
#[cfg(feature = "http")]
use crate::http;
use crate::message::Message;
use crate::metrics::{Metrics, Queued};
use crate::node::{NodeInner, SpawnError};
use crate::process::Process;
use crate::tasks::OwnedWork;
use crate::time::Time;
use crate::trace;
use crate::unhandled::{BackpressureGuard, Delivery};
use crate::upid::{Address, Id, Pid, Upid};

/// The random number generator of a process. A real host seeds it randomly, a simulation from its own seed.
pub type Rng = rand_xoshiro::Xoshiro256PlusPlus;

type OnTimeout<P> = Box<dyn FnOnce(&mut P, &mut Context<P>) + Send>;

/// A process's handle to the runtime, passed to every handler. Use it to send messages, link, spawn, set
/// timers, register metrics and serve HTTP.
pub struct Context<P: Process> {
    upid: Upid,
    node: Arc<NodeInner>,
    sender: Option<Upid>,
    /// The backpressure guard of the current message, if it arrived over TCP.
    pub(crate) held: Option<BackpressureGuard>,
    /// The only remote process whose messages are accepted. `None` accepts all.
    only_sender: Option<Upid>,
    pub(crate) installed: Vec<Registration<P>>,
    rng: Option<Box<Rng>>,
    timers: ProcessTimers,
    pub(crate) work: OwnedWork,
    /// Set when this process has decided to exit.
    pub(crate) ending: Option<Box<ExitReason>>,
    /// Set while [`Process::exited`] runs.
    pub(crate) exit_reason: Option<Box<ExitReason>>,
    process: PhantomData<fn(P)>,
}

impl<P: Process> Context<P> {
    pub(crate) fn new(upid: Upid, node: Arc<NodeInner>) -> Context<P> {
        Context {
            upid,
            node,
            sender: None,
            held: None,
            only_sender: None,
            installed: Vec::new(),
            rng: None,
            timers: ProcessTimers::default(),
            work: OwnedWork::default(),
            ending: None,
            exit_reason: None,
            process: PhantomData,
        }
    }

    pub(crate) fn node(&self) -> &Arc<NodeInner> {
        &self.node
    }

    pub(crate) fn take_installed(&mut self) -> Option<Vec<Registration<P>>> {
        (!self.installed.is_empty()).then(|| std::mem::take(&mut self.installed))
    }

    /// Returns whether to accept a message from the remote sender `from`.
    pub(crate) fn accepts_from(&mut self, from: &Upid) -> bool {
        let Some(only_sender) = &self.only_sender else { return true };
        let accepted = self.node.is_same_process(from, only_sender);
        if accepted && from.claimed_from().is_some() {
            self.only_sender = Some(from.clone());
        }
        accepted
    }

    /// Sets the recipient of [`reply`](Self::reply).
    pub(crate) fn set_sender(&mut self, sender: Option<Upid>) {
        self.sender = sender;
    }

    /// Returns this process's typed PID.
    pub fn pid(&self) -> Pid<P> {
        Pid::new(self.upid.clone())
    }

    /// Returns this process's untyped PID.
    pub fn upid(&self) -> &Upid {
        &self.upid
    }

    /// Returns this node's advertised address.
    pub fn address(&self) -> Address {
        self.node.address()
    }

    /// Allows cross-origin requests from the other nodes in this node's group, each given as `host:port`.
    /// Replaces the previous list. See [`AccessPolicy::origins`](crate::access::AccessPolicy::origins).
    #[cfg(feature = "http")]
    pub fn set_group_origins(&mut self, origins: Vec<String>) {
        self.node.change_access(|access| access.group_origins = origins);
    }

    /// Drops all further remote messages except those from `sender`. Local messages are unaffected.
    pub fn accept_only_from(&mut self, sender: &Upid) {
        self.only_sender = Some(sender.clone());
    }

    /// Takes the [`Delivery`] of the current message in a typed handler. Returns `None` if the message is
    /// local, came over a simulated network, or its `Delivery` was already taken.
    pub fn take_delivery(&mut self) -> Option<Delivery> {
        self.held.take().map(Delivery)
    }

    /// Declares that this process looks up the owners of its senders' sockets.
    ///
    /// Over Apache's wire protocol, the response to a connection's first message is then delayed until its
    /// [`Delivery`] is dropped, for at most 3 s. This keeps the socket open during the lookup, even if the
    /// client closes the connection after each response.
    pub fn inspect_connections(&mut self) {
        self.upid.mark_inspecting();
    }

    /// Installs `handler` for local and remote messages of the type in its signature. Replaces any previous
    /// handler for that type.
    ///
    /// # Panics
    ///
    /// This process panics when the current handler returns if it handles another type with the same wire name.
    pub fn install<Form: 'static>(&mut self, handler: impl Handler<P, Form>) {
        self.installed.push(Registration::typed(handler));
    }

    /// Installs `handler` for messages with the wire name `name`. It receives the sender, the name and the
    /// encoded body. A typed handler for the same name takes precedence.
    pub fn install_raw(
        &mut self,
        name: impl Into<String>,
        handler: impl Fn(&mut P, &Upid, &str, Bytes, &mut Context<P>) + Send + 'static,
    ) {
        self.installed.push(Registration::Raw { name: name.into(), handler: Box::new(handler) });
    }

    /// Forwards messages with the wire name `name` to the local process `to`, preserving the sender. An
    /// installed handler for the same name takes precedence.
    pub fn delegate(&mut self, name: impl Into<String>, to: &Upid) {
        self.installed.push(Registration::Delegate { name: name.into(), to: to.clone() });
    }

    /// Sends a message. Local messages are moved; remote messages are encoded.
    ///
    /// Delivery is at most once: a message may be lost, or be [undeliverable](crate::Undeliverable), and the sender
    /// is not told. Messages from one sender to one receiver arrive in order.
    pub fn send(&mut self, to: impl AsRef<Upid>, message: impl Message) {
        self.node.send(&self.upid, to.as_ref(), message);
    }

    /// Sends a message on behalf of `from`, to forward it. Other nodes accept it only if `from` is on this
    /// node.
    pub fn send_as(&mut self, from: &Upid, to: impl AsRef<Upid>, message: impl Message) {
        self.node.send(from, to.as_ref(), message);
    }

    /// Like [`send_as`](Self::send_as), for an encoded message from [`install_raw`](Self::install_raw).
    pub fn send_raw_as(&mut self, from: &Upid, to: impl AsRef<Upid>, name: &str, body: Bytes) {
        self.node.send_encoded(from, to.as_ref(), name, body, None);
    }

    /// Sends a message to the sender of the current message. Does nothing outside a message handler.
    pub fn reply(&mut self, message: impl Message) {
        if let Some(sender) = self.sender.take() {
            self.node.send(&self.upid, &sender, message);
            self.sender = Some(sender);
        }
    }

    /// Runs `f` on another local process, as one event. The future is abandoned if that process exits first.
    /// If `f` returns a future, use [`Future::flatten`].
    pub fn dispatch<Q: Process, R: Send + 'static>(
        &mut self,
        to: &Pid<Q>,
        f: impl FnOnce(&mut Q, &mut Context<Q>) -> R + Send + 'static,
    ) -> Future<R> {
        to.dispatch(f)
    }

    /// Runs `f` on this process once `future` has a value or has failed.
    pub fn then<T: Send + 'static>(
        &mut self,
        future: Future<T>,
        f: impl FnOnce(&mut P, Result<T, FutureError>, &mut Context<P>) + Send + 'static,
    ) {
        let (upid, trace) = (self.upid.clone(), trace::current());
        future.settled(move |result| {
            upid.post(Event::call::<P>(move |process, ctx| f(process, result, ctx)).traced(trace));
        });
    }

    /// Creates a callback that any thread can call. Each call runs `f` on this process, as one event.
    pub fn defer<A: Send + 'static>(
        &self,
        f: impl Fn(&mut P, A, &mut Context<P>) + Send + Sync + 'static,
    ) -> Deferred<A> {
        let f = Arc::new(f);
        let event = move |argument| {
            let f = f.clone();
            Event::call::<P>(move |process, ctx| f(process, argument, ctx))
        };
        Deferred { process: self.upid.clone(), event: Arc::new(event) }
    }

    /// Runs `f` on this process once `after` has elapsed on this node's clock. If the process exits first,
    /// `f` is dropped.
    pub fn delay(
        &mut self,
        after: Duration,
        f: impl FnOnce(&mut P, &mut Context<P>) + Send + 'static,
    ) -> Timer {
        let upid = self.upid.clone();
        let thunk = Box::new(move || {
            upid.post(Event::call::<P>(f));
        });
        let environment = self.node.environment();
        self.timers.start(|owner| environment.schedule(after, Some(owner), thunk))
    }

    /// Like [`delay`](Self::delay), for a deadline that a peer, a child process or the disk has to meet.
    ///
    /// Time during which this node was [stalled](Stalls) does not count. After a stall, timers fire before
    /// pending responses are read, so a plain timer would blame the peer for this node's own pause. After
    /// [`Timer::cancel`], `f` never runs.
    pub fn timeout(
        &mut self,
        after: Duration,
        f: impl FnOnce(&mut P, &mut Context<P>) + Send + 'static,
    ) -> Timer {
        let pending = Arc::new(AtomicBool::new(true));
        let mut timer = self.start_timeout(after, pending.clone(), Box::new(f));
        timer.pending = Some(pending);
        timer
    }

    fn start_timeout(&mut self, after: Duration, pending: Arc<AtomicBool>, f: OnTimeout<P>) -> Timer {
        let stalled_before = self.stalls().total;
        self.delay(after, move |process, ctx| {
            let extension = ctx.stalls().total.saturating_sub(stalled_before).min(after);
            if extension.is_zero() {
                if pending.swap(false, Ordering::Relaxed) {
                    f(process, ctx);
                }
            } else if pending.load(Ordering::Relaxed) {
                ctx.start_timeout(extension, pending, f);
            }
        })
    }

    /// Returns a summary of this node's stalls.
    pub fn stalls(&self) -> Stalls {
        self.node.environment().stalls()
    }

    /// Links to a process, so that [`Process::exited`] is called when it exits, or immediately if it does not
    /// exist. For a remote process, see also [`Process::connection_lost`] and [`Process::unresponsive`].
    pub fn link(&mut self, to: impl AsRef<Upid>) {
        self.node.link(&self.upid, to.as_ref(), false);
    }

    /// Removes this process's link to `to`, if it has one. A notification that is already queued is still delivered.
    pub fn unlink(&mut self, to: impl AsRef<Upid>) {
        self.node.unlink(&self.upid, to.as_ref());
    }

    /// Returns why the other process has exited, in [`Process::exited`] and [`Process::connection_lost`]. Returns
    /// `None` in all other handlers.
    pub fn exit_reason(&self) -> Option<&ExitReason> {
        self.exit_reason.as_deref()
    }

    /// Returns whether `from`, the sender of a message, is the process that this one has linked to as `linked`.
    ///
    /// Comparing the two PIDs is not enough. A node that was dialed at one address may reply from the address that it
    /// advertises. Over Apache's wire protocol, the sender's PID is [unverified](Upid::claimed_from).
    ///
    /// Use this for the first reply only. Compare later senders with the sender of that reply.
    pub fn is_same_process(&self, from: &Upid, linked: &Upid) -> bool {
        self.node.is_same_process(from, linked)
    }

    /// Returns how messages to `to` travel now, for [`Upid::pinned_to`]. Starts to connect if there is no connection.
    pub fn path_to(&self, to: &Upid) -> crate::MessagePath {
        match self.node.transport() {
            Some(transport) if to.address() != self.address() => transport.path_to(to),
            _ => crate::MessagePath::Direct,
        }
    }

    /// Returns whether the node of `peer` knows this node by an [alias](Upid::is_alias) on the current link.
    pub fn has_alias_at(&self, peer: &Upid) -> bool {
        self.node.transport().is_some_and(|transport| transport.has_alias_at(peer))
    }

    /// Returns why the node of `peer` has refused the latest attempt to connect, or why the TLS handshake with it has failed.
    /// Returns `None` after any other outcome. Only the latest few refusals are kept, so call it in [`Process::exited`].
    pub fn refusal_by(&self, peer: &Upid) -> Option<String> {
        self.node.transport()?.refusal_by(peer)
    }

    /// Like `link`, but forces a new connection. Use it when the current connection may be half-open.
    pub fn link_reconnect(&mut self, to: impl AsRef<Upid>) {
        self.node.link(&self.upid, to.as_ref(), true);
    }

    /// Spawns a process on this node.
    ///
    /// # Errors
    ///
    /// Fails if the ID is invalid, reserved or in use, or if the node is shutting down.
    pub fn spawn<Q: Process>(&mut self, id: impl Into<Id>, process: Q) -> Result<Pid<Q>, SpawnError> {
        self.node.spawn(id.into().checked()?, process)
    }

    /// Spawns a process on the dedicated thread named `thread`, so that its slow handlers do not delay other
    /// processes or connections. The thread starts on first use and is never stopped. In a simulation, this
    /// is the same as [`spawn`](Self::spawn).
    ///
    /// # Errors
    ///
    /// Fails in the same cases as `spawn`, or if the thread cannot be started.
    pub fn spawn_dedicated<Q: Process>(
        &mut self,
        thread: &str,
        id: impl Into<Id>,
        process: Q,
    ) -> Result<Pid<Q>, SpawnError> {
        self.node.spawn_dedicated(thread, None, id.into().checked()?, process)
    }

    /// Terminates a local process before its next event, skipping its queue.
    pub fn terminate(&mut self, upid: impl AsRef<Upid>) {
        self.node.terminate(upid.as_ref(), true);
    }

    /// Terminates a local process after it has handled the events already in its queue.
    pub fn terminate_after_queued(&mut self, upid: impl AsRef<Upid>) {
        self.node.terminate(upid.as_ref(), false);
    }

    /// Terminates this process when the current handler returns.
    pub fn terminate_self(&mut self) {
        self.ending.get_or_insert_with(|| Box::new(ExitReason::Finished));
    }

    /// Terminates this process with [`ExitReason::Failed`] when the current handler returns. The failure is logged,
    /// and a [supervisor](Self::supervise) restarts the process. Unlike after a panic, `finalize` runs.
    pub fn fail(&mut self, reason: impl std::fmt::Display) {
        self.ending = Some(Box::new(ExitReason::Failed(reason.to_string())));
    }

    /// Reads this node's monotonic clock, for timeouts, leases and backoff. It never runs backwards, and does not
    /// follow when the system time is set. A reading has no meaning on another node or after a restart.
    pub fn now(&self) -> Time {
        self.node.environment().now()
    }

    /// Reads this node's wall clock, for timestamps and schedules. It steps forward or back when the system time is
    /// set, and timers do not follow: to wait for a date, read it again at intervals.
    pub fn wall_time(&self) -> Time {
        self.node.environment().wall_time()
    }

    /// This process's random number generator.
    pub fn rng(&mut self) -> &mut Rng {
        let node = &self.node;
        let upid = &self.upid;
        self.rng.get_or_insert_with(|| Box::new(Rng::seed_from_u64(node.environment().seed(upid))))
    }

    /// Generates a random (version 4) UUID from this process's RNG.
    pub fn uuid(&mut self) -> uuid::Uuid {
        let mut bytes = [0; 16];
        rand::RngCore::fill_bytes(self.rng(), &mut bytes);
        uuid::Builder::from_random_bytes(bytes).into_uuid()
    }

    /// Runs `work` on a thread where it may block. Use it for disk I/O, forking or expensive rendering.
    ///
    /// # Errors
    ///
    /// The future fails with [`FutureError::Panicked`] if `work` panics. The panic is logged too.
    pub fn blocking<T: Send + 'static>(&mut self, work: impl FnOnce() -> T + Send + 'static) -> Future<T> {
        let (promise, future) = Promise::new();
        self.node.environment().blocking(Box::new(move || promise.set_with(work)));
        future
    }

    /// Reaps a child OS process. The future resolves to its raw wait status (see waitpid(2)), or to `None` if
    /// it is not a child of this program.
    ///
    /// Concurrent callers for the same PID all get the status. A call made after the child was reaped gets
    /// `None`.
    pub fn reap(&mut self, os_pid: u32) -> Future<Option<i32>> {
        let (promise, future) = Promise::new();
        self.node.environment().reap(os_pid, promise);
        future
    }

    /// Proxies an HTTP request to another node and streams the response back, including a WebSocket upgrade
    /// if the request asks for one (feature `websocket`; 501 without it). A slow client applies backpressure to the other
    /// node.
    #[cfg(feature = "http")]
    pub fn forward(&mut self, to: Address, request: http::Outgoing) -> Future<http::Response> {
        let (promise, answer) = Promise::new();
        match self.node.transport() {
            Some(transport) => transport.forward(to, request, promise),
            None => promise.set(http::Response::new(http::StatusCode::SERVICE_UNAVAILABLE)),
        }
        answer
    }

    /// Returns this node's metrics. Metrics added through this handle are removed when this process exits.
    pub fn metrics(&self) -> Metrics {
        self.upid.mark_listed();
        Metrics::new(self.node.metrics().clone(), Some(self.upid.clone()))
    }

    /// Adds a gauge that is sampled by calling `f` on this process for each snapshot. Replaces any metric
    /// with the same name.
    pub fn pull_gauge(&mut self, name: &str, f: impl Fn(&P) -> f64 + Send + Sync + 'static) {
        self.upid.mark_listed();
        let pull = move |process: &dyn Any| process.downcast_ref().map_or(f64::NAN, &f);
        self.node.metrics().add_pull(name, &self.upid, Arc::new(pull));
    }

    /// Adds a gauge of the seconds elapsed since this call. Replaces any metric with the same name.
    pub fn uptime_gauge(&mut self, name: &str) {
        let (node, started) = (Arc::downgrade(&self.node), self.now());
        self.pull_gauge(name, move |_| {
            node.upgrade().map_or(f64::NAN, |node| (node.environment().now() - started).as_secs_f64())
        });
    }

    /// Adds a gauge of the number of `kind` events in this process's queue. Replaces any metric with the same
    /// name.
    pub fn queue_gauge(&mut self, name: &str, kind: Queued) {
        self.upid.mark_listed();
        self.node.metrics().add_queue(name, &self.upid, kind);
    }
}

#[cfg(feature = "http")]
impl<P: Process> Context<P> {
    /// Serves HTTP requests under `/<process id><path>`. The longest matching path wins.
    pub fn route<R: Into<http::Answer>>(
        &mut self,
        path: &str,
        handler: impl Fn(&mut P, http::Request, &mut Context<P>) -> R + Send + 'static,
    ) {
        self.route_with(path, http::RouteOptions::default(), handler);
    }

    /// Like [`route`](Self::route), with limits and a help text.
    pub fn route_with<R: Into<http::Answer>>(
        &mut self,
        path: &str,
        options: http::RouteOptions,
        handler: impl Fn(&mut P, http::Request, &mut Context<P>) -> R + Send + 'static,
    ) {
        let path = http::normalized(path);
        self.node.add_route(&self.upid, &path, http::Route { options, shared: None });
        let handler = Box::new(move |process: &mut P, request, ctx: &mut Context<P>| {
            handler(process, request, ctx).into()
        });
        self.installed.push(Registration::Route { path, handler });
    }

    /// Serves requests under `path` without going through this process's queue. `handler` runs on the
    /// connection's thread, and typically reads a snapshot that this process publishes.
    pub fn route_shared(
        &mut self,
        path: &str,
        options: http::RouteOptions,
        handler: impl Fn(http::Request) -> http::Answer + Send + Sync + 'static,
    ) {
        let route = http::Route { options, shared: Some(Arc::new(handler)) };
        self.node.add_route(&self.upid, &http::normalized(path), route);
    }
}

/// A callback that runs on the process that created it. Calls from one thread run in order.
pub struct Deferred<A> {
    process: Upid,
    event: Arc<dyn Fn(A) -> Event + Send + Sync>,
}

impl<A> Deferred<A> {
    /// Enqueues the call. Returns false if the process has exited.
    pub fn call(&self, argument: A) -> bool {
        crate::activity::record_dispatch(&self.process, std::any::type_name::<A>());
        self.process.post((self.event)(argument).in_current_trace())
    }

    pub(crate) fn is_alive(&self) -> bool {
        !self.process.has_exited()
    }
}

impl<A> Clone for Deferred<A> {
    fn clone(&self) -> Self {
        Deferred { process: self.process.clone(), event: self.event.clone() }
    }
}
