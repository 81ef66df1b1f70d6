//! The actor that serves lists and web pages, so that the master does not.

use std::sync::Arc;

use allocator::AllocatorProcess;
use allocator::explain::Page;
use auth::{Rights, Scope};
use libprocess::http::{Answer, Realm, Request, Response, StatusCode, WebSocket};
use libprocess::{Context, Future, Id, Pid, Process, Promise};
use serde_json::json;

use super::events::{Event, Events, RECORDED_FOR};
use super::history::{self, History, Point};
use super::limited::Limited;
use super::problems::{self, Since};
use super::tabs::{Sink, TICK, Tabs, Work};
use super::why::Subject;
use super::{Seen, Wanted, document};
use crate::actor::Master;
use crate::cluster::Change;
use crate::http::views::Snapshot;
use crate::registry::Registrar;

pub(crate) struct Viewer {
    master: Pid<Master>,
    allocator: Pid<AllocatorProcess>,
    registrar: Pid<Registrar>,
    history: Arc<History>,
    since: Arc<Since>,
    events: Arc<Events>,
    tabs: Tabs,
    /// What is left out for some readers.
    pub(super) limited: Limited,
}

impl Process for Viewer {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        self.sample(ctx);
    }
}

impl Master {
    pub(crate) fn start_viewer(&mut self, ctx: &mut Context<Self>) {
        let Some(allocator) = self.allocator.clone().filter(|_| self.setup.has_lists) else { return };
        let viewer = Viewer {
            master: ctx.pid(),
            allocator,
            registrar: self.registrar.clone(),
            history: Arc::default(),
            since: Arc::default(),
            events: Arc::default(),
            tabs: Tabs::default(),
            limited: Limited::default(),
        };
        match ctx.spawn(Id::prefix("viewer"), viewer) {
            Ok(pid) => {
                ctx.link(&pid);
                self.viewer = Some(pid);
            }
            Err(error) => tracing::error!(%error, "lists and the web page are not served"),
        }
    }

    /// `GET /views/…`: a part of a list, or a document.
    pub(crate) fn views(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.turn_away(&request, ctx) {
            return elsewhere.into();
        }
        let rights = self.rights(&request);
        let view = request.rest.first().map_or("", String::as_str);
        if view == "why" {
            let Some(viewer) = &self.viewer else {
                return Response::new(StatusCode::SERVICE_UNAVAILABLE).into();
            };
            let snapshot = Snapshot::of(self);
            return ctx
                .dispatch(viewer, move |viewer, ctx| viewer.why(request, rights, snapshot, ctx))
                .flatten()
                .into();
        }
        let wanted = match Wanted::parse(view, &request.query) {
            Ok(wanted) => wanted,
            Err(why) => return Response::text(StatusCode::BAD_REQUEST, why).into(),
        };
        let Some(viewer) = &self.viewer else { return Response::new(StatusCode::SERVICE_UNAVAILABLE).into() };
        if request.query.contains_key("follow") {
            return ctx.dispatch(viewer, move |viewer, ctx| viewer.follow(wanted, rights, ctx)).into();
        }
        let snapshot = Snapshot::of(self);
        ctx.dispatch(viewer, move |viewer, ctx| viewer.answer(request, rights, wanted, snapshot, ctx))
            .flatten()
            .into()
    }

    /// `/live`: a WebSocket for a web page. A master on standby only names the leader. Who needs an account and has none is told so.
    pub(crate) fn live(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let is_stranger = !self.setup.security.lets_in(Realm::ReadOnly, request.principal.as_ref());
        let (rights, may_act) = (self.rights(&request), self.may_act(ctx));
        let told = match &self.viewer {
            Some(_) if may_act && is_stranger => json!({ "stranger": true }),
            Some(viewer) if may_act => {
                return ctx.dispatch(viewer, move |viewer, ctx| viewer.open(&request, rights, ctx)).into();
            }
            _ => {
                let leader = self.leader_known().filter(|leader| leader.pid != self.cluster.info.pid);
                json!({ "leader": leader.map(|leader| format!("{}:{}", leader.hostname(), leader.port)) })
            }
        };
        match WebSocket::accept(&request, |_| Future::ready(())) {
            Ok((response, socket)) => {
                // Dropped then, which closes it.
                let _ = socket.send(told.to_string());
                response.into()
            }
            Err(refused) => refused.into(),
        }
    }
}

impl Master {
    /// Tells those who watch what has changed.
    pub(crate) fn report(&mut self, change: &Change, ctx: &mut Context<Self>) {
        if self.events_until.is_some_and(|until| ctx.now() < until)
            && let Some(viewer) = &self.viewer
        {
            let event = Event::of(change, &self.cluster, ctx.now());
            viewer.call(move |viewer, _| Arc::make_mut(&mut viewer.events).push(event));
        }
    }
}

impl Viewer {
    /// What a reader with these rights sees.
    fn look(&mut self, snapshot: Snapshot, rights: Rights, ctx: &mut Context<Self>) -> Future<Seen> {
        let whole = self.look_at_all(snapshot, ctx);
        if !rights.are_limited() {
            return whole;
        }
        let (promise, seen) = Promise::new();
        ctx.then(whole, move |viewer, whole, ctx| {
            if let Ok(whole) = whole {
                promise.follow(viewer.limit(whole, &rights, ctx));
            }
        });
        seen
    }

    /// Adds to a snapshot what others know.
    fn look_at_all(&self, snapshot: Snapshot, ctx: &mut Context<Self>) -> Future<Seen> {
        let page = Page { limit: Page::LIMIT_MAX, offset: 0 };
        let roles = ctx.dispatch(&self.allocator, move |allocator, _| allocator.state().describe_roles(page));
        let masters = ctx.dispatch(&self.registrar, |registrar, ctx| registrar.members(ctx));
        let (history, since, events) = (self.history.clone(), self.since.clone(), self.events.clone());
        let (snapshot, now) = (Arc::new(snapshot), ctx.now().as_secs_f64());
        let (promise, seen) = Promise::new();
        roles.settled(move |roles| {
            masters.settled(move |masters| {
                // One of them has ended, and so does this process.
                if let (Ok(roles), Ok(masters)) = (roles, masters) {
                    let roles = Arc::new(roles);
                    promise.set(Seen { snapshot, now, roles, masters, history, since, events });
                }
            });
        });
        seen
    }

    fn answer(
        &mut self,
        request: Request,
        rights: Rights,
        wanted: Wanted,
        snapshot: Snapshot,
        ctx: &mut Context<Self>,
    ) -> Future<Response> {
        if wanted.wants_events() {
            self.record_events();
        }
        let (promise, answer) = Promise::new();
        let seen = self.look(snapshot, rights, ctx);
        ctx.then(seen, move |_, seen, ctx| {
            let Ok(seen) = seen else { return };
            promise.follow(ctx.blocking(move || match document(&wanted, &seen) {
                Ok(document) => request.json(document),
                Err(why) => Response::text(StatusCode::BAD_REQUEST, why),
            }));
        });
        answer
    }

    /// `GET /views/why`.
    fn why(
        &mut self,
        request: Request,
        rights: Rights,
        snapshot: Snapshot,
        ctx: &mut Context<Self>,
    ) -> Future<Response> {
        let (promise, answer) = Promise::new();
        let seen = self.look(snapshot, rights, ctx);
        ctx.then(seen, move |viewer, seen, ctx| {
            let Ok(seen) = seen else { return };
            let subject = match Subject::find(&request.query, &seen) {
                Ok(subject) => subject,
                Err((status, why)) => return promise.set(Response::text(status, why)),
            };
            let frameworks: Vec<_> = seen.snapshot.frameworks.keys().cloned().collect();
            let asked = subject.clone();
            let explained = ctx.dispatch(&viewer.allocator, move |allocator, ctx| {
                asked.ask(allocator.state(), &frameworks, ctx.now())
            });
            promise.follow(explained.map(move |explained| match subject.answer(&explained, &seen) {
                Ok(answer) => request.json(api::json::to_vec(&answer)),
                Err((status, why)) => Response::text(status, why),
            }));
        });
        answer
    }

    /// Adds a point to the history, and remembers since when each problem lasts.
    fn sample(&mut self, ctx: &mut Context<Self>) {
        ctx.delay(history::INTERVAL, Self::sample);
        let snapshot = ctx.dispatch(&self.master, |master, _| Snapshot::of(master));
        ctx.then(snapshot, |viewer, snapshot, ctx| {
            let Ok(snapshot) = snapshot else { return };
            let seen = viewer.look_at_all(snapshot, ctx);
            ctx.then(seen, |_, seen, ctx| {
                let Ok(seen) = seen else { return };
                let now = seen.now;
                let sampled = ctx.blocking(move || (Point::of(&seen), problems::keys(&seen)));
                ctx.then(sampled, move |viewer, sampled, _| {
                    let Ok((point, keys)) = sampled else { return };
                    Arc::make_mut(&mut viewer.history).push(point);
                    Arc::make_mut(&mut viewer.since).update(keys, now);
                });
            });
        });
    }

    /// `GET /views/…?follow`: a line of JSON now, and after each change.
    fn follow(&mut self, wanted: Wanted, rights: Rights, ctx: &mut Context<Self>) -> Response {
        let (response, body) = Response::stream("application/jsonl");
        let id = self.tabs.next_id();
        ctx.then(body.closed(), move |viewer, _, _| viewer.tabs.close(id));
        self.tabs.open(id, Sink::Lines(body), rights);
        self.tabs.follow(id, wanted);
        self.send_changes(Tabs::new_windows, ctx);
        self.tick(ctx);
        response
    }

    fn record_events(&self) {
        self.master.call(|master, ctx| master.events_until = Some(ctx.now() + RECORDED_FOR));
    }

    fn open(&mut self, request: &Request, rights: Rights, ctx: &mut Context<Self>) -> Response {
        let (pid, id) = (ctx.pid(), self.tabs.next_id());
        let receive = move |text: String| {
            pid.dispatch(move |viewer, ctx| {
                viewer.tabs.received(id, &text);
                viewer.send_changes(Tabs::new_windows, ctx);
                viewer.tick(ctx);
            })
        };
        match WebSocket::accept(request, receive) {
            Ok((response, socket)) => {
                ctx.then(socket.closed(), move |viewer, _, _| viewer.tabs.close(id));
                self.tabs.open(id, Sink::Socket(socket), rights);
                response
            }
            Err(refused) => refused,
        }
    }

    /// Sends every tab what has changed, then waits a moment. Without tabs nothing runs.
    fn tick(&mut self, ctx: &mut Context<Self>) {
        if !self.tabs.begin_tick() {
            return;
        }
        if self.tabs.want_events() {
            self.record_events();
        }
        self.send_changes(Tabs::all_windows, ctx);
        ctx.delay(TICK, |viewer, ctx| {
            viewer.tabs.end_tick();
            viewer.tick(ctx);
        });
    }

    /// Looks at some windows, and sends what their pages do not have.
    fn send_changes(&mut self, which: fn(&mut Tabs, &Scope, u64, f64) -> Work, ctx: &mut Context<Self>) {
        let snapshot =
            ctx.dispatch(&self.master, |master, ctx| master.may_act(ctx).then(|| Snapshot::of(master)));
        ctx.then(snapshot, move |viewer, snapshot, ctx| {
            let Some(snapshot) = snapshot.ok().flatten() else { return };
            let whole = viewer.look_at_all(snapshot, ctx);
            ctx.then(whole, move |viewer, whole, ctx| {
                let Ok(whole) = whole else { return };
                for (scope, rights) in viewer.tabs.readers() {
                    let seen = viewer.limit(whole.clone(), &rights, ctx);
                    ctx.then(seen, move |viewer, seen, ctx| {
                        let Ok(seen) = seen else { return };
                        let work = which(&mut viewer.tabs, &scope, seen.snapshot.version, seen.now);
                        if work.is_empty() {
                            return;
                        }
                        let changes = ctx.blocking(move || work.changes(&seen));
                        ctx.then(changes, |viewer, changes, _| viewer.tabs.send(changes.unwrap_or_default()));
                    });
                }
            });
        });
    }
}
