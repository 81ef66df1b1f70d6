//! One executor with its tasks, until their terminal updates are acknowledged.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::time::Duration;

use api::v1::{
    ContainerId, ExecutorId, ExecutorInfo, FrameworkId, FrameworkInfo, NetworkInfo, Resource, Task, TaskId,
    TaskInfo, TaskState, TaskStatus, value::Scalar,
};
use indexmap::IndexMap;

use super::{COMPLETED_TASKS_MAX, Effect, ExecutorAddress, ExecutorEvent, Tell, task_state};
use crate::containers::{Ceiling, Termination};
use crate::resources::scalar_amount;

/// The states of an executor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExecutorState {
    /// It was launched and has not registered yet.
    Registering,
    /// An earlier agent has launched it, and it has not come back to this one yet.
    Recovering,
    /// It takes tasks.
    Running,
    /// It was asked to shut down, or its container is being destroyed.
    Terminating,
    /// Its container has ended; it stays until its updates are acknowledged.
    Terminated,
}

/// One executor in its container.
#[derive(Debug, Clone)]
pub(crate) struct Executor {
    pub info: ExecutorInfo,
    pub framework_id: FrameworkId,
    pub container_id: ContainerId,
    pub sandbox: PathBuf,
    pub state: ExecutorState,
    /// Where to send its events; `None` while it is not connected.
    pub address: Option<ExecutorAddress>,
    /// Its first process.
    pub pid: Option<u32>,
    /// Whether the agent created it for a command task. The master does not track such executors.
    pub for_command_task: bool,
    /// Whether its framework checkpoints, so that the executor can survive a restart of the agent.
    pub checkpoint: bool,
    /// The user it runs as; `None` for the agent's own.
    pub user: Option<String>,
    /// Tasks that were not sent to it yet.
    pub queued: IndexMap<TaskId, TaskInfo>,
    /// Those of them that have to be sent together.
    pub queued_groups: Vec<Vec<TaskId>>,
    /// Tasks that were sent to it and have not ended.
    pub launched: IndexMap<TaskId, Task>,
    /// Tasks that have ended, but whose terminal update is not acknowledged yet.
    pub terminated: IndexMap<TaskId, Task>,
    /// Tasks whose terminal update is acknowledged, oldest first.
    pub completed: VecDeque<Task>,
    /// The networks that its container has for itself.
    pub networks: Vec<NetworkInfo>,
    /// Whether a task was ever sent to it. If not, it is shut down once all its queued tasks were killed.
    pub was_sent: bool,
    /// The tasks that were sent over a connection that it has lost. It may not have received them.
    pub sent_before_reconnect: Vec<TaskId>,
    /// Why the agent ends it. A reason from the container takes precedence.
    pub pending_termination: Option<Termination>,
}

impl Executor {
    pub(crate) fn id(&self) -> &ExecutorId {
        &self.info.executor_id
    }

    pub(crate) fn name(&self) -> &str {
        self.info.name.as_deref().unwrap_or_default()
    }

    /// Whether it has the task: queued, running, or ended and not acknowledged.
    pub(crate) fn has(&self, task: &TaskId) -> bool {
        self.queued.contains_key(task)
            || self.launched.contains_key(task)
            || self.terminated.contains_key(task)
    }

    /// Whether its framework has named this user, for it or for one of its tasks.
    pub(crate) fn may_run_as(&self, user: &str) -> bool {
        let mut of_tasks = self.launched.values().filter_map(|task| task.user.as_deref());
        self.user.as_deref().is_none_or(|own| own == user) || of_tasks.any(|it| it == user)
    }

    /// Whether it has no task.
    pub(crate) fn is_idle(&self) -> bool {
        self.queued.is_empty() && self.launched.is_empty() && self.terminated.is_empty()
    }

    /// The resources of the executor and its tasks.
    pub(crate) fn resources(&self) -> impl Iterator<Item = &Resource> {
        let queued = self.queued.values().flat_map(|task| &task.resources);
        let launched = self.launched.values().flat_map(|task| &task.resources);
        self.info.resources.iter().chain(queued).chain(launched)
    }

    /// The effect that updates the container's resources. `has_cfs` is `--cgroups_enable_cfs`.
    pub(super) fn resize(&self, has_cfs: bool) -> Effect {
        Effect::Resize {
            container_id: self.container_id.clone(),
            resources: self.resources().cloned().collect(),
            limits: self.limits(has_cfs),
        }
    }

    fn limits(&self, has_cfs: bool) -> Ceiling {
        let queued = self.queued.values().map(|task| (&task.resources, &task.limits));
        let launched = self.launched.values().map(|task| (&task.resources, &task.limits));
        limits(&self.info.resources, queued.chain(launched), has_cfs)
    }

    /// The user that such an executor runs as; `None` for the agent's own.
    pub(super) fn user_of(
        info: &ExecutorInfo,
        framework: &FrameworkInfo,
        switch_user: bool,
    ) -> Option<String> {
        let own = info.command.as_ref().and_then(|command| command.user.clone());
        Some(own.unwrap_or_else(|| framework.user.clone())).filter(|user| switch_user && !user.is_empty())
    }

    /// How long it may take to shut down.
    pub(crate) fn shutdown_grace(&self, default: Duration) -> Duration {
        self.info
            .shutdown_grace_period
            .and_then(|grace| u64::try_from(grace.nanoseconds).ok())
            .map_or(default, Duration::from_nanos)
    }

    /// Addresses an event to this executor; `None` while it is not connected.
    pub(crate) fn tell(&self, event: ExecutorEvent) -> Option<Tell> {
        Some(Tell {
            address: self.address.clone()?,
            framework_id: self.framework_id.clone(),
            executor_id: self.info.executor_id.clone(),
            event,
        })
    }

    /// Applies a status to its task. Returns false for a second terminal status, which changes nothing.
    pub(super) fn note(&mut self, status: &TaskStatus, queued_as: impl FnOnce(TaskInfo) -> Task) -> bool {
        let id = &status.task_id;
        if self.terminated.contains_key(id) {
            return !task_state::of(status).is_terminal();
        }
        // Only the agent creates updates for a queued task, and only terminal ones.
        if let Some(task) = self.queued.shift_remove(id) {
            self.launched.insert(id.clone(), queued_as(task));
        }
        let Some(task) = self.launched.get_mut(id) else { return true };
        task_state::note(task, status);
        if task_state::of(status).is_terminal()
            && let Some(task) = self.launched.shift_remove(id)
        {
            self.terminated.insert(id.clone(), task);
        }
        true
    }

    /// The terminal update of a task was acknowledged.
    pub(super) fn complete(&mut self, task: &TaskId) {
        if let Some(task) = self.terminated.shift_remove(task) {
            self.remember(task);
        }
    }

    pub(super) fn remember(&mut self, task: Task) {
        if self.completed.len() == COMPLETED_TASKS_MAX {
            self.completed.pop_front();
        }
        self.completed.push_back(task);
    }

    /// The state of a task, if it is here.
    pub(crate) fn task_state(&self, task: &TaskId) -> Option<TaskState> {
        if self.queued.contains_key(task) {
            return Some(TaskState::TaskStaging);
        }
        self.launched.get(task).or_else(|| self.terminated.get(task)).map(task_state::of_task)
    }
}

/// The most that an executor and its tasks may use together. A task without a limit counts with its resources. But its cpus
/// are a limit only with `--cgroups_enable_cfs`; otherwise it may use more, and so may all of them.
pub(super) fn limits<'a>(
    of_executor: &[Resource],
    tasks: impl Iterator<Item = (&'a Vec<Resource>, &'a BTreeMap<String, Scalar>)> + Clone,
    has_cfs: bool,
) -> Ceiling {
    let limit = |name: &str| {
        let mut limited = tasks.clone().map(|(_, limits)| limits.contains_key(name));
        let counts = limited.clone().any(|it| it) && (has_cfs || name != "cpus" || limited.all(|it| it));
        counts.then(|| {
            let most = |(resources, limits): (&Vec<Resource>, &BTreeMap<String, Scalar>)| {
                limits.get(name).map_or_else(|| scalar_amount(resources, name), |limit| limit.value)
            };
            scalar_amount(of_executor, name) + tasks.clone().map(most).sum::<f64>()
        })
    };
    Ceiling { cpus: limit("cpus"), mem: limit("mem") }
}
