//! Registers a hosted scheduler's routes and dispatches requests to it.

use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::http::{Method, Realm, Request, Response, RouteOptions, StatusCode};
use libprocess::{Context, Future, Pid, Process, Promise, Time};
use mesos_api::error::ErrorCode;
use mesos_auth::Permissions;
use mesos_auth::gate::Admitted;
use mesos_driver::{SchedulerCalls, SchedulerProcess};

use super::proxy::{self, LeaderAddress, Proxied};
use super::responses::{message, pong, unavailable};
use super::{DeferredEffect, Host, Hosted};

/// How long a request waits for a scheduler that is still loading its state. Most clients do not retry.
const START_WAIT: Duration = Duration::from_secs(2);
const STARTING: &str = "the scheduler is starting; try again";
const LOST: &str = "the scheduler has stopped; check whether the change was applied";

impl<S: Hosted> Host<S> {
    /// Handles a request to the host's own node. On a master's port, a standby redirects to the leader, as
    /// for all master paths.
    pub(super) fn answer(
        &mut self,
        path: &'static str,
        request: Request,
        ctx: &mut Context<Self>,
    ) -> Future<Response> {
        self.handle_or_proxy(path, request, None, ctx)
    }

    /// Proxies the request if `leader` is set. Otherwise handles it
    /// locally.
    fn handle_or_proxy(
        &mut self,
        path: &'static str,
        request: Request,
        leader: Option<LeaderAddress>,
        ctx: &mut Context<Self>,
    ) -> Future<Response> {
        let proxied = leader.map(|to| Proxied::new(to, &format!("/{}{path}", S::ID), &request));
        let (promise, answer) = Promise::new();
        ctx.then((self.options.admit)(request), move |host, admitted, ctx| {
            match (admitted, &host.scheduler, proxied) {
                (Ok(Ok(_)), None, Some(proxied)) => promise.follow(proxied.send(ctx)),
                (Ok(Ok(mut admitted)), ..) => {
                    proxy::receive(&mut admitted.request, &host.options.url);
                    host.handle_when_started(path, admitted, ctx.now() + START_WAIT, promise, ctx);
                }
                (Ok(Err(answer)), _, Some(proxied)) if answer.status.is_redirection() => {
                    promise.follow(proxied.send(ctx))
                }
                (Ok(Err(refused)), ..) => promise.set(refused),
                (Err(_), ..) => promise.set(unavailable(STARTING)),
            }
        });
        answer
    }

    fn handle_when_started(
        &mut self,
        path: &'static str,
        admitted: Admitted,
        until: Time,
        promise: Promise<Response>,
        ctx: &mut Context<Self>,
    ) {
        if let (None, Some(why)) = (&self.scheduler, self.lasting_failure(ctx.now())) {
            return promise.set(message(StatusCode::INTERNAL_SERVER_ERROR, &why));
        }
        match &self.scheduler {
            Some(scheduler) => {
                let answer = dispatch_request(scheduler, path, admitted).outcome();
                let lost = |_| unavailable(LOST).header(ErrorCode::HEADER, &ErrorCode::Interrupted.name());
                promise.follow(answer.map(move |answer| answer.unwrap_or_else(lost)));
            }
            None if self.master.is_some() && ctx.now() < until => {
                ctx.delay(START_WAIT / 100, move |host, ctx| {
                    host.handle_when_started(path, admitted, until, promise, ctx)
                });
            }
            None => promise.set(unavailable(STARTING)),
        }
    }
}

/// Dispatches a request to the scheduler. The response resolves once all its changes are durable.
fn dispatch_request<S: Hosted>(
    scheduler: &Pid<SchedulerProcess<S>>,
    path: &'static str,
    Admitted { request, permissions, no_space }: Admitted,
) -> Future<Response> {
    let (promise, answer) = Promise::new();
    let exchange = Exchange { path, request, permissions, promise };
    scheduler.call(move |process, ctx| {
        process.with(ctx, |hosted: &mut S, calls| {
            hosted.pending_writes().no_space = no_space;
            hosted.receive(calls, exchange)
        })
    });
    answer
}

/// An admitted request that awaits its response.
pub struct Exchange {
    /// One of [`Hosted::PATHS`].
    pub path: &'static str,
    /// Its `rest` is relative to `path`.
    pub request: Request,
    /// The client's permissions.
    pub permissions: Permissions,
    /// Dropping it responds with 503.
    pub promise: Promise<Response>,
}

impl Exchange {
    /// Responds with the result of `answer`, once its changes are durable.
    pub fn answer_now<S: Hosted>(
        self,
        hosted: &mut S,
        calls: &mut SchedulerCalls<'_, S>,
        answer: impl FnOnce(&mut S, &mut SchedulerCalls<'_, S>, &str, Request, Permissions) -> Response,
    ) {
        let Exchange { path, request, permissions, promise } = self;
        let answered = answer(hosted, calls, path, request, permissions);
        hosted.pending_writes().defer(DeferredEffect::Respond(promise, Box::new(answered)));
        hosted.after_change(calls);
    }
}

/// Serves a [`Host`]'s API on another node, for example on Marathon's port. Spawn it with the host's ID.
pub struct Port<S: Hosted>(pub Pid<Host<S>>);

impl<S: Hosted> Process for Port<S> {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.open_realms();
        add_routes::<S, _>(ctx, |port: &mut Port<S>, path, request, _| {
            port.0
                .dispatch(move |host, ctx| host.handle_or_proxy(path, request, host.leader.clone(), ctx))
                .flatten()
        });
    }
}

type Handler<P> = fn(&mut P, &'static str, Request, &mut Context<P>) -> Future<Response>;

/// Registers the scheduler's routes.
pub(super) fn add_routes<S: Hosted, P: Process>(ctx: &mut Context<P>, answer: Handler<P>) {
    for &(path, help) in S::PATHS {
        let realm = (!S::UNGUARDED_PATHS.contains(&path)).then_some(Realm::ReadWrite);
        let options = RouteOptions { catch_all: true, realm, ..RouteOptions::help(help) };
        ctx.route_with(path, options, move |process, request, ctx| answer(process, path, request, ctx));
    }
    let ping = RouteOptions::help("Returns `pong`.").only(Method::GET);
    ctx.route_shared("/ping", ping, |request| pong(request.header("Accept").unwrap_or_default()).into());
}
