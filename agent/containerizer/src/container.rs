//! The actor of one container, from its launch until all its actors have terminated.
//!
//! # State machine
//!
//! A container moves forward through [`State`] and never returns to an earlier state:
//!
//! ```text
//! Queued -> Preparing -> Waiting -> Running -> Terminated
//! ```
//!
//! | from | event | method | to |
//! | --- | --- | --- | --- |
//! | `Queued` | the images are pulled, and the launch is no longer throttled | `start` | `Preparing` |
//! | `Queued` | recovery finds the first process alive | `recovered` | `Running` |
//! | `Queued` | a pull fails, recovery finds no process, or a new container is destroyed | `finish` | `Terminated` |
//! | `Preparing` | the launcher is forked and isolated | `launched` | `Waiting` |
//! | `Preparing` | creating the sandbox, an isolator or the fork fails | `finish` | `Terminated` |
//! | `Waiting` | the URIs are fetched, or there are none | `start_program` | `Running` |
//! | `Waiting`, `Running` | the first process exits | `finish` | `Terminated` |
//!
//! Only the methods in this table assign the state. Once a process exists, a destroy request, an exceeded limit or a
//! failed fetch or update does not change the state: it kills the processes, and their exit leads to `Terminated`. A destroy
//! request during `Preparing` or recovery is recorded in `destroying` and executed when the pid is known.
//! In `Terminated` the actor cleans up the isolators, reports the [`Termination`] and terminates.

use std::sync::Arc;
use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::{Context, Deferred, Future, FutureError, Pid, Process, Promise};
use mesos_api::error::with_causes;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{NetworkInfo, Resource, TaskState};
use nix::sys::signal::Signal;

use super::containerizer::{Containers, LaunchPermit};
use super::docker::is_for_docker;
use super::fetcher::cache::{Cache, CachedFile};
use super::images::{Images, PullResult, Stop, image_of};
use super::isolators::{Isolation, IsolatorError, Limitation};
use super::launch::{self, AttachMethod, Confinement, LaunchRecord, Launcher, SandboxError};
use super::{
    ContainerConfig, ContainerizerSettings, Report, ReportKind, ResourceLimits, Termination, metrics,
    tracker, wait_status,
};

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
    /// The launcher is blocked until the URIs are fetched or it is killed.
    Waiting(Launcher),
    /// The launcher was told to execute the program, or recovery found the first process alive.
    Running,
    /// The first process has exited; the remaining processes are being killed.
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
    Storage(#[from] launch::StorageError),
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
    /// The nested containers that wait for the recovery of `record`.
    record_waiters: Vec<Promise<Option<Arc<LaunchRecord>>>>,
    /// The container's current resource requests.
    resources: Vec<Resource>,
    /// The limits up to which the container may exceed its requests.
    limits: ResourceLimits,
    helpers: SharedActors,
    /// Held until the program has started, so that a few containers start quickly instead of all of them
    /// slowly.
    permit: Option<LaunchPermit>,
    /// Can report why the container failed to start. Held until the executor registers or the container
    /// terminates.
    launcher: Option<Arc<Launcher>>,
    /// The cache entries that the fetcher is using.
    cached: Vec<Option<Arc<CachedFile>>>,
    /// The images that the container is waiting for.
    awaited_images: Vec<mesos_api::v1::Image>,
    /// Whether a `Pulling` report was sent.
    has_reported_pull: bool,
    /// Whether the fetcher is being spawned.
    starts_fetcher: bool,
    /// The wait status of the first process, if it exited while the fetcher was being spawned.
    exited: Option<Option<i32>>,
    /// The `Forked` report, deferred until the program starts.
    forked: Option<ReportKind>,
    /// Whether the container must be destroyed, even if none of its processes has started yet.
    destroying: bool,
    /// Whether the container was launched by a previous agent run and is being recovered.
    is_recovered: bool,
    /// The signals that arrived during recovery.
    pending_signals: Vec<Signal>,
    /// Whether the executor has registered, which implies that the launcher has set up all mounts.
    has_started: bool,
    /// The termination to report instead of the first process's exit status.
    failure: Option<Termination>,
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
            state: State::Queued,
            record: None,
            record_waiters: Vec::new(),
            helpers,
            permit: None,
            launcher: None,
            cached: Vec::new(),
            awaited_images: Vec::new(),
            has_reported_pull: false,
            starts_fetcher: false,
            exited: None,
            forked: None,
            destroying: false,
            is_recovered,
            has_started: is_recovered,
            pending_signals: Vec::new(),
            failure: None,
            alive,
        }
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
        if !(self.is_recovered && matches!(self.state, State::Queued)) {
            return Future::ready(self.record.clone());
        }
        let (promise, record) = Promise::new();
        self.record_waiters.push(promise);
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
            let errors = Box::new(move || launch::open_stderr(&config).ok());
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
            launch::verify_storage(&settings.layout, &config.resources, &[])?;
            let config = launch::resolve(settings, config.clone())?;
            let preparation = isolation.prepare(&config)?;
            let fetcher = (!config.command.uris.is_empty()).then(|| Confinement::of(&preparation));
            let (launcher, record) = launch::start(settings, &config, preparation)?;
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
        self.watch(launcher.pid, ctx);
        Self::watch_limits(limits, ctx);
        self.state = State::Waiting(launcher);
        self.apply_pending_update(ctx);
        if self.destroying {
            self.kill(ctx);
        } else if let Some(confinement) = fetcher {
            // Release the permit, because downloads may be slow.
            self.permit = None;
            self.fetch_uris(confinement, ctx);
        } else {
            self.start_program(ctx);
            if self.config.id.parent.is_some() {
                // A nested container is not an executor and never registers.
                self.permit = None;
            } else {
                ctx.delay(START_TIME, |container, _| container.permit = None);
            }
        }
    }

    /// Waits for the first process to exit.
    fn watch(&mut self, pid: u32, ctx: &mut Context<Self>) {
        let exit = ctx.reap(pid);
        ctx.then(exit, move |container, status, ctx| match status {
            Ok(status) => container.exited(status, ctx),
            // A previous agent in this same OS process was also reaping the pid, and has terminated.
            Err(_) => container.watch(pid, ctx),
        });
    }

    /// Continues recovery with the pid of the container's first process, or `None` if that process has
    /// exited.
    fn recovered(&mut self, found: Result<Option<Recovered>, FutureError>, ctx: &mut Context<Self>) {
        let Ok(Some(Recovered { pid, record, networks, limits })) = found else {
            return self.finish(None, ctx);
        };
        Arc::make_mut(&mut self.config).account.clone_from(&record.account);
        self.record = Some(Arc::new(record));
        for waiter in self.record_waiters.drain(..) {
            waiter.set(self.record.clone());
        }
        self.state = State::Running;
        self.send_report(ReportKind::Forked { pid, networks });
        self.watch(pid, ctx);
        Self::watch_limits(limits, ctx);
        for signal in std::mem::take(&mut self.pending_signals) {
            self.signal(signal, ctx);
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
            container.starts_fetcher = true;
            let started = container.spawn_blocking(ctx, move |settings, config, _| {
                launch::fetch(settings, config, confinement, &cached, None)
            });
            ctx.then(started, Self::fetching);
        });
    }

    fn fetching(&mut self, started: Result<Result<u32, SandboxError>, FutureError>, ctx: &mut Context<Self>) {
        self.starts_fetcher = false;
        match started {
            Ok(Ok(pid)) => {
                let exit = ctx.reap(pid);
                ctx.then(exit, move |container, status, ctx| {
                    container.settings.tracker.collected(&container.config.id, pid);
                    container.fetched(status.ok().flatten(), ctx);
                });
            }
            Ok(Err(error)) => self.fail(&error.into(), ctx),
            Err(_) => return ctx.terminate_self(),
        }
        if let Some(status) = self.exited.take() {
            self.finish(status, ctx);
        } else if self.destroying {
            self.kill(ctx);
        }
    }

    fn fetched(&mut self, status: Option<i32>, ctx: &mut Context<Self>) {
        self.cached.clear();
        if !matches!(self.state, State::Waiting(_)) || self.destroying {
            return;
        }
        let has_succeeded = status == Some(0);
        if let Some(cache) = &self.helpers.cache {
            cache.call(move |cache, _| cache.count(has_succeeded));
        }
        if has_succeeded {
            return self.start_program(ctx);
        }
        let why = if status.and_then(wait_status::exit_code) == Some(crate::fetcher::EXIT_DISK_FULL.into()) {
            "the sandbox's disk is full, or its quota is used up".to_owned()
        } else {
            let ended = status.map_or_else(|| "terminated".to_owned(), wait_status::describe);
            format!("the fetcher {ended}; see the sandbox's stderr")
        };
        self.failure = Some(launch_failed(format!("fetching its URIs failed: {why}")));
        self.kill(ctx);
    }

    fn start_program(&mut self, ctx: &mut Context<Self>) {
        let State::Waiting(mut launcher) = std::mem::replace(&mut self.state, State::Running) else { return };
        if let Err(error) = launcher.start_program() {
            tracing::warn!(container = %self.config.id, %error, "the launcher has already exited");
        }
        let launcher = self.launcher.insert(Arc::new(launcher)).clone();
        if self.forked.is_some() && self.config.stdio.is_none() && self.settings.has("filesystem/linux") {
            // A check may enter the container immediately. Until the mounts are set up, it would see the
            // host's filesystem.
            let inside = ctx.blocking(move || launcher.wait_until_set_up());
            ctx.then(inside, |container, _, _| container.report_forked());
        } else {
            self.report_forked();
        }
    }

    /// Whether the container is from a previous agent run, and its processes have not been found yet.
    fn is_recovering(&self) -> bool {
        self.is_recovered && matches!(self.state, State::Queued)
    }

    fn report_forked(&mut self) {
        if let Some(forked) = self.forked.take() {
            self.send_report(forked);
        }
    }

    pub(super) fn has_started(&mut self, ctx: &mut Context<Self>) {
        (self.permit, self.launcher) = (None, None);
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
            let first = || launch::inner_process(&settings.tracker.processes(&config.id));
            let method = match settings.has("filesystem/linux") {
                // The processes still see the host's mounts. Another update follows when the executor
                // registers.
                true if !has_started => AttachMethod::Plan,
                // With a PID namespace, the first process is outside the namespace.
                true => first().map_or(AttachMethod::Plan, AttachMethod::of_running),
                false => AttachMethod::Links,
            };
            if !is_for_docker(config.container.as_ref()) {
                launch::verify_storage(&settings.layout, &resources, &config.resources)?;
                launch::detach_volumes(settings, config, &before, &resources, &method);
                launch::attach_volumes(settings, config, &resources, &method, Some(&before))?;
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
        if matches!(self.state, State::Queued) {
            // A container under recovery is killed by `recovered`, because its processes are not known until
            // then.
            if !self.is_recovered {
                self.finish(None, ctx);
            }
            return;
        }
        self.kill(ctx);
    }

    fn kill(&mut self, ctx: &mut Context<Self>) {
        if !matches!(self.state, State::Preparing) {
            let (settings, config) = (self.settings.clone(), self.config.clone());
            let isolation = self.isolation.clone();
            drop(ctx.blocking(move || {
                isolation.kill();
                settings.tracker.kill(&config.id);
            }));
        }
    }

    /// Sends SIGCONT so that stopped processes can handle a shutdown request.
    pub(super) fn wake(&mut self, ctx: &mut Context<Self>) {
        if matches!(self.state, State::Running) {
            let (settings, config) = (self.settings.clone(), self.config.clone());
            drop(ctx.blocking(move || settings.tracker.signal(&config.id, Signal::SIGCONT)));
        }
    }

    /// Sends a signal to the program and its descendants. In an image, SIGTERM stands for the image's stop signal.
    pub(super) fn signal(&mut self, signal: Signal, ctx: &mut Context<Self>) {
        let stop = self.record.as_ref().map(|record| record.stop).unwrap_or_default();
        match signal {
            Signal::SIGKILL => self.destroy(ctx),
            // The program may be running, but its processes and its stop signal are not known yet.
            _ if self.is_recovering() => self.pending_signals.push(signal),
            // The program has not started yet and must not start.
            Signal::SIGTERM if !matches!(self.state, State::Running | State::Terminated) => self.destroy(ctx),
            _ if matches!(self.state, State::Running) => {
                let (settings, config) = (self.settings.clone(), self.config.clone());
                // A signal that is sent while the launcher sets up the container would never reach the program.
                let starting = self.launcher.clone().filter(|_| signal != Signal::SIGCONT);
                drop(ctx.blocking(move || {
                    if let Some(launcher) = starting {
                        launcher.wait_until_set_up();
                    }
                    if signal != Signal::SIGTERM || stop == Stop::default() {
                        settings.tracker.signal(&config.id, signal);
                    } else if let Some(launcher) = settings.tracker.processes(&config.id).first() {
                        tracker::process_tree::request_stop(*launcher, stop);
                    }
                }));
            }
            _ => {}
        }
    }

    fn exited(&mut self, status: Option<i32>, ctx: &mut Context<Self>) {
        if self.starts_fetcher {
            // Wait until the fetcher has started, so that it is killed, too.
            self.exited = Some(status);
        } else {
            self.finish(status, ctx);
        }
    }

    /// Kills the remaining processes, cleans up and reports the termination. Called when the first process
    /// has exited or was never started.
    fn finish(&mut self, status: Option<i32>, ctx: &mut Context<Self>) {
        if matches!(self.state, State::Running) {
            self.report_forked();
        }
        self.forked = None;
        let launcher = match std::mem::replace(&mut self.state, State::Terminated) {
            State::Waiting(launcher) => Some(Arc::new(launcher)),
            _ => self.launcher.take(),
        };
        self.permit = None;
        let (settings, config, isolation) =
            (self.settings.clone(), self.config.clone(), self.isolation.clone());
        let was_killed = self.destroying;
        let cleaned = ctx.blocking(move || {
            isolation.kill();
            settings.tracker.kill_and_wait(&config.id);
            let cause = if was_killed { None } else { isolation.limitation_at_exit() };
            let failed = isolation.cleanup();
            // The agent can only wait for its own children. Otherwise, use the status that the launcher
            // recorded.
            let noted = || launch::recorded_status(config.forked_pid.as_deref()?);
            let status = status.or_else(noted).or(was_killed.then_some(Signal::SIGKILL as i32));
            (status, cause, failed, launcher.and_then(|launcher| launcher.failure()))
        });
        ctx.then(cleaned, move |container, cleaned, ctx| {
            let (status, cause, failed, not_started) = cleaned.unwrap_or_default();
            if !failed.is_empty() {
                container.helpers.containers.call(move |_, ctx| metrics::count(&failed, ctx));
            }
            let failure = container.failure.take().or_else(|| Some(cause?.into()));
            let mut termination = failure.unwrap_or_else(|| {
                let ended = status.map_or_else(|| "terminated".to_owned(), wait_status::describe);
                let message = match not_started {
                    Some(why) => format!("the container did not start: {why}"),
                    None if container.config.id.parent.is_some() => format!("the container {ended}"),
                    None => format!("the executor {ended}"),
                };
                Termination { message, ..Default::default() }
            });
            termination.status = status;
            container.send_report(ReportKind::Terminated(termination));
            ctx.terminate_self();
        });
    }
}

impl From<Limitation> for Termination {
    fn from(limit: Limitation) -> Termination {
        Termination {
            state: Some(TaskState::TaskFailed),
            reason: Some(limit.reason),
            message: limit.message,
            limited_resources: limit.resources,
            status: None,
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

/// A container whose first process has outlived the previous agent.
struct Recovered {
    pid: u32,
    record: LaunchRecord,
    networks: Vec<NetworkInfo>,
    limits: Vec<Future<Limitation>>,
}

impl Process for Container {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        if self.is_recovered {
            let (settings, config) = (self.settings.clone(), self.config.clone());
            let isolation = self.isolation.clone();
            let found = ctx.blocking(move || {
                let pid = tracker::orphans::forked(config.forked_pid.as_deref()?)?;
                if !settings.tracker.adopt(&config.id, pid) {
                    return None;
                }
                // The record is gone only if the process has just exited.
                let record = LaunchRecord::recover(pid).unwrap_or_default();
                isolation.resume(&ContainerConfig { account: record.account.clone(), ..(*config).clone() });
                Some(Recovered { pid, record, networks: isolation.networks(), limits: isolation.watch() })
            });
            return ctx.then(found, Self::recovered);
        }
        self.inherit(ctx);
    }

    /// Called on agent shutdown. The container keeps running if the next agent can recover it.
    fn finalize(&mut self, _ctx: &mut Context<Self>) {
        match self.state {
            _ if (matches!(self.state, State::Running) || self.is_recovering())
                && self.config.forked_pid.is_some()
                && !self.destroying =>
            {
                self.settings.tracker.leave(&self.config.id);
                let id = self.config.id.clone();
                self.helpers.containers.call(move |containers, _| containers.leave(&id));
            }
            State::Waiting(_) | State::Running => {
                // The command of a session in a Docker container is not among the tracked processes.
                self.isolation.kill();
                self.settings.tracker.kill_and_wait(&self.config.id);
            }
            State::Queued | State::Preparing | State::Terminated => {}
        }
    }
}
