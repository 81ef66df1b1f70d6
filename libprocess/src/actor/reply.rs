//! The handlers of requests, and how what they return reaches the asker.

use super::any_context::AnyContext;
use super::ask::{self, Rejected};
use super::context::Context;
use super::event::Event;
use super::process::Process;
use super::trace;
use super::upid::Upid;
use crate::base::outcome::{HandlerError, HandlerResult, with_causes};
use crate::base::quoted::quoted;
use crate::future::untyped::AnyFuture;
use crate::future::{Future, boxed};
use crate::message::{AnyReplyFormat, Ask};

/// What the handler of a request returns: the reply `R`, a [`HandlerResult`] of it, or a [`Future`] for it.
#[diagnostic::on_unimplemented(
    message = "this handler returns `{Self}`, but the reply to its request is `{R}`",
    note = "return `{R}`, `libprocess::HandlerResult<{R}>` to use `?`, or `libprocess::Future<{R}>` to reply later",
    note = "without `#[handler]`, an `async` handler needs `install_ask_async`"
)]
pub trait IntoReply<R> {
    #[doc(hidden)]
    fn into_reply(self) -> Reply<R>;
}

#[doc(hidden)]
pub enum Reply<R> {
    Now(R),
    Later(Future<R>),
    Failed(HandlerError),
}

impl<R> IntoReply<R> for R {
    fn into_reply(self) -> Reply<R> {
        Reply::Now(self)
    }
}

impl<R> IntoReply<R> for Future<R> {
    fn into_reply(self) -> Reply<R> {
        Reply::Later(self)
    }
}

impl<R> IntoReply<R> for HandlerResult<R> {
    fn into_reply(self) -> Reply<R> {
        self.map_or_else(Reply::Failed, Reply::Now)
    }
}

impl<P: Process> Context<P> {
    /// Like [`install`](Self::install), for a handler that returns the reply to its request. See [`IntoReply`].
    ///
    /// To reply later and handle other messages meanwhile, return a future from [`spawn_task`](Self::spawn_task),
    /// [`blocking`](Self::blocking), [`ask`](Self::ask) or [`map`](Self::map). To reply from another handler, return the future of a
    /// [`Promise`](crate::Promise), and keep the promise. If the future fails or the promise is dropped, the `ask` fails at once.
    pub fn install_ask<M: Ask, R: IntoReply<M::Reply>>(
        &mut self,
        handler: impl Fn(&mut P, M, &mut Context<P>) -> R + Send + 'static,
    ) {
        self.install(move |process, request, ctx| {
            ctx.any.returns_reply = true;
            let reply = handler(process, request, ctx).into_reply();
            ctx.any.finish_request::<M>(reply);
        });
    }

    /// Like [`install_ask`](Self::install_ask), for an [async handler](Self::install_async).
    pub fn install_ask_async<M: Ask, R: IntoReply<M::Reply>>(
        &mut self,
        handler: impl AsyncFn(&mut P, M, &mut Context<P>) -> R + Send + 'static,
    ) {
        self.install_async(async move |process: &mut P, request: M, ctx: &mut Context<P>| {
            ctx.any.returns_reply = true;
            let reply = handler(process, request, ctx).await.into_reply();
            ctx.any.finish_request::<M>(reply);
        });
    }
}

impl AnyContext {
    fn finish_request<M: Ask>(&mut self, reply: Reply<M::Reply>) {
        let Some(asker) = self.asker() else { return };
        let format = M::reply_format().any;
        match reply {
            Reply::Now(reply) => self.node.send_any(&self.upid, &asker, (format.wrap)(boxed(reply))),
            Reply::Later(reply) => self.reply_later(asker, format, reply.any),
            Reply::Failed(error) => self.reply_with_error(&asker, &error),
        }
    }

    /// Returns `None` if a save has failed. The asker then gets the exit reason, and no reply that confirms a lost change.
    fn asker(&mut self) -> Option<Upid> {
        self.returns_reply = false;
        if self.upid.failure().is_some() { None } else { self.sender.clone() }
    }

    fn reply_with_error(&mut self, asker: &Upid, error: &HandlerError) {
        let why = with_causes(error);
        if ask::token(asker.id()).is_some() {
            self.node.send(&self.upid, asker, Rejected::Failed(quoted(&why).to_string()));
        } else {
            self.fail(why);
        }
    }

    fn reply_later(&mut self, asker: Upid, format: AnyReplyFormat, reply: AnyFuture) {
        let upid = self.upid.clone();
        let trace = trace::current();
        let job = self.job();
        reply.on_complete(Box::new(move |reply| match (reply, upid.node()) {
            (Ok(reply), Some(node)) => {
                // Sent from here, because the process may be about to exit.
                trace::within(trace, || node.send_any(&upid, &asker, (format.wrap)(reply)));
                drop(job);
            }
            // Sent by the process. If it has exited, the asker gets its exit reason instead.
            (Err(error), _) if ask::token(asker.id()).is_some() => {
                upid.post(Event::Continuation(Box::new(move |_, ctx| {
                    ctx.reply_with_error(&asker, &error.into());
                    drop(job);
                })));
            }
            _ => {}
        }));
    }
}
