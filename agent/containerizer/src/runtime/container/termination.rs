//! Ends a container, and describes how it has ended.
//!
//! The root filesystem of a terminated container may still await its removal (`isolators/trash.rs`).

use std::io;
use std::time::Duration;

use libprocess::{Context, FutureError};
use mesos_api::error::with_causes;
use mesos_api::v1::TaskState;
use mesos_api::v1::task_status::Reason;
use mesos_supervisor::{Cause, Delivery, Exit, Failure, Stop};
use nix::sys::signal::Signal;

use super::{Container, State};
use crate::plan::Limitation;
use crate::runtime::metrics;
use crate::runtime::report::{ProgramEnd, ReportKind, Termination};
use crate::runtime::start::LaunchFailure;
use crate::sandbox::SandboxError;
use mesos_api::wait_status;

/// How long the init of a killed session has to exit.
const REAP_TIME: Duration = Duration::from_millis(500);
/// The interval at which the orphans of a dead supervisor are checked doubles from the first value to the second.
const ORPHANS_CHECK_MIN: Duration = Duration::from_millis(10);
const ORPHANS_CHECK_MAX: Duration = Duration::from_secs(2);

impl Container {
    pub(in crate::runtime) fn limited(&mut self, limit: Limitation, ctx: &mut Context<Self>) {
        if !matches!(self.state, State::Terminated) {
            tracing::info!(container = %self.config.id, message = limit.message, "a container exceeded a limit");
            self.abort(Some(limit.into()), ctx);
        }
    }

    /// Destroys the container in any state. The first `failure` is reported instead of its exit.
    pub(super) fn abort(&mut self, failure: Option<Termination>, ctx: &mut Context<Self>) {
        match &mut self.state {
            State::Pulling { .. } | State::Queued => {
                if failure.is_none() {
                    self.enter(State::Cancelled, ctx);
                }
                self.finish(None, failure, ctx);
            }
            // Nothing else can fail during these steps.
            State::Preparing | State::Recovering(_) => drop(self.enter(State::Cancelled, ctx)),
            State::Cancelled | State::Terminated => {}
            State::Killing(first) => {
                let failure = first.take().or(failure);
                self.kill(failure, ctx);
            }
            State::Fetching { .. } | State::Ready | State::Starting { .. } | State::Running(_) => {
                self.kill(failure, ctx)
            }
        }
    }

    pub(super) fn kill(&mut self, failure: Option<Termination>, ctx: &mut Context<Self>) {
        let kill_all = |container: &mut Self, ctx: &mut Context<Self>| {
            drop(container.spawn_blocking(ctx, |settings, config, isolation| {
                isolation.kill();
                settings.supervisor.kill(&config.id.to_string());
            }));
        };
        let was_running = matches!(self.enter(State::Killing(failure), ctx), State::Running(_));
        if !was_running || self.config.stdio.is_none() {
            return kill_all(self, ctx);
        }
        // A session's init reaps its processes. If it died with them, they would become zombies of the task's process 1.
        let all_but_init = Stop { signal: Signal::SIGKILL as i32, ..Stop::default() };
        self.shared.settings.supervisor.signal(&self.name(), Delivery::Stop(all_but_init));
        ctx.delay(REAP_TIME, kill_all);
    }

    pub(super) fn exited(&mut self, exit: Result<Exit, FutureError>, ctx: &mut Context<Self>) {
        if let Ok(exit) = exit {
            return self.finish(Some(exit), None, ctx);
        }
        tracing::error!(container = %self.config.id, "the supervisor has died; destroying the container");
        self.orphaned("the agent's supervisor died, so the container was killed", ctx);
    }

    /// Finishes once the containers of a dead supervisor are gone. One that is blocked in the kernel may still write to a volume.
    pub(super) fn orphaned(&mut self, message: &'static str, ctx: &mut Context<Self>) {
        drop(self.spawn_blocking(ctx, |_, _, isolation| isolation.kill()));
        self.check_orphans(message, ORPHANS_CHECK_MIN, ctx);
    }

    fn check_orphans(&mut self, message: &'static str, interval: Duration, ctx: &mut Context<Self>) {
        let has_orphans = self.spawn_blocking(ctx, |settings, _, isolation| {
            // Killing a cgroup also kills the first process, which would have held the lock for the others.
            Ok::<_, io::Error>(settings.supervisor.has_orphans()? || isolation.is_populated())
        });
        ctx.then(has_orphans, move |container, has_orphans, ctx| {
            if matches!(has_orphans, Ok(Ok(false))) {
                let failure = Termination { message: message.to_owned(), ..Default::default() };
                return container.finish(None, Some(failure), ctx);
            }
            let next = ORPHANS_CHECK_MAX.min(2 * interval);
            if next == ORPHANS_CHECK_MAX && interval < next {
                let container = &container.config.id;
                tracing::warn!(%container, ?has_orphans, "waiting for the killed processes of the dead supervisor");
            }
            ctx.delay(interval, move |container, ctx| container.check_orphans(message, next, ctx));
        });
    }

    /// Cleans up and reports the termination. `exit` is `None` if the launch has failed, or no supervisor knows it.
    pub(super) fn finish(
        &mut self,
        exit: Option<Exit>,
        failure: Option<Termination>,
        ctx: &mut Context<Self>,
    ) {
        let was_running = matches!(self.state, State::Running(_));
        let (was_killed, failure) = match self.enter(State::Terminated, ctx) {
            State::Killing(first) => (true, first.or(failure)),
            state => (matches!(state, State::Cancelled), failure),
        };
        self.permit = None;
        let status = exit.as_ref().map(|it| it.status).or(was_killed.then_some(Signal::SIGKILL as i32));
        let output = exit.as_ref().map(|it| it.output).unwrap_or_default();
        // A program that has exited before its container was destroyed keeps its outcome.
        let exit = exit.filter(|exit| !was_killed || exit.status != Signal::SIGKILL as i32);
        let ended = Termination { status, output, ..failure.unwrap_or_else(|| self.describe(exit, status)) };
        if !was_running && matches!(ended.program, Some(ProgramEnd::Exited { .. })) {
            self.report_running();
        }
        let cleaned = self.spawn_blocking(ctx, move |settings, config, isolation| {
            isolation.kill();
            // A launch can fail after its launcher was created.
            settings.supervisor.kill_and_wait(&config.id.to_string());
            let limit = if was_killed { None } else { isolation.limitation_at_exit() };
            (limit, isolation.cleanup())
        });
        ctx.then(cleaned, move |container, cleaned, ctx| {
            let (limit, failed) = cleaned.unwrap_or_default();
            metrics::count(&failed, ctx);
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
        let Some(exit) = exit else { return plain };
        if exit.cause == Some(Cause::Lease) {
            let state = if exit.was_started { TaskState::TaskGone } else { TaskState::TaskDropped };
            return Termination { state: Some(state), ..Termination::without_lease() };
        }
        let is_recovered = self.config.task.as_ref().is_some_and(|it| it.last_status.is_some());
        let not_started = |why: &str| format!("the container did not start: {why}");
        let exited = || {
            let hint = self.record.as_ref().and_then(|it| it.failure_hint.clone());
            Some(ProgramEnd::Exited { cause: exit.cause, hint })
        };
        match exit.failure {
            None => Termination { program: exited(), ..plain },
            Some(Failure::Setup(why)) => Termination { message: not_started(&why), ..plain },
            Some(Failure::Exec(why)) => Termination {
                message: not_started(&why),
                program: Some(ProgramEnd::NotExecuted(why)),
                ..plain
            },
            // The grace period has expired.
            Some(Failure::Killed) if exit.was_started && exit.cause.is_some() => {
                Termination { program: exited(), ..plain }
            }
            // The supervisor kills a container whose agent dies before starting it.
            Some(Failure::Killed) if !exit.was_started && is_recovered => Termination {
                reason: Some(Reason::AgentRestarted),
                ..never_ran("the agent restarted before it had started the task".to_owned())
            },
            Some(Failure::Killed) => plain,
        }
    }
}

impl Termination {
    /// Describes a container that was stopped, or not started, because its agent's [lease](mesos_api::lease) had expired.
    pub fn without_lease() -> Termination {
        Termination {
            state: Some(TaskState::TaskGone),
            reason: Some(Reason::AgentDisconnected),
            message:
                "the task runs at most once, and was stopped because no master renewed its agent's lease"
                    .to_owned(),
            ..Default::default()
        }
    }
}

impl From<LaunchFailure> for Termination {
    fn from(error: LaunchFailure) -> Termination {
        let message = with_causes(&error);
        match error {
            LaunchFailure::Sandbox(SandboxError::Sandbox { .. } | SandboxError::User(_)) => {
                never_ran(message)
            }
            _ => launch_failed(message),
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

pub(crate) fn launch_failed(message: String) -> Termination {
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
