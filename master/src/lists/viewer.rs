//! The actor that serves list views and live updates during one term of leadership.

use std::sync::Arc;

use libprocess::http::{Request, Response, StatusCode, WebSocket};
use libprocess::metrics::GaugeSet;
use libprocess::{Context, Future, Peer, Process, Promise, Time, Upid};
use mesos_allocator::explain::Page;
use mesos_api::internal::ClockReadingMessage;
use mesos_auth::directory::Directory;
use mesos_auth::{AuthPolicy, Permissions, Scope};
use mesos_detector::HostPort;

use super::events::{Event, Events};
use super::history::{self, History, Point};
use super::limited::FilteredSnapshots;
use super::problems::{self, ProblemStartTimes};
use super::skew::{self, SkewMonitor};
use super::tabs::{RenderBatch, Sink, TICK, Tabs};
use super::why::Subject;
use super::{ViewQuery, ViewSnapshot, document};
use crate::{Change, LeaderRequest, ListFaults, LocalMaster, Snapshot};

pub(super) struct Viewer {
    master: LocalMaster,
    security: AuthPolicy,
    /// The problems, as metrics.
    gauges: GaugeSet,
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
        ctx.open_to(&[Peer::Member], |ctx| ctx.install_from(Self::clock_reading));
        self.sample(ctx);
    }
}

impl Viewer {
    pub(super) fn new(master: LocalMaster, security: AuthPolicy, hostname: &str, now: Time) -> Viewer {
        Viewer {
            master,
            security,
            gauges: GaugeSet::default(),
            history: Arc::default(),
            since: Arc::default(),
            events: Arc::new(Events::new(hostname, now)),
            tabs: Tabs::default(),
            skew: SkewMonitor::default(),
            limited: FilteredSnapshots::default(),
        }
    }

    /// Adds changes to the event history.
    pub(super) fn record(&mut self, changes: &[Change], directory: Option<&Directory>) {
        let history = Arc::make_mut(&mut self.events);
        changes.iter().for_each(|change| history.push(Event::of(change, directory)));
    }

    /// `GET /views/…`: a range of a list, or a document.
    pub(super) fn views(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Future<Response> {
        let LeaderRequest { request, permissions, cluster } = call;
        let view = request.rest.first().map_or("", String::as_str);
        if view == "why" {
            return self.why(request, permissions, cluster, ctx);
        }
        match ViewQuery::parse(view, &request.query) {
            Err(why) => Future::ready(Response::text(StatusCode::BAD_REQUEST, why.to_string())),
            Ok(wanted) if request.query.contains_key("follow") => {
                Future::ready(self.follow(wanted, permissions, ctx))
            }
            Ok(wanted) => self.answer(request, permissions, wanted, cluster, ctx),
        }
    }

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
        let roles = self.master.allocator(move |allocator, _| allocator.describe_roles(page));
        let masters = self.master.registrar(|registrar, ctx| {
            let stores = registrar.replica().into_iter().flat_map(|registry| registry.stores());
            (registrar.members(ctx), stores.map(|(_, entries)| entries.clone()).collect::<Vec<_>>())
        });
        let (history, since, events) = (self.history.clone(), self.since.clone(), self.events.clone());
        let (snapshot, now) = (Arc::new(snapshot), ctx.wall_time().as_secs_f64());
        let (monotonic, clocks) = (ctx.now(), self.skew.offsets.clone());
        let (promise, seen) = Promise::new();
        roles.on_complete(move |roles| {
            masters.on_complete(move |masters| {
                // An error means that the allocator or the registrar has terminated, so the process is about
                // to exit.
                if let (Ok(roles), Ok((masters, stores))) = (roles, masters) {
                    let roles = Arc::new(roles);
                    promise.set(ViewSnapshot {
                        snapshot,
                        now,
                        monotonic,
                        clocks,
                        all_roles: roles.clone(),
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
            ctx.try_blocking(move || match document(&wanted, &seen) {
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
        ctx.and_then(seen, move |viewer, seen, _| {
            let subject = match Subject::find(&request.query, &seen) {
                Ok(subject) => subject,
                Err(error) => return Future::ready(Response::text(error.status(), error.to_string())),
            };
            let frameworks: Vec<_> = seen.snapshot.frameworks.keys().cloned().collect();
            let asked = subject.clone();
            let explained =
                viewer.master.allocator(move |allocator, now| asked.ask(allocator, &frameworks, now));
            explained.map(move |explained| match subject.answer(explained, &seen) {
                Ok(answer) => request.json(mesos_api::json::to_vec(&answer)),
                Err(error) => Response::text(error.status(), error.to_string()),
            })
        })
    }

    /// Adds a sample to the history and updates the start times of problems.
    fn sample(&mut self, ctx: &mut Context<Self>) {
        ctx.delay(history::INTERVAL, Self::sample);
        ctx.then(self.master.snapshot(), |viewer, snapshot, ctx| {
            let Ok(Ok(snapshot)) = snapshot else { return };
            let seen = viewer.unfiltered_view_snapshot(snapshot, ctx);
            ctx.then(seen, |viewer, seen, ctx| {
                let Ok(seen) = seen else { return };
                viewer.skew.probe(&seen, ctx);
                ctx.delay(skew::ROUND, |viewer, _| viewer.yield_to_a_better_clock());
                viewer.poll_standbys(&seen, ctx);
                let now = seen.monotonic;
                let sampled = ctx
                    .try_blocking(move || (Point::of(&seen), problems::keys(&seen), problems::gauges(&seen)));
                ctx.then(sampled, move |viewer, sampled, ctx| {
                    let Ok((point, keys, gauges)) = sampled else { return };
                    viewer.gauges.replace(&ctx.metrics(), gauges);
                    Arc::make_mut(&mut viewer.history).push(point);
                    Arc::make_mut(&mut viewer.since).update(keys, now);
                });
            });
        });
    }

    /// The next sample repeats a transfer that has failed.
    fn yield_to_a_better_clock(&self) {
        let Some(master) = self.skew.offsets.better_leader().and_then(|it| it.parse::<HostPort>().ok())
        else {
            return;
        };
        tracing::warn!(%master, "the clock of this master differs from most machines'; transferring leadership");
        drop(self.master.registrar(|registrar, ctx| registrar.transfer(master, ctx)));
    }

    /// A standby that does not answer is left out. It is a problem of its own.
    fn poll_standbys(&self, seen: &ViewSnapshot, ctx: &mut Context<Self>) {
        let keys = self.security.keys_fingerprint();
        let answers = seen.standbys().map(|(name, pid)| {
            let name = name.to_owned();
            ctx.ask(&pid, ListFaults { keys: keys.clone() }, history::INTERVAL)
                .outcome()
                .map(|failing| Some((name, failing.ok()?)))
        });
        let answers = Future::all(Vec::from_iter(answers));
        ctx.then(answers, move |viewer, answers, _| {
            viewer.master.report_standbys(answers.unwrap_or_default().into_iter().flatten().collect());
        });
    }

    fn clock_reading(&mut self, from: &Upid, reading: ClockReadingMessage, ctx: &mut Context<Self>) {
        self.skew.record(from, reading, ctx.now(), ctx.wall_time());
    }

    /// `GET /views/…?follow`: a line of JSON now, and after each change.
    fn follow(&mut self, wanted: ViewQuery, permissions: Permissions, ctx: &mut Context<Self>) -> Response {
        let (response, body) = Response::event_stream("application/jsonl");
        let id = self.tabs.next_id();
        ctx.then(body.closed(), move |viewer, _, _| viewer.tabs.close(id));
        self.tabs.open(id, Sink::Lines(body), permissions);
        self.tabs.follow(id, wanted);
        self.send_changes(Tabs::new_windows, ctx);
        self.tick(ctx);
        response
    }

    pub(super) fn open(
        &mut self,
        request: &Request,
        permissions: Permissions,
        ctx: &mut Context<Self>,
    ) -> Response {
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
        ctx.then(self.master.snapshot(), move |viewer, snapshot, ctx| {
            let Ok(Ok(snapshot)) = snapshot else { return };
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
                        let changes = ctx.try_blocking(move || work.changes(&seen));
                        ctx.then(changes, |viewer, changes, _| viewer.tabs.send(changes.unwrap_or_default()));
                    });
                }
            });
        });
    }
}
