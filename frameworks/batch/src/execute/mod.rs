//! The framework behind `mesos execute`: runs tasks to completion.

mod scheduler;

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use libprocess::{Node, Promise, SpawnError};
use mesos_api::resources::{ParseError, ResourceError, Resources};
use mesos_api::v1::framework_info::{Capability, capability};
use mesos_api::v1::{
    AgentId, CommandInfo, ExecutorId, FrameworkId, FrameworkInfo, Labels, TaskId, TaskInfo, TaskStatus,
};
use mesos_auth::Account;
use mesos_detector::Masters;
use mesos_driver::run::{Cancel, FAILOVER_TIMEOUT, NoMaster, WaitErrors, wait_for_result};
use mesos_driver::{SchedulerDriver, SchedulerOptions};
use scheduler::ExecuteScheduler;

/// How often a run checks whether it was cancelled.
const CANCEL_POLL: Duration = Duration::from_millis(20);

/// The tasks to run, and how.
#[derive(Clone, Debug)]
pub struct Options {
    /// The name of the framework.
    pub name: String,
    /// The tasks to run. Their agent IDs are filled in from offers.
    pub tasks: Vec<TaskInfo>,
    /// Run the tasks on one agent as a task group. If one fails, the others are killed.
    pub is_group: bool,
    /// How long each task may run before it is killed.
    pub kill_after: Option<Duration>,
    /// The framework's role.
    pub role: String,
    /// The credential for authenticating with the master.
    pub account: Option<Account>,
}

impl Options {
    /// Returns options that run `tasks` independently, in the role `*`.
    pub fn new(name: &str, tasks: Vec<TaskInfo>) -> Options {
        let (name, role) = (name.to_owned(), "*".to_owned());
        Options { name, tasks, is_group: false, kill_after: None, role, account: None }
    }
}

/// Builds a task that runs a shell command, with `resources` such as `cpus:1;mem:128`.
///
/// # Errors
///
/// Returns `ExecuteError::Resources` if `resources` is invalid.
pub fn shell_task(id: &str, command: &str, resources: &str) -> Result<TaskInfo, ExecuteError> {
    let needed = Resources::parse(resources, "*")
        .map_err(|source| ExecuteError::Resources { text: resources.to_owned(), source })?;
    Ok(TaskInfo {
        name: id.to_owned(),
        task_id: id.into(),
        resources: needed.to_messages(),
        command: Some(CommandInfo { value: Some(command.to_owned()), ..Default::default() }),
        ..Default::default()
    })
}

/// An error that aborts a run.
#[derive(Debug, thiserror::Error)]
pub enum ExecuteError {
    /// A resource string is invalid.
    #[error("`{text}` is not a list of resources; expected for example cpus:1;mem:128")]
    Resources {
        /// The invalid value.
        text: String,
        /// The parse error.
        source: ParseError,
    },
    /// The resources of a task are not valid.
    #[error("the resources of task `{task}` are not valid")]
    Task {
        /// The id of the task.
        task: String,
        /// The validation error.
        source: ResourceError,
    },
    /// The run was cancelled, and the tasks are killed.
    #[error("cancelled")]
    Cancelled,
    /// The run was cancelled, but the tasks have not terminated in time.
    #[error(
        "cancelled, but some tasks may still be running; the master kills them when it removes the framework (`mesos tasks`)"
    )]
    KillUnconfirmed,
    /// See [`NoMaster`].
    #[error("gave up waiting for a master")]
    NoMaster(#[from] NoMaster),
    /// The master rejected the framework.
    #[error("the master rejected the framework: {0}")]
    Refused(String),
    /// See [`SpawnError`].
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// The scheduler terminated without a result.
    #[error("the scheduler terminated unexpectedly")]
    SchedulerTerminated,
}

/// A progress event to show to the user.
#[derive(Clone, Debug)]
pub enum Event {
    /// The framework is registered.
    Registered(FrameworkId),
    /// A task was launched on an agent.
    Launched {
        /// The id of the task.
        task: TaskId,
        /// The agent.
        agent: AgentId,
        /// The host of the agent.
        hostname: String,
        /// The task's executor. A command executor has the same ID as its task.
        executor: ExecutorId,
    },
    /// The state of a task has changed.
    Update(Box<TaskStatus>),
    /// The connection to the master was restored (`true`) or lost (`false`).
    Connected(bool),
    /// The framework has no master yet, for this reason.
    NoMaster(String),
}

/// Runs tasks on the cluster of `masters` and returns the terminal status of each. Blocks until all have
/// terminated. `follow` receives every event, including the updates of the tasks that `cancel` kills.
///
/// # Errors
///
/// Returns an `ExecuteError` if the run is cancelled, a task's resources are invalid, or the framework cannot
/// register. A failed task is not an error.
pub fn run(
    node: &Node,
    masters: impl Into<Masters>,
    options: Options,
    follow: impl FnMut(&Event) + Send + 'static,
    cancel: &Cancel,
) -> Result<Vec<TaskStatus>, ExecuteError> {
    // Without `GpuResources`, a command would never start in a cluster whose machines all have GPUs.
    let capabilities = [
        capability::Type::MultiRole,
        capability::Type::ReservationRefinement,
        capability::Type::GpuResources,
    ];
    let framework = FrameworkInfo {
        user: mesos_driver::user(),
        name: options.name.clone(),
        roles: vec![options.role.clone()],
        capabilities: capabilities.into_iter().map(|it| Capability { r#type: Some(it as i32) }).collect(),
        // Tasks survive agent restarts.
        checkpoint: Some(true),
        labels: Some(Labels {
            labels: vec![mesos_api::pull_progress::label(), mesos_api::empty_output::label()],
        }),
        failover_timeout: Some(FAILOVER_TIMEOUT.as_secs_f64()),
        ..Default::default()
    };
    let (promise, future) = Promise::new();
    let account = options.account.clone();
    let scheduler = ExecuteScheduler::new(options, Box::new(follow), promise)?;
    let options = SchedulerOptions { account, ..SchedulerOptions::default() };
    let driver = SchedulerDriver::start_with(node, scheduler, framework, masters, options)?;
    let errors =
        WaitErrors { terminated: ExecuteError::SchedulerTerminated, cancelled: ExecuteError::Cancelled };
    let (pending, finished) = channel::<()>();
    let future = future.map(move |result| {
        drop(pending);
        result
    });
    // A teardown would end the status updates before the tasks have terminated.
    while finished.recv_timeout(CANCEL_POLL) == Err(RecvTimeoutError::Timeout) {
        if cancel.is_cancelled() {
            drop(driver.with(ExecuteScheduler::cancel));
            break;
        }
    }
    wait_for_result(driver, future, &Cancel::new(), errors)
}
