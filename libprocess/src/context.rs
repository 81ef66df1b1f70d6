//! `Context`: everything a process can do besides changing its own state.

use std::any::Any;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use rand::SeedableRng;

use crate::clock::{ProcessTimers, Stalls, Timer};
use crate::event::Event;
use crate::future::{Abandoned, Future, Promise};
use crate::handlers::{Addition, Handler};
use crate::http;
use crate::message::Message;
use crate::metrics::{Metrics, Queued};
use crate::node::{NodeInner, SpawnError};
use crate::process::Process;
use crate::time::Time;
use crate::unhandled::{Delivery, Held};
use crate::upid::{Address, Id, Pid, Upid};

/// The random number generator of a process. A real host seeds it randomly, a simulation from its own seed.
pub type Rng = rand_xoshiro::Xoshiro256PlusPlus;

type OnTimeout<P> = Box<dyn FnOnce(&mut P, &mut Context<P>) + Send>;

/// What a process can do besides changing its own state: send, link, spawn, wait, measure, answer HTTP.
pub struct Context<P: Process> {
    upid: Upid,
    node: Arc<NodeInner>,
    sender: Option<Upid>,
    /// Of the message that is being handled, if it came over TCP.
    pub(crate) held: Option<Held>,
    /// The only remote process whose messages are accepted. `None` accepts all.
    only_sender: Option<Upid>,
    installed: Vec<Addition<P>>,
    rng: Option<Box<Rng>>,
    timers: ProcessTimers,
    ending: bool,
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
            ending: false,
            process: PhantomData,
        }
    }

    pub(crate) fn node(&self) -> &Arc<NodeInner> {
        &self.node
    }

    pub(crate) fn take_installed(&mut self) -> Option<Vec<Addition<P>>> {
        (!self.installed.is_empty()).then(|| std::mem::take(&mut self.installed))
    }

    pub(crate) fn is_ending(&self) -> bool {
        self.ending
    }

    /// Whether to handle a message from this remote sender.
    pub(crate) fn accepts_from(&mut self, from: &Upid) -> bool {
        let Some(only_sender) = &self.only_sender else { return true };
        let accepted = self.node.is_same_process(from, only_sender);
        if accepted && from.claimed_from().is_some() {
            self.only_sender = Some(from.clone());
        }
        accepted
    }

    /// Sets the process that [`reply`](Self::reply) answers.
    pub(crate) fn set_sender(&mut self, sender: Option<Upid>) {
        self.sender = sender;
    }

    /// The typed reference to this process.
    pub fn pid(&self) -> Pid<P> {
        Pid::new(self.upid.clone())
    }

    /// The untyped reference to this process.
    pub fn upid(&self) -> &Upid {
        &self.upid
    }

    /// The address this node advertises.
    pub fn address(&self) -> Address {
        self.node.address()
    }

    /// Allows requests from the web pages of the other nodes in this node's group, each given as `host:port`. Replaces the
    /// earlier list. See [`AccessPolicy::origins`](crate::access::AccessPolicy::origins).
    pub fn set_group_origins(&mut self, origins: Vec<String>) {
        self.node.change_access(|access| access.group_origins = origins);
    }

    /// From now on, drops messages from other nodes unless `sender` sent them.
    pub fn accept_only_from(&mut self, sender: &Upid) {
        self.only_sender = Some(sender.clone());
    }

    /// Takes the [`Delivery`] of the message that a typed handler is handling. `None` if the message came from this
    /// node or over a simulated network, or if it was taken already.
    pub fn take_delivery(&mut self) -> Option<Delivery> {
        self.held.take().map(Delivery)
    }

    /// Declares that this process looks up who owns the sockets of its senders. Over Apache's wire protocol, the
    /// response to a connection's first message then waits (3 s at most) until its [`Delivery`] is dropped. So a client
    /// that closes the connection after each response still has its socket during the lookup.
    pub fn inspect_connections(&mut self) {
        self.upid.mark_inspecting();
    }

    /// Calls `handler` with each message of the type in its signature, from this node or another. A later handler for
    /// the same type replaces the earlier one.
    pub fn install<Form: 'static>(&mut self, handler: impl Handler<P, Form>) {
        self.installed.push(Addition::typed(handler));
    }

    /// Calls `handler` with the encoded body of each message with this wire name, unless a typed handler takes it.
    pub fn install_raw(
        &mut self,
        name: impl Into<String>,
        handler: impl Fn(&mut P, &Upid, &str, Bytes, &mut Context<P>) + Send + 'static,
    ) {
        self.installed.push(Addition::Raw { name: name.into(), handler: Box::new(handler) });
    }

    /// Forwards messages with this wire name to another process of this node, unless a handler here takes them. The
    /// sender stays the same.
    pub fn delegate(&mut self, name: impl Into<String>, to: &Upid) {
        self.installed.push(Addition::Delegate { name: name.into(), to: to.clone() });
    }

    /// Sends a message. On the same node it is moved, to another node it is encoded. It may be lost without notice.
    /// Messages from one sender to one receiver keep their order.
    pub fn send(&mut self, to: impl AsRef<Upid>, message: impl Message) {
        self.node.send(&self.upid, to.as_ref(), message);
    }

    /// Sends a message in the name of another process, to forward it. Other nodes accept it only if that process is
    /// on this node.
    pub fn send_as(&mut self, from: &Upid, to: impl AsRef<Upid>, message: impl Message) {
        self.node.send(from, to.as_ref(), message);
    }

    /// Like [`send_as`](Self::send_as), for an encoded message from [`install_raw`](Self::install_raw).
    pub fn send_raw_as(&mut self, from: &Upid, to: impl AsRef<Upid>, name: &str, body: Bytes) {
        self.node.send_encoded(from, to.as_ref(), name, body, None);
    }

    /// Answers the sender of the current message. Does nothing outside a message handler.
    pub fn reply(&mut self, message: impl Message) {
        if let Some(sender) = self.sender.take() {
            self.node.send(&self.upid, &sender, message);
            self.sender = Some(sender);
        }
    }

    /// Runs `f` on another process of this node, as one event. The future is abandoned if that process ends first. If
    /// `f` returns a future, see [`Future::flatten`].
    pub fn dispatch<Q: Process, R: Send + 'static>(
        &mut self,
        to: &Pid<Q>,
        f: impl FnOnce(&mut Q, &mut Context<Q>) -> R + Send + 'static,
    ) -> Future<R> {
        to.dispatch(f)
    }

    /// Runs `f` on this process when the future is settled.
    pub fn then<T: Send + 'static>(
        &mut self,
        future: Future<T>,
        f: impl FnOnce(&mut P, Result<T, Abandoned>, &mut Context<P>) + Send + 'static,
    ) {
        let upid = self.upid.clone();
        future.settled(move |result| {
            upid.post(Event::call::<P>(move |process, ctx| f(process, result, ctx)));
        });
    }

    /// Makes a callback for other threads. Each call runs `f` on this process, as one event.
    pub fn defer<A: Send + 'static>(
        &self,
        f: impl Fn(&mut P, A, &mut Context<P>) + Send + Sync + 'static,
    ) -> Deferred<A> {
        let upid = self.upid.clone();
        let f = Arc::new(f);
        Deferred(Arc::new(move |argument| {
            let f = f.clone();
            upid.post(Event::call::<P>(move |process, ctx| f(process, argument, ctx)))
        }))
    }

    /// Runs `f` on this process after `after`, by this node's clock. If the process ends first, `f` is dropped.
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

    /// Like [`delay`](Self::delay), for a deadline that something else has to meet: a peer, a child process, the disk.
    ///
    /// Time in which this node was [stalled](Stalls) does not count. After a stall, timers fire before the answers that
    /// have arrived meanwhile are read, so a plain timer would blame the peer for this node's own silence. After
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

    /// The periods in which this node did not run.
    pub fn stalls(&self) -> Stalls {
        self.node.environment().stalls()
    }

    /// Links to a process: [`Process::exited`] is called when it exits, or at once if it does not exist. For a process
    /// on another node, see also [`Process::connection_lost`] and [`Process::unresponsive`].
    pub fn link(&mut self, to: impl AsRef<Upid>) {
        self.node.link(&self.upid, to.as_ref(), false);
    }

    /// Whether `from`, the sender of a message, is the process `linked`, even if the two references differ.
    /// They can differ if a node advertises another address than the one it was reached at, and over Apache's wire
    /// protocol, where a sender is only [claimed](Upid::claimed_from).
    ///
    /// Use this for the first answer only. After that, compare senders with the sender of that answer.
    pub fn is_same_process(&self, from: &Upid, linked: &Upid) -> bool {
        self.node.is_same_process(from, linked)
    }

    /// Links over a new connection, if the current one may be dead.
    pub fn link_reconnect(&mut self, to: impl AsRef<Upid>) {
        self.node.link(&self.upid, to.as_ref(), true);
    }

    /// Starts another process on this node.
    pub fn spawn<Q: Process>(&mut self, id: impl Into<Id>, process: Q) -> Result<Pid<Q>, SpawnError> {
        self.node.spawn(id.into().checked()?, process)
    }

    /// Starts a process on the dedicated thread with this name, so that its long handlers delay no other process and no
    /// connection. The thread starts at the first use of its name and is never stopped. In a simulation this is
    /// [`spawn`](Self::spawn).
    pub fn spawn_dedicated<Q: Process>(
        &mut self,
        thread: &'static str,
        id: impl Into<Id>,
        process: Q,
    ) -> Result<Pid<Q>, SpawnError> {
        self.node.spawn_dedicated(thread, id.into().checked()?, process)
    }

    /// Ends a process of this node before its next event.
    pub fn terminate(&mut self, upid: impl AsRef<Upid>) {
        self.node.terminate(upid.as_ref(), true);
    }

    /// Ends a process of this node after the events that are in its queue now.
    pub fn terminate_after_queued(&mut self, upid: impl AsRef<Upid>) {
        self.node.terminate(upid.as_ref(), false);
    }

    /// Ends this process when the running handler returns.
    pub fn terminate_self(&mut self) {
        self.ending = true;
    }

    /// The time, by this node's clock.
    pub fn now(&self) -> Time {
        self.node.environment().now()
    }

    /// This process's random number generator.
    pub fn rng(&mut self) -> &mut Rng {
        let node = &self.node;
        let upid = &self.upid;
        self.rng.get_or_insert_with(|| Box::new(Rng::seed_from_u64(node.environment().seed(upid))))
    }

    /// A random (version 4) UUID.
    pub fn uuid(&mut self) -> uuid::Uuid {
        let mut bytes = [0; 16];
        rand::RngCore::fill_bytes(self.rng(), &mut bytes);
        uuid::Builder::from_random_bytes(bytes).into_uuid()
    }

    /// Runs `work` on another thread, where it may block: disk access, forking, rendering.
    pub fn blocking<T: Send + 'static>(&mut self, work: impl FnOnce() -> T + Send + 'static) -> Future<T> {
        let (promise, future) = Promise::new();
        self.node.environment().blocking(Box::new(move || promise.set(work())));
        future
    }

    /// Waits until a child process ends. Returns its raw wait status, or `None` if it is not a child of this program.
    /// Several callers can wait for one process and get the same status. A call after that gets `None`.
    pub fn reap(&mut self, os_pid: u32) -> Future<Option<i32>> {
        let (promise, future) = Promise::new();
        self.node.environment().reap(os_pid, promise);
        future
    }

    /// Sends an HTTP request to another node. The response passes on what that node answers while it arrives, also through a
    /// WebSocket if the request asks for one. The other node is held back while the client does not read.
    pub fn forward(&mut self, to: Address, request: http::Outgoing) -> Future<http::Response> {
        let (promise, answer) = Promise::new();
        match self.node.transport() {
            Some(transport) => transport.forward(to, request, promise),
            None => promise.set(http::Response::new(http::StatusCode::SERVICE_UNAVAILABLE)),
        }
        answer
    }

    /// This node's metrics. A metric added here is removed when this process ends.
    pub fn metrics(&self) -> Metrics {
        self.upid.mark_listed();
        Metrics::new(self.node.metrics().clone(), Some(self.upid.clone()))
    }

    /// Adds a gauge that calls `f` on this process for each snapshot. It replaces an existing metric with this name.
    pub fn pull_gauge(&mut self, name: &str, f: impl Fn(&P) -> f64 + Send + Sync + 'static) {
        self.upid.mark_listed();
        let pull = move |process: &dyn Any| process.downcast_ref().map_or(f64::NAN, &f);
        self.node.metrics().add_pull(name, &self.upid, Arc::new(pull));
    }

    /// Adds a gauge for the seconds since now. It replaces an existing metric with this name.
    pub fn uptime_gauge(&mut self, name: &str) {
        let (node, started) = (Arc::downgrade(&self.node), self.now());
        self.pull_gauge(name, move |_| {
            node.upgrade().map_or(f64::NAN, |node| (node.environment().now() - started).as_secs_f64())
        });
    }

    /// Adds a gauge for the number of events of one kind in this process's queue. It replaces an existing metric with
    /// this name.
    pub fn queue_gauge(&mut self, name: &str, kind: Queued) {
        self.upid.mark_listed();
        self.node.metrics().add_queue(name, &self.upid, kind);
    }

    /// Answers HTTP requests below `/<id of this process><path>`. The longest matching path wins.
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
        self.installed.push(Addition::Route { path, handler });
    }

    /// Answers requests below `path` without an event for this process. `handler` runs on the thread of the
    /// connection, and reads a snapshot that this process publishes.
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

/// A callback that runs on the process that made it. Calls from one thread keep their order.
pub struct Deferred<A>(Arc<dyn Fn(A) -> bool + Send + Sync>);

impl<A> Deferred<A> {
    /// Queues the call. False if the process has ended.
    pub fn call(&self, argument: A) -> bool {
        (self.0)(argument)
    }
}

impl<A> Clone for Deferred<A> {
    fn clone(&self) -> Self {
        Deferred(self.0.clone())
    }
}
