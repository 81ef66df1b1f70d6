//! The state machine of the frameworks, executors and tasks on this agent.
//!
//! Does no I/O and reads no clock. Each event is a method that records effects. The actor collects them with
//! [`Workload::take_effects`] and executes them in order.

mod admission;
mod archive;
mod command_task;
mod commands;
mod drain;
mod environment;
mod executor;
mod executor_registration;
mod framework;
mod history;
mod kill;
mod launch;
mod master;
mod pulls;
mod record;
mod recovery;
mod termination;
#[cfg(test)]
mod tests;
mod updates;

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use libprocess::Upid;
use mesos_api::internal::StatusUpdate;
use mesos_api::v1::{
    AgentId, AgentInfo, ContainerId, DrainConfig, ExecutorId, ExecutorInfo, FrameworkId, FrameworkInfo,
    KillPolicy, Resource, TaskId, TaskInfo,
};
use mesos_checkpoint::{ExecutorPath, Layout, Write};
use mesos_containerizer::{ContainerConfig, ResourceLimits};
use uuid::Uuid;

pub(crate) use self::admission::own_user;
pub use self::admission::unenforced_limit;
pub(crate) use self::command_task::EXECUTOR_ARGUMENTS;
pub(crate) use self::environment::java_library;
pub(crate) use self::executor::{Executor, ExecutorState, is_batch_worker};
pub(crate) use self::executor_registration::{ExecutorCallError, Subscription};
pub(crate) use self::framework::{Framework, FrameworkState};
pub(crate) use self::launch::{BATCH_WORKER_ARGUMENTS, DEFAULT_EXECUTOR_ARGUMENTS, RunTask, staging_task};
pub(crate) use self::record::Admission;
pub(crate) use self::updates::describe;
use crate::flags::Flags;
use crate::task_log::Record;
use crate::task_state::{COMPLETED_FRAMEWORKS_MAX, COMPLETED_TASKS_MAX};

/// Where to send an executor's events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ExecutorAddress {
    /// The libprocess address of a driver-based executor.
    Process(Upid),
    /// The `/api/v1/executor` stream of an HTTP executor, keyed by container.
    Stream { container_id: ContainerId },
    /// The container of a command task, which has no executor process. See `commands.rs`.
    Container(ContainerId),
}

/// An event for an executor.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ExecutorEvent {
    /// Confirms the registration.
    Registered {
        /// The `FrameworkInfo`, with `id` set.
        framework: Box<FrameworkInfo>,
        /// The executor as it was launched.
        executor: Box<ExecutorInfo>,
        agent: Box<AgentInfo>,
        container_id: ContainerId,
    },
    /// Run a task.
    Launch {
        /// The framework. Driver-based executors get it with each task.
        framework: Box<FrameworkInfo>,
        /// The libprocess address of the framework's driver.
        framework_pid: Option<String>,
        task: Box<TaskInfo>,
    },
    /// Run a task group.
    LaunchGroup { framework: Box<FrameworkInfo>, executor: Box<ExecutorInfo>, tasks: Vec<TaskInfo> },
    /// Kill a task.
    Kill {
        task_id: TaskId,
        /// Overrides the task's own kill policy.
        kill_policy: Option<KillPolicy>,
    },
    /// The agent has stored the update, so the executor need not resend it.
    Acknowledged { task_id: TaskId, uuid: Vec<u8> },
    /// A message from the framework.
    Message { data: Vec<u8> },
    /// Kill all tasks, then exit.
    Shutdown,
}

/// An event addressed to an executor.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ExecutorNotification {
    pub address: ExecutorAddress,
    pub framework_id: FrameworkId,
    pub executor_id: ExecutorId,
    pub event: ExecutorEvent,
}

/// The kind of a container's timeout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Timeout {
    /// [`Workload::registration_timeout`].
    Registration,
    /// [`Workload::kill_timeout`].
    Kill,
    /// [`Workload::shutdown_timeout`].
    Shutdown,
}

/// An action for the actor to execute after an event.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Effect {
    /// Change a file. Later effects wait for it. If the write fails, they continue, and the write is retried.
    Write(Write),
    /// Append a record to the task log, in the same way.
    Record(Record),
    /// Append the records without which tasks must not run. If that fails, the later effects of this event are skipped, and
    /// [`Workload::not_recorded`] is called.
    Admit(Box<Admission>),
    /// Start a container.
    Launch(Box<ContainerConfig>),
    /// Recover a container launched before the agent restarted. Its termination is reported as usual.
    Recover(Box<ContainerConfig>),
    /// Ask a driver-based executor to reregister.
    Reconnect { to: Upid },
    /// Change the resources that a container may use. Later effects wait for it, because a new task may need them.
    Resize {
        container_id: ContainerId,
        /// The resources of its executor and all its tasks.
        resources: Vec<Resource>,
        /// The container's resource limits.
        limits: ResourceLimits,
    },
    /// Tell the custom isolators how a task has ended.
    TaskEnded { container_id: ContainerId, status: Box<mesos_api::v1::TaskStatus> },
    /// Ask a command task to exit, and kill it after the grace period.
    Stop { container_id: ContainerId, grace: Duration },
    /// Destroy a container. Its termination is reported as usual.
    Destroy { container_id: ContainerId },
    /// Tell the containerizer that no later agent needs the exit status of a container.
    AcknowledgeExit { container_id: ContainerId },
    /// Send an event to an executor.
    ExecutorNotification(Box<ExecutorNotification>),
    /// Store an update and forward it to the master. If it came from an executor, acknowledge it afterwards.
    Store {
        update: Box<StatusUpdate>,
        /// The container of the task's executor, for checkpointing frameworks.
        checkpoint: Option<ContainerId>,
        then: Option<Box<ExecutorNotification>>,
    },
    /// Acknowledge an update that is not stored, once the updates before it are on disk. It may be a duplicate of one of them.
    AcknowledgeIgnored(Box<ExecutorNotification>),
    /// Report to the master that an executor has exited.
    ExitedExecutor {
        framework_id: FrameworkId,
        executor_id: ExecutorId,
        /// The wait status, -1 when unknown.
        status: i32,
    },
    /// Call the handler of a container's timeout after a delay.
    After { delay: Duration, container_id: ContainerId, timeout: Timeout },
    /// Schedule directories for garbage collection after `--gc_delay`.
    ScheduleGc { paths: Vec<Arc<Path>> },
    /// Unschedule directories from garbage collection. Later effects wait for any removal in progress.
    UnscheduleGc { paths: Vec<PathBuf> },
    /// Drop all status updates of a removed framework.
    ForgetUpdates { framework_id: FrameworkId },
}

/// The settings of the agent that the workload needs.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub flags: Arc<Flags>,
    /// The paths of the agent's files.
    pub layout: Layout,
    /// The agent's libprocess address, `slave(1)@ip:port`.
    pub upid: String,
    /// The agent's `ip:port`.
    pub endpoint: String,
    /// The agent's IP address. Containers without their own network share it.
    pub ip: String,
    /// The value of `--ip`, or of `LIBPROCESS_IP` in the agent's environment.
    pub libprocess_ip: Option<String>,
    /// The path of `libmesos.so`, for Java executors.
    pub java_library: Option<PathBuf>,
    /// See [`own_user`].
    pub own_user: Vec<String>,
    /// Whether the cluster is from `mesos init`.
    pub separates_teams: bool,
    /// The key that signs executor tokens, if executor authentication is enabled.
    pub key: Option<mesos_auth::token::Key>,
    /// The version of the agent's resources. Tasks launched against another version are rejected.
    pub resource_version: Vec<u8>,
}

/// All active and recently completed frameworks, executors and tasks.
pub(crate) struct Workload {
    /// The time of the current event, in seconds since the epoch.
    pub now: f64,
    /// Generates random UUIDs. Set by the actor at startup.
    pub uuids: Box<dyn FnMut() -> Uuid + Send>,
    effects: Vec<Effect>,
    pub settings: Settings,
    /// The `AgentInfo`. It contains the ID once the agent has registered.
    pub info: AgentInfo,
    /// Dynamic reservations and volumes, as last received from the master.
    pub checkpointed_resources: Vec<Resource>,
    frameworks: BTreeMap<FrameworkId, Framework>,
    completed: VecDeque<Framework>,
    /// The executor in each container.
    containers: BTreeMap<ContainerId, (FrameworkId, ExecutorId)>,
    /// Directories scheduled for garbage collection. A new container that reuses one must unschedule it.
    /// The paths are shared with the garbage collector.
    to_remove: std::collections::HashSet<Arc<Path>>,
    /// Bytes of completed executors and tasks that were added since the history was last trimmed.
    history_growth: usize,
    /// Set while the agent is being drained.
    pub draining: Option<DrainConfig>,
    /// When the drain started, in seconds since the epoch.
    pub drained_since: Option<f64>,
    /// The tasks that the latest cancelled drain has killed.
    drained_tasks: std::collections::BTreeSet<(FrameworkId, TaskId)>,
    /// The agent is shutting down, so it does not wait for acknowledgements.
    terminating: bool,
    /// Why the task log may lack tasks that have run. Set until the agent has reregistered.
    lost: Option<String>,
}

impl Workload {
    pub(crate) fn new(settings: Settings, info: AgentInfo) -> Workload {
        Workload {
            now: 0.0,
            uuids: Box::new(Uuid::nil),
            effects: Vec::new(),
            settings,
            info,
            checkpointed_resources: Vec::new(),
            frameworks: BTreeMap::new(),
            completed: VecDeque::new(),
            containers: BTreeMap::new(),
            to_remove: Default::default(),
            history_growth: 0,
            draining: None,
            drained_since: None,
            drained_tasks: Default::default(),
            terminating: false,
            lost: None,
        }
    }

    /// Takes the effects of all events so far, in order.
    pub(crate) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// The agent's id; empty before the first registration.
    pub(crate) fn agent_id(&self) -> AgentId {
        self.info.id.clone().unwrap_or_default()
    }

    /// The frameworks that have executors here.
    pub(crate) fn frameworks(&self) -> impl ExactSizeIterator<Item = &Framework> {
        self.frameworks.values()
    }

    pub(crate) fn framework(&self, id: &FrameworkId) -> Option<&Framework> {
        self.frameworks.get(id)
    }

    /// Returns the completed frameworks, oldest first.
    pub(crate) fn completed_frameworks(&self) -> impl ExactSizeIterator<Item = &Framework> {
        self.completed.iter()
    }

    /// The executor in a container.
    pub(crate) fn executor_of(&self, container_id: &ContainerId) -> Option<&Executor> {
        let (framework_id, executor_id) = self.containers.get(container_id)?;
        self.frameworks.get(framework_id)?.executors.get(executor_id)
    }

    /// Returns the sandbox of an executor's container or one of its nested containers.
    pub(crate) fn sandbox(&self, container_id: &ContainerId) -> Option<PathBuf> {
        let (framework, executor) = self.containers.get(container_id.root())?;
        let (agent, layout) = (self.agent_id(), &self.settings.layout);
        let path = ExecutorPath { agent: &agent, framework, executor };
        Some(layout.sandbox(path, container_id))
    }

    /// The container that a task runs in.
    pub(crate) fn container_of_task(
        &self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
    ) -> Option<ContainerId> {
        let framework = self.frameworks.get(framework_id)?;
        let executor = framework.executors.values().find(|it| it.launched.contains_key(task_id))?;
        // The default executor reports each task's nested container in its status updates.
        let statuses = executor.launched[task_id].statuses.iter().rev();
        let told =
            statuses.filter_map(|status| status.container_status.as_ref()?.container_id.clone()).next();
        let container = told.filter(|it| *it.root() == executor.container_id);
        Some(container.unwrap_or_else(|| executor.container_id.clone()))
    }

    /// The container of the executor with this libprocess address.
    pub(crate) fn container_of(&self, address: &Upid) -> Option<&ContainerId> {
        let is_it = |executor: &&Executor| matches!(&executor.address, Some(ExecutorAddress::Process(at)) if at == address);
        self.executors().map(|(_, executor)| executor).find(is_it).map(|executor| &executor.container_id)
    }

    fn executor_mut(&mut self, container_id: &ContainerId) -> Option<&mut Executor> {
        let (framework_id, executor_id) = self.containers.get(container_id)?;
        self.frameworks.get_mut(framework_id)?.executors.get_mut(executor_id)
    }

    /// The framework of the executor in a container, and that executor's id.
    fn framework_mut(&mut self, container_id: &ContainerId) -> Option<(&mut Framework, ExecutorId)> {
        let (framework_id, executor_id) = self.containers.get(container_id)?;
        Some((self.frameworks.get_mut(framework_id)?, executor_id.clone()))
    }

    /// Every executor with its framework.
    pub(crate) fn executors(&self) -> impl Iterator<Item = (&Framework, &Executor)> {
        self.frameworks
            .values()
            .flat_map(|framework| framework.executors.values().map(move |e| (framework, e)))
    }

    /// Panics if the state is inconsistent. Tests call this after every step.
    pub(crate) fn check_invariants(&self) {
        for (container_id, (framework_id, executor_id)) in &self.containers {
            let executor = self.frameworks.get(framework_id).and_then(|f| f.executors.get(executor_id));
            assert!(
                executor.is_some_and(|executor| executor.container_id == *container_id),
                "the executor of container {container_id} is missing, or has another container"
            );
        }
        for (framework, executor) in self.executors() {
            assert_eq!(framework.id, executor.framework_id, "an executor is stored under its own framework");
            assert!(self.containers.contains_key(&executor.container_id), "an executor's container is known");
            for task in executor.queued.keys() {
                assert!(
                    !executor.launched.contains_key(task) && !executor.terminated.contains_key(task),
                    "a task is queued, launched or terminated, and one of them only"
                );
            }
            for task in executor.launched.keys() {
                assert!(!executor.terminated.contains_key(task), "a launched task has not terminated");
            }
            assert!(
                executor.state != ExecutorState::Terminated
                    || (executor.queued.is_empty() && executor.launched.is_empty()),
                "a terminated executor has no live tasks"
            );
            assert!(executor.completed.len() <= COMPLETED_TASKS_MAX);
        }
        assert!(self.completed.len() <= COMPLETED_FRAMEWORKS_MAX);
    }
}
