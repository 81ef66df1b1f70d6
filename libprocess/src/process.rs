//! The `Process` trait that every actor implements, and the cell that a host keeps it in.

use std::any::Any;

use crate::context::Context;
use crate::event::{Event, WireMessage};
use crate::handlers::Handlers;
use crate::quoted::quoted;
use crate::upid::Upid;

/// An actor. It owns its state and handles one event at a time.
///
/// A handler runs to completion and must not block. Slow work goes through the [`Context`], and its result comes back
/// as another event. A handler that panics ends only its own process.
pub trait Process: Sized + Send + 'static {
    /// Runs before the first event. Call `install` and `route` here.
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let _ = ctx;
    }

    /// Runs when the process is terminated, not when it panics.
    fn finalize(&mut self, ctx: &mut Context<Self>) {
        let _ = ctx;
    }

    /// A linked process has exited or does not exist, or its node refuses connections or has restarted. The link is
    /// removed.
    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        let _ = (pid, ctx);
    }

    /// The connection to the node of a linked process was closed, could not be opened in time, or was silent for 15
    /// minutes. The link is removed, and messages may be lost. The process may still run: link again to find out. By
    /// default this calls [`exited`](Self::exited).
    fn connection_lost(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        self.exited(pid, ctx);
    }

    /// Nothing has come from the node of a linked process for 4 s. It may be stalled, cut off or dead, so this is no
    /// reason to give up work. The link and the connection stay, and messages are queued. Also called after
    /// [`Context::link`] to a node that is unresponsive already.
    fn unresponsive(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        let _ = (pid, ctx);
    }

    /// The node of a linked process was [`unresponsive`](Self::unresponsive), and answers again.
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

/// A process with its context and handlers. Its type is erased.
pub(crate) trait AnyCell: Send {
    fn upid(&self) -> &Upid;
    fn initialize(&mut self) -> Flow;
    fn serve(&mut self, event: Event) -> Flow;
    fn finalize(&mut self);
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

    #[inline]
    fn after_step(&mut self) -> Flow {
        if let Some(installed) = self.ctx.take_installed() {
            self.handlers.extend(installed);
        }
        if self.ctx.is_ending() { Flow::Terminate } else { Flow::Continue }
    }
}

impl<P: Process> AnyCell for ProcessCell<P> {
    fn upid(&self) -> &Upid {
        self.ctx.upid()
    }

    fn initialize(&mut self) -> Flow {
        self.process.initialize(&mut self.ctx);
        self.after_step()
    }

    fn serve(&mut self, event: Event) -> Flow {
        match event {
            Event::Message { from, message } => {
                self.handlers.message(&mut self.process, from, message, &mut self.ctx);
            }
            Event::Wire(message) => {
                let WireMessage { from, name, body, held } = *message;
                if !self.ctx.accepts_from(&from) {
                    let (from, name) = (quoted(&from), quoted(&*name));
                    tracing::warn!(process = %self.ctx.upid(), %from, message = %name, "the sender is not the expected one; message dropped");
                    return Flow::Continue;
                }
                self.handlers.wire(&mut self.process, from, &name, body, held, &mut self.ctx);
            }
            Event::Call(call) => {
                let process: &mut dyn Any = &mut self.process;
                call(process, &mut self.ctx);
            }
            Event::Names(answer) => answer.set(self.handlers.names()),
            Event::Exited(pid) => self.process.exited(&pid, &mut self.ctx),
            Event::ConnectionLost(pid) => self.process.connection_lost(&pid, &mut self.ctx),
            Event::Unresponsive(pid) => self.process.unresponsive(&pid, &mut self.ctx),
            Event::Responsive(pid) => self.process.responsive(&pid, &mut self.ctx),
            Event::Http { request, route, answer } => {
                self.handlers.http(&mut self.process, *request, &route, answer, &mut self.ctx);
            }
            Event::Terminate => return Flow::Terminate,
        }
        self.after_step()
    }

    fn finalize(&mut self) {
        self.process.finalize(&mut self.ctx);
    }

    fn process(&mut self) -> &mut dyn Any {
        &mut self.process
    }
}
