//! The cell in which a host keeps a process. It passes events to the process, and holds them back while an async handler awaits.
//!
//! An async handler borrows the whole [`Instance`]. Until it returns, only three kinds of events pass, and none of them touches the
//! instance: the handler's wake-ups, the [alarms](Event::Alarm) of `sleep` and `after`, and a termination. A wake-up is an event like
//! any other, so a simulation replays it.

use std::any::Any;
use std::collections::VecDeque;
use std::task::{Context as TaskContext, Poll};

use super::any_context::Saving;
use super::event::{Event, EventKind};
use super::instance::Instance;
use super::stash::Stash;
use super::stuck::Wait;
use super::trace::{self, Suspended};
use super::upid::Upid;
use super::work::{Phase, Remains, Work};
use super::{activity, ask};
use crate::base::loan::Lendable;
use crate::base::outcome::{HandlerError, with_causes};
use crate::base::panic::discard;
use crate::base::reason::{ExitReason, StopError, Undeliverable};
use crate::future::untyped::Awaiter;

/// Whether a process continues after an event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Flow {
    Continue,
    Terminate,
}

pub(crate) struct Cell {
    upid: Upid,
    instance: Lendable<Instance>,
    /// Allocated when a handler first has to wait.
    backlog: Option<Box<Backlog>>,
}

#[derive(Default)]
struct Backlog {
    /// The events that have arrived while a handler awaited.
    events: Stash,
    /// Set from the first wait of a handler until it has returned.
    handler: Option<Suspended>,
}

impl Cell {
    pub(crate) fn new(instance: Box<Instance>) -> Cell {
        Cell { upid: instance.ctx.upid.clone(), instance: Lendable::new(instance), backlog: None }
    }

    #[inline]
    pub(crate) fn upid(&self) -> &Upid {
        &self.upid
    }

    /// The process itself, for tests that run a simulation. `None` while an async handler has it.
    pub(crate) fn process(&mut self) -> Option<&mut dyn Any> {
        Some(&mut self.instance.get()?.process)
    }

    pub(crate) fn initialize(&mut self) -> Flow {
        if let Some(Instance { process, ctx, .. }) = self.instance.get() {
            process.initialize(ctx);
        }
        self.advance()
    }

    /// Returns whether [`next_event`](Self::next_event) has an event even if the host's queue is empty.
    #[inline]
    pub(crate) fn has_backlog(&self) -> bool {
        self.backlog.as_ref().is_some_and(|backlog| !backlog.events.is_empty()) && !self.instance.is_lent()
    }

    /// Takes the oldest event, from the backlog or from the host's `queue`.
    #[inline]
    pub(crate) fn next_event(&mut self, queue: &mut VecDeque<Event>) -> Option<Event> {
        if self.has_backlog() { self.backlog.as_mut()?.events.pop(&self.upid) } else { queue.pop_front() }
    }

    /// Returns the event to handle in place of `event`, or `None` if it has to wait. Posts nothing and runs no user code.
    pub(crate) fn admit(&mut self, event: Event) -> Option<Event> {
        if let Some(instance) = self.instance.get() {
            return instance.ctx.work.admit(event);
        }
        if matches!(event, Event::Wake | Event::Alarm(_) | Event::Terminate) {
            return Some(event);
        }
        self.backlog.get_or_insert_default().events.push(&self.upid, event);
        None
    }

    #[inline(always)]
    pub(crate) fn admit_and_serve(&mut self, event: Event) -> Flow {
        let takes_short_way = self
            .instance
            .get()
            .is_some_and(|instance| instance.ctx.work.is_unused() && is_plain(instance, &event));
        match event {
            Event::Message { from, message } if takes_short_way => {
                self.instance.lend(|instance| instance.handle_message(from, message));
                self.advance()
            }
            event => self.admit(event).map_or(Flow::Continue, |event| self.serve(event)),
        }
    }

    /// Handles an event that was admitted.
    pub(crate) fn serve(&mut self, event: Event) -> Flow {
        let Some(instance) = self.instance.get() else { return self.serve_while_lent(event) };
        if instance.ctx.work.phase < Phase::Stopping && is_plain(instance, &event) {
            return self.handle(event);
        }
        let node = instance.ctx.node.clone();
        let (parent, event) = self.upid.open(event).untraced();
        self.upid.admit_waiting_sender();
        let _scope = trace::Scope::enter(&self.upid, &event, parent);
        let _recorded = activity::RecordedEvent::begin(&node, &self.upid, &event);
        match screen(&self.upid, &mut instance.ctx.work, event) {
            Some(event) => self.handle(event),
            None => self.advance(),
        }
    }

    fn serve_while_lent(&mut self, event: Event) -> Flow {
        match event {
            Event::Terminate => Flow::Terminate,
            Event::Alarm(ring) => {
                ring();
                Flow::Continue
            }
            _ => {
                let handler = self.backlog.as_ref().and_then(|backlog| backlog.handler.as_ref());
                let _scope = handler.map(Suspended::resume);
                self.advance()
            }
        }
    }

    #[inline]
    fn handle(&mut self, event: Event) -> Flow {
        if matches!(event, Event::Terminate) {
            return Flow::Terminate;
        }
        self.instance.lend(|instance| instance.handle(event));
        self.advance()
    }

    /// Runs the async functions of the current event in turn, until one has to wait or none is left.
    #[inline(always)]
    fn advance(&mut self) -> Flow {
        loop {
            if self.instance.is_lent() && self.poll().is_pending() {
                self.suspend();
                return Flow::Continue;
            }
            let is_settled = self.instance.get().is_some_and(|instance| instance.is_settled());
            if is_settled || !self.begin_next_step() {
                return self.finish_event();
            }
        }
    }

    /// Returns false if the current event has no async function left.
    #[inline(never)]
    fn begin_next_step(&mut self) -> bool {
        self.instance.lend(Instance::next_step);
        self.instance.is_lent()
    }

    #[inline(always)]
    fn poll(&mut self) -> Poll<()> {
        let _awaiter = Awaiter::enter(self.upid.birth());
        let result = std::task::ready!(self.instance.poll(&mut TaskContext::from_waker(&self.upid.waker())));
        if let Err(error) = result {
            self.fail(&error);
        }
        Poll::Ready(())
    }

    #[cold]
    fn fail(&mut self, error: &HandlerError) {
        // A save that has failed is the cause of the error that its future has given to the handler.
        if self.upid.failure().is_none()
            && let Some(instance) = self.instance.get()
        {
            instance.ctx.fail(with_causes(error));
        }
    }

    #[inline(never)]
    fn suspend(&mut self) {
        let backlog = self.backlog.get_or_insert_default();
        if backlog.handler.is_none() {
            backlog.handler = Some(Suspended::current());
            self.upid.begin_wait(Wait::Handler);
        }
    }

    #[inline(always)]
    fn finish_event(&mut self) -> Flow {
        if let Some(backlog) = &mut self.backlog
            && backlog.handler.take().is_some()
        {
            self.upid.end_wait(Wait::Handler);
        }
        let Some(instance) = self.instance.get() else { return Flow::Continue };
        instance.end_event();
        if instance.ctx.ending.is_some() {
            return Flow::Terminate;
        }
        instance.ctx.work.after_event();
        Flow::Continue
    }

    /// Cancels an async handler that has not returned, and calls `finalize`. Returns why the process exits.
    pub(crate) fn finalize(&mut self) -> ExitReason {
        self.cancel_handler();
        let has_panicked = matches!(self.upid.failure(), Some(ExitReason::Panicked(_)));
        // A process that has exited was stuck and has been abandoned, so its successor may be running.
        let reason = match self.instance.get() {
            Some(instance) if !has_panicked && !self.upid.has_exited() => instance.finalize(),
            _ => ExitReason::Terminated,
        };
        self.upid.failure_or(reason)
    }

    fn cancel_handler(&mut self) {
        if !self.instance.is_lent() {
            return;
        }
        self.instance.recall();
        if let Some(Instance { ctx, .. }) = self.instance.get() {
            ctx.saving = Saving::Interrupted;
            ctx.returns_reply = false;
            // A stop counts the handler as work that was cut short.
            ctx.work.cut_short(&ctx.upid);
        }
    }

    /// Drops an exited process and the rest of its `queue`, and notifies the node.
    pub(crate) fn clean_up(mut self, queue: &mut dyn Iterator<Item = Event>, reason: ExitReason) {
        self.upid.mark_exited();
        self.cancel_handler();
        let remains = self.instance.get().map(|instance| instance.ctx.work.end());
        let Remains { stash, n_jobs, mut was_stopping, returned } = remains.unwrap_or_default();
        let Cell { upid, instance, backlog } = self;
        let backlog = backlog.map(|backlog| backlog.events).unwrap_or_default();

        // Queued events are dropped first, so that their promises are abandoned before linked processes are notified.
        let queued =
            stash.into_events().chain(backlog.into_events()).chain(queue).map(|event| upid.open(event));
        let bounded = std::iter::from_fn(|| upid.mailbox()?.pop_any());
        let mut n_queued = 0;
        for event in queued.chain(bounded) {
            was_stopping |= matches!(event, Event::Drain(_));
            // What others sent after the stop would have been refused anyway. A sender within the stop reports its own loss.
            n_queued += usize::from(match event.message() {
                Some((from, name)) => name != ask::CANCELLED && !was_stopping && !upid.stops_with(from),
                None => !was_stopping && event.kind() == EventKind::Http,
            });
            upid.drop_undelivered(Undeliverable::NoProcess, event);
        }
        if n_queued + n_jobs > 0 {
            upid.report_to_stops(&StopError::Unfinished { n_queued, n_started: n_jobs });
        }
        let node = upid.node();
        discard(instance);
        if let Some(node) = node {
            node.process_exited(&upid, reason, returned);
        }
    }
}

/// Returns whether `event` is neither traced nor recorded, and needs no look at the mailbox or at cancellations.
#[inline]
fn is_plain(instance: &Instance, event: &Event) -> bool {
    !matches!(event, Event::Traced(_))
        && !trace::is_enabled()
        && !instance.ctx.node.recorder.is_on()
        && !instance.ctx.upid.needs_screening()
}

/// Drops a request that its asker has cancelled, and the events that a stopping process no longer takes. Returns any other event.
fn screen(upid: &Upid, work: &mut Work, event: Event) -> Option<Event> {
    let is_stopping = work.phase >= Phase::Stopping;
    let refusal = match event.message() {
        Some((from, name)) if upid.is_cancelled(from, name) => Some(Undeliverable::Cancelled),
        Some((from, _)) if is_stopping && !upid.stops_with(from) => Some(Undeliverable::NoProcess),
        _ => None,
    };
    if let Some(reason) = refusal {
        upid.drop_undelivered(reason, event);
        return None;
    }
    match event {
        Event::Exited(child, _) if work.phase == Phase::StoppingChildren && child.parent() == Some(upid) => {
            None
        }
        #[cfg(feature = "http")]
        Event::Http { answer, .. } if is_stopping => {
            answer.set(crate::http::Response::new(crate::http::StatusCode::SERVICE_UNAVAILABLE));
            None
        }
        // A dispatch has no sender, so it may come from this process or from a child.
        Event::Message { .. } | Event::Wire(_) | Event::Call(_) if is_stopping => {
            work.extend_stop(upid);
            Some(event)
        }
        event => Some(event),
    }
}
