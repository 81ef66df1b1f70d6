//! Where a task runs: as a child process of the executor, or in a Docker container.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use libprocess::Future;
use libprocess::daemon::DaemonContext;
use mesos_api::error::with_causes;
use mesos_api::resources::Resources;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{TaskInfo, TaskState};
use mesos_containerizer::ResourceLimits;
use mesos_containerizer::docker::{ContainerRequest, CreateRequest, Exit, RunError, Shim, ShimConfig};
use mesos_containerizer::images::{stop_without_image, with_stop_signal_of};
use mesos_driver::ExecutorCalls;
use mesos_supervisor::Stop;
use serde_json::Value;

use super::CommandExecutor;
use super::running::{self, CommandLaunch, KillReason, terminal_state};
use crate::checks::ProbeLocation;

/// How often, and how many times, the executor checks whether the supervisor has flushed the task's output.
const FLUSH_INTERVAL: Duration = Duration::from_millis(1);
const FLUSH_CHECKS_MAX: u32 = 2_000;
/// How often the executor checks whether the children of a stopped shell have exited.
const EXIT_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone)]
pub(super) enum TaskRuntime {
    /// The task's main process while it runs, and how to stop it.
    Local(Option<(u32, Stop)>),
    Docker(Arc<Shim>),
}

impl TaskRuntime {
    /// Returns the runtime that the agent selected through the environment.
    pub(super) fn from_environment() -> TaskRuntime {
        let config = ShimConfig::from_environment();
        config.map_or(TaskRuntime::Local(None), |config| TaskRuntime::Docker(Arc::new(Shim::new(config))))
    }

    /// Kills the task's processes if `force` is true. Otherwise sends them the stop signal.
    pub(super) fn terminate(&self, force: bool, calls: &mut ExecutorCalls<'_, CommandExecutor>) {
        match self.clone() {
            // Stay on this thread: if the task has reached its pids limit, the executor cannot spawn another.
            TaskRuntime::Local(_) if force => running::kill_all(),
            TaskRuntime::Local(Some((pid, stop))) => running::request_stop(pid, stop),
            TaskRuntime::Local(None) => {}
            TaskRuntime::Docker(container) if force => {
                drop(calls.context().blocking(move || container.kill()))
            }
            TaskRuntime::Docker(container) => {
                drop(calls.context().blocking(move || container.request_stop()))
            }
        }
    }

    /// Returns where the task's probes run.
    pub(super) fn probe_location(&self) -> Option<ProbeLocation> {
        match self {
            TaskRuntime::Local(_) => None,
            TaskRuntime::Docker(container) => Some(ProbeLocation::Docker(container.clone())),
        }
    }
}

impl CommandExecutor {
    /// Starts the task, and arranges for its termination to be reported.
    pub(super) fn start(&mut self, calls: &mut ExecutorCalls<'_, Self>) {
        let Some(task) = self.task.as_ref().map(|running| &running.task) else { return };
        let role = Resources::from_checked(&task.resources).allocation_role().map(str::to_owned);
        match &self.runtime {
            TaskRuntime::Local(_) => {
                let start = CommandLaunch { command: task.command.clone().unwrap_or_default(), role };
                let image = running::image();
                let stop =
                    image.as_ref().map_or(stop_without_image(&start.command), |it| it.stop(&start.command));
                let stop = with_stop_signal_of(&start.command, stop);
                let hint = image.and_then(|it| it.failure_hint);
                // Spawning a shell is cheaper than spawning a thread. Any other program may be on a hung
                // filesystem.
                let started = match start.command.shell() {
                    true => Future::ready(start.start()),
                    false => calls.context().blocking(move || start.start()),
                };
                calls.then(started, move |executor, started, calls| match started {
                    Ok(Ok(child)) => {
                        executor.runtime = TaskRuntime::Local(Some((child.pid, stop)));
                        executor.started(None, calls);
                        let exit = calls.context().reap(child.pid);
                        calls.then(exit, move |executor, status, calls| {
                            drop(child);
                            executor.runtime = TaskRuntime::Local(None);
                            let (state, reason, mut message) =
                                terminal_state("Command", status.ok().flatten(), executor.kill_reason());
                            if let (TaskState::TaskFailed, None, Some(hint)) = (state, reason, hint) {
                                message = format!("{message} ({hint})");
                            }
                            executor.finish_when_stopped(stop, state, reason, message, calls);
                        });
                    }
                    Ok(Err(error)) => {
                        executor.finish_task(TaskState::TaskFailed, None, &error.to_string(), calls)
                    }
                    Err(_) => executor.finish_task(
                        TaskState::TaskFailed,
                        None,
                        "the executor is shutting down",
                        calls,
                    ),
                });
            }
            TaskRuntime::Docker(shim) => match describe(&shim.config, task, role) {
                Ok(description) => start_in_docker(shim.clone(), description, calls),
                Err(why) => {
                    let reason = Some(Reason::ContainerLaunchFailed);
                    self.finish_task(TaskState::TaskFailed, reason, &why.to_string(), calls);
                }
            },
        }
    }

    /// Called after the main process has exited. The children of a stopped shell get the rest of the grace period.
    fn finish_when_stopped(
        &mut self,
        stop: Stop,
        state: TaskState,
        reason: Option<Reason>,
        message: String,
        calls: &mut ExecutorCalls<'_, Self>,
    ) {
        if matches!(stop, Stop::Shell(_))
            && self.is_in_grace_period(calls)
            && mesos_process_tree::has_live_descendants(std::process::id())
        {
            calls.after(EXIT_INTERVAL, move |executor, calls| {
                // The shell's own status does not show that its children ran out of time.
                let message = match executor.is_in_grace_period(calls) {
                    true => message,
                    false => format!("{message}; its processes were killed after the grace period"),
                };
                executor.finish_when_stopped(stop, state, reason, message, calls);
            });
            return;
        }
        // Background processes could keep the pipes full.
        running::kill_all();
        self.finish_when_flushed(state, reason, message, FLUSH_CHECKS_MAX, calls);
    }

    /// Sends the terminal update once the output is in the sandbox, because the framework may read it
    /// immediately.
    fn finish_when_flushed(
        &mut self,
        state: TaskState,
        reason: Option<Reason>,
        message: String,
        n_checks_left: u32,
        calls: &mut ExecutorCalls<'_, Self>,
    ) {
        if n_checks_left == 0 || running::is_output_flushed() {
            return self.finish_task(state, reason, &message, calls);
        }
        calls.after(FLUSH_INTERVAL, move |executor, calls| {
            executor.finish_when_flushed(state, reason, message, n_checks_left - 1, calls);
        });
    }

    fn is_in_grace_period(&self, calls: &ExecutorCalls<'_, Self>) -> bool {
        let deadline = self.task.as_ref().and_then(|running| running.deadline.as_ref());
        deadline.is_some_and(|(at, _)| calls.now() < *at)
    }

    fn kill_reason(&self) -> Option<KillReason> {
        self.task.as_ref().and_then(|running| running.kill_reason)
    }

    /// Called when the engine has started the container.
    fn started_in_docker(&mut self, shim: &Shim, calls: &mut ExecutorCalls<'_, Self>) {
        let (Some(container), Some(running)) = (shim.container(), &mut self.task) else { return };
        running.networks = container.networks();
        let data = inspected(container.inspection.clone(), &running.task);
        self.started(Some(data.into_bytes()), calls);
    }

    fn exited_in_docker(&mut self, ended: Result<Exit, RunError>, calls: &mut ExecutorCalls<'_, Self>) {
        let kill_reason = self.kill_reason();
        let (state, reason, message) = match ended {
            Ok(exit) => {
                let status = exit.code.map(|code| code << 8);
                let (state, reason, message) = terminal_state("Container", status, kill_reason);
                match (reason, kill_reason) {
                    (None, None) if exit.oom_killed => {
                        let (state, reason) = (TaskState::TaskFailed, Reason::ContainerLimitationMemory);
                        (state, Some(reason), format!("Memory limit exceeded. {message}"))
                    }
                    _ => (state, reason, message),
                }
            }
            Err(RunError::Cancelled) => (TaskState::TaskKilled, None, RunError::Cancelled.to_string()),
            Err(error) => (TaskState::TaskFailed, Some(Reason::ContainerLaunchFailed), with_causes(&error)),
        };
        self.finish_when_flushed(state, reason, message, FLUSH_CHECKS_MAX, calls);
    }
}

/// Returns the `docker inspect` output, which service discovery tools read. Secrets are removed, because
/// anyone who may view the task can see it.
fn inspected(mut inspection: Value, task: &TaskInfo) -> String {
    let variables = task.command.iter().flat_map(|it| &it.environment).flat_map(|it| &it.variables);
    let secrets = variables.filter(|it| it.secret.is_some()).map(|it| format!("{}=", it.name));
    let secrets: Vec<String> = secrets.collect();
    if let Some(shown) = inspection.pointer_mut("/Config/Env").and_then(Value::as_array_mut) {
        let is_secret = |it: &str| secrets.iter().any(|name| it.starts_with(name.as_str()));
        shown.retain(|it| !it.as_str().is_some_and(is_secret));
    }
    format!("[{inspection}]")
}

/// Starts the container on a blocking thread that follows it until it exits.
fn start_in_docker(
    shim: Arc<Shim>,
    description: CreateRequest,
    calls: &mut ExecutorCalls<'_, CommandExecutor>,
) {
    let of_start = shim.clone();
    let started = calls.defer(move |executor: &mut CommandExecutor, (), calls| {
        executor.started_in_docker(&of_start, calls);
    });
    let ended = calls.context().blocking(move || -> Result<Exit, RunError> {
        let (container, output) = shim.start(&description)?;
        started.call(());
        Ok(container.follow(output))
    });
    calls.then(ended, |executor, ended, calls| {
        executor.exited_in_docker(ended.unwrap_or(Err(RunError::Cancelled)), calls);
    });
}

/// Why a task cannot be translated into a Docker container.
#[derive(Debug, thiserror::Error)]
enum DescribeError {
    #[error("the task has no container")]
    NoContainer,
    #[error(transparent)]
    Refused(mesos_containerizer::docker::DescribeError),
}

/// Builds the Docker create request for a task.
fn describe(
    config: &ShimConfig,
    task: &TaskInfo,
    role: Option<String>,
) -> Result<CreateRequest, DescribeError> {
    let limit = |name: &str| task.limits.get(name).map(|limit| limit.value);
    let labels = task.labels.iter().flat_map(|labels| &labels.labels);
    let labels = labels.map(|label| (label.key.clone(), label.value.clone().unwrap_or_default()));
    let role = role.map(|role| ("MESOS_ALLOCATION_ROLE".to_owned(), role));
    let wanted = ContainerRequest {
        container: task.container.as_ref().ok_or(DescribeError::NoContainer)?,
        command: &task.command.clone().unwrap_or_default(),
        environment: role.into_iter().collect::<BTreeMap<_, _>>(),
        labels: labels.collect(),
        resources: &task.resources,
        limits: ResourceLimits { cpus: limit("cpus"), mem: limit("mem") },
    };
    config.agent_config.describe(&wanted).map_err(DescribeError::Refused)
}
