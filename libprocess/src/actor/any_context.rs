//! The part of a [`Context`] that does not depend on the type of its process, so that its code exists once in a program.

use std::any::Any;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::context::{Context, Rng};
use super::event::{Call, Event};
use super::handlers::Registration;
use super::node::NodeInner;
use super::process::Process;
use super::record::Writer;
use super::trace;
use super::upid::Upid;
use super::work::{Job, Pause, Running, Work};
use crate::base::clock::{Owner, ProcessTimers, Timer};
use crate::base::loan::Borrower;
use crate::base::reason::ExitReason;
use crate::future::untyped::{self, AnyFuture, Outcome, Value};
use crate::net::unhandled::BackpressureGuard;

/// An async function that continues the current handler. See [`Context::run_async`].
pub(crate) type FollowUp =
    Box<dyn for<'a> FnOnce(&'a mut dyn Any, &'a mut AnyContext) -> Borrower<'a> + Send>;
pub(crate) type Continuation = Box<dyn FnOnce(&mut dyn Any, Outcome, &mut AnyContext) + Send>;
pub(crate) type Mapping = Box<dyn FnOnce(&mut dyn Any, Value, &mut AnyContext) -> Value + Send>;

/// How far a process has come through the hooks of [`Process`], in order.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// `on_start` has not begun.
    New,
    Starting,
    Started,
    /// `on_stop` is next.
    StopIsDue,
    /// `on_stop` has begun.
    Stopped,
    Finalizing,
}

/// Whether a process may save its state.
pub(crate) enum Saving {
    NotLoaded,
    Allowed(Arc<Writer>),
    /// An async handler was cancelled, and may have left the state half changed.
    Interrupted,
}

pub(crate) struct AnyContext {
    pub(crate) upid: Upid,
    pub(crate) node: Arc<NodeInner>,
    pub(crate) stage: Stage,
    /// Where a reply to the current message goes.
    pub(crate) sender: Option<Upid>,
    /// Whether the running handler replies by returning a value.
    pub(crate) returns_reply: bool,
    /// The backpressure guard of the current message, if it arrived over TCP.
    pub(crate) held: Option<BackpressureGuard>,
    /// The only remote process whose messages are accepted. `None` accepts all.
    pub(crate) only_sender: Option<Upid>,
    pub(crate) installed: Vec<Registration>,
    pub(crate) follow_ups: VecDeque<FollowUp>,
    pub(crate) rng: Option<Box<Rng>>,
    timers: ProcessTimers,
    pub(crate) work: Work,
    pub(crate) saving: Saving,
    /// Set when this process has decided to exit.
    pub(crate) ending: Option<ExitReason>,
    /// Set while [`Process::exited`] runs.
    pub(crate) exit_reason: Option<Box<ExitReason>>,
}

impl AnyContext {
    pub(crate) fn new(upid: Upid, node: Arc<NodeInner>) -> AnyContext {
        AnyContext {
            upid,
            node,
            stage: Stage::New,
            sender: None,
            returns_reply: false,
            held: None,
            only_sender: None,
            installed: Vec::new(),
            follow_ups: VecDeque::new(),
            rng: None,
            timers: ProcessTimers::default(),
            work: Work::default(),
            saving: Saving::NotLoaded,
            ending: None,
            exit_reason: None,
        }
    }

    #[inline]
    pub(crate) fn typed<P: Process>(&mut self) -> &mut Context<P> {
        // SAFETY: `Context<P>` is a `repr(transparent)` wrapper of this type, and has no invariant of its own.
        unsafe { &mut *std::ptr::from_mut(self).cast::<Context<P>>() }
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

    pub(crate) fn fail(&mut self, reason: String) {
        self.ending = Some(ExitReason::Failed(reason));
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

    /// See [`Context::then`].
    pub(crate) fn then(&mut self, future: AnyFuture, f: Continuation) {
        let upid = self.upid.clone();
        let trace = trace::current();
        let job = self.job();
        future.on_complete(Box::new(move |outcome| {
            let event = Event::Continuation(Box::new(move |process, ctx| {
                ctx.work.job = Some(job);
                f(process, outcome, ctx);
            }));
            upid.post(event.traced(trace));
        }));
    }

    /// See [`Context::map`].
    pub(crate) fn map(&mut self, future: AnyFuture, f: Mapping) -> AnyFuture {
        let (promise, mapped) = untyped::pair();
        promise.forward_discard(future.discarder());
        self.then(
            future,
            Box::new(move |process, outcome, ctx| {
                promise.complete(outcome.map(|value| f(process, value, ctx)))
            }),
        );
        mapped.needs(self.upid.birth())
    }

    /// Returns what this process's timers need. They are cancelled when it exits.
    pub(crate) fn timers(&mut self) -> Timers {
        let owner = self.timers.owner(|| self.node.environment().timer_table());
        Timers { process: self.upid.clone(), owner }
    }

    /// See [`Context::delay`].
    pub(crate) fn delay(&mut self, after: Duration, f: Call) -> Timer {
        self.timers().post_after(&self.node, after, Event::Continuation(f))
    }

    /// See [`Context::timeout`].
    pub(crate) fn timeout(&mut self, after: Duration, f: Call) -> Timer {
        let pending = Arc::new(AtomicBool::new(true));
        let mut timer = self.start_timeout(after, pending.clone(), f);
        timer.pending = Some(pending);
        timer
    }

    fn start_timeout(&mut self, after: Duration, pending: Arc<AtomicBool>, f: Call) -> Timer {
        let extension = self.node.stall_extension(after);
        let expire: Call = Box::new(move |process, ctx| match extension(&ctx.node) {
            None if pending.swap(false, Ordering::Relaxed) => f(process, ctx),
            Some(extension) if pending.load(Ordering::Relaxed) => {
                _ = ctx.start_timeout(extension, pending, f)
            }
            _ => {}
        });
        self.delay(after, expire)
    }
}

impl NodeInner {
    /// Returns a function for the end of a timeout that begins now. It says by how much stalls have extended the timeout, if at all.
    pub(crate) fn stall_extension(
        &self,
        timeout: Duration,
    ) -> impl Fn(&NodeInner) -> Option<Duration> + use<> {
        let stalled_before = self.environment().stalls().total;
        move |node| {
            let extension = node.environment().stalls().total.saturating_sub(stalled_before).min(timeout);
            (!extension.is_zero()).then_some(extension)
        }
    }
}

/// Starts timers for one process.
#[derive(Clone)]
pub(crate) struct Timers {
    pub(crate) process: Upid,
    owner: Owner,
}

impl Timers {
    pub(crate) fn post_after(self, node: &NodeInner, after: Duration, event: Event) -> Timer {
        node.environment().schedule(after, Some(self.owner), Box::new(move || _ = self.process.post(event)))
    }
}
