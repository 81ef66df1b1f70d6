//! `Context`: a process's handle to the runtime.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use rand::SeedableRng;

use super::addr::Recipient;
use super::any_context::AnyContext;
use super::event::{self, Call};
use super::handlers::{Registration, ReturnsNothing};
use super::node::{NodeInner, SpawnError};
use super::process::{self, Process};
#[cfg(feature = "http")]
use super::routes::Route;
use super::upid::{Id, Parent, Pid, Upid};
use crate::base::clock::Timer;
use crate::base::reason::ExitReason;
use crate::base::time::Time;
use crate::future::{Future, FutureError, boxed, unboxed};
#[cfg(feature = "http")]
use crate::http;
use crate::message::Message;
use crate::net::Address;

/// The random number generator of a process. A real host seeds it randomly, a simulation from its own seed.
pub type Rng = rand_xoshiro::Xoshiro256PlusPlus;

/// A process's handle to the runtime, passed to every handler. Use it to send messages, link, spawn, set
/// timers, register metrics and serve HTTP.
#[repr(transparent)]
pub struct Context<P: Process> {
    pub(crate) any: AnyContext,
    process: PhantomData<fn(P)>,
}

impl<P: Process> Context<P> {
    pub(crate) fn node(&self) -> &Arc<NodeInner> {
        &self.any.node
    }

    /// Returns this process's typed PID.
    pub fn pid(&self) -> Pid<P> {
        Pid::new(self.any.upid.clone())
    }

    /// Returns this process's untyped PID.
    pub fn upid(&self) -> &Upid {
        &self.any.upid
    }

    /// Returns this node's advertised address.
    pub fn address(&self) -> Address {
        self.any.node.address()
    }

    /// Installs `handler` for local and remote messages of the type in its signature. Replaces any previous
    /// handler for that type.
    ///
    /// # Panics
    ///
    /// This process panics when the current handler returns if it handles another type with the same wire name.
    pub fn install<M: Message>(
        &mut self,
        handler: impl Fn(&mut P, M, &mut Context<P>) + ReturnsNothing<P, M> + Send + 'static,
    ) {
        self.any.installed.push(Registration::synchronous(handler));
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
        self.any.sender.as_ref().map(crate::actor::ask::asker)
    }

    /// Sends a message. Local messages are moved; remote messages are encoded.
    ///
    /// Delivery is at most once: a message may be lost, or be [undeliverable](crate::Undeliverable), and the sender
    /// is not told. Messages from one sender to one receiver arrive in order.
    pub fn send<M: Message>(&mut self, to: impl Recipient<M>, message: M) {
        self.any.node.send(&self.any.upid, to.recipient(), message);
    }

    /// Sends a message to the sender of the current message.
    ///
    /// # Panics
    ///
    /// Panics unless it is called by a handler given to [`install`](Self::install), [`install_from`](Self::install_from) or
    /// [`install_async`](Self::install_async). To reply
    /// from a continuation, return a future from a handler given to [`install_ask`](Self::install_ask).
    #[track_caller]
    pub fn reply(&mut self, message: impl Message) {
        assert!(
            !self.any.returns_reply,
            "`ctx.reply` was called by a handler of `install_ask`; return the reply instead"
        );
        let Some(sender) = &self.any.sender else {
            panic!(
                "`ctx.reply` was called outside a message handler, where there is no sender; to reply later, \
                 return a future from a handler of `install_ask`"
            )
        };
        self.any.node.send(&self.any.upid, sender, message);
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
        self.any.then(
            future.any,
            Box::new(move |process, outcome, ctx| {
                f(process::typed(process), outcome.map(unboxed), ctx.typed())
            }),
        );
    }

    /// Like [`then`](Self::then), and returns a future for the result of `f`. If `future` fails or the result is discarded, `f` does
    /// not run, and the result fails in the same way. To handle the failure in `f`, pass [`future.outcome()`](Future::outcome).
    pub fn map<T: Send + 'static, U: Send + 'static>(
        &mut self,
        future: Future<T>,
        f: impl FnOnce(&mut P, T, &mut Context<P>) -> U + Send + 'static,
    ) -> Future<U> {
        Future::typed(self.any.map(
            future.any,
            Box::new(move |process, value, ctx| {
                boxed(f(process::typed(process), unboxed(value), ctx.typed()))
            }),
        ))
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
        let bind = move |argument| {
            let f = f.clone();
            event::erased(move |process, ctx| f(process, argument, ctx))
        };
        Deferred { process: self.any.upid.clone(), bind: Arc::new(bind) }
    }

    /// Runs `f` on this process once `after` has elapsed on this node's clock. If the process exits first,
    /// `f` is dropped. A [stop](Self::stop) does not wait for a timer; it does for a continuation of [`sleep`](Self::sleep).
    pub fn delay(
        &mut self,
        after: Duration,
        f: impl FnOnce(&mut P, &mut Context<P>) + Send + 'static,
    ) -> Timer {
        self.any.delay(after, event::erased(f))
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
        self.any.timeout(after, event::erased(f))
    }

    /// Links to a process, so that [`Process::exited`] is called when it exits, or immediately if it does not
    /// exist. For a remote process, see also [`Process::connection_lost`] and [`Process::unresponsive`].
    pub fn link(&mut self, to: impl AsRef<Upid>) {
        self.any.node.link(&self.any.upid, to.as_ref(), false);
    }

    /// Removes this process's link to `to`, if it has one. A notification that is already queued is still delivered.
    pub fn unlink(&mut self, to: impl AsRef<Upid>) {
        self.any.node.unlink(&self.any.upid, to.as_ref());
    }

    /// Returns why the other process has exited, in [`Process::exited`] and [`Process::connection_lost`]. Returns
    /// `None` in all other handlers.
    pub fn exit_reason(&self) -> Option<&ExitReason> {
        self.any.exit_reason.as_deref()
    }

    /// Spawns a process on this node. It outlives this process, unlike a [child](Self::spawn_child). Below an actor that
    /// `mesos-actors` has placed, it is stopped with that actor.
    ///
    /// # Errors
    ///
    /// Fails if the ID is invalid, reserved or in use, or if the node is shutting down.
    pub fn spawn<Q: Process>(&mut self, id: impl Into<Id>, process: Q) -> Result<Pid<Q>, SpawnError> {
        self.any.node.spawn_child(self.parent_of_spawned(), id.into().checked()?, process)
    }

    fn parent_of_spawned(&self) -> Option<Parent> {
        let confined = self.any.node.confined.get()?;
        let mut lineage = std::iter::successors(Some(&self.any.upid), |process| process.parent());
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
        self.any.node.spawn_dedicated(thread, self.parent_of_spawned(), id.into().checked()?, process)
    }

    /// Stops a local process gracefully. The future resolves when it has exited.
    ///
    /// 1. It handles the messages that are in its queue now, and refuses later ones, except from itself and its descendants.
    /// 2. It finishes the work that its handlers have started: blocking work, tasks, continuations and replies. Timers, streams
    ///    and the work of [`Process::initialize`] are not waited for.
    /// 3. [`Process::on_stop`] runs, and its work is finished too.
    /// 4. Its children are stopped in the same way, the newest first. [`Process::exited`] is not called for them.
    /// 5. [`Process::finalize`] runs.
    ///
    /// After `timeout`, whatever is left is [terminated](Self::terminate).
    ///
    /// # Errors
    ///
    /// The future fails with [`FutureError::Stop`] if a message or work was dropped, or a process failed or panicked, at most 1 s
    /// after `timeout`. It does not wait for messages to other nodes to arrive; use [`ask`](Self::ask) for that.
    pub fn stop(&mut self, upid: impl AsRef<Upid>, timeout: Duration) -> Future<()> {
        self.any.node.stop(upid.as_ref(), timeout)
    }

    /// Terminates a local process before its next event. Its queue is dropped. Its tasks, and an async handler that awaits, are cancelled.
    pub fn terminate(&mut self, upid: impl AsRef<Upid>) {
        self.any.node.terminate(upid.as_ref());
    }

    /// [Terminates](Self::terminate) this process when the current handler and then [`Process::on_stop`] have returned.
    pub fn terminate_self(&mut self) {
        self.any.ending.get_or_insert(ExitReason::Finished);
    }

    /// Terminates this process with [`ExitReason::Failed`] when the current handler returns. The failure is logged,
    /// and a [supervisor](Self::supervise) restarts the process. Unlike after a panic, `finalize` runs.
    pub fn fail(&mut self, reason: impl std::fmt::Display) {
        self.any.fail(reason.to_string());
    }

    /// Reads this node's monotonic clock, for timeouts, leases and backoff. It never runs backwards, and does not
    /// follow when the system time is set. A reading has no meaning on another node or after a restart.
    pub fn now(&self) -> Time {
        self.any.node.environment().now()
    }

    /// Reads this node's wall clock, for timestamps and schedules. It steps forward or back when the system time is
    /// set, and timers do not follow: to wait for a date, read it again at intervals.
    pub fn wall_time(&self) -> Time {
        self.any.node.environment().wall_time()
    }

    /// This process's random number generator.
    pub fn rng(&mut self) -> &mut Rng {
        let node = &self.any.node;
        let upid = &self.any.upid;
        self.any.rng.get_or_insert_with(|| Box::new(Rng::seed_from_u64(node.environment().seed(upid))))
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
        self.any.upid.mark_listed();
        self.any.node.add_route(self.any.upid.id(), &path, Route::of::<P>(options));
        self.install_route(path, handler);
    }

    pub(crate) fn install_route<R: Into<http::Answer>>(
        &mut self,
        path: String,
        handler: impl Fn(&mut P, http::Request, &mut Context<P>) -> R + Send + 'static,
    ) {
        self.any.installed.push(Registration::Route {
            path,
            handler: Box::new(move |process, request, ctx| {
                handler(process::typed(process), request, ctx.typed()).into()
            }),
        });
    }
}

/// A callback that runs on the process that created it. Calls from one thread run in order.
pub struct Deferred<A> {
    process: Upid,
    bind: Arc<dyn Fn(A) -> Call + Send + Sync>,
}

impl<A> Deferred<A> {
    /// Enqueues the call. Returns false if the process has exited.
    pub fn call(&self, argument: A) -> bool {
        self.process.post_call((self.bind)(argument), std::any::type_name::<A>())
    }

    pub(crate) fn is_alive(&self) -> bool {
        !self.process.has_exited()
    }
}

impl<A> Clone for Deferred<A> {
    fn clone(&self) -> Self {
        Deferred { process: self.process.clone(), bind: self.bind.clone() }
    }
}

/// Adapts a handler that also takes the sender's PID, so that it fits [`Context::install`]. See [`Context::install_from`].
pub fn with_sender<P: Process, M: Message>(
    handler: impl Fn(&mut P, &Upid, M, &mut Context<P>) + Send + 'static,
) -> impl Fn(&mut P, M, &mut Context<P>) + Send + 'static {
    move |process, message, ctx| {
        let from = ctx.any.sender.clone().unwrap_or_else(Upid::anonymous);
        handler(process, &from, message, ctx);
    }
}
