//! Recovers executors and tasks after an agent restart.
//!
//! The executors are still running. Driver-based executors are asked to reregister, and HTTP executors
//! resubscribe on their own. The agent does not register with a master until all have done so or the timeout
//! expires, so that the master learns of all tasks at once.

use std::sync::Arc;

use libprocess::{Time, Upid};
use mesos_api::gpus::SharedGpu;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{ContainerId, ContainerInfo, FrameworkId, TaskState};
use mesos_checkpoint::ExecutorPath;
use mesos_containerizer::{ContainerConfig, TaskConfig, Termination};
use tracing::info;

use super::framework::{dropped, state_or_lost};
use super::{Effect, Executor, ExecutorAddress, ExecutorState, Framework, FrameworkState, Workload};
use crate::recovery::{RecoveredFramework, RecoveredState};
use crate::status_updates::streams::RecoveredUpdates;
use crate::task_log::record::ExecutorCheckpoint;
use crate::task_state;

impl Workload {
    /// Restores the workload from checkpoints. Returns the tasks' status updates.
    pub(crate) fn recover(&mut self, past: RecoveredState) -> Vec<RecoveredUpdates> {
        let mut updates = Vec::new();
        self.checkpointed_resources = past.resources;
        if let Some(id) = past.info.and_then(|info| info.id) {
            self.info.id = Some(id);
        }
        self.lost = past.lost;
        self.draining = past.drain;
        self.drained_since = past.drained_since.map(Time::as_secs_f64);
        for framework in past.completed.into_iter().chain(past.frameworks) {
            self.recover_framework(framework, &mut updates);
        }
        // The caller schedules the garbage collection, because the delay started before the restart.
        self.to_remove.extend(past.over.into_iter().map(|(path, _)| Arc::from(path)));
        self.trim_history();
        self.finish_drain();
        updates
    }

    fn recover_framework(&mut self, past: RecoveredFramework, updates: &mut Vec<RecoveredUpdates>) {
        let Some(id) = past.info.id.clone() else { return };
        let mut framework = Framework {
            id: id.clone(),
            info: past.info,
            pid: past.pid,
            state: FrameworkState::Running,
            executors: Default::default(),
            completed_executors: Default::default(),
        };
        for executor in past.completed {
            let executor = self.completed_executor(&id, executor);
            framework.remember(executor, self.settings.flags.max_completed_executors_per_framework);
        }
        if past.executors.is_empty() {
            return self.completed.push_back(framework);
        }
        self.frameworks.insert(id.clone(), framework);
        for executor in past.executors {
            self.recover_executor(&id, executor, updates);
        }
    }

    /// Restores a completed executor.
    fn completed_executor(&self, framework_id: &FrameworkId, past: ExecutorCheckpoint) -> Executor {
        let mut executor = self.restore_executor(framework_id, &past);
        executor.state = ExecutorState::Terminated;
        executor.address = None;
        for mut task in past.completed {
            // Tasks of a framework that was shut down have no terminal update.
            if !task_state::of_task(&task).is_terminal() {
                task.state = TaskState::TaskKilled as i32;
            }
            executor.remember(task);
        }
        executor
    }

    /// Restores an executor without its tasks.
    fn restore_executor(&self, framework_id: &FrameworkId, past: &ExecutorCheckpoint) -> Executor {
        let agent_id = self.agent_id();
        let path =
            ExecutorPath { agent: &agent_id, framework: framework_id, executor: &past.info.executor_id };
        Executor {
            info: past.info.clone(),
            framework_id: framework_id.clone(),
            container_id: past.container_id.clone(),
            sandbox: self.settings.layout.sandbox(path, &past.container_id),
            state: ExecutorState::Recovering,
            address: past.address.as_deref().and_then(Upid::parse_ip).map(ExecutorAddress::Process),
            pid: None,
            for_command_task: past.for_command_task,
            checkpoint: true,
            user: None,
            queued: Default::default(),
            queued_groups: Default::default(),
            launched: Default::default(),
            terminated: Default::default(),
            completed: Default::default(),
            networks: Vec::new(),
            was_sent: true,
            sent_before_reconnect: Vec::new(),
            early_updates: Vec::new(),
            pending_termination: None,
            privileges: Default::default(),
            trusts_image_users: false,
            team_number: past.team_number,
        }
    }

    fn recover_executor(
        &mut self,
        framework_id: &FrameworkId,
        past: ExecutorCheckpoint,
        updates: &mut Vec<RecoveredUpdates>,
    ) {
        let agent_id = self.agent_id();
        let executor_id = past.info.executor_id.clone();
        let path = ExecutorPath { agent: &agent_id, framework: framework_id, executor: &executor_id };
        let (layout, container_id) = (&self.settings.layout, past.container_id.clone());
        let as_it_was = self.restore_executor(framework_id, &past);
        let Some(framework) = self.frameworks.get_mut(framework_id) else { return };
        let ended = |state, message: &str| Termination {
            state: Some(state),
            reason: Some(Reason::AgentRestarted),
            message: message.to_owned(),
            ..Default::default()
        };
        let gone = state_or_lost(&framework.info, TaskState::TaskGone);
        let user = Executor::user_of(&past.info, &framework.info, self.settings.flags.switch_user);
        let is_lost = past.lost.is_some();
        let pending_termination = match &past.lost {
            // The record of its registration may be missing.
            Some(why) => Some(ended(gone, why)),
            None if past.has_registered => None,
            // No task was sent to an executor that had not registered.
            None => Some(ended(
                dropped(&framework.info),
                "the agent restarted before the task had reached its executor",
            )),
        };
        let mut executor = Executor { user: user.clone(), pending_termination, ..as_it_was };
        if past.for_command_task && past.has_registered && past.address.is_none() {
            executor.address = Some(ExecutorAddress::Container(container_id.clone()));
        }
        executor.completed = past.completed.into();
        for past in past.tasks.into_values() {
            let (task_id, mut task) = (past.task.task_id.clone(), past.task);
            // The master compares this with what it has acknowledged.
            if let Some(sent) = past.pending.first() {
                task.status_update_state = Some(sent.status.state);
                task.status_update_uuid = sent.uuid.clone();
            }
            let has_ended = task_state::of_task(&task).is_terminal();
            let tasks = if has_ended { &mut executor.terminated } else { &mut executor.launched };
            tasks.insert(task_id.clone(), task);
            updates.push(RecoveredUpdates {
                framework_id: framework_id.clone(),
                task_id,
                container_id: container_id.clone(),
                pending: past.pending,
                acknowledged: past.acknowledged,
            });
        }
        let reconnect = executor.address.clone();
        let container = |id: &ContainerId, info: Option<ContainerInfo>| ContainerConfig {
            id: id.clone(),
            container: info,
            sandbox: layout.sandbox(path, id),
            user: user.clone(),
            is_checkpointed: true,
            ..ContainerConfig::default()
        };
        let nested: Vec<_> = past
            .nested
            .into_iter()
            .map(|it| ContainerConfig { user: it.user, ..container(&it.id, it.info) })
            .collect();
        let last_status =
            executor.launched.values().find_map(|it| it.statuses.last().cloned()).unwrap_or_default();
        let task = || Arc::new(TaskConfig { last_status: Some(last_status), ..TaskConfig::default() });
        let container = ContainerConfig {
            task: executor.has_no_process().then(task),
            command: executor.info.command.clone().unwrap_or_default(),
            resources: executor.resources().cloned().collect(),
            shared_gpu: executor
                .launched
                .values()
                .find_map(|task| SharedGpu::of_labels(task.labels.as_ref())),
            ..container(&container_id, executor.info.container.clone())
        };
        framework.executors.insert(executor.info.executor_id.clone(), executor);
        self.containers.insert(container_id.clone(), (framework_id.clone(), executor_id));
        if is_lost {
            return self.terminated(&container_id, Termination::default());
        }
        let containers = std::iter::once(container).chain(nested);
        self.effects.extend(containers.map(|container| Effect::Recover(Box::new(container))));
        if !past.has_registered {
            self.destroy_recovering(&container_id);
        } else if let Some(ExecutorAddress::Process(to)) = reconnect {
            self.effects.push(Effect::Reconnect { to });
        }
    }

    /// Returns whether any executor is still expected to reregister.
    pub(crate) fn is_recovering(&self) -> bool {
        self.executors().any(|(_, executor)| executor.state == ExecutorState::Recovering)
    }

    /// Resends the reconnect request to drivers that have not reregistered.
    pub(crate) fn reconnect_again(&mut self) {
        for executor in self.frameworks.values().flat_map(|framework| framework.executors.values()) {
            if let (ExecutorState::Recovering, Some(ExecutorAddress::Process(to))) =
                (executor.state, &executor.address)
            {
                self.effects.push(Effect::Reconnect { to: to.clone() });
            }
        }
    }

    /// Destroys the executors that did not reregister in time.
    pub(crate) fn recovery_timeout(&mut self) {
        // The supervisor vouches for a command task, however long its isolators take to recover.
        for executor in self.frameworks.values_mut().flat_map(|it| it.executors.values_mut()) {
            if executor.state == ExecutorState::Recovering && executor.has_no_process() {
                executor.state = ExecutorState::Running;
            }
        }
        let waited = &self.settings.flags.executor_reregistration_timeout;
        let message = format!("the executor did not reregister within {waited} after the agent restarted");
        self.destroy_all_recovering(Reason::ExecutorReregistrationTimeout, &message);
    }

    /// Destroys the recovered executors, because the agent has a new IP address. The old address is in their
    /// environment, and in the endpoints that their frameworks have published.
    pub(crate) fn address_changed(&mut self) {
        self.destroy_all_recovering(Reason::AgentRestarted, "the agent restarted with another IP address");
    }

    fn destroy_all_recovering(&mut self, reason: Reason, message: &str) {
        let recovering = self.executors().filter(|(_, executor)| executor.state == ExecutorState::Recovering);
        let recovering: Vec<_> = recovering
            .map(|(framework, executor)| {
                (executor.container_id.clone(), state_or_lost(&framework.info, TaskState::TaskGone))
            })
            .collect();
        for (container_id, state) in recovering {
            if let Some(executor) = self.executor_mut(&container_id) {
                executor.pending_termination = Some(Termination {
                    state: Some(state),
                    reason: Some(reason),
                    message: message.to_owned(),
                    ..Default::default()
                });
            }
            self.destroy_recovering(&container_id);
        }
    }

    fn destroy_recovering(&mut self, container_id: &ContainerId) {
        info!(%container_id, "destroying a recovered executor");
        if let Some(executor) = self.executor_mut(container_id) {
            executor.state = ExecutorState::Terminating;
        }
        self.effects.push(Effect::Destroy { container_id: container_id.clone() });
    }

    /// Prepares for the agent to exit: shuts down frameworks that do not checkpoint, and leaves the other
    /// executors running.
    pub(crate) fn leave(&mut self) {
        let ended = self.frameworks.values().filter(|framework| !framework.checkpoint());
        let ended: Vec<_> = ended.map(|framework| framework.id.clone()).collect();
        ended.iter().for_each(|id| self.shutdown_framework(id));
    }

    /// Returns whether all remaining executors can survive an agent restart.
    pub(crate) fn can_survive_restart(&self) -> bool {
        self.frameworks.values().all(Framework::checkpoint)
    }
}
