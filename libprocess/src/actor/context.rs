//! `Context`: a process's handle to the runtime.

use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::SeedableRng;

use super::event::Event;
use super::handlers::Registration;
use super::node::{NodeInner, SpawnError};
use super::process::Process;
use super::record::Writer;
#[cfg(feature = "http")]
use super::routes::Route;
use super::trace;
use super::upid::{Id, Parent, Pid, Upid};
use super::work::{Job, Pause, Running, Work};
use crate::base::clock::{ProcessTimers, Timer};
use crate::base::reason::ExitReason;
use crate::base::time::Time;
use crate::future::{Future, FutureError, Promise};
#[cfg(feature = "http")]
use crate::http;
use crate::message::Message;
use crate::net::Address;
use crate::net::unhandled::BackpressureGuard;

/// The random number generator of a process. A real host seeds it randomly, a simulation from its own seed.
pub type Rng = rand_xoshiro::Xoshiro256PlusPlus;

type OnTimeout<P> = Box<dyn FnOnce(&mut P, &mut Context<P>) + Send>;

/// A process's handle to the runtime, passed to every handler. Use it to send messages, link, spawn, set
/// timers, register metrics and serve HTTP.
pub struct Context<P: Process> {
    pub(crate) upid: Upid,
    node: Arc<NodeInner>,
    /// Where a reply to the current message goes.
    pub(crate) sender: Option<Upid>,
    /// Whether the running handler replies by returning a value.
    pub(crate) returns_reply: bool,
    /// The backpressure guard of the current message, if it arrived over TCP.
    pub(crate) held: Option<BackpressureGuard>,
    /// The only remote process whose messages are accepted. `None` accepts all.
    pub(crate) only_sender: Option<Upid>,
    pub(crate) installed: Vec<Registration<P>>,
    rng: Option<Box<Rng>>,
    timers: ProcessTimers,
    pub(crate) work: Work,
    /// Set once the state has been loaded.
    pub(crate) state: Option<Arc<Writer>>,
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
            returns_reply: false,
            held: None,
            only_sender: None,
            installed: Vec::new(),
            rng: None,
            timers: ProcessTimers::default(),
            work: Work::default(),
            state: None,
            ending: None,
            exit_reason: None,
            process: PhantomData,
        }
    }

    pub(crate) fn node(&self) -> &Arc<NodeInner> {
        &self.node
    }

    /// Returns the job of the current event.
    pub(crate) fn job(&mut self) -> Arc<Job> {
        self.work.job(&self.upid)
    }

    pub(crate) fn pause(&mut self) -> Pause {
        self.work.pause(&self.upid)
    }

    pub(crate) fn running(&mut self) -> Arc<Running> {
        self.work.running(&self.upid)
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

    /// Installs `handler` for local and remote messages of the type in its signature. Replaces any previous
    /// handler for that type.
    ///
    /// # Panics
    ///
    /// This process panics when the current handler returns if it handles another type with the same wire name.
    pub fn install<M: Message>(&mut self, handler: impl Fn(&mut P, M, &mut Context<P>) + Send + 'static) {
        self.installed.push(Registration::typed(handler));
    }

    /// Like [`install`](Self::install), for a handler that also takes the PID to which it can send an answer. For an
    /// [`ask`](Self::ask), that is a one-time address.
    pub fn install_from<M: Message>(
        &mut self,
        handler: impl Fn(&mut P, &Upid, M, &mut Context<P>) + Send + 'static,
    ) {
        self.install(with_sender(handler));
    }

    /// Returns the process that has sent or asked the current message, or `None` outside a message handler. Its ID is empty if the
    /// message comes from outside any process.
    pub fn sender(&self) -> Option<Upid> {
        self.sender.as_ref().map(crate::actor::ask::asker)
    }

    /// Sends a message. Local messages are moved; remote messages are encoded.
    ///
    /// Delivery is at most once: a message may be lost, or be [undeliverable](crate::Undeliverable), and the sender
    /// is not told. Messages from one sender to one receiver arrive in order.
    pub fn send(&mut self, to: impl AsRef<Upid>, message: impl Message) {
        self.node.send(&self.upid, to.as_ref(), message);
    }

    /// Sends a message to the sender of the current message.
    ///
    /// # Panics
    ///
    /// Panics unless it is called by a handler given to [`install`](Self::install) or [`install_from`](Self::install_from). To reply
    /// from a continuation, return a future from a handler given to [`install_ask`](Self::install_ask).
    #[track_caller]
    pub fn reply(&mut self, message: impl Message) {
        assert!(
            !self.returns_reply,
            "`ctx.reply` was called by a handler of `install_ask`; return the reply instead"
        );
        let Some(sender) = &self.sender else {
            panic!(
                "`ctx.reply` was called outside a message handler, where there is no sender; to reply later, \
                 return a future from a handler of `install_ask`"
            )
        };
        self.node.send(&self.upid, sender, message);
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

    /// Runs `f` on this process once `future` has a value or has failed. The continuation `f`, and all that it starts, is part of the
    /// current handler's work.
    pub fn then<T: Send + 'static>(
        &mut self,
        future: Future<T>,
        f: impl FnOnce(&mut P, Result<T, FutureError>, &mut Context<P>) + Send + 'static,
    ) {
        let (upid, trace, job) = (self.upid.clone(), trace::current(), self.job());
        future.on_complete(move |result| {
            let event = Event::continuation::<P>(move |process, ctx| {
                ctx.work.job = Some(job);
                f(process, result, ctx);
            });
            upid.post(event.traced(trace));
        });
    }

    /// Like [`then`](Self::then), and returns a future for the result of `f`. If `future` fails or the result is discarded, `f` does
    /// not run, and the result fails in the same way. To handle the failure in `f`, pass [`future.outcome()`](Future::outcome).
    pub fn map<T: Send + 'static, U: Send + 'static>(
        &mut self,
        future: Future<T>,
        f: impl FnOnce(&mut P, T, &mut Context<P>) -> U + Send + 'static,
    ) -> Future<U> {
        let (promise, mapped) = Promise::new();
        promise.forward_discard(future.discarder());
        self.then(future, move |process, result, ctx| {
            promise.complete(result.map(|value| f(process, value, ctx)))
        });
        mapped
    }

    /// Like [`map`](Self::map), for a continuation that returns another future.
    pub fn and_then<T: Send + 'static, U: Send + 'static>(
        &mut self,
        future: Future<T>,
        f: impl FnOnce(&mut P, T, &mut Context<P>) -> Future<U> + Send + 'static,
    ) -> Future<U> {
        self.map(future, f).flatten()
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
    /// `f` is dropped. A [stop](Self::stop) does not wait for a timer; it does for a continuation of [`sleep`](Self::sleep).
    pub fn delay(
        &mut self,
        after: Duration,
        f: impl FnOnce(&mut P, &mut Context<P>) + Send + 'static,
    ) -> Timer {
        let upid = self.upid.clone();
        let thunk = Box::new(move || {
            upid.post(Event::continuation::<P>(f));
        });
        let environment = self.node.environment();
        self.timers.start(|owner| environment.schedule(after, Some(owner), thunk))
    }

    /// Like [`delay`](Self::delay), for a deadline that a peer, a child process or the disk has to meet.
    ///
    /// Time during which this node was [stalled](crate::Stalls) does not count. After a stall, timers fire before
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
        let stalled_before = self.node.environment().stalls().total;
        self.delay(after, move |process, ctx| {
            let extension = ctx.node.environment().stalls().total.saturating_sub(stalled_before).min(after);
            if extension.is_zero() {
                if pending.swap(false, Ordering::Relaxed) {
                    f(process, ctx);
                }
            } else if pending.load(Ordering::Relaxed) {
                ctx.start_timeout(extension, pending, f);
            }
        })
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

    /// Spawns a process on this node. It outlives this process, unlike a [child](Self::spawn_child). Below an actor that
    /// `mesos-actors` has placed, it is stopped with that actor.
    ///
    /// # Errors
    ///
    /// Fails if the ID is invalid, reserved or in use, or if the node is shutting down.
    pub fn spawn<Q: Process>(&mut self, id: impl Into<Id>, process: Q) -> Result<Pid<Q>, SpawnError> {
        self.node.spawn_child(self.parent_of_spawned(), id.into().checked()?, process)
    }

    fn parent_of_spawned(&self) -> Option<Parent> {
        let confined = self.node.confined.get()?;
        let mut lineage = std::iter::successors(Some(&self.upid), |process| process.parent());
        let upid = lineage.find(|process| process.id() == confined)?.clone();
        Some(Parent { upid, is_notified: false })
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
        self.node.spawn_dedicated(thread, self.parent_of_spawned(), id.into().checked()?, process)
    }

    /// Stops a local process gracefully. The future resolves when it has exited.
    ///
    /// 1. It handles the messages that are in its queue now, and refuses later ones, except from itself and its descendants.
    /// 2. It finishes the work that its handlers have started: blocking work, tasks, continuations and replies. Timers, streams
    ///    and the work of [`Process::initialize`] are not waited for.
    /// 3. Its children are stopped in the same way, the newest first. [`Process::exited`] is not called for them.
    /// 4. [`Process::finalize`] runs.
    ///
    /// After `timeout`, whatever is left is [terminated](Self::terminate).
    ///
    /// # Errors
    ///
    /// The future fails with [`FutureError::Stop`] if a message or work was dropped, or a process failed or panicked, at most 1 s
    /// after `timeout`. It does not wait for messages to other nodes to arrive; use [`ask`](Self::ask) for that.
    pub fn stop(&mut self, upid: impl AsRef<Upid>, timeout: Duration) -> Future<()> {
        self.node.stop(upid.as_ref(), timeout)
    }

    /// Terminates a local process before its next event. Its queue is dropped, and its tasks are cancelled.
    pub fn terminate(&mut self, upid: impl AsRef<Upid>) {
        self.node.terminate(upid.as_ref());
    }

    /// [Terminates](Self::terminate) this process when the current handler returns.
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
        rand::Rng::fill_bytes(self.rng(), &mut bytes);
        uuid::Builder::from_random_bytes(bytes).into_uuid()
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
        self.upid.mark_listed();
        self.node.add_route(self.upid.id(), &path, Route::of::<P>(options));
        self.install_route(path, handler);
    }

    #[cfg(feature = "http")]
    pub(crate) fn install_route<R: Into<http::Answer>>(
        &mut self,
        path: String,
        handler: impl Fn(&mut P, http::Request, &mut Context<P>) -> R + Send + 'static,
    ) {
        let handler = Box::new(move |process: &mut P, request, ctx: &mut Context<P>| {
            handler(process, request, ctx).into()
        });
        self.installed.push(Registration::Route { path, handler });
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
        crate::actor::activity::record_dispatch(&self.process, std::any::type_name::<A>());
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

/// Adapts a handler that also takes the sender's PID, so that it fits [`Context::install`]. See [`Context::install_from`].
pub fn with_sender<P: Process, M: Message>(
    handler: impl Fn(&mut P, &Upid, M, &mut Context<P>) + Send + 'static,
) -> impl Fn(&mut P, M, &mut Context<P>) + Send + 'static {
    move |process, message, ctx| {
        let from = ctx.sender.clone().unwrap_or_else(Upid::anonymous);
        handler(process, &from, message, ctx);
    }
}
