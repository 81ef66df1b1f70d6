//! Runs tasks until they end: the framework behind `mesos execute`.

mod scheduler;

use std::time::Duration;

use api::resources::{ParseError, ResourceError, Resources};
use api::v1::framework_info::{Capability, capability};
use api::v1::{AgentId, CommandInfo, ExecutorId, FrameworkId, FrameworkInfo, TaskId, TaskInfo, TaskStatus};
use auth::Account;
use detector::Masters;
use libprocess::{Node, Promise, SpawnError};

use crate::driver::{SchedulerDriver, SchedulerOptions};
use crate::work::{Cancel, NoMaster, finish};
use scheduler::ExecuteScheduler;
pub use scheduler::take;

/// The tasks to run, and how.
#[derive(Clone, Debug)]
pub struct Options {
    /// The name of the framework.
    pub name: String,
    /// The tasks, without agents: offers decide about those.
    pub tasks: Vec<TaskInfo>,
    /// Run them together on one agent, as a task group. If one fails, the others end, too.
    pub is_group: bool,
    /// How long each task may run before it is killed.
    pub kill_after: Option<Duration>,
    /// The framework's role.
    pub role: String,
    /// The framework's account at the masters.
    pub account: Option<Account>,
}

impl Options {
    /// Runs these tasks independently, in the role `*`.
    pub fn new(name: &str, tasks: Vec<TaskInfo>) -> Options {
        let (name, role) = (name.to_owned(), "*".to_owned());
        Options { name, tasks, is_group: false, kill_after: None, role, account: None }
    }
}

/// A task with a shell command. `resources` are such as `cpus:1;mem:128`.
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

/// Why a run has no result.
#[derive(Debug, thiserror::Error)]
pub enum ExecuteError {
    /// The text of the resources is not valid.
    #[error("`{text}` is not a list of resources; write for example cpus:1;mem:128")]
    Resources {
        /// The text.
        text: String,
        /// The error of the parser.
        source: ParseError,
    },
    /// The resources of a task are not valid.
    #[error("the resources of task `{task}` are not valid")]
    Task {
        /// The id of the task.
        task: String,
        /// What is wrong with them.
        source: ResourceError,
    },
    /// The run was cancelled, and the tasks are killed.
    #[error("cancelled")]
    Cancelled,
    /// See [`NoMaster`].
    #[error("gave up waiting for a master")]
    NoMaster(#[from] NoMaster),
    /// The master refused the framework.
    #[error("the master refuses the framework: {0}")]
    Refused(String),
    /// See [`SpawnError`].
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// The scheduler ended without a result.
    #[error("the scheduler ended unexpectedly")]
    Ended,
}

/// Something to show to the user.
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
        /// The executor of the task. That of a command has the id of the task.
        executor: ExecutorId,
    },
    /// The state of a task has changed.
    Update(Box<TaskStatus>),
    /// The connection to the master is back, or lost.
    Connected(bool),
    /// The framework has no master yet, for this reason.
    NoMaster(String),
}

/// Runs tasks on the cluster of `masters`, and returns the last status of each. Blocks until all have ended. `follow` gets
/// all events. The masters must be able to reach `node`.
pub fn run(
    node: &Node,
    masters: impl Into<Masters>,
    options: Options,
    follow: impl FnMut(&Event) + Send + 'static,
    cancel: &Cancel,
) -> Result<Vec<TaskStatus>, ExecuteError> {
    let mut capabilities = vec![capability::Type::MultiRole, capability::Type::ReservationRefinement];
    if options.tasks.iter().flat_map(|task| &task.resources).any(|resource| resource.name == "gpus") {
        capabilities.push(capability::Type::GpuResources);
    }
    let framework = FrameworkInfo {
        user: crate::user(),
        name: options.name.clone(),
        roles: vec![options.role.clone()],
        capabilities: capabilities.into_iter().map(|it| Capability { r#type: Some(it as i32) }).collect(),
        // The tasks go on if their agents restart.
        checkpoint: Some(true),
        ..Default::default()
    };
    let (promise, future) = Promise::new();
    let account = options.account.clone();
    let scheduler = ExecuteScheduler::new(options, Box::new(follow), promise)?;
    let options = SchedulerOptions { account, ..SchedulerOptions::default() };
    let driver = SchedulerDriver::start_with(node, scheduler, framework, masters, options)?;
    finish(driver, future, cancel, [ExecuteError::Ended, ExecuteError::Cancelled])
}
