//! One instance of a process, with its context and its handlers: what an event does, and which async function runs next.

use super::activity::HandlerName;
use super::any_context::{AnyContext, Stage};
use super::event::{Event, WireMessage};
use super::handlers::Handlers;
use super::process::{AnyProcess, LinkNews};
use super::undeliverable::Header;
use super::upid::Upid;
use super::work::Phase;
use crate::base::loan::Borrower;
use crate::base::panic::catch_panic;
use crate::base::reason::{ExitReason, Undeliverable};
use crate::future::Promise;
use crate::message::AnyMessage;

pub(crate) struct Instance<P: ?Sized = dyn AnyProcess> {
    pub(super) ctx: AnyContext,
    handlers: Handlers,
    pub(super) process: P,
}

impl Instance {
    pub(super) fn new(process: impl AnyProcess, ctx: AnyContext) -> Box<Instance> {
        Box::new(Instance { ctx, handlers: Handlers::default(), process })
    }

    /// Calls the handler of `event`. Returns its future, if it is async.
    #[inline]
    pub(super) fn handle(&mut self, event: Event) -> Option<Borrower<'_>> {
        match event {
            Event::Message { from, message } => self.handle_message(from, message),
            Event::Wire(message) => self.handle_wire(*message),
            other => {
                self.handle_other(other);
                None
            }
        }
    }

    #[inline(always)]
    pub(super) fn handle_message(
        &mut self,
        from: Upid,
        message: Box<dyn AnyMessage>,
    ) -> Option<Borrower<'_>> {
        self.handlers.message(&mut self.process, from, message, &mut self.ctx)
    }

    fn handle_wire(&mut self, message: WireMessage) -> Option<Borrower<'_>> {
        let WireMessage { from, peer, name, body, held } = message;
        if !self.handlers.is_open_to(peer, &name) || !self.ctx.accepts_from(&from) {
            let header = Header { from: &from, to: &self.ctx.upid, name: &name };
            self.ctx.node.undeliverable(Undeliverable::SenderRefused, header, None);
            return None;
        }
        self.handlers.wire(&mut self.process, from, &name, body, held, &mut self.ctx)
    }

    fn handle_other(&mut self, event: Event) {
        let Instance { ctx, handlers, process } = self;
        ctx.upid.set_handler(HandlerName::DISPATCH);
        match event {
            Event::Call(call) | Event::Continuation(call) => call(process, ctx),
            Event::Alarm(ring) => ring(),
            Event::Drain(drained) => self.drain(drained),
            Event::Names(answer) => answer.set(handlers.names()),
            Event::Exited(pid, reason) => {
                ctx.upid.set_handler(HandlerName::EXITED);
                let is_lost = *reason == ExitReason::ConnectionLost;
                ctx.exit_reason = Some(reason);
                process.notify(if is_lost { LinkNews::ConnectionLost } else { LinkNews::Exited }, &pid, ctx);
            }
            Event::Unresponsive(pid) => process.notify(LinkNews::Unresponsive, &pid, ctx),
            Event::Responsive(pid) => process.notify(LinkNews::Responsive, &pid, ctx),
            #[cfg(feature = "http")]
            Event::Http { .. } if event.is_abandoned() => {}
            #[cfg(feature = "http")]
            Event::Http { request, route, answer } => {
                ctx.upid.set_handler(HandlerName::HTTP);
                handlers.http(process, *request, &route, answer, ctx);
            }
            // These only make the cell look at the process again.
            Event::Resume | Event::Wake | Event::Terminate => {}
            // The caller has handled or unwrapped these.
            Event::Message { .. } | Event::Wire(_) | Event::Traced(_) | Event::Mailbox => {}
        }
    }

    /// `on_stop` runs once all other work is finished, and the stop then waits for the work of `on_stop`.
    fn drain(&mut self, drained: Promise<bool>) {
        let ctx = &mut self.ctx;
        ctx.work.drain(&ctx.upid, drained);
        if ctx.stage == Stage::Started && ctx.work.is_quiet() {
            ctx.stage = Stage::StopIsDue;
            ctx.work.extend_stop(&ctx.upid);
        }
    }

    /// Returns whether the current event is finished, so that [`next_step`](Self::next_step) would do nothing.
    #[inline]
    pub(super) fn is_settled(&self) -> bool {
        let ctx = &self.ctx;
        ctx.stage == Stage::Started
            && ctx.ending.is_none()
            && ctx.installed.is_empty()
            && ctx.follow_ups.is_empty()
    }

    /// Returns the next async function that belongs to the current event: a follow-up, `on_start` or `on_stop`.
    pub(super) fn next_step(&mut self) -> Option<Borrower<'_>> {
        let Instance { ctx, handlers, process } = self;
        handlers.extend(process.type_name(), std::mem::take(&mut ctx.installed));
        if ctx.upid.is_terminating() || ctx.ending.as_ref().is_some_and(|reason| !reason.is_normal()) {
            return None;
        }
        if let Some(follow_up) = ctx.follow_ups.pop_front() {
            return Some(follow_up(process, ctx));
        }
        if ctx.stage == Stage::Starting {
            ctx.stage = Stage::Started;
            ctx.work.phase = Phase::Running;
        }
        let has_finished = ctx.ending.is_some();
        match (ctx.stage, has_finished) {
            (Stage::New, false) => {
                ctx.stage = Stage::Starting;
                ctx.upid.set_handler(HandlerName::START);
                Some(process.on_start(ctx))
            }
            (Stage::Started, true) | (Stage::StopIsDue, _) => {
                ctx.stage = Stage::Stopped;
                ctx.upid.set_handler(HandlerName::STOP);
                Some(process.on_stop(ctx))
            }
            _ => None,
        }
    }

    /// Forgets what belonged to the current event.
    #[inline(always)]
    pub(super) fn end_event(&mut self) {
        self.ctx.sender = None;
        // Assigning would call the drop code of each, also for `None`.
        if self.ctx.held.is_some() || self.ctx.exit_reason.is_some() {
            self.ctx.held = None;
            self.ctx.exit_reason = None;
        }
    }

    /// Runs [`Process::finalize`](crate::Process::finalize), and returns why the process exits.
    pub(super) fn finalize(&mut self) -> ExitReason {
        self.end_event();
        let Instance { ctx, process, .. } = self;
        ctx.stage = Stage::Finalizing;
        ctx.upid.set_handler(HandlerName::FINALIZE);
        // Set first, so that `fail` can still change the reason, but `terminate_self` cannot.
        ctx.ending.get_or_insert(ExitReason::Terminated);
        match catch_panic(|| process.finalize(ctx)) {
            Ok(()) => ctx.ending.take().unwrap_or(ExitReason::Terminated),
            Err(panic) => panic.into(),
        }
    }
}
