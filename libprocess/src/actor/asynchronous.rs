//! The methods that run async functions on a process. [`cell`](super::cell) polls them.

use super::context::Context;
use super::handlers::Registration;
use super::process::{self, Process};
use super::upid::Pid;
use crate::base::outcome::IntoResult;
use crate::future::{Future, Promise};
#[cfg(feature = "http")]
use crate::http::{self, Response, StatusCode};
use crate::message::Message;

impl<P: Process> Context<P> {
    /// Like [`install`](Self::install), for an `async fn`. For a request, use [`install_ask_async`](Self::install_ask_async).
    ///
    /// The handler keeps `&mut self` until it returns, so no message, timer or continuation is handled meanwhile. It can await
    /// [`ask`](Self::ask), [`sleep`](Self::sleep), [`blocking`](Self::blocking), a stream, or any tokio library. It stays on one
    /// thread, so its future need not be `Send`. If it returns an error, the process [fails](Self::fail).
    ///
    /// Awaiting a continuation of this process, or a request to it, fails with [`Deadlock`](crate::FutureError::Deadlock). Two
    /// processes that ask each other at the same time wait until one `ask` times out.
    pub fn install_async<M: Message, R: IntoResult<()>>(
        &mut self,
        handler: impl AsyncFn(&mut P, M, &mut Context<P>) -> R + Send + 'static,
    ) {
        let handler = async move |process: &mut P, message: M, ctx: &mut Context<P>| {
            handler(process, message, ctx).await.into_result()
        };
        self.any.installed.push(Registration::asynchronous(handler));
    }

    /// Continues the current handler with an async function, which runs before any other event. It lets a timer, a stream item or
    /// [`Process::exited`] await, as an [async handler](Self::install_async) does.
    pub fn run_async<R: IntoResult<()>>(
        &mut self,
        f: impl AsyncFnOnce(&mut P, &mut Context<P>) -> R + Send + 'static,
    ) {
        self.any.follow_ups.push_back(Box::new(move |process, ctx| {
            Box::pin(async move { f(process::typed(process), ctx.typed()).await.into_result() })
        }));
    }

    /// Like [`run_async`](Self::run_async), and returns a future for the result of `f`. Other events wait for `f`.
    pub fn map_async<R: Send + 'static>(
        &mut self,
        f: impl AsyncFnOnce(&mut P, &mut Context<P>) -> R + Send + 'static,
    ) -> Future<R> {
        let (promise, future) = Promise::new();
        self.run_async(async move |process, ctx| promise.set(f(process, ctx).await));
        Future::typed(future.any.needs(self.upid().birth()))
    }
}

#[cfg(feature = "http")]
impl<P: Process> Context<P> {
    /// Like [`route_with`](Self::route_with), for an [async handler](Self::install_async). If it returns an error, the error is logged
    /// and the client gets a 500.
    pub fn route_async<R: IntoResult<Response>>(
        &mut self,
        path: &str,
        options: http::RouteOptions,
        handler: impl AsyncFn(&mut P, http::Request, &mut Context<P>) -> R + Send + Sync + 'static,
    ) {
        let handler = std::sync::Arc::new(handler);
        self.route_with(path, options, move |_, request, ctx| {
            let handler = handler.clone();
            ctx.map_async(async move |process, ctx| {
                handler(process, request, ctx).await.into_result().unwrap_or_else(|error| {
                    let error = crate::base::outcome::with_causes(&error);
                    tracing::error!(process = %ctx.upid(), error, "a route has failed");
                    Response::new(StatusCode::INTERNAL_SERVER_ERROR)
                })
            })
        });
    }
}

impl<P: Process> Pid<P> {
    /// Like [`dispatch`](Self::dispatch), for an async function. The process handles nothing else until `f` has returned.
    pub fn dispatch_async<R: Send + 'static>(
        &self,
        f: impl AsyncFnOnce(&mut P, &mut Context<P>) -> R + Send + 'static,
    ) -> Future<R> {
        self.dispatch(|_, ctx| ctx.map_async(f)).flatten()
    }
}
