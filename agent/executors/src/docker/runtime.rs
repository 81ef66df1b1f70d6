//! Starts the task's container, and follows it until it exits.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use mesos_api::error::with_causes;
use mesos_api::resources::Resources;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{TaskInfo, TaskState};
use mesos_containerizer::ResourceLimits;
use mesos_containerizer::docker::{ContainerRequest, CreateRequest, Exit, RunError, Shim, ShimConfig};
use mesos_driver::ExecutorCalls;
use serde_json::Value;

use super::DockerExecutor;
use crate::kill::{KillReason, terminal_state};

/// How often, and how many times, the executor checks whether the supervisor has written the task's output.
const FLUSH_INTERVAL: Duration = Duration::from_millis(1);
const FLUSH_CHECKS_MAX: u32 = 2_000;

/// Returns whether everything that this process wrote to stdout and stderr has reached the files. The supervisor consumes
/// bytes from a pipe only after it has written them.
fn is_output_flushed() -> bool {
    [io::stdout().as_fd(), io::stderr().as_fd()]
        .into_iter()
        .all(|it| rustix::io::ioctl_fionread(it).unwrap_or(0) == 0)
}

impl DockerExecutor {
    /// Kills the container if `force` is true. Otherwise sends it the stop signal.
    pub(super) fn terminate(&self, force: bool, calls: &mut ExecutorCalls<'_, Self>) {
        let shim = self.shim.clone();
        drop(calls.context().try_blocking(move || if force { shim.kill() } else { shim.request_stop() }));
    }

    /// Starts the task, and arranges for its termination to be reported.
    pub(super) fn start(&mut self, calls: &mut ExecutorCalls<'_, Self>) {
        let Some(task) = self.task.as_ref().map(|running| &running.task) else { return };
        let role = Resources::from_checked(&task.resources).allocation_role().map(str::to_owned);
        match describe(&self.shim.config, task, role) {
            Ok(description) => start_in_docker(self.shim.clone(), description, calls),
            Err(why) => {
                let reason = Some(Reason::ContainerLaunchFailed);
                self.finish_task(TaskState::TaskFailed, reason, &why.to_string(), calls);
            }
        }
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
        if n_checks_left == 0 || is_output_flushed() {
            return self.finish_task(state, reason, &message, calls);
        }
        calls.after(FLUSH_INTERVAL, move |executor, calls| {
            executor.finish_when_flushed(state, reason, message, n_checks_left - 1, calls);
        });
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
    calls: &mut ExecutorCalls<'_, DockerExecutor>,
) {
    let of_start = shim.clone();
    let started = calls.defer(move |executor: &mut DockerExecutor, (), calls| {
        executor.started_in_docker(&of_start, calls);
    });
    let ended = calls.context().try_blocking(move || -> Result<Exit, RunError> {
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
