//! The `Process` trait that every actor implements, and the cell that a host keeps it in.
//!
//! A handler has effects only through its `Context`, so both hosts run the same actor code.

use std::any::Any;

use super::activity::{self, HandlerId};
use super::context::Context;
use super::event::{Event, WireMessage};
use super::handlers::Handlers;
use super::mailbox::Mailbox;
use super::node::NodeInner;
use super::trace;
use super::undeliverable::Header;
use super::upid::Upid;
use super::work::{Phase, Remains, Work};
use crate::base::panic::catch_panic;
use crate::base::reason::{ExitReason, Undeliverable};

/// An actor: it owns its state and handles one event at a time.
///
/// Handlers run to completion and must not block. Offload slow work through the [`Context`], which delivers
/// the result as another event. A panic in a handler terminates only that process.
#[diagnostic::on_unimplemented(note = "add `impl libprocess::Process for {Self} {{}}`")]
pub trait Process: Sized + Send + 'static {
    /// The capacity of this process's mailbox.
    const MAILBOX: Mailbox = Mailbox::Unbounded;

    /// Whether this process's routes check the client's permissions themselves. The node's guard is told, and a Mesos daemon's
    /// guard otherwise admits only admins.
    const AUTHORIZES_REQUESTS: bool = false;

    /// Runs before the first event. Call `install` and `route` here. Work that it starts runs in the background: a
    /// [stop](Context::stop) does not wait for it.
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let _ = ctx;
    }

    /// Called when the process is stopped or terminated. Not called after a panic. A stop waits for its blocking work and
    /// [`save_state`](Context::save_state). Its tasks and continuations never run.
    fn finalize(&mut self, ctx: &mut Context<Self>) {
        let _ = ctx;
    }

    /// Called when a linked process has exited or does not exist, or its node refuses connections or has
    /// restarted. The link is removed. Also called when a [child](Context::spawn_child) has exited.
    /// [`Context::exit_reason`] says why.
    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        let _ = (pid, ctx);
    }

    /// Called when the connection to a linked process's node closes, times out while connecting, or is silent
    /// for 15 minutes. The link is removed, and messages may have been lost. The process may still be
    /// running; link again to find out.
    ///
    /// The default implementation calls [`exited`](Self::exited).
    fn connection_lost(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        self.exited(pid, ctx);
    }

    /// Called when nothing has been received from a linked process's node for 4 s, and after
    /// [`Context::link`] to a node that is already unresponsive.
    ///
    /// The node may be stalled, partitioned or dead, so this alone is no reason to abandon work. The link and
    /// the connection are kept, and messages are queued.
    fn unresponsive(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        let _ = (pid, ctx);
    }

    /// Called when the node of a linked process responds again after being
    /// [`unresponsive`](Self::unresponsive).
    fn responsive(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        let _ = (pid, ctx);
    }
}

/// Whether a process continues after an event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Flow {
    Continue,
    Terminate,
}

/// A type-erased process with its context and handlers.
pub(crate) trait AnyCell: Send {
    fn upid(&self) -> &Upid;
    fn initialize(&mut self) -> Flow;
    /// See [`Work::admit`].
    fn admit(&mut self, event: Event) -> Option<Event>;
    /// Handles an event that was admitted.
    fn serve(&mut self, event: Event) -> Flow;
    fn admit_and_serve(&mut self, event: Event) -> Flow;
    /// Cancels the tasks of a process that has exited.
    fn end_work(&mut self) -> Remains;
    /// Returns why the process exits.
    fn finalize(&mut self) -> ExitReason;
    /// The process itself, for tests that run a simulation.
    fn process(&mut self) -> &mut dyn Any;
}

pub(crate) struct ProcessCell<P: Process> {
    process: P,
    ctx: Context<P>,
    handlers: Handlers<P>,
}

impl<P: Process> ProcessCell<P> {
    pub(crate) fn new(process: P, ctx: Context<P>) -> ProcessCell<P> {
        ProcessCell { process, ctx, handlers: Handlers::default() }
    }

    /// Returns whether `event` needs neither [`observe`] nor a check for a cancellation.
    #[inline]
    fn is_plain(&self, event: &Event) -> bool {
        !matches!(event, Event::Traced(_) | Event::Mailbox)
            && !trace::is_enabled()
            && !self.ctx.node().recorder.is_on()
            && self.ctx.upid().rare().is_none()
    }

    fn handle(&mut self, event: Event) -> Flow {
        if !matches!(event, Event::Message { .. } | Event::Wire(_)) {
            self.ctx.upid().set_handler(HandlerId::DISPATCH);
        }
        match event {
            Event::Message { from, message } => {
                self.handlers.message(&mut self.process, from, message, &mut self.ctx);
            }
            Event::Wire(message) => {
                let WireMessage { from, peer, name, body, held } = *message;
                if !self.handlers.is_open_to(peer, &name) || !self.ctx.accepts_from(&from) {
                    let header = Header { from: &from, to: self.ctx.upid(), name: &name };
                    self.ctx.node().undeliverable(Undeliverable::SenderRefused, header, None);
                    return self.after_step();
                }
                self.handlers.wire(&mut self.process, from, &name, body, held, &mut self.ctx);
            }
            Event::Call(call) | Event::Continuation(call) => {
                let process: &mut dyn Any = &mut self.process;
                call(process, &mut self.ctx);
            }
            Event::Drain(drained) => self.ctx.work.drain(&self.ctx.upid, drained),
            Event::Resume => {}
            Event::Names(answer) => answer.set(self.handlers.names()),
            Event::Exited(pid, reason) => {
                self.ctx.upid().set_handler(HandlerId::EXITED);
                let notify =
                    if *reason == ExitReason::ConnectionLost { P::connection_lost } else { P::exited };
                self.ctx.exit_reason = Some(reason);
                notify(&mut self.process, &pid, &mut self.ctx);
                self.ctx.exit_reason = None;
            }
            Event::Unresponsive(pid) => self.process.unresponsive(&pid, &mut self.ctx),
            Event::Responsive(pid) => self.process.responsive(&pid, &mut self.ctx),
            #[cfg(feature = "http")]
            Event::Http { .. } if event.is_abandoned() => {}
            #[cfg(feature = "http")]
            Event::Http { request, route, answer } => {
                self.ctx.upid().set_handler(HandlerId::HTTP);
                self.handlers.http(&mut self.process, *request, &route, answer, &mut self.ctx);
            }
            // `observe` has unwrapped these.
            Event::Traced(_) | Event::Mailbox => {}
            Event::Terminate => return Flow::Terminate,
        }
        self.after_step()
    }

    #[inline]
    fn after_step(&mut self) -> Flow {
        if let Some(installed) = self.ctx.take_installed() {
            self.handlers.extend(installed);
        }
        if self.ctx.ending.is_some() {
            return Flow::Terminate;
        }
        self.ctx.work.after_event();
        Flow::Continue
    }
}

impl<P: Process> AnyCell for ProcessCell<P> {
    fn upid(&self) -> &Upid {
        self.ctx.upid()
    }

    fn initialize(&mut self) -> Flow {
        self.process.initialize(&mut self.ctx);
        self.ctx.work.phase = Phase::Running;
        self.after_step()
    }

    #[inline]
    fn admit(&mut self, event: Event) -> Option<Event> {
        self.ctx.work.admit(event)
    }

    fn end_work(&mut self) -> Remains {
        self.ctx.work.end()
    }

    fn admit_and_serve(&mut self, event: Event) -> Flow {
        if self.ctx.work.is_unused() && self.is_plain(&event) {
            return self.handle(event);
        }
        self.admit(event).map_or(Flow::Continue, |event| self.serve(event))
    }

    fn serve(&mut self, event: Event) -> Flow {
        if self.ctx.work.phase < Phase::Stopping && self.is_plain(&event) {
            return self.handle(event);
        }
        let (node, upid) = (self.ctx.node().clone(), self.ctx.upid().clone());
        observe(&node, &upid, event, &mut |event| match screen(&upid, &mut self.ctx.work, event) {
            Some(event) => self.handle(event),
            None => self.after_step(),
        })
    }

    fn finalize(&mut self) -> ExitReason {
        if self.ctx.upid().has_exited() {
            // It was stuck and has been abandoned, so its successor may be running.
            return ExitReason::Terminated;
        }
        self.ctx.upid().set_handler(HandlerId::FINALIZE);
        // Set first, so that `fail` can still change the reason, but `terminate_self` cannot.
        self.ctx.ending.get_or_insert_with(|| Box::new(ExitReason::Terminated));
        match catch_panic(|| self.process.finalize(&mut self.ctx)) {
            Ok(()) => self.ctx.ending.take().map_or(ExitReason::Terminated, |reason| *reason),
            Err(panic) => panic.into(),
        }
    }

    fn process(&mut self) -> &mut dyn Any {
        &mut self.process
    }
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

/// Handles an event that is traced or recorded, or that comes from a bounded mailbox.
fn observe(node: &NodeInner, upid: &Upid, event: Event, handle: &mut dyn FnMut(Event) -> Flow) -> Flow {
    let (parent, event) = upid.open(event).untraced();
    let _scope = trace::Scope::enter(upid, &event, parent);
    let recorded =
        node.recorder.is_on().then(|| (activity::Flow::of(upid, &event), node.environment().now()));
    let _handler = recorded.is_some().then(|| activity::RecordedHandler::enter(upid));
    let flow = handle(event);
    if let Some((flow, started)) = recorded {
        node.recorder.record(&flow, started, node.environment().now());
    }
    flow
}
