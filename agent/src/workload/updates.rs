//! Handles status updates from executors and from the agent, and acknowledgements of terminal updates.

use libprocess::Upid;
use mesos_api::internal::StatusUpdate;
use mesos_api::v1::task_status::{Reason, Source};
use mesos_api::v1::{
    ContainerId, ContainerStatus, ExecutorId, FrameworkId, NetworkInfo, TaskId, TaskState, TaskStatus,
    network_info,
};
use tracing::debug;

use super::{
    Effect, Executor, ExecutorAddress, ExecutorEvent, ExecutorNotification, ExecutorState, FrameworkState,
    Workload, launch,
};
use crate::task_state;

/// How many of an executor's most recent updates are held until it reregisters.
const EARLY_UPDATES_MAX: usize = 64;

/// Why an executor's update is ignored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StatusUpdateError {
    /// Without a valid uuid it could not be acknowledged.
    #[error("the update of task `{0}` has no uuid of 16 bytes")]
    Uuid(String),
    /// It names another agent.
    #[error("the update of task `{0}` is from agent `{1}`")]
    Agent(String, String),
    /// The framework is unknown or is being shut down.
    #[error("framework `{0}` is unknown on this agent, or is being shut down")]
    Framework(String),
    /// Only the executors of a framework may report on its tasks.
    #[error("the update of task `{0}` comes from {1}, which is not an executor of its framework")]
    Sender(String, Upid),
    /// Executors may not report TASK_STAGING.
    #[error("an executor reports TASK_STAGING for task `{0}`, which only masters and agents may")]
    Staging(String),
    /// The task id is invalid.
    #[error("the update has an invalid task id: {0}")]
    Task(#[from] mesos_api::ids::IdError),
}

impl Workload {
    /// Handles an update from an executor. The acknowledgement is sent to `address`.
    pub(crate) fn status_update(
        &mut self,
        mut update: StatusUpdate,
        address: ExecutorAddress,
    ) -> Result<(), StatusUpdateError> {
        let task_id = update.status.task_id.clone();
        task_id.validate()?;
        match &update.uuid {
            Some(uuid) if uuid.len() == 16 => update.status.uuid = Some(uuid.clone()),
            _ => return Err(StatusUpdateError::Uuid(task_id.to_string())),
        }
        let agent_id = self.agent_id();
        if let Some(claimed) = update.slave_id.as_ref().filter(|claimed| **claimed != agent_id) {
            return Err(StatusUpdateError::Agent(task_id.to_string(), claimed.to_string()));
        }
        let framework_id = update.framework_id.clone();
        let framework = match self.frameworks.get(&framework_id) {
            Some(framework) if framework.state == FrameworkState::Running => framework,
            _ => return Err(StatusUpdateError::Framework(framework_id.to_string())),
        };
        let is_at_address = |executor: &Executor| executor.address.as_ref() == Some(&address);
        if let ExecutorAddress::Process(from) = &address
            && framework.find_executor(task_id.as_str(), is_at_address).is_none()
        {
            return Err(StatusUpdateError::Sender(task_id.to_string(), from.clone()));
        }
        let executor_id = update.executor_id.clone();
        let executor = framework
            .executor_with(&task_id)
            .or_else(|| executor_id.as_ref().and_then(|id| framework.executors.get(id)));
        let is_sender = |it: &&Executor| match &address {
            ExecutorAddress::Stream { container_id } => it.container_id == *container_id,
            ExecutorAddress::Process(_) | ExecutorAddress::Container(_) => is_at_address(it),
        };
        // One framework can run the tasks of several tenants. Apache Mesos forwards an update for any task ID, and frameworks
        // for a single tenant rely on that.
        let is_foreign = match executor.filter(|it| it.has(&task_id)) {
            Some(executor) if is_sender(&executor) => false,
            _ if self.settings.separates_teams => true,
            _ => executor.is_some_and(|it| {
                framework.executors.values().filter(is_sender).any(|own| own.user != it.user)
            }),
        };
        if is_foreign {
            // It may be a retry for a task that has completed since, so it is acknowledged.
            debug!(task = task_id.as_str(), "ignoring an update of a task that its sender does not have");
            let event = ExecutorEvent::Acknowledged { task_id, uuid: update.uuid.unwrap_or_default() };
            let executor_id = executor_id.unwrap_or_default();
            let notification = ExecutorNotification { address, framework_id, executor_id, event };
            self.effects.push(Effect::AcknowledgeIgnored(Box::new(notification)));
            return Ok(());
        }
        if task_state::of(&update.status) == TaskState::TaskStaging {
            if let Some(container_id) = executor.map(|executor| executor.container_id.clone()) {
                self.shut_down(&container_id);
            }
            return Err(StatusUpdateError::Staging(task_id.to_string()));
        }
        if let Some(executor) = executor {
            update.executor_id.get_or_insert_with(|| executor.id().clone());
        }
        update.slave_id = Some(agent_id.clone());
        let status = &mut update.status;
        status.source = Some(Source::Executor as i32);
        status.agent_id = Some(agent_id);
        status.executor_id = update.executor_id.clone();
        self.apply_drain_reason(&framework_id, status);
        let timestamp = if update.timestamp > 0.0 { update.timestamp } else { self.now };
        status.timestamp.get_or_insert(timestamp);
        let framework = self.frameworks.get_mut(&framework_id);
        let sender = framework.and_then(|it| it.find_executor_mut(task_id.as_str(), is_at_address));
        match sender.filter(|it| it.state == ExecutorState::Recovering) {
            Some(sender) => {
                if sender.early_updates.len() == EARLY_UPDATES_MAX {
                    sender.early_updates.remove(0);
                }
                sender.early_updates.push(update);
            }
            None => self.store(update, Some(address)),
        }
        Ok(())
    }

    /// Creates an agent-generated update. The task need not be known.
    pub(super) fn agent_update(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        executor_id: Option<ExecutorId>,
        state: TaskState,
        reason: Option<Reason>,
        message: &str,
    ) -> StatusUpdate {
        let uuid = (self.uuids)().as_bytes().to_vec();
        StatusUpdate {
            framework_id: framework_id.clone(),
            executor_id: executor_id.clone(),
            slave_id: Some(self.agent_id()),
            status: TaskStatus {
                task_id: task_id.clone(),
                state: state as i32,
                message: Some(message.to_owned()),
                source: Some(Source::Agent as i32),
                reason: reason.map(|reason| reason as i32),
                agent_id: Some(self.agent_id()),
                executor_id,
                timestamp: Some(self.now),
                uuid: Some(uuid.clone()),
                ..Default::default()
            },
            timestamp: self.now,
            uuid: Some(uuid),
            latest_state: Some(state as i32),
        }
    }

    /// Applies an update to its task, and records the effects that store it and send it to the master. `from` is the
    /// executor that sent it, if any.
    pub(super) fn store(&mut self, mut update: StatusUpdate, from: Option<ExecutorAddress>) {
        let (framework_id, task_id) = (update.framework_id.clone(), update.status.task_id.clone());
        let uuid = update.uuid.clone().unwrap_or_default();
        let ip = &self.settings.ip;
        let confirm = |executor_id: Option<ExecutorId>, address: Option<ExecutorAddress>| {
            let event = ExecutorEvent::Acknowledged { task_id: task_id.clone(), uuid: uuid.clone() };
            let executor_id = executor_id.unwrap_or_default();
            address.map(|address| {
                Box::new(ExecutorNotification {
                    address,
                    framework_id: framework_id.clone(),
                    executor_id,
                    event,
                })
            })
        };
        let by_task = self
            .frameworks
            .get_mut(&framework_id)
            .and_then(|framework| framework.find_executor_mut(task_id.as_str(), |it| it.has(&task_id)));
        let Some(executor) = by_task else {
            // The task is unknown or already completed. The framework gets the update anyway.
            let then = confirm(update.executor_id.clone(), from);
            return self.effects.push(Effect::Store { update: Box::new(update), checkpoint: None, then });
        };
        let executor_id = executor.id().clone();
        let of_command_executor = executor.for_command_task;
        // A task that never reached its executor has no container status.
        let state = task_state::of(&update.status);
        let in_container = executor.launched.contains_key(&task_id)
            && !matches!(state, TaskState::TaskDropped | TaskState::TaskLost);
        if from.is_some() || in_container {
            let container_status = update.status.container_status.get_or_insert_default();
            if container_status.network_infos.is_empty() {
                container_status.network_infos.clone_from(&executor.networks);
            }
            describe(container_status, &executor.container_id, executor.pid, ip);
        }
        let news = executor
            .note(&update.status, |task| launch::staging_task(task, &framework_id, of_command_executor));
        let then = confirm(Some(executor_id.clone()), from);
        if !news {
            // Nothing may follow a task's first terminal update, in its checkpoint or at its framework. Acknowledge this
            // update so that the executor does not resend it.
            debug!(task = task_id.as_str(), "ignoring an update of a terminated task");
            self.effects.extend(then.map(Effect::AcknowledgeIgnored));
            return;
        }
        let checkpoint = executor.checkpoint.then(|| executor.container_id.clone());
        update.latest_state = executor.task_state(&task_id).map(|state| state as i32);
        let ended = (state.is_terminal() && !self.settings.flags.own_isolators.is_empty()).then(|| {
            Effect::TaskEnded {
                container_id: executor.container_id.clone(),
                status: Box::new(update.status.clone()),
            }
        });
        self.effects.push(Effect::Store { update: Box::new(update), checkpoint, then });
        self.effects.extend(ended);
        // A command executor exits with its task, so it needs no resize.
        if state.is_terminal() && !of_command_executor && executor.state != ExecutorState::Terminated {
            self.effects.push(executor.resize(self.settings.flags.cgroups_enable_cfs));
        }
    }

    /// The current state of a task whose update is being sent to the master.
    pub(crate) fn latest_state(&self, update: &StatusUpdate) -> Option<TaskState> {
        let id = &update.status.task_id;
        let executor = self
            .frameworks
            .get(&update.framework_id)?
            .find_executor(id.as_str(), |it| has_dequeued(it, id))?;
        executor.launched.get(id).or_else(|| executor.terminated.get(id)).map(task_state::of_task)
    }

    /// Records on the task which of its updates was last forwarded to the master.
    pub(crate) fn record_forwarded(&mut self, update: &StatusUpdate) {
        let Some(framework) = self.frameworks.get_mut(&update.framework_id) else { return };
        let id = &update.status.task_id;
        let executor = framework.find_executor_mut(id.as_str(), |it| has_dequeued(it, id));
        if let Some(task) =
            executor.and_then(|it| it.launched.get_mut(id).or_else(|| it.terminated.get_mut(id)))
        {
            task.status_update_state = Some(update.status.state);
            task.status_update_uuid.clone_from(&update.uuid);
        }
    }

    /// Completes a task whose terminal update the framework has acknowledged.
    pub(crate) fn terminal_update_acknowledged(&mut self, framework_id: &FrameworkId, task_id: &TaskId) {
        let Some(framework) = self.frameworks.get_mut(framework_id) else { return };
        let Some(executor) =
            framework.find_executor_mut(task_id.as_str(), |it| it.terminated.contains_key(task_id))
        else {
            return;
        };
        executor.complete(task_id);
        let bytes = executor.completed.back().map_or(0, super::history::task_bytes);
        let container_id = executor.container_id.clone();
        self.history_grew(bytes);
        self.remove_executor_if_done(&container_id);
    }
}

/// Returns whether a task has left its executor's queue, and has not completed.
fn has_dequeued(executor: &Executor, task: &TaskId) -> bool {
    executor.launched.contains_key(task) || executor.terminated.contains_key(task)
}

/// Fills in the fields of a container's status that the executor has left empty.
pub(crate) fn describe(
    status: &mut ContainerStatus,
    container_id: &ContainerId,
    pid: Option<u32>,
    agent_ip: &str,
) {
    status.container_id.get_or_insert_with(|| container_id.clone());
    status.executor_pid = status.executor_pid.or(pid);
    if status.network_infos.is_empty() {
        status.network_infos.push(NetworkInfo {
            ip_addresses: vec![network_info::IpAddress {
                protocol: Some(network_info::Protocol::IPv4 as i32),
                ip_address: Some(agent_ip.to_owned()),
            }],
            ..Default::default()
        });
    }
}
