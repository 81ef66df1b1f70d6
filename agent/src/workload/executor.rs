//! An executor and its tasks. Tasks are tracked until their terminal updates are acknowledged.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::time::Duration;

use indexmap::IndexMap;
use mesos_api::internal::StatusUpdate;
use mesos_api::v1::value::Scalar;
use mesos_api::v1::{
    ContainerId, ExecutorId, ExecutorInfo, FrameworkId, FrameworkInfo, NetworkInfo, Resource, Task, TaskId,
    TaskInfo, TaskState, TaskStatus, executor_info,
};
use mesos_auth::admission::{Needs, Nesting, Privilege};
use mesos_containerizer::host::machine::scalar_amount;
use mesos_containerizer::{ResourceLimits, Termination};

use super::{Effect, ExecutorAddress, ExecutorEvent, ExecutorNotification};
use crate::task_state::{self, COMPLETED_TASKS_MAX};

/// An executor's lifecycle state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExecutorState {
    /// Launched but not yet registered.
    Registering,
    /// Recovered from a checkpoint but not yet reregistered.
    Recovering,
    /// Registered and accepting tasks.
    Running,
    /// Asked to shut down, or its container is being destroyed.
    Terminating,
    /// The container has terminated. The executor is kept until its updates are acknowledged.
    Terminated,
}

/// One run of an executor.
#[derive(Debug, Clone)]
pub(crate) struct Executor {
    pub info: ExecutorInfo,
    pub framework_id: FrameworkId,
    pub container_id: ContainerId,
    pub sandbox: PathBuf,
    pub state: ExecutorState,
    /// Where to send events. `None` while the executor is disconnected.
    pub address: Option<ExecutorAddress>,
    /// The PID of the container's first process.
    pub pid: Option<u32>,
    /// Whether the agent created it for a command task. The master does not track such executors.
    pub for_command_task: bool,
    /// Whether its framework checkpoints, so that the executor can survive a restart of the agent.
    pub checkpoint: bool,
    /// The user it runs as; `None` for the agent's own.
    pub user: Option<String>,
    /// Tasks not yet sent to the executor.
    pub queued: IndexMap<TaskId, TaskInfo>,
    /// Task groups among the queued tasks. Each group is sent atomically.
    pub queued_groups: Vec<Vec<TaskId>>,
    /// Non-terminal tasks that were sent to the executor.
    pub launched: IndexMap<TaskId, Task>,
    /// Terminated tasks whose terminal update is unacknowledged.
    pub terminated: IndexMap<TaskId, Task>,
    /// Tasks whose terminal update is acknowledged, oldest first.
    pub completed: VecDeque<Task>,
    /// The container's own networks. Empty on the host network.
    pub networks: Vec<NetworkInfo>,
    /// Whether the executor was ever sent a task. If not, it is shut down once all its queued tasks are
    /// killed.
    pub was_sent: bool,
    /// Tasks sent over a connection that has since broken. The executor may not have received them.
    pub sent_before_reconnect: Vec<TaskId>,
    /// Updates that arrived after an agent restart and before the executor reregistered. They may have overtaken updates
    /// that were lost with the previous agent, so they are applied only if the executor exits without resending them.
    pub early_updates: Vec<StatusUpdate>,
    /// Why the agent is terminating the executor. A reason from the containerizer takes precedence.
    pub pending_termination: Option<Termination>,
    /// The privileges that the master has admitted for the executor and its tasks since the agent started.
    pub privileges: BTreeSet<Privilege>,
    /// Whether images may define the users of nested containers. Not checkpointed.
    pub trusts_image_users: bool,
    /// Selects the subordinate IDs of its nested containers.
    pub team_number: Option<u32>,
}

impl Executor {
    /// Returns whether the executor is part of the agent's binary.
    pub(super) fn is_built_in(&self) -> bool {
        self.for_command_task
            || self.info.r#type() == executor_info::Type::Default
            || is_batch_worker(&self.info)
    }

    /// Returns whether the agent itself runs this executor's task, which has been sent. See `commands.rs`.
    pub(crate) fn has_no_process(&self) -> bool {
        matches!(self.address, Some(ExecutorAddress::Container(_)))
    }

    pub(crate) fn id(&self) -> &ExecutorId {
        &self.info.executor_id
    }

    pub(crate) fn name(&self) -> &str {
        self.info.name.as_deref().unwrap_or_default()
    }

    /// Returns whether the task is queued, launched, or terminated but unacknowledged.
    pub(crate) fn has(&self, task: &TaskId) -> bool {
        self.queued.contains_key(task)
            || self.launched.contains_key(task)
            || self.terminated.contains_key(task)
    }

    /// Returns whether the framework named `user` for this executor or one of its tasks. Always true if the
    /// executor runs as the agent's user.
    pub(crate) fn may_run_as(&self, user: &str) -> bool {
        let mut of_tasks = self.launched.values().filter_map(|task| task.user.as_deref());
        self.user.as_deref().is_none_or(|own| own == user) || of_tasks.any(|it| it == user)
    }

    /// Returns the privileges that the executor's nested containers may have. Checkpoints lack the tasks' commands, so
    /// the privileges for their URIs do not survive a restart of the agent.
    pub(crate) fn admitted(&self) -> BTreeSet<Privilege> {
        let mut admitted = Needs { privileges: self.privileges.clone(), ..Needs::default() };
        admitted.add(self.info.command.as_ref(), self.info.container.as_ref(), Nesting::TopLevel);
        for task in self.launched.values() {
            let check = task.health_check.as_ref().and_then(|it| it.command.as_ref());
            admitted.add(check, task.container.as_deref(), Nesting::Nested);
        }
        admitted.privileges
    }

    /// Returns whether the executor has no queued, launched or unacknowledged tasks.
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

    fn limits(&self, has_cfs: bool) -> ResourceLimits {
        let queued = self.queued.values().map(|task| (&task.resources, &task.limits));
        let launched = self.launched.values().map(|task| (&task.resources, &task.limits));
        limits(&self.info.resources, queued.chain(launched), has_cfs)
    }

    /// Returns the user to run an executor as, or `None` for the agent's user.
    pub(super) fn user_of(
        info: &ExecutorInfo,
        framework: &FrameworkInfo,
        switch_user: bool,
    ) -> Option<String> {
        let own = info.command.as_ref().and_then(|command| command.user.clone());
        Some(own.unwrap_or_else(|| framework.user.clone())).filter(|user| switch_user && !user.is_empty())
    }

    /// Returns the executor's shutdown grace period.
    pub(crate) fn shutdown_grace(&self, default: Duration) -> Duration {
        self.info
            .shutdown_grace_period
            .and_then(|grace| u64::try_from(grace.nanoseconds).ok())
            .map_or(default, Duration::from_nanos)
    }

    /// Addresses an event to this executor; `None` while it is not connected.
    pub(crate) fn notification(&self, event: ExecutorEvent) -> Option<ExecutorNotification> {
        Some(ExecutorNotification {
            address: self.address.clone()?,
            framework_id: self.framework_id.clone(),
            executor_id: self.info.executor_id.clone(),
            event,
        })
    }

    /// Applies a status to its task. Returns false if the task has already terminated, and changes nothing then.
    pub(super) fn note(&mut self, status: &TaskStatus, queued_as: impl FnOnce(TaskInfo) -> Task) -> bool {
        let id = &status.task_id;
        if self.terminated.contains_key(id) {
            return false;
        }
        // Only the agent creates updates for a queued task, and only terminal ones.
        if let Some(task) = self.queued.shift_remove(id) {
            self.launched.insert(id.clone(), queued_as(task));
        }
        let Some(task) = self.launched.get_mut(id) else { return true };
        task_state::apply_status(task, status);
        if task_state::of(status).is_terminal()
            && let Some(task) = self.launched.shift_remove(id)
        {
            self.terminated.insert(id.clone(), task);
        }
        true
    }

    /// Moves a task to `completed` once its terminal update is acknowledged.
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

/// Computes the combined limits of an executor and its tasks. A task without a limit contributes its request.
/// For CPUs that holds only with `--cgroups_enable_cfs`; otherwise such a task is unlimited, and so is the
/// whole container.
pub(super) fn limits<'a>(
    of_executor: &[Resource],
    tasks: impl Iterator<Item = (&'a Vec<Resource>, &'a BTreeMap<String, Scalar>)> + Clone,
    has_cfs: bool,
) -> ResourceLimits {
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
    ResourceLimits { cpus: limit("cpus"), mem: limit("mem") }
}

/// Returns whether the executor is the batch queue's worker.
pub(crate) fn is_batch_worker(info: &ExecutorInfo) -> bool {
    info.command
        .as_ref()
        .is_some_and(|it| !it.shell() && it.value() == mesos_api::built_in::BATCH_WORKER_COMMAND)
}
