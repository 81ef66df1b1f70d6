//! The actor of one container, from its launch until all its processes have ended.

mod fetch;
mod resize;

use std::sync::Arc;
use std::time::Duration;

use api::v1::task_status::Reason;
use api::v1::{NetworkInfo, Resource, TaskState};
use libprocess::{Abandoned, Context, Deferred, Future, Pid, Process, Promise};
use nix::sys::signal::Signal;

use super::containerizer::{Containers, Turn};
use super::fetcher::cache::{Cache, CachedFile};
use super::images::Images;
use super::isolators::{Isolation, IsolatorError, Limitation};
use super::launch::{self, Launcher, SandboxError};
use super::measurement::Measurement;
use super::tracker;
use super::{
    Ceiling, ContainerConfig, ContainerizerSettings, Report, ReportKind, Termination, metrics, wait_status,
};
use crate::error::with_causes;
use crate::resources::scalar_amount;

/// Held by a container's actor, and by every thread that is starting a process for the container. Once it is dropped,
/// no more processes are started for the container.
pub(super) type Alive = Arc<Promise<()>>;

/// How long a program may take to start before others do.
const START_TIME: Duration = Duration::from_millis(50);
/// How long a container may keep others from starting while it is prepared. Its CNI plugin or its disk may hang.
const PREPARE_TIME: Duration = Duration::from_secs(1);

enum State {
    /// Other containers start first.
    Queued,
    /// The sandbox and the first process are being created.
    Preparing,
    /// The first process waits until the URIs are fetched, or until it is killed.
    Waiting(Launcher),
    Running,
    /// The first process has ended; the remaining ones are being killed.
    Ended,
}

/// A container whose first process waits.
struct Launched {
    launcher: Launcher,
    /// One for each isolator with a limit. Settled when the container exceeds it.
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
}

/// The processes that work for all containers.
pub(super) struct Helpers {
    pub(super) containers: Pid<Containers>,
    /// `None` if the agent has none.
    pub(super) cache: Option<Pid<Cache>>,
    pub(super) images: Option<Pid<Images>>,
}

/// One container. It reports its own start and end.
pub(super) struct Container {
    config: Arc<ContainerConfig>,
    settings: Arc<ContainerizerSettings>,
    isolation: Arc<Isolation>,
    report: Deferred<Report>,
    state: State,
    /// The resources that it may use.
    resources: Vec<Resource>,
    /// How much it may use beyond them.
    limits: Ceiling,
    helpers: Helpers,
    /// Held until the program has started, so that a few containers start fast instead of all slowly.
    turn: Option<Turn>,
    /// It may tell why the container has not started. Kept until an executor has registered, or else until the end.
    launcher: Option<Arc<Launcher>>,
    /// What the fetcher uses of the cache.
    cached: Vec<Option<Arc<CachedFile>>>,
    /// The fetcher is being started.
    starts_fetcher: bool,
    /// Set if the first process ended while the fetcher was being started, with its status.
    exited: Option<Option<i32>>,
    /// To be told once the program starts.
    forked: Option<ReportKind>,
    /// The container must end, even if none of its processes has started yet.
    destroying: bool,
    /// An earlier agent has launched the container.
    runs: bool,
    /// Its executor has registered, so the launcher has made all its mounts.
    has_started: bool,
    /// What to report at the end, instead of the exit of the first process.
    failure: Option<Termination>,
    /// The last field, so that it is dropped last.
    alive: Alive,
}

impl Container {
    pub(super) fn new(
        config: ContainerConfig,
        runs: bool,
        settings: Arc<ContainerizerSettings>,
        isolation: Arc<Isolation>,
        helpers: Helpers,
        report: Deferred<Report>,
        alive: Alive,
    ) -> Container {
        Container {
            resources: config.resources.clone(),
            limits: config.limits,
            config: Arc::new(config),
            settings,
            isolation,
            report,
            state: State::Queued,
            helpers,
            turn: None,
            launcher: None,
            cached: Vec::new(),
            starts_fetcher: false,
            exited: None,
            forked: None,
            destroying: false,
            runs,
            has_started: runs,
            failure: None,
            alive,
        }
    }

    fn tell(&self, kind: ReportKind) {
        self.report.call(Report { container_id: self.config.id.clone(), kind });
    }

    /// Runs `start`, which starts a process of the container, on another thread.
    fn starting<T: Send + 'static>(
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

    /// Starts the container when it is its turn.
    fn begin(&mut self, ctx: &mut Context<Self>) {
        // A person who waits for a command goes first.
        if self.config.stdio.is_some() {
            return self.start(ctx);
        }
        let turn = ctx.dispatch(&self.helpers.containers, |containers, ctx| containers.turn(ctx)).flatten();
        ctx.then(turn, |container, turn, ctx| {
            if matches!(container.state, State::Queued) {
                container.turn = turn.ok();
                ctx.delay(PREPARE_TIME, |container, _| container.turn = None);
                container.start(ctx);
            }
        });
    }

    fn start(&mut self, ctx: &mut Context<Self>) {
        self.state = State::Preparing;
        let launched = self.starting(ctx, |settings, config, isolation| -> Result<_, LaunchFailure> {
            let preparation = isolation.prepare(config)?;
            let launcher = launch::start(settings, config, preparation)?;
            isolation.isolate(launcher.pid)?;
            Ok(Launched { launcher, limits: isolation.watch(), networks: isolation.networks() })
        });
        ctx.then(launched, Self::launched);
    }

    fn launched(
        &mut self,
        launched: Result<Result<Launched, LaunchFailure>, Abandoned>,
        ctx: &mut Context<Self>,
    ) {
        let Launched { launcher, limits, networks } = match launched {
            Ok(Ok(launched)) => launched,
            Ok(Err(error)) => return self.fail(&error, ctx),
            Err(Abandoned) => return ctx.terminate_self(),
        };
        // An executor that launches a container inside its own waits until its files are there.
        let forked = ReportKind::Forked { pid: launcher.pid, networks };
        if self.config.id.parent.is_some() {
            self.forked = Some(forked);
        } else {
            self.tell(forked);
        }
        self.watch(launcher.pid, ctx);
        Self::watch_limits(limits, ctx);
        self.state = State::Waiting(launcher);
        self.catch_up(ctx);
        if self.destroying {
            self.kill(ctx);
        } else if self.config.command.uris.is_empty() {
            self.go(ctx);
            if self.config.id.parent.is_some() {
                // It is no executor, and does not register.
                self.turn = None;
            } else {
                ctx.delay(START_TIME, |container, _| container.turn = None);
            }
        } else {
            // A server may be slow.
            self.turn = None;
            self.look_in_cache(ctx);
        }
    }

    /// Waits for the end of the first process.
    fn watch(&mut self, pid: u32, ctx: &mut Context<Self>) {
        let exit = ctx.reap(pid);
        ctx.then(exit, move |container, status, ctx| match status {
            Ok(status) => container.exited(status, ctx),
            // An earlier agent in this program had waited for it, too, and has ended.
            Err(Abandoned) => container.watch(pid, ctx),
        });
    }

    /// The first process of a container that an earlier agent has launched; `None` if it has ended.
    fn found(&mut self, pid: Result<Option<u32>, Abandoned>, ctx: &mut Context<Self>) {
        let Ok(Some(pid)) = pid else { return self.end(None, ctx) };
        self.state = State::Running;
        self.tell(ReportKind::Forked { pid, networks: self.isolation.networks() });
        self.watch(pid, ctx);
        Self::watch_limits(self.isolation.watch(), ctx);
        // What came while it was looked for.
        self.catch_up(ctx);
        if self.destroying {
            self.kill(ctx);
        }
    }

    fn go(&mut self, ctx: &mut Context<Self>) {
        let State::Waiting(mut launcher) = std::mem::replace(&mut self.state, State::Running) else { return };
        if let Err(error) = launcher.go() {
            tracing::warn!(container = %self.config.id, %error, "the launcher has ended already");
        }
        let launcher = self.launcher.insert(Arc::new(launcher)).clone();
        if self.forked.is_some() && self.config.stdio.is_none() && self.settings.has("filesystem/linux") {
            // A check may enter the container at once. Before the mounts are made, it would find the files of the host.
            let inside = ctx.blocking(move || launcher.wait_until_inside());
            ctx.then(inside, |container, _, _| container.tell_forked());
        } else {
            self.tell_forked();
        }
    }

    fn tell_forked(&mut self) {
        if let Some(forked) = self.forked.take() {
            self.tell(forked);
        }
    }

    /// The launch failed: ends the container with this error.
    fn fail(&mut self, error: &LaunchFailure, ctx: &mut Context<Self>) {
        let message = with_causes(error);
        self.failure = Some(match error {
            LaunchFailure::Sandbox(SandboxError::Sandbox { .. } | SandboxError::User(_)) => {
                never_ran(message)
            }
            _ => launch_failed(message),
        });
        match self.state {
            State::Queued | State::Preparing => self.end(None, ctx),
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
        if matches!(self.state, State::Ended) {
            return;
        }
        tracing::info!(container = %self.config.id, message = limit.message, "a container exceeded a limit");
        self.failure.get_or_insert_with(|| limit.into());
        self.destroy(ctx);
    }

    /// Ends the container. It reports its end when all its processes have ended.
    pub(super) fn destroy(&mut self, ctx: &mut Context<Self>) {
        self.destroying = true;
        if matches!(self.state, State::Queued) {
            // `found` ends a container of an earlier agent. Its processes are not known before.
            if !self.runs {
                self.end(None, ctx);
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

    /// Continues stopped processes (SIGCONT), so that they can handle the request to end.
    pub(super) fn wake(&mut self, ctx: &mut Context<Self>) {
        if matches!(self.state, State::Running) {
            let (settings, config) = (self.settings.clone(), self.config.clone());
            drop(ctx.blocking(move || settings.tracker.signal(&config.id, Signal::SIGCONT)));
        }
    }

    /// Sends a signal to the program and its descendants.
    pub(super) fn signal(&mut self, signal: Signal, ctx: &mut Context<Self>) {
        match signal {
            Signal::SIGKILL => self.destroy(ctx),
            // Its program does not run yet, and must not.
            Signal::SIGTERM if !matches!(self.state, State::Running | State::Ended) => self.destroy(ctx),
            _ if matches!(self.state, State::Running) => {
                let (settings, config) = (self.settings.clone(), self.config.clone());
                drop(ctx.blocking(move || settings.tracker.signal(&config.id, signal)));
            }
            _ => {}
        }
    }

    fn exited(&mut self, status: Option<i32>, ctx: &mut Context<Self>) {
        if self.starts_fetcher {
            // Wait until the fetcher has started, so that it is killed, too.
            self.exited = Some(status);
        } else {
            self.end(status, ctx);
        }
    }

    /// The first process has ended, or was never started. Kills the remaining processes, then reports the container's
    /// end.
    fn end(&mut self, status: Option<i32>, ctx: &mut Context<Self>) {
        if matches!(self.state, State::Running) {
            self.tell_forked();
        }
        self.forked = None;
        let launcher = match std::mem::replace(&mut self.state, State::Ended) {
            State::Waiting(launcher) => Some(Arc::new(launcher)),
            _ => self.launcher.take(),
        };
        self.turn = None;
        let (settings, config, isolation) =
            (self.settings.clone(), self.config.clone(), self.isolation.clone());
        let was_killed = self.destroying;
        let cleaned = ctx.blocking(move || {
            isolation.kill();
            settings.tracker.end(&config.id);
            let cause = if was_killed { None } else { isolation.cause_of_end() };
            let failed = isolation.cleanup();
            // The launcher has noted the status of its program. This program learns it only of its own children.
            let noted = || launch::noted_status(config.forked_pid.as_deref()?);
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
                let ended = status.map_or_else(|| "ended".to_owned(), wait_status::describe);
                let message = match not_started {
                    Some(why) => format!("the container did not start: {why}"),
                    None => format!("the executor {ended}"),
                };
                Termination { message, ..Default::default() }
            });
            termination.status = status;
            container.tell(ReportKind::Ended(termination));
            ctx.terminate_self();
        });
    }

    /// `None` if the container is not running.
    pub(super) fn measurement(&self) -> Option<Measurement> {
        matches!(self.state, State::Running).then(|| Measurement {
            config: self.config.clone(),
            isolation: self.isolation.clone(),
            cpus: scalar_amount(&self.resources, "cpus"),
            mem: scalar_amount(&self.resources, "mem"),
            limits: self.limits,
        })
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

impl Process for Container {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        if self.runs {
            let (settings, config) = (self.settings.clone(), self.config.clone());
            let isolation = self.isolation.clone();
            let found = ctx.blocking(move || {
                let pid = tracker::leftovers::forked(config.forked_pid.as_deref()?)?;
                let runs = settings.tracker.adopt(&config.id, pid);
                if runs {
                    isolation.resume(&config);
                }
                runs.then_some(pid)
            });
            return ctx.then(found, Self::found);
        }
        self.pull(ctx);
    }

    /// The agent ends. A container goes on if the next agent can find it.
    fn finalize(&mut self, _ctx: &mut Context<Self>) {
        match self.state {
            State::Running if self.config.forked_pid.is_some() && !self.destroying => {
                self.settings.tracker.leave(&self.config.id);
                let id = self.config.id.clone();
                self.helpers.containers.call(move |containers, _| containers.leave(&id));
            }
            State::Waiting(_) | State::Running => {
                self.settings.tracker.end(&self.config.id);
            }
            State::Queued | State::Preparing | State::Ended => {}
        }
    }
}
