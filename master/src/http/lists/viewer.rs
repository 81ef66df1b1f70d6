//! The actor that serves list views and live updates, which keeps this work off the master actor.

use std::sync::Arc;

use libprocess::http::{Answer, Realm, Request, Response, StatusCode, WebSocket};
use libprocess::{Context, Future, Id, Pid, Process, Promise, Upid};
use mesos_allocator::AllocatorProcess;
use mesos_allocator::explain::Page;
use mesos_api::internal::ClockReadingMessage;
use mesos_auth::{Permissions, Scope};
use mesos_registry::Registrar;
use serde_json::json;

use super::events::{Event, Events};
use super::history::{self, History, Point};
use super::limited::FilteredSnapshots;
use super::problems::{self, ProblemStartTimes};
use super::skew::SkewMonitor;
use super::tabs::{RenderBatch, Sink, TICK, Tabs};
use super::why::Subject;
use super::{ViewQuery, ViewSnapshot, document};
use crate::actor::Master;
use crate::cluster::ClusterChange;
use crate::http::views::Snapshot;

/// The number of events after which the master sends them to the viewer, even if no view is requested.
const EVENT_BATCH_SIZE: usize = 64;

pub(crate) struct Viewer {
    master: Pid<Master>,
    allocator: Pid<AllocatorProcess>,
    registrar: Pid<Registrar>,
    history: Arc<History>,
    since: Arc<ProblemStartTimes>,
    events: Arc<Events>,
    tabs: Tabs,
    skew: SkewMonitor,
    /// Cached snapshots for clients with restricted permissions.
    pub(super) limited: FilteredSnapshots,
}

impl Process for Viewer {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_from(Self::clock_reading);
        self.sample(ctx);
    }
}

impl Master {
    pub(crate) fn start_viewer(&mut self, ctx: &mut Context<Self>) {
        let Some(allocator) = self.allocator.clone().filter(|_| self.setup.has_lists) else { return };
        self.unsent_events.clear();
        let viewer = Viewer {
            master: ctx.pid(),
            allocator,
            registrar: self.registrar.clone(),
            history: Arc::default(),
            since: Arc::default(),
            events: Arc::new(Events::new(self.cluster.info.hostname(), ctx.wall_time())),
            tabs: Tabs::default(),
            skew: SkewMonitor::default(),
            limited: FilteredSnapshots::default(),
        };
        match ctx.spawn(Id::prefix("viewer"), viewer) {
            Ok(pid) => {
                ctx.link(&pid);
                self.viewer = Some(pid);
            }
            Err(error) => tracing::error!(%error, "cannot serve list views and the web UI"),
        }
    }

    /// `GET /views/…`: a range of a list, or a document.
    pub(crate) fn views(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.redirect_if_not_leader(&request, ctx) {
            return elsewhere.into();
        }
        let permissions = self.permissions(&request);
        let view = request.rest.first().map_or("", String::as_str);
        if view == "why" {
            let snapshot = self.snapshot_for_viewer();
            let Some(viewer) = &self.viewer else {
                return Response::new(StatusCode::SERVICE_UNAVAILABLE).into();
            };
            return ctx
                .dispatch(viewer, move |viewer, ctx| viewer.why(request, permissions, snapshot, ctx))
                .flatten()
                .into();
        }
        let wanted = match ViewQuery::parse(view, &request.query) {
            Ok(wanted) => wanted,
            Err(why) => return Response::text(StatusCode::BAD_REQUEST, why.to_string()).into(),
        };
        let snapshot = self.snapshot_for_viewer();
        let Some(viewer) = &self.viewer else { return Response::new(StatusCode::SERVICE_UNAVAILABLE).into() };
        if request.query.contains_key("follow") {
            return ctx.dispatch(viewer, move |viewer, ctx| viewer.follow(wanted, permissions, ctx)).into();
        }
        ctx.dispatch(viewer, move |viewer, ctx| viewer.answer(request, permissions, wanted, snapshot, ctx))
            .flatten()
            .into()
    }

    /// `/live`: the WebSocket of the web UI. A standby replies only with the leader's address. If
    /// authentication is required, an unauthenticated client is told so.
    pub(crate) fn live(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let is_unauthenticated =
            !self.setup.security.permits_realm(Realm::ReadOnly, request.principal.as_ref());
        let (permissions, may_act) = (self.permissions(&request), self.catch_up(ctx));
        let told = match &self.viewer {
            Some(_) if may_act && is_unauthenticated => json!({ "stranger": true }),
            Some(viewer) if may_act => {
                return ctx
                    .dispatch(viewer, move |viewer, ctx| viewer.open(&request, permissions, ctx))
                    .into();
            }
            _ => {
                let leader = self.leader_known().filter(|leader| leader.pid != self.cluster.info.pid);
                json!({ "leader": leader.map(|leader| format!("{}:{}", leader.hostname(), leader.port)) })
            }
        };
        match WebSocket::accept(&request, |_| Future::ready(())) {
            Ok((response, socket)) => {
                // The socket is dropped afterwards, which closes it.
                let _ = socket.send(told.to_string());
                response.into()
            }
            Err(refused) => refused.into(),
        }
    }
}

impl Master {
    /// Records a change in the event history.
    pub(crate) fn report(&mut self, change: &ClusterChange, ctx: &mut Context<Self>) {
        if self.viewer.is_some() {
            self.unsent_events.push(Event::of(change, &self.cluster, ctx.wall_time()));
        }
        // A message for each event would wake the viewer's thread three times per task.
        if self.unsent_events.len() >= EVENT_BATCH_SIZE {
            self.send_events();
        }
    }

    fn send_events(&mut self) {
        let events = std::mem::take(&mut self.unsent_events);
        if let Some(viewer) = self.viewer.as_ref().filter(|_| !events.is_empty()) {
            viewer.call(move |viewer, _| {
                let history = Arc::make_mut(&mut viewer.events);
                events.into_iter().for_each(|event| history.push(event));
            });
        }
    }

    /// Takes a snapshot. The viewer gets all earlier events before it.
    fn snapshot_for_viewer(&mut self) -> Snapshot {
        self.send_events();
        Snapshot::of(self)
    }
}

impl Viewer {
    /// Builds the view snapshot, filtered by `permissions`.
    fn view_snapshot(
        &mut self,
        snapshot: Snapshot,
        permissions: Permissions,
        ctx: &mut Context<Self>,
    ) -> Future<ViewSnapshot> {
        let whole = self.unfiltered_view_snapshot(snapshot, ctx);
        if !permissions.are_limited() {
            return whole;
        }
        ctx.and_then(whole, move |viewer, whole, ctx| viewer.limit(whole, &permissions, ctx))
    }

    /// Builds the unfiltered view snapshot by adding the allocator's roles and the registrar's members.
    fn unfiltered_view_snapshot(&self, snapshot: Snapshot, ctx: &mut Context<Self>) -> Future<ViewSnapshot> {
        let page = Page { limit: Page::LIMIT_MAX, offset: 0 };
        let roles = ctx.dispatch(&self.allocator, move |allocator, _| allocator.state().describe_roles(page));
        let masters = ctx.dispatch(&self.registrar, |registrar, ctx| {
            let stores = registrar.replica().into_iter().flat_map(|registry| registry.stores());
            (registrar.members(ctx), stores.map(|(_, entries)| entries.clone()).collect::<Vec<_>>())
        });
        let (history, since, events) = (self.history.clone(), self.since.clone(), self.events.clone());
        let (snapshot, now) = (Arc::new(snapshot), ctx.wall_time().as_secs_f64());
        let (monotonic, clocks) = (ctx.now(), self.skew.offsets.clone());
        let (promise, seen) = Promise::new();
        roles.settled(move |roles| {
            masters.settled(move |masters| {
                // An error means that the allocator or the registrar has terminated, so the process is about
                // to exit.
                if let (Ok(roles), Ok((masters, stores))) = (roles, masters) {
                    let roles = Arc::new(roles);
                    promise.set(ViewSnapshot {
                        snapshot,
                        now,
                        monotonic,
                        clocks,
                        roles,
                        masters,
                        stores,
                        history,
                        since,
                        events,
                    });
                }
            });
        });
        seen
    }

    fn answer(
        &mut self,
        request: Request,
        permissions: Permissions,
        wanted: ViewQuery,
        snapshot: Snapshot,
        ctx: &mut Context<Self>,
    ) -> Future<Response> {
        let seen = self.view_snapshot(snapshot, permissions, ctx);
        ctx.and_then(seen, move |_, seen, ctx| {
            ctx.blocking(move || match document(&wanted, &seen) {
                Ok(document) => request.json(document),
                Err(why) => Response::text(StatusCode::BAD_REQUEST, why.to_string()),
            })
        })
    }

    /// `GET /views/why`.
    fn why(
        &mut self,
        request: Request,
        permissions: Permissions,
        snapshot: Snapshot,
        ctx: &mut Context<Self>,
    ) -> Future<Response> {
        let seen = self.view_snapshot(snapshot, permissions, ctx);
        ctx.and_then(seen, move |viewer, seen, ctx| {
            let subject = match Subject::find(&request.query, &seen) {
                Ok(subject) => subject,
                Err(error) => return Future::ready(Response::text(error.status(), error.to_string())),
            };
            let frameworks: Vec<_> = seen.snapshot.frameworks.keys().cloned().collect();
            let asked = subject.clone();
            let explained = ctx.dispatch(&viewer.allocator, move |allocator, ctx| {
                asked.ask(allocator.state(), &frameworks, ctx.now())
            });
            explained.map(move |explained| match subject.answer(explained, &seen) {
                Ok(answer) => request.json(mesos_api::json::to_vec(&answer)),
                Err(error) => Response::text(error.status(), error.to_string()),
            })
        })
    }

    /// Adds a sample to the history and updates the start times of problems.
    fn sample(&mut self, ctx: &mut Context<Self>) {
        ctx.delay(history::INTERVAL, Self::sample);
        let snapshot = ctx.dispatch(&self.master, |master, _| master.snapshot_for_viewer());
        ctx.then(snapshot, |viewer, snapshot, ctx| {
            let Ok(snapshot) = snapshot else { return };
            let seen = viewer.unfiltered_view_snapshot(snapshot, ctx);
            ctx.then(seen, |viewer, seen, ctx| {
                let Ok(seen) = seen else { return };
                viewer.skew.probe(&seen, ctx);
                let now = seen.monotonic;
                let sampled = ctx.blocking(move || (Point::of(&seen), problems::keys(&seen)));
                ctx.then(sampled, move |viewer, sampled, _| {
                    let Ok((point, keys)) = sampled else { return };
                    Arc::make_mut(&mut viewer.history).push(point);
                    Arc::make_mut(&mut viewer.since).update(keys, now);
                });
            });
        });
    }

    fn clock_reading(&mut self, from: &Upid, reading: ClockReadingMessage, ctx: &mut Context<Self>) {
        self.skew.record(from, reading, ctx.now(), ctx.wall_time());
    }

    /// `GET /views/…?follow`: a line of JSON now, and after each change.
    fn follow(&mut self, wanted: ViewQuery, permissions: Permissions, ctx: &mut Context<Self>) -> Response {
        let (response, body) = Response::stream("application/jsonl");
        let id = self.tabs.next_id();
        ctx.then(body.closed(), move |viewer, _, _| viewer.tabs.close(id));
        self.tabs.open(id, Sink::Lines(body), permissions);
        self.tabs.follow(id, wanted);
        self.send_changes(Tabs::new_windows, ctx);
        self.tick(ctx);
        response
    }

    fn open(&mut self, request: &Request, permissions: Permissions, ctx: &mut Context<Self>) -> Response {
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
                self.tabs.open(id, Sink::Socket(socket), permissions);
                response
            }
            Err(refused) => refused,
        }
    }

    /// Sends pending updates to every tab and schedules the next tick. The timer stops while no window is
    /// open.
    fn tick(&mut self, ctx: &mut Context<Self>) {
        if !self.tabs.begin_tick() {
            return;
        }
        self.send_changes(Tabs::all_windows, ctx);
        ctx.delay(TICK, |viewer, ctx| {
            viewer.tabs.end_tick();
            viewer.tick(ctx);
        });
    }

    /// Renders the windows that `which` selects and sends their changes.
    fn send_changes(
        &mut self,
        which: fn(&mut Tabs, &Scope, u64, f64) -> RenderBatch,
        ctx: &mut Context<Self>,
    ) {
        let snapshot = ctx
            .dispatch(&self.master, |master, ctx| master.catch_up(ctx).then(|| master.snapshot_for_viewer()));
        ctx.then(snapshot, move |viewer, snapshot, ctx| {
            let Some(snapshot) = snapshot.ok().flatten() else { return };
            let whole = viewer.unfiltered_view_snapshot(snapshot, ctx);
            ctx.then(whole, move |viewer, whole, ctx| {
                let Ok(whole) = whole else { return };
                for (scope, permissions) in viewer.tabs.readers() {
                    let seen = viewer.limit(whole.clone(), &permissions, ctx);
                    ctx.then(seen, move |viewer, seen, ctx| {
                        let Ok(seen) = seen else { return };
                        let work = which(
                            &mut viewer.tabs,
                            &scope,
                            seen.snapshot.version,
                            seen.monotonic.as_secs_f64(),
                        );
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
