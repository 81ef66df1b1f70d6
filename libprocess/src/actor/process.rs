//! The `Process` trait that every actor implements.
//!
//! A handler has effects only through its `Context`, so both hosts run the same actor code.

use std::any::Any;

use super::any_context::AnyContext;
use super::context::Context;
use super::mailbox::Mailbox;
use super::upid::Upid;
use crate::base::loan::Borrower;
use crate::base::outcome::HandlerResult;

/// An actor: it owns its state and handles one event at a time.
///
/// A handler must not block its thread. An async handler awaits slow work, and keeps `&mut self` meanwhile. A synchronous handler
/// starts it through the [`Context`], which delivers the result as another event. A panic in a handler, or in the work that it has
/// started, terminates only that process.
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

    /// Runs after [`initialize`](Self::initialize). No message, timer or continuation is handled until it has returned.
    ///
    /// # Errors
    ///
    /// An error [fails](Context::fail) the process.
    fn on_start(&mut self, ctx: &mut Context<Self>) -> impl Future<Output = HandlerResult> {
        let _ = ctx;
        Done
    }

    /// Cleans up when the process is [stopped](Context::stop) or [ends itself](Context::terminate_self). Its children still run. It
    /// is not called if the process fails or is terminated, and the deadline of a stop cancels it.
    ///
    /// # Errors
    ///
    /// An error [fails](Context::fail) the process, and so the stop.
    fn on_stop(&mut self, ctx: &mut Context<Self>) -> impl Future<Output = HandlerResult> {
        let _ = ctx;
        Done
    }

    /// Called last, unless the process has panicked. A stop waits for its blocking work and [`save_state`](Context::save_state).
    /// Its continuations never run, and a task fails the stop: cleanup that awaits belongs in [`on_stop`](Self::on_stop).
    ///
    /// If an async handler was cancelled, the state may be half changed, so it can no longer be saved.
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

/// A future that is ready. It has no size, so boxing it allocates nothing.
struct Done;

impl Future for Done {
    type Output = HandlerResult;

    fn poll(
        self: std::pin::Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
    ) -> std::task::Poll<HandlerResult> {
        std::task::Poll::Ready(Ok(()))
    }
}

/// A [`Process`] of any type.
pub(crate) trait AnyProcess: Any + Send {
    fn type_name(&self) -> &'static str;
    fn initialize(&mut self, ctx: &mut AnyContext);
    fn on_start<'a>(&'a mut self, ctx: &'a mut AnyContext) -> Borrower<'a>;
    fn on_stop<'a>(&'a mut self, ctx: &'a mut AnyContext) -> Borrower<'a>;
    fn finalize(&mut self, ctx: &mut AnyContext);
    fn notify(&mut self, news: LinkNews, pid: &Upid, ctx: &mut AnyContext);
}

/// What a process can learn about one that it has linked to.
#[derive(Clone, Copy)]
pub(crate) enum LinkNews {
    Exited,
    ConnectionLost,
    Unresponsive,
    Responsive,
}

impl<P: Process> AnyProcess for P {
    fn type_name(&self) -> &'static str {
        std::any::type_name::<P>()
    }

    fn initialize(&mut self, ctx: &mut AnyContext) {
        Process::initialize(self, ctx.typed());
    }

    fn on_start<'a>(&'a mut self, ctx: &'a mut AnyContext) -> Borrower<'a> {
        Box::pin(Process::on_start(self, ctx.typed()))
    }

    fn on_stop<'a>(&'a mut self, ctx: &'a mut AnyContext) -> Borrower<'a> {
        Box::pin(Process::on_stop(self, ctx.typed()))
    }

    fn finalize(&mut self, ctx: &mut AnyContext) {
        Process::finalize(self, ctx.typed());
    }

    fn notify(&mut self, news: LinkNews, pid: &Upid, ctx: &mut AnyContext) {
        match news {
            LinkNews::Exited => self.exited(pid, ctx.typed()),
            LinkNews::ConnectionLost => self.connection_lost(pid, ctx.typed()),
            LinkNews::Unresponsive => self.unresponsive(pid, ctx.typed()),
            LinkNews::Responsive => self.responsive(pid, ctx.typed()),
        }
    }
}

/// Restores the type of a process for a handler that its own context has erased.
#[inline]
pub(crate) fn typed<P: Process>(process: &mut dyn Any) -> &mut P {
    process.downcast_mut().unwrap_or_else(|| unreachable!("a handler has the type of its process"))
}
