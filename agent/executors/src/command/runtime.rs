//! Where a task runs: beside the executor, or in a Docker container.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::resources::Resources;
use api::v1::task_status::Reason;
use api::v1::{TaskInfo, TaskState};
use libprocess::{Context, Future};
use serde_json::Value;

use super::CommandExecutor;
use super::running::{self, Ending, Start, verdict};
use crate::containers::docker::{Description, Exit, Orders, RunError, Supervisor, Wanted};
use crate::containers::{Ceiling, logger};
use crate::error::with_causes;
use crate::executors::checks::Elsewhere;

/// How often, and how many times, the executor checks whether the logger has written the last output of the task.
const FLUSH_INTERVAL: Duration = Duration::from_millis(1);
const FLUSH_CHECKS_MAX: u32 = 2_000;

#[derive(Clone)]
pub(super) enum Place {
    Here,
    Docker(Arc<Supervisor>),
}

impl Place {
    /// The one that the agent has chosen.
    pub(super) fn chosen() -> Place {
        let orders = Orders::from_environment();
        orders.map_or(Place::Here, |orders| Place::Docker(Arc::new(Supervisor::new(orders))))
    }

    /// Ends all processes of the task: at once, or by asking them.
    pub(super) fn end(&self, at_once: bool, ctx: &mut Context<CommandExecutor>) {
        match self.clone() {
            // On this thread: a task at its limit of processes leaves none for the executor.
            Place::Here if at_once => running::end(),
            Place::Here => running::ask_to_end(),
            Place::Docker(container) if at_once => drop(ctx.blocking(move || container.kill())),
            Place::Docker(container) => drop(ctx.blocking(move || container.ask_to_end())),
        }
    }

    /// Where the probes of the task run.
    pub(super) fn of_probes(&self) -> Option<Elsewhere> {
        match self {
            Place::Here => None,
            Place::Docker(container) => Some(Elsewhere::Docker(container.clone())),
        }
    }
}

impl CommandExecutor {
    /// Starts the task. Its end is reported, too.
    pub(super) fn start(&mut self, ctx: &mut Context<Self>) {
        let Some(task) = self.task.as_ref().map(|running| &running.task) else { return };
        let role = Resources::from_checked(&task.resources).allocation_role().map(str::to_owned);
        match &self.place {
            Place::Here => {
                let start = Start { command: task.command.clone().unwrap_or_default(), role };
                // A thread costs more than the start of a shell. Another program may be on a disk that does not answer.
                let started = match start.command.shell() {
                    true => Future::ready(start.start()),
                    false => ctx.blocking(move || start.start()),
                };
                ctx.then(started, move |executor, started, ctx| match started {
                    Ok(Ok(child)) => {
                        executor.started(None, ctx);
                        let exit = ctx.reap(child.pid);
                        ctx.then(exit, move |executor, status, ctx| {
                            drop(child);
                            let (state, reason, message) = verdict(status.ok().flatten(), executor.ending());
                            // Processes in the background could keep the pipes full.
                            running::end();
                            executor.over_when_flushed(state, reason, message, FLUSH_CHECKS_MAX, ctx);
                        });
                    }
                    Ok(Err(error)) => executor.over(TaskState::TaskFailed, None, &error.to_string(), ctx),
                    Err(_) => executor.over(TaskState::TaskFailed, None, "the executor is ending", ctx),
                });
            }
            Place::Docker(supervisor) => match describe(&supervisor.orders, task, role) {
                Ok(description) => start_in_docker(supervisor.clone(), description, ctx),
                Err(why) => {
                    let reason = Some(Reason::ContainerLaunchFailed);
                    self.over(TaskState::TaskFailed, reason, &why, ctx);
                }
            },
        }
    }

    /// Reports the end of the task once its output is in the sandbox, where its framework may read it right away.
    fn over_when_flushed(
        &mut self,
        state: TaskState,
        reason: Option<Reason>,
        message: String,
        n_checks_left: u32,
        ctx: &mut Context<Self>,
    ) {
        if n_checks_left == 0 || logger::is_flushed() {
            return self.over(state, reason, &message, ctx);
        }
        ctx.delay(FLUSH_INTERVAL, move |executor, ctx| {
            executor.over_when_flushed(state, reason, message, n_checks_left - 1, ctx);
        });
    }

    fn ending(&self) -> Option<Ending> {
        self.task.as_ref().and_then(|running| running.ending)
    }

    /// The engine has started the container.
    fn started_in_docker(&mut self, supervisor: &Supervisor, ctx: &mut Context<Self>) {
        let (Some(container), Some(running)) = (supervisor.container(), &mut self.task) else { return };
        running.networks = container.networks();
        let data = inspected(container.inspection.clone(), &running.task);
        self.started(Some(data.into_bytes()), ctx);
    }

    fn ended_in_docker(&mut self, ended: Result<Exit, RunError>, ctx: &mut Context<Self>) {
        let ending = self.ending();
        let (state, reason, message) = match ended {
            Ok(exit) => {
                let (state, reason, message) = verdict(exit.code.map(|code| code << 8), ending);
                match (reason, ending) {
                    (None, None) if exit.lacked_memory => {
                        let (state, reason) = (TaskState::TaskFailed, Reason::ContainerLimitationMemory);
                        (state, Some(reason), format!("Memory limit exceeded. {message}"))
                    }
                    _ => (state, reason, message),
                }
            }
            Err(RunError::Cancelled) => (TaskState::TaskKilled, None, RunError::Cancelled.to_string()),
            Err(error) => (TaskState::TaskFailed, Some(Reason::ContainerLaunchFailed), with_causes(&error)),
        };
        self.over_when_flushed(
            state,
            reason,
            message.replace("Command ", "Container "),
            FLUSH_CHECKS_MAX,
            ctx,
        );
    }
}

/// The container as `docker inspect` shows it: tools for service discovery read that. Who may see the task sees it, too, so it is
/// without secrets.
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

/// Starts the container on a thread that looks after it until it has ended.
fn start_in_docker(
    supervisor: Arc<Supervisor>,
    description: Description,
    ctx: &mut Context<CommandExecutor>,
) {
    let of_start = supervisor.clone();
    let started = ctx.defer(move |executor: &mut CommandExecutor, (), ctx| {
        executor.started_in_docker(&of_start, ctx);
    });
    let ended = ctx.blocking(move || -> Result<Exit, RunError> {
        let (container, output) = supervisor.start(&description)?;
        started.call(());
        Ok(container.follow(output))
    });
    ctx.then(ended, |executor, ended, ctx| {
        executor.ended_in_docker(ended.unwrap_or(Err(RunError::Cancelled)), ctx);
    });
}

/// The container of a task.
fn describe(orders: &Orders, task: &TaskInfo, role: Option<String>) -> Result<Description, String> {
    let limit = |name: &str| task.limits.get(name).map(|limit| limit.value);
    let labels = task.labels.iter().flat_map(|labels| &labels.labels);
    let labels = labels.map(|label| (label.key.clone(), label.value.clone().unwrap_or_default()));
    let role = role.map(|role| ("MESOS_ALLOCATION_ROLE".to_owned(), role));
    orders.place.describe(&Wanted {
        container: task.container.as_ref().ok_or("the task has no container")?,
        command: &task.command.clone().unwrap_or_default(),
        environment: role.into_iter().collect::<BTreeMap<_, _>>(),
        labels: labels.collect(),
        resources: &task.resources,
        limits: Ceiling { cpus: limit("cpus"), mem: limit("mem") },
    })
}
