//! The actor of one container, from its launch until it has been cleaned up.
//!
//! A container moves through [`State`] and never returns to an earlier state. Only [`Container::enter`] assigns it.
//!
//! ```text
//! Pulling → Queued → Preparing → Fetching → Ready → Starting → Running ─┐
//!                       │           Recovering ─────────┘          │    │
//!                       └→ Cancelled ←──┘           any of these → Killing → Terminated
//! ```
//!
//! `Fetching` needs URIs, and `Ready` a command task. A container without a process terminates at once when it is destroyed or
//! fails. Once it has one, `Terminated` follows the supervisor's report of its exit, or the end of a dead supervisor's orphans.

mod launch;
mod task;
mod termination;

use std::sync::Arc;
use std::time::Duration;

use libprocess::{Context, Deferred, Future, Pid, Process, Promise};
use mesos_api::error::with_causes;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{ContainerId, Image, Resource, TaskState};
use mesos_supervisor::Delivery;
use nix::sys::signal::Signal;

use self::task::CommandTask;
pub(super) use self::termination::launch_failed;
use super::fetcher_cache::{Cache, CachedFile};
use super::report::{Report, ReportKind, Termination};
use super::settings::ContainerizerSettings;
use super::start::{LaunchFailure, Runtime};
use crate::images::Images;
use crate::isolators::Isolation;
use crate::plan::{ContainerConfig, LaunchRecord, ResourceLimits};

/// A guard held by a container's actor and by every thread that is spawning a process for the container. Once
/// the last clone is dropped, no more processes are spawned for the container.
pub(super) type AliveGuard = Arc<Promise<()>>;

/// The lifecycle of a container, in order. A `forked` report waits until a nested task's program has been executed: its
/// executor expects the URIs to be there, and a check must not enter it before its mounts are.
pub(super) enum State {
    /// Waiting for the parent's launch record, then for these images.
    Pulling { images: Vec<Image>, was_reported: bool },
    /// Waiting for a launch permit.
    Queued,
    /// The sandbox and the launcher are being created.
    Preparing,
    /// The fetcher uses these cache entries.
    Fetching { forked: Option<ReportKind>, cached: Vec<Option<Arc<CachedFile>>> },
    /// A command task waits for the agent, which may have reported by now that it never ran.
    Ready,
    /// A previous agent launched the container. Holds the nested containers that wait for its record.
    Recovering(Vec<Promise<Option<Arc<LaunchRecord>>>>),
    /// The launcher sets up the container.
    Starting { forked: Option<ReportKind> },
    /// The program has been executed.
    Running(Option<Box<CommandTask>>),
    /// Destroyed while `Preparing` or `Recovering`, which must finish first.
    Cancelled,
    /// The processes are being killed. Holds what to report instead of their exit.
    Killing(Option<Termination>),
    /// The isolators are cleaning up.
    Terminated,
}

impl State {
    /// The state of a container that is to be launched.
    pub(super) fn new() -> State {
        State::Pulling { images: Vec::new(), was_reported: false }
    }

    /// Returns whether the program may be running, and is meant to.
    fn is_started(&self) -> bool {
        matches!(self, State::Recovering(_) | State::Starting { .. } | State::Running(_))
    }
}

/// What a container asks of its containerizer.
pub(super) enum Request {
    /// Resolves when this container may be launched.
    Permit(Promise<LaunchPermit>),
    /// Launches a nested container.
    Launch(Box<ContainerConfig>, Deferred<Report>),
    Destroy(ContainerId),
    /// Forgets a container that keeps running, for the next agent to recover.
    Leave(ContainerId),
}

/// A permit to launch a container. Released on drop.
pub(super) struct LaunchPermit(pub(super) Deferred<()>);

impl Drop for LaunchPermit {
    fn drop(&mut self) {
        self.0.call(());
    }
}

/// What a container shares with others.
pub(super) struct Shared {
    pub(super) settings: Arc<ContainerizerSettings>,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) containerizer: Deferred<Request>,
    /// `None` if the agent has no fetcher cache.
    pub(super) cache: Option<Pid<Cache>>,
    pub(super) images: Option<Pid<Images>>,
    pub(super) parent: Option<Pid<Container>>,
}

/// The actor of one container. Reports the container's start and termination.
pub(super) struct Container {
    config: Arc<ContainerConfig>,
    shared: Shared,
    isolation: Arc<Isolation>,
    report: Deferred<Report>,
    state: State,
    /// `None` until the container has been launched or recovered.
    record: Option<Arc<LaunchRecord>>,
    /// The container's current resource requests.
    resources: Vec<Resource>,
    /// The limits up to which the container may exceed its requests.
    limits: ResourceLimits,
    /// Held until the program has started, so that a few containers start quickly instead of all of them
    /// slowly.
    permit: Option<LaunchPermit>,
    /// The last field, so that it is dropped last.
    alive: AliveGuard,
}

impl Container {
    pub(super) fn new(
        config: ContainerConfig,
        state: State,
        shared: Shared,
        isolation: Arc<Isolation>,
        report: Deferred<Report>,
        alive: AliveGuard,
    ) -> Container {
        let (resources, limits, config) = (config.resources.clone(), config.limits, Arc::new(config));
        Container {
            config,
            shared,
            isolation,
            report,
            state,
            record: None,
            resources,
            limits,
            permit: None,
            alive,
        }
    }

    /// Changes the state, and completes what the previous one held. Returns that state.
    fn enter(&mut self, next: State, ctx: &mut Context<Self>) -> State {
        let mut left = std::mem::replace(&mut self.state, next);
        match &mut left {
            State::Recovering(waiters) => waiters.drain(..).for_each(|it| it.set(self.record.clone())),
            State::Starting { forked } => forked.take().into_iter().for_each(|it| self.send_report(it)),
            State::Running(Some(task)) => task.stop_checks(ctx),
            _ => {}
        }
        left
    }

    pub(super) fn resources(&self) -> &[Resource] {
        &self.resources
    }

    /// The container's name in the supervisor.
    fn name(&self) -> String {
        self.config.id.to_string()
    }

    fn send_report(&self, kind: ReportKind) {
        self.report.call(Report { container_id: self.config.id.clone(), kind });
    }

    /// Runs `start`, which spawns a process of the container, on a blocking thread.
    fn spawn_blocking<T: Send + 'static>(
        &self,
        ctx: &mut Context<Self>,
        start: impl FnOnce(&ContainerizerSettings, &ContainerConfig, &Isolation) -> T + Send + 'static,
    ) -> Future<T> {
        let (settings, config) = (self.shared.settings.clone(), self.config.clone());
        let (isolation, alive) = (self.isolation.clone(), self.alive.clone());
        ctx.try_blocking(move || {
            let started = start(&settings, &config, &isolation);
            drop(alive);
            started
        })
    }

    /// The executor has registered.
    pub(super) fn has_started(&mut self, ctx: &mut Context<Self>) {
        self.permit = None;
        self.executed(ctx);
        if !self.shared.runtime.updates_promptly() {
            self.apply_pending_update(ctx);
        }
    }

    /// Applies resource updates that arrived before the container existed.
    fn apply_pending_update(&mut self, ctx: &mut Context<Self>) {
        if self.resources != self.config.resources || self.limits != self.config.limits {
            // Only the volumes of the launch are attached so far.
            let pending = std::mem::replace(&mut self.resources, self.config.resources.clone());
            drop(self.update(pending, self.limits, ctx));
        }
    }

    /// Updates the container's resources and limits. The future resolves when all isolators have applied the
    /// update.
    pub(super) fn update(
        &mut self,
        resources: Vec<Resource>,
        limits: ResourceLimits,
        ctx: &mut Context<Self>,
    ) -> Future<()> {
        let before = std::mem::replace(&mut self.resources, resources.clone());
        self.limits = limits;
        let runs = match self.state {
            State::Fetching { .. } | State::Ready | State::Starting { .. } => false,
            State::Running(_) => true,
            _ => return Future::ready(()),
        };
        let runtime = self.shared.runtime.clone();
        let updated = self.spawn_blocking(ctx, move |_, config, isolation| {
            runtime.update_volumes(config, &before, &resources, runs)?;
            Ok::<_, LaunchFailure>(isolation.update(&resources, limits)?)
        });
        let done = ctx.map(updated.outcome(), |container, updated, ctx| {
            if let Ok(Err(error)) = updated {
                let failure = Termination {
                    state: Some(TaskState::TaskGone),
                    reason: Some(Reason::ContainerUpdateFailed),
                    message: with_causes(&error),
                    ..Default::default()
                };
                container.abort(Some(failure), ctx);
            }
        });
        if self.shared.runtime.updates_promptly() { done } else { Future::ready(()) }
    }

    /// Destroys the container. Termination is reported once all of its processes have exited.
    pub(super) fn destroy(&mut self, ctx: &mut Context<Self>) {
        self.abort(None, ctx);
    }

    /// Asks a command task to exit. See [`Containerizer::stop`](crate::Containerizer::stop).
    pub(super) fn stop(&mut self, grace: Duration, ctx: &mut Context<Self>) {
        if self.state.is_started() {
            self.shared.settings.supervisor.stop(&self.name(), grace)
        } else {
            self.destroy(ctx)
        }
    }

    /// Sends a signal to the program and its descendants. In an image, SIGTERM stands for the image's stop signal.
    pub(super) fn signal(&mut self, signal: Signal, ctx: &mut Context<Self>) {
        let delivery = match (signal, self.state.is_started()) {
            // A program that has not started yet must not start.
            (Signal::SIGKILL, _) | (Signal::SIGTERM, false) => return self.destroy(ctx),
            (_, false) => return,
            (Signal::SIGTERM, true) => {
                Delivery::Stop(self.record.as_ref().map(|it| it.stop).unwrap_or_default())
            }
            (_, true) => Delivery::All(signal as i32),
        };
        self.shared.settings.supervisor.signal(&self.name(), delivery);
    }
}

impl Process for Container {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        if matches!(self.state, State::Recovering(_)) { self.recover(ctx) } else { self.inherit(ctx) }
    }

    /// Called on agent shutdown. The container keeps running if the next agent can recover it.
    fn finalize(&mut self, ctx: &mut Context<Self>) {
        match self.enter(State::Terminated, ctx) {
            State::Pulling { .. } | State::Queued | State::Preparing | State::Terminated => {}
            state if state.is_started() && self.config.is_checkpointed => {
                self.shared.containerizer.call(Request::Leave(self.config.id.clone()));
            }
            _ => {
                // The command of a session in a Docker container is not among the supervisor's processes.
                self.isolation.kill();
                self.shared.settings.supervisor.kill_and_wait(&self.name());
            }
        }
    }
}
