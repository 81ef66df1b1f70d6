//! The actor of one container, from its launch until all its actors have terminated.
//!
//! # State machine
//!
//! A container moves forward through [`State`] and never returns to an earlier state:
//!
//! ```text
//! Queued -> Preparing -> Waiting -> Running -> Terminated
//!                     Recovering --^
//! ```
//!
//! | from | event | method | to |
//! | --- | --- | --- | --- |
//! | `Queued` | the images are pulled, and the launch is no longer throttled | `start` | `Preparing` |
//! | `Queued` | a pull fails, or the container is destroyed | `finish` | `Terminated` |
//! | `Recovering` | the isolators have resumed | `recovered` | `Running` |
//! | `Recovering` | the container has exited, or the supervisor does not know it | `finish` | `Terminated` |
//! | `Preparing` | the launcher is forked and isolated | `launched` | `Waiting` |
//! | `Preparing` | creating the sandbox, an isolator or the fork fails | `finish` | `Terminated` |
//! | `Waiting` | the URIs are fetched, and a command task is told to start | `start_program` | `Running` |
//! | `Waiting`, `Running` | the supervisor reports the exit, or dies | `finish` | `Terminated` |
//!
//! Only the methods in this table assign the state. Once a process exists, a destroy request, an exceeded limit or a
//! failed fetch or update does not change the state: it kills the processes, and their exit leads to `Terminated`. A destroy
//! request during `Preparing` or `Recovering` is recorded in `destroying`, and executed in the next state.
//! In `Terminated` the actor cleans up the isolators, reports the [`Termination`] and terminates.

mod task;

use std::sync::Arc;
use std::time::Duration;

use libprocess::{Context, Deferred, Future, FutureError, Pid, Process, Promise};
use mesos_api::error::with_causes;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{NetworkInfo, Resource, TaskState};
use mesos_supervisor::{Delivery, Exit};
use nix::sys::signal::Signal;

use self::task::CommandTask;
use super::containerizer::{Containers, LaunchPermit};
use super::fetch::Confinement;
use super::fetch::fetch;
use super::fetcher_cache::{Cache, CachedFile};
use super::metrics;
use super::report::{ProgramEnd, Report, ReportKind, Termination};
use super::resolve::resolve;
use super::settings::ContainerizerSettings;
use super::start::Launcher;
use super::start::start;
use super::supervision::{Events, kill_strays};
use super::volumes::AttachMethod;
use super::volumes::{attach_volumes, detach_volumes};
use crate::docker::is_for_docker;
use crate::host::error::Failure;
use crate::host::namespaces::inner_process;
use crate::host::wait_status;
use crate::images::{Images, PullResult};
use crate::isolators::Isolation;
use crate::plan::{ContainerConfig, IsolatorError, LaunchRecord, Limitation, ResourceLimits, image_of};
use crate::sandbox::SandboxError;
use crate::sandbox::open_stderr;
use crate::sandbox::storage::{StorageError, verify_storage};

/// A guard held by a container's actor and by every thread that is spawning a process for the container. Once
/// the last clone is dropped, no more processes are spawned for the container.
pub(super) type AliveGuard = Arc<Promise<()>>;

/// How long a container keeps its launch permit after its program was told to start.
const START_TIME: Duration = Duration::from_millis(50);
/// How long a container may hold its launch permit during preparation. Bounded because a CNI plugin or a disk
/// may hang.
const PREPARE_TIME: Duration = Duration::from_secs(1);
/// The interval between progress reports of a pull doubles from the first value to the second.
const PULL_REPORT_MIN: Duration = Duration::from_millis(500);
const PULL_REPORT_MAX: Duration = Duration::from_secs(4);

/// The lifecycle of a container, in order. The module documentation lists the transitions.
enum State {
    /// Waiting for images or for a launch permit.
    Queued,
    /// The sandbox and the first process are being created.
    Preparing,
    /// The launcher is blocked until the URIs are fetched or it is killed. Holds [`Events::running`].
    Waiting(Future<()>),
    /// A previous agent run launched the container. Holds the nested containers that wait for its record.
    Recovering(Vec<Promise<Option<Arc<LaunchRecord>>>>),
    /// The launcher was told to execute the program.
    Running,
    /// The processes have exited, and the isolators are cleaning up.
    Terminated,
}

/// A container whose launcher has been spawned and waits for the signal to continue.
struct Launched {
    /// The config with the resolved account and environment.
    config: ContainerConfig,
    record: LaunchRecord,
    launcher: Launcher,
    /// `None` if the command has no URIs.
    fetcher: Option<Confinement>,
    /// One future per isolator that enforces a limit. Resolves when the container exceeds that limit.
    limits: Vec<Future<Limitation>>,
    networks: Vec<NetworkInfo>,
}

/// Why a container could not be launched.
#[derive(Debug, thiserror::Error)]
enum LaunchFailure {
    #[error(transparent)]
    Sandbox(#[from] SandboxError),
    #[error(transparent)]
    Isolator(#[from] IsolatorError),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// The actors that a container calls.
pub(super) struct SharedActors {
    pub(super) containers: Pid<Containers>,
    /// `None` if the agent has no fetcher cache.
    pub(super) cache: Option<Pid<Cache>>,
    pub(super) images: Option<Pid<Images>>,
    pub(super) parent: Option<Pid<Container>>,
}

/// The actor of one container. Reports the container's start and termination.
pub(super) struct Container {
    config: Arc<ContainerConfig>,
    settings: Arc<ContainerizerSettings>,
    isolation: Arc<Isolation>,
    report: Deferred<Report>,
    state: State,
    /// `None` until the container has been launched or recovered.
    record: Option<Arc<LaunchRecord>>,
    /// The container's current resource requests.
    resources: Vec<Resource>,
    /// The limits up to which the container may exceed its requests.
    limits: ResourceLimits,
    helpers: SharedActors,
    /// Held until the program has started, so that a few containers start quickly instead of all of them
    /// slowly.
    permit: Option<LaunchPermit>,
    /// The cache entries that the fetcher is using.
    cached: Vec<Option<Arc<CachedFile>>>,
    /// The images that the container is waiting for.
    awaited_images: Vec<mesos_api::v1::Image>,
    /// Whether a `Pulling` report was sent.
    has_reported_pull: bool,
    /// The `Forked` report, deferred until the program starts.
    forked: Option<ReportKind>,
    /// Whether the container must be destroyed, even if none of its processes has started yet.
    destroying: bool,
    /// Whether the executor has registered or the task runs, which implies that the launcher has set up all mounts.
    has_started: bool,
    /// The termination to report instead of the first process's exit status.
    failure: Option<Termination>,
    /// Set once the program of a command task has been executed.
    task: Option<CommandTask>,
    /// The last field, so that it is dropped last.
    alive: AliveGuard,
}

impl Container {
    pub(super) fn new(
        config: ContainerConfig,
        is_recovered: bool,
        settings: Arc<ContainerizerSettings>,
        isolation: Arc<Isolation>,
        helpers: SharedActors,
        report: Deferred<Report>,
        alive: AliveGuard,
    ) -> Container {
        Container {
            resources: config.resources.clone(),
            limits: config.limits,
            config: Arc::new(config),
            settings,
            isolation,
            report,
            state: if is_recovered { State::Recovering(Vec::new()) } else { State::Queued },
            record: None,
            helpers,
            permit: None,
            cached: Vec::new(),
            awaited_images: Vec::new(),
            has_reported_pull: false,
            forked: None,
            destroying: false,
            has_started: is_recovered,
            failure: None,
            task: None,
            alive,
        }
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
        let (settings, config) = (self.settings.clone(), self.config.clone());
        let (isolation, alive) = (self.isolation.clone(), self.alive.clone());
        ctx.blocking(move || {
            let started = start(&settings, &config, &isolation);
            drop(alive);
            started
        })
    }

    fn record(&mut self) -> Future<Option<Arc<LaunchRecord>>> {
        let State::Recovering(waiters) = &mut self.state else { return Future::ready(self.record.clone()) };
        let (promise, record) = Promise::new();
        waiters.push(promise);
        record
    }

    /// Gets the parent container's launch record, then pulls the images.
    fn inherit(&mut self, ctx: &mut Context<Self>) {
        let Some(parent) = &self.helpers.parent else { return self.pull(ctx) };
        let record = parent.dispatch(|parent, _| parent.record()).flatten();
        ctx.then(record, |container, record, ctx| match record {
            _ if !matches!(container.state, State::Queued) => {}
            Ok(Some(record)) => {
                Arc::make_mut(&mut container.config).parent = Some(record);
                container.pull(ctx);
            }
            _ => container.fail(&SandboxError::ParentNotRunning.into(), ctx),
        });
    }

    /// Pulls the container's image and its image volumes, then queues the launch.
    fn pull(&mut self, ctx: &mut Context<Self>) {
        let container = self.config.container.as_ref().filter(|it| !is_for_docker(Some(it)));
        let of_volumes = container.into_iter().flat_map(|it| &it.volumes).filter_map(|it| it.image.as_ref());
        let wanted: Vec<_> = of_volumes.chain(image_of(self.config.container.as_ref())).cloned().collect();
        let Some(images) = self.helpers.images.as_ref().filter(|_| !wanted.is_empty()) else {
            return self.begin(ctx);
        };
        self.awaited_images.clone_from(&wanted);
        ctx.delay(PULL_REPORT_MIN, |container, ctx| container.report_pull(PULL_REPORT_MIN, ctx));
        let pulled = wanted.into_iter().map(|image| {
            let config = self.config.clone();
            let errors = Box::new(move || open_stderr(&config).ok());
            images.dispatch(move |images, ctx| images.get(image, errors, ctx)).flatten()
        });
        ctx.then(Future::all(pulled), Self::pulled);
    }

    /// Reports the progress of the pull until the images are in the store.
    fn report_pull(&mut self, interval: Duration, ctx: &mut Context<Self>) {
        let awaited = self.awaited_images.clone();
        let Some(images) = self.helpers.images.as_ref().filter(|_| !awaited.is_empty()) else { return };
        let progress = images.dispatch(move |images, _| awaited.iter().find_map(|it| images.progress(it)));
        ctx.then(progress, move |container, progress, ctx| {
            if let Some(progress) = progress.ok().flatten().filter(|_| !container.awaited_images.is_empty()) {
                container.has_reported_pull = true;
                container.send_report(ReportKind::Pulling(progress));
            }
            let interval = PULL_REPORT_MAX.min(2 * interval);
            ctx.delay(interval, move |container, ctx| container.report_pull(interval, ctx));
        });
    }

    fn pulled(&mut self, images: Result<Vec<PullResult>, FutureError>, ctx: &mut Context<Self>) {
        self.awaited_images.clear();
        if !matches!(self.state, State::Queued) {
            return;
        }
        match images.map(|images| images.into_iter().collect::<Result<Vec<_>, _>>()) {
            Ok(Ok(mut volume_images)) => {
                if self.has_reported_pull {
                    self.send_report(ReportKind::Pulled);
                }
                let image = image_of(self.config.container.as_ref()).and_then(|_| volume_images.pop());
                self.config = Arc::new(ContainerConfig { image, volume_images, ..(*self.config).clone() });
                self.begin(ctx);
            }
            Ok(Err(error)) => {
                self.failure = Some(launch_failed(with_causes(&*error)));
                self.finish(None, ctx);
            }
            Err(_) => ctx.terminate_self(),
        }
    }

    /// Acquires a launch permit, then starts the container.
    fn begin(&mut self, ctx: &mut Context<Self>) {
        // Interactive sessions skip the queue, because a user is waiting.
        if self.config.stdio.is_some() {
            return self.start(ctx);
        }
        let permit =
            ctx.dispatch(&self.helpers.containers, |containers, ctx| containers.permit(ctx)).flatten();
        ctx.then(permit, |container, permit, ctx| {
            if matches!(container.state, State::Queued) {
                container.permit = permit.ok();
                ctx.delay(PREPARE_TIME, |container, _| container.permit = None);
                container.start(ctx);
            }
        });
    }

    fn start(&mut self, ctx: &mut Context<Self>) {
        self.state = State::Preparing;
        let launched = self.spawn_blocking(ctx, |settings, config, isolation| -> Result<_, LaunchFailure> {
            verify_storage(&settings.layout, &config.resources, &[])?;
            let config = resolve(settings, config.clone())?;
            let preparation = isolation.prepare(&config)?;
            let fetcher = (!config.command.uris.is_empty()).then(|| Confinement::of(&preparation));
            let (launcher, record) = start(settings, &config, preparation)?;
            isolation.isolate(launcher.pid)?;
            Ok(Launched {
                config,
                record,
                launcher,
                fetcher,
                limits: isolation.watch(),
                networks: isolation.networks(),
            })
        });
        ctx.then(launched, Self::launched);
    }

    fn launched(
        &mut self,
        launched: Result<Result<Launched, LaunchFailure>, FutureError>,
        ctx: &mut Context<Self>,
    ) {
        let Launched { config, record, launcher, fetcher, limits, networks } = match launched {
            Ok(Ok(launched)) => launched,
            Ok(Err(error)) => return self.fail(&error, ctx),
            Err(_) => return ctx.terminate_self(),
        };
        (self.config, self.record) = (Arc::new(config), Some(Arc::new(record)));
        // Defer the report for a nested container: the executor that launches it waits until its URIs are
        // fetched.
        let forked = ReportKind::Forked { pid: launcher.pid, networks };
        if self.config.id.parent.is_some() {
            self.forked = Some(forked);
        } else {
            self.send_report(forked);
        }
        ctx.then(launcher.events.exited, Self::exited);
        Self::watch_limits(limits, ctx);
        self.state = State::Waiting(launcher.events.running);
        self.apply_pending_update(ctx);
        if self.destroying {
            self.kill(ctx);
        } else if let Some(confinement) = fetcher {
            // Release the permit, because downloads may be slow.
            self.permit = None;
            self.fetch_uris(confinement, ctx);
        } else {
            self.ready(ctx);
        }
    }

    /// The program can be executed. A task waits for the agent, which may have reported by now that it never ran.
    fn ready(&mut self, ctx: &mut Context<Self>) {
        if self.config.task.is_some() { self.send_report(ReportKind::Ready) } else { self.start_program(ctx) }
    }

    /// Takes over a container of a previous agent run from the supervisor.
    fn recover(&mut self, ctx: &mut Context<Self>) {
        let (watcher, Events { running, exited }) = Events::new();
        let status = self.settings.supervisor.watch(&self.name(), watcher);
        let Some(status) = status else { return self.finish(None, ctx) };
        if !status.state.is_alive() {
            return ctx.then(exited, Self::exited);
        }
        let record: LaunchRecord = serde_json::from_str(&status.record).unwrap_or_default();
        let config = Arc::make_mut(&mut self.config);
        (config.account, config.recovered_pid) = (record.account.clone(), Some(status.pid));
        self.record = Some(Arc::new(record));
        let resumed = self.spawn_blocking(ctx, |_, config, isolation| {
            isolation.resume(config);
            (isolation.networks(), isolation.watch())
        });
        ctx.then(resumed, move |container, resumed, ctx| {
            // If an isolator has panicked, `finish` kills the container.
            let Ok((networks, limits)) = resumed else { return container.finish(None, ctx) };
            container.send_report(ReportKind::Forked { pid: status.pid, networks });
            ctx.then(exited, Self::exited);
            Self::watch_limits(limits, ctx);
            container.recovered(ctx);
            let has_run = status.state == mesos_supervisor::State::Running;
            Self::run_task_when(if has_run { Future::ready(()) } else { running }, ctx);
        });
    }

    fn recovered(&mut self, ctx: &mut Context<Self>) {
        if let State::Recovering(waiters) = std::mem::replace(&mut self.state, State::Running) {
            waiters.into_iter().for_each(|waiter| waiter.set(self.record.clone()));
        }
        // Apply the updates that arrived during recovery.
        self.apply_pending_update(ctx);
        if self.destroying {
            self.kill(ctx);
        }
    }

    /// Waits for the URIs that go through the fetcher cache, then starts the fetcher.
    fn fetch_uris(&mut self, confinement: Confinement, ctx: &mut Context<Self>) {
        let cached = self.config.command.uris.iter().map(|uri| match &self.helpers.cache {
            Some(cache) if uri.cache.unwrap_or(false) => {
                let (config, uri, confinement) = (self.config.clone(), uri.clone(), confinement.clone());
                cache.dispatch(move |cache, ctx| cache.get(config, uri, confinement, ctx)).flatten()
            }
            _ => Future::ready(None),
        });
        let cached = Future::all(cached);
        ctx.then(cached, move |container, cached, ctx| {
            if !matches!(container.state, State::Waiting(_)) || container.destroying {
                return;
            }
            container.cached = cached.unwrap_or_default();
            let cached = container.cached.clone();
            let started = container.spawn_blocking(ctx, move |settings, config, _| {
                fetch(settings, config, confinement, &cached)
            });
            ctx.then(started, Self::fetching);
        });
    }

    fn fetching(
        &mut self,
        started: Result<Result<Future<Exit>, SandboxError>, FutureError>,
        ctx: &mut Context<Self>,
    ) {
        match started {
            Ok(Ok(exit)) => ctx.then(exit, |container, exit, ctx| {
                // If the supervisor has died, the container's own exit says so.
                exit.into_iter().for_each(|exit| container.fetched(exit.status, ctx));
            }),
            // The container's exit follows.
            Ok(Err(SandboxError::ParentNotRunning)) => {}
            Ok(Err(error)) => self.fail(&error.into(), ctx),
            Err(_) => ctx.terminate_self(),
        }
    }

    fn fetched(&mut self, status: i32, ctx: &mut Context<Self>) {
        self.cached.clear();
        if !matches!(self.state, State::Waiting(_)) || self.destroying {
            return;
        }
        let has_succeeded = status == 0;
        if let Some(cache) = &self.helpers.cache {
            cache.call(move |cache, _| cache.count(has_succeeded));
        }
        if has_succeeded {
            return self.ready(ctx);
        }
        let why = if wait_status::exit_code(status) == Some(crate::images::fetcher::EXIT_DISK_FULL.into()) {
            "the sandbox's disk is full, or its quota is used up".to_owned()
        } else {
            format!("the fetcher {}; see the sandbox's stderr", wait_status::describe(status))
        };
        self.failure = Some(launch_failed(format!("fetching its URIs failed: {why}")));
        self.kill(ctx);
    }

    pub(super) fn start_program(&mut self, ctx: &mut Context<Self>) {
        let running = match std::mem::replace(&mut self.state, State::Running) {
            State::Waiting(running) if !self.destroying => running,
            other => return self.state = other,
        };
        self.settings.supervisor.start(&self.name());
        if self.config.id.parent.is_some() {
            // A nested container is not an executor and never registers.
            self.permit = None;
        } else {
            ctx.delay(START_TIME, |container, _| container.permit = None);
        }
        if self.config.task.is_some() {
            return Self::run_task_when(running, ctx);
        }
        if self.forked.is_some() && self.config.stdio.is_none() && self.settings.has("filesystem/linux") {
            // A check may enter the container immediately. Until the mounts are set up, it would see the
            // host's filesystem.
            ctx.then(running, |container, _, _| container.report_forked());
        } else {
            self.report_forked();
        }
    }

    fn report_forked(&mut self) {
        if let Some(forked) = self.forked.take() {
            self.send_report(forked);
        }
    }

    pub(super) fn has_started(&mut self, ctx: &mut Context<Self>) {
        self.permit = None;
        self.has_started = true;
        if is_for_docker(self.config.container.as_ref()) {
            // The Docker engine may have been pulling the image until now.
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
        if !matches!(self.state, State::Waiting(_) | State::Running) {
            return Future::ready(());
        }
        let has_started = self.has_started;
        let updated = self.spawn_blocking(ctx, move |settings, config, isolation| {
            let first = || inner_process(&settings.supervisor.processes(&config.id.to_string()));
            let method = match settings.has("filesystem/linux") {
                // The processes still see the host's mounts. An executor gets another update when it registers, and the
                // volumes of a command task do not change.
                true if !has_started => AttachMethod::Plan,
                // With a PID namespace, the first process is outside the namespace.
                true => first().map_or(AttachMethod::Plan, AttachMethod::of_running),
                false => AttachMethod::Links,
            };
            if !is_for_docker(config.container.as_ref()) {
                verify_storage(&settings.layout, &resources, &config.resources)?;
                detach_volumes(settings, config, &before, &resources, &method);
                attach_volumes(settings, config, &resources, &method, Some(&before))?;
            }
            Ok::<_, LaunchFailure>(isolation.update(&resources, limits)?)
        });
        let done = ctx.map(updated.outcome(), |container, updated, ctx| {
            if let Ok(Err(error)) = updated {
                container.failure.get_or_insert_with(|| Termination {
                    state: Some(TaskState::TaskGone),
                    reason: Some(Reason::ContainerUpdateFailed),
                    message: with_causes(&error),
                    ..Default::default()
                });
                container.destroy(ctx);
            }
        });
        // The agent waits for this future and must not block on an unresponsive Docker engine.
        if is_for_docker(self.config.container.as_ref()) { Future::ready(()) } else { done }
    }

    /// Records a launch failure and destroys the container.
    fn fail(&mut self, error: &LaunchFailure, ctx: &mut Context<Self>) {
        let message = with_causes(error);
        self.failure = Some(match error {
            LaunchFailure::Sandbox(SandboxError::Sandbox { .. } | SandboxError::User(_)) => {
                never_ran(message)
            }
            _ => launch_failed(message),
        });
        match self.state {
            State::Queued | State::Preparing => self.finish(None, ctx),
            _ => self.kill(ctx),
        }
    }

    fn watch_limits(limits: Vec<Future<Limitation>>, ctx: &mut Context<Self>) {
        for limit in limits {
            ctx.then(limit, |container, limit, ctx| {
                if let Ok(limit) = limit {
                    container.limited(limit, ctx);
                }
            });
        }
    }

    fn limited(&mut self, limit: Limitation, ctx: &mut Context<Self>) {
        if matches!(self.state, State::Terminated) {
            return;
        }
        tracing::info!(container = %self.config.id, message = limit.message, "a container exceeded a limit");
        self.failure.get_or_insert_with(|| limit.into());
        self.destroy(ctx);
    }

    /// Destroys the container. Termination is reported once all of its processes have exited.
    pub(super) fn destroy(&mut self, ctx: &mut Context<Self>) {
        self.destroying = true;
        match self.state {
            State::Queued => self.finish(None, ctx),
            _ => self.kill(ctx),
        }
    }

    fn kill(&mut self, ctx: &mut Context<Self>) {
        if matches!(self.state, State::Waiting(_) | State::Running) {
            drop(self.spawn_blocking(ctx, |settings, config, isolation| {
                isolation.kill();
                settings.supervisor.kill(&config.id.to_string());
            }));
        }
    }

    /// Asks a command task to exit. See [`Containerizer::stop`](crate::runtime::Containerizer::stop).
    pub(super) fn stop(&mut self, grace: Duration, ctx: &mut Context<Self>) {
        match self.state {
            State::Recovering(_) | State::Running => self.settings.supervisor.stop(&self.name(), grace),
            _ => self.destroy(ctx),
        }
    }

    /// Sends SIGCONT so that stopped processes can handle a shutdown request.
    pub(super) fn wake(&mut self, ctx: &mut Context<Self>) {
        self.signal(Signal::SIGCONT, ctx);
    }

    /// Sends a signal to the program and its descendants. In an image, SIGTERM stands for the image's stop signal.
    pub(super) fn signal(&mut self, signal: Signal, ctx: &mut Context<Self>) {
        let stop = self.record.as_ref().map(|record| record.stop).unwrap_or_default();
        let delivery = match (signal, &self.state) {
            // The program has not started yet and must not start.
            (Signal::SIGKILL, _)
            | (Signal::SIGTERM, State::Queued | State::Preparing | State::Waiting(_)) => {
                return self.destroy(ctx);
            }
            (Signal::SIGTERM, State::Recovering(_) | State::Running) => Delivery::Stop(stop),
            (_, State::Recovering(_) | State::Running) => Delivery::All(signal as i32),
            _ => return,
        };
        self.settings.supervisor.signal(&self.name(), delivery);
    }

    fn exited(&mut self, exit: Result<Exit, FutureError>, ctx: &mut Context<Self>) {
        if let Ok(exit) = exit {
            return self.finish(Some(exit), ctx);
        }
        tracing::error!(container = %self.config.id, "the supervisor has died; destroying the container");
        let message = "the agent's supervisor died, so the container was killed".to_owned();
        self.failure.get_or_insert(Termination { message, ..Default::default() });
        let killed = self.spawn_blocking(ctx, |settings, config, isolation| {
            isolation.kill();
            kill_strays(&settings.layout, &settings.sandbox_directory, std::slice::from_ref(&config.sandbox))
        });
        ctx.then(killed, |container, _, ctx| container.finish(None, ctx));
    }

    /// Cleans up and reports the termination. `exit` is `None` if the launch has failed, or no supervisor knows it.
    fn finish(&mut self, exit: Option<Exit>, ctx: &mut Context<Self>) {
        let was_killed = self.destroying;
        let status = exit.as_ref().map(|it| it.status).or(was_killed.then_some(Signal::SIGKILL as i32));
        let ended =
            Termination { status, ..self.failure.take().unwrap_or_else(|| self.describe(exit, status)) };
        if matches!(ended.program, Some(ProgramEnd::Exited { .. })) {
            self.report_running();
        }
        self.stop_checks(ctx);
        if matches!(std::mem::replace(&mut self.state, State::Terminated), State::Running) {
            self.report_forked();
        }
        (self.forked, self.permit) = (None, None);
        let cleaned = self.spawn_blocking(ctx, move |settings, config, isolation| {
            isolation.kill();
            // A launch can fail after its launcher was created.
            settings.supervisor.kill_and_wait(&config.id.to_string());
            let limit = if was_killed { None } else { isolation.limitation_at_exit() };
            (limit, isolation.cleanup())
        });
        ctx.then(cleaned, move |container, cleaned, ctx| {
            let (limit, failed) = cleaned.unwrap_or_default();
            if !failed.is_empty() {
                container.helpers.containers.call(move |_, ctx| metrics::count(&failed, ctx));
            }
            // A task may have handled a failed fork, or the death of a child.
            let is_to_blame = |it: &Limitation| {
                container.config.task.is_none()
                    || ended.program.is_none()
                    || it.reason == Reason::ContainerLimitationMemory && status != Some(0)
            };
            let limit = limit.filter(|it| ended.state.is_none() && is_to_blame(it));
            let ended = limit.map_or(ended, |limit| Termination { status, ..limit.into() });
            container.send_report(ReportKind::Terminated(ended));
            ctx.terminate_self();
        });
    }

    /// Describes a termination that the containerizer has not caused by a failure.
    fn describe(&self, exit: Option<Exit>, status: Option<i32>) -> Termination {
        let is_task = self.config.task.is_some();
        let subject = if is_task || self.config.id.parent.is_some() { "container" } else { "executor" };
        let ended = status.map_or_else(|| "terminated".to_owned(), wait_status::describe);
        let plain = Termination { message: format!("the {subject} {ended}"), ..Default::default() };
        // A program that has exited before its container was destroyed keeps its outcome.
        let is_own = |exit: &Exit| !self.destroying || exit.status != Signal::SIGKILL as i32;
        let Some(exit) = exit.filter(is_own) else { return plain };
        let is_recovered = self.config.task.as_ref().is_some_and(|it| it.last_status.is_some());
        let not_started = |why: &str| format!("the container did not start: {why}");
        match exit.failure.as_deref().and_then(Failure::decode) {
            Some(Failure::Setup(why)) => Termination { message: not_started(&why), ..plain },
            Some(Failure::Exec(why)) => Termination {
                message: not_started(&why),
                program: Some(ProgramEnd::NotExecuted(why)),
                ..plain
            },
            None if exit.failure.is_none() || exit.was_started && exit.cause.is_some() => {
                let hint = self.record.as_ref().and_then(|it| it.failure_hint.clone());
                Termination { program: Some(ProgramEnd::Exited { cause: exit.cause, hint }), ..plain }
            }
            // The supervisor kills a container whose agent dies before starting it.
            None if !exit.was_started && is_recovered => Termination {
                reason: Some(Reason::AgentRestarted),
                ..never_ran("the agent restarted before it had started the task".to_owned())
            },
            None => plain,
        }
    }
}

impl From<Limitation> for Termination {
    fn from(limit: Limitation) -> Termination {
        Termination {
            state: Some(TaskState::TaskFailed),
            reason: Some(limit.reason),
            message: limit.message,
            limited_resources: limit.resources,
            ..Default::default()
        }
    }
}

pub(super) fn launch_failed(message: String) -> Termination {
    Termination {
        state: Some(TaskState::TaskFailed),
        reason: Some(Reason::ContainerLaunchFailed),
        message,
        ..Default::default()
    }
}

/// The sandbox could not be created, so nothing was launched. Mesos reports that differently from a failed launch.
fn never_ran(message: String) -> Termination {
    Termination {
        state: Some(TaskState::TaskDropped),
        reason: Some(Reason::ExecutorTerminated),
        message,
        ..Default::default()
    }
}

impl Process for Container {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        if matches!(self.state, State::Recovering(_)) { self.recover(ctx) } else { self.inherit(ctx) }
    }

    /// Called on agent shutdown. The container keeps running if the next agent can recover it.
    fn finalize(&mut self, ctx: &mut Context<Self>) {
        self.stop_checks(ctx);
        match self.state {
            State::Recovering(_) | State::Running if self.config.is_checkpointed && !self.destroying => {
                let id = self.config.id.clone();
                self.helpers.containers.call(move |containers, _| containers.leave(&id));
            }
            State::Waiting(_) | State::Recovering(_) | State::Running => {
                // The command of a session in a Docker container is not among the supervisor's processes.
                self.isolation.kill();
                self.settings.supervisor.kill_and_wait(&self.name());
            }
            State::Queued | State::Preparing | State::Terminated => {}
        }
    }
}
