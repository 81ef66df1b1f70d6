//! The routes of a hosted scheduler, and the way of a request to it.

use std::time::Duration;

use auth::Rights;
use libprocess::http::{Method, Realm, Request, Response, RouteOptions, StatusCode};
use libprocess::{Context, Future, Pid, Process, Promise, Time};

use super::answers::{message, unavailable};
use super::proxy::{self, Elsewhere, Proxied};
use super::{Host, Hosted};
use crate::driver::{SchedulerCalls, SchedulerProcess};

/// How long a request waits for a scheduler that reads its store. Most clients do not try again.
const START_WAIT: Duration = Duration::from_secs(2);
const STARTING: &str = "the scheduler is starting; try again";
const LOST: &str = "the scheduler has ended; look whether the change has taken effect";

impl<S: Hosted> Host<S> {
    /// Answers a request to its own node. The port of a master redirects to the leader, as for all its paths.
    pub(super) fn answer(
        &mut self,
        path: &'static str,
        request: Request,
        ctx: &mut Context<Self>,
    ) -> Future<Response> {
        self.answer_or_pass_on(path, request, None, ctx)
    }

    /// Passes the request on if there is a `leader` on another node, or if another scheduler holds the lease.
    fn answer_or_pass_on(
        &mut self,
        path: &'static str,
        request: Request,
        leader: Option<Elsewhere>,
        ctx: &mut Context<Self>,
    ) -> Future<Response> {
        let elsewhere = leader.or_else(|| Elsewhere::at(self.lease.elsewhere.as_deref()?));
        let proxied = elsewhere.map(|to| Proxied::new(to, &format!("/{}{path}", S::ID), &request));
        let (promise, answer) = Promise::new();
        ctx.then((self.options.admit)(request), move |host, admitted, ctx| {
            match (admitted, &host.scheduler, proxied) {
                (Ok(Ok(_)), None, Some(proxied)) => promise.follow(proxied.send(ctx)),
                (Ok(Ok((mut request, rights))), ..) => {
                    proxy::receive(&mut request, &host.options.url);
                    host.answer_when_started(path, (request, rights), ctx.now() + START_WAIT, promise, ctx);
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

    fn answer_when_started(
        &mut self,
        path: &'static str,
        (request, rights): (Request, Rights),
        until: Time,
        promise: Promise<Response>,
        ctx: &mut Context<Self>,
    ) {
        match &self.scheduler {
            Some(scheduler) => {
                let answer = ask(scheduler, path, request, rights).outcome();
                promise.follow(answer.map(|answer| answer.unwrap_or_else(|_| unavailable(LOST))));
            }
            None if self.cluster().is_some() && ctx.now() < until => {
                ctx.delay(START_WAIT / 100, move |host, ctx| {
                    host.answer_when_started(path, (request, rights), until, promise, ctx)
                });
            }
            None => promise.set(unavailable(STARTING)),
        }
    }
}

/// Has a scheduler answer when all that it has changed is stored.
fn ask<S: Hosted>(
    scheduler: &Pid<SchedulerProcess<S>>,
    path: &'static str,
    request: Request,
    rights: Rights,
) -> Future<Response> {
    let (promise, answer) = Promise::new();
    let call = move |hosted: &mut S, calls: &mut SchedulerCalls<'_, S>| {
        if !hosted.unstored().has_room_for(Default::default())
            && matches!(request.method, Method::POST | Method::PUT | Method::PATCH)
        {
            return promise.set(message(StatusCode::INSUFFICIENT_STORAGE, super::FULL));
        }
        let answered = hosted.answer(calls, path, request, rights);
        hosted.unstored().then(move |_, _| promise.set(answered));
        hosted.after_change(calls);
    };
    scheduler.call(move |process, ctx| process.with(ctx, call));
    answer
}

/// Serves the same API on another node, for example at the port of Marathon. With the id of the [`Host`] all of it, with another one
/// only the path of that name.
pub struct Port<S: Hosted>(pub Pid<Host<S>>);

impl<S: Hosted> Process for Port<S> {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let own = ctx.upid().id().to_string();
        let below = if own == S::ID { "" } else { &own };
        add_routes::<S, _>(ctx, below, |port: &mut Port<S>, path, request, _| {
            port.0
                .dispatch(move |host, ctx| host.answer_or_pass_on(path, request, host.leader.clone(), ctx))
                .flatten()
        });
    }
}

type Answer<P> = fn(&mut P, &'static str, Request, &mut Context<P>) -> Future<Response>;

/// `below`: the first part of the paths that are wanted, if the id of the process is that part.
pub(super) fn add_routes<S: Hosted, P: Process>(ctx: &mut Context<P>, below: &str, answer: Answer<P>) {
    for &(path, help) in S::PATHS {
        let route = if below.is_empty() {
            path
        } else if path.trim_start_matches('/') == below {
            "/"
        } else {
            continue;
        };
        let options = RouteOptions { catch_all: true, ..RouteOptions::help(help) }.realm(Realm::ReadWrite);
        ctx.route_with(route, options, move |process, request, ctx| answer(process, path, request, ctx));
    }
    if below.is_empty() {
        let ping = RouteOptions::help("Answers `pong`.").only(Method::GET);
        ctx.route_shared("/ping", ping, |_| Response::text(StatusCode::OK, "pong").into());
    }
}
