//! Executor registration over libprocess, and subscription over `/api/v1/executor`.

use libprocess::Upid;
use mesos_api::internal::StatusUpdate;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{ContainerId, ExecutorId, FrameworkId, TaskId, TaskInfo, TaskState};
use tracing::{info, warn};

use super::framework::dropped;
use super::{
    Effect, Executor, ExecutorAddress, ExecutorEvent, ExecutorNotification, ExecutorState, FrameworkState,
    Workload,
};
use crate::task_log::record::{Record, Registered};

/// The reason an executor API call is rejected. `http/executor.rs` maps it to a status code.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ExecutorCallError {
    /// The framework has no executors here.
    #[error("Framework {0} cannot be found")]
    UnknownFramework(String),
    /// The framework has no such executor here.
    #[error("Executor {0} cannot be found")]
    UnknownExecutor(String),
    /// The executor must subscribe first.
    #[error("Executor {0} is not subscribed")]
    NotSubscribed(String),
}

/// The outcome of a subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Subscription {
    /// The executor is subscribed.
    Accepted {
        /// Its container, which identifies its stream.
        container_id: ContainerId,
    },
    /// The executor must shut down. Its stream is closed after that event.
    Shutdown,
}

impl Workload {
    /// Registers a driver-based executor, or tells it to shut down if it is not expected.
    pub(crate) fn register_executor(
        &mut self,
        framework_id: &FrameworkId,
        executor_id: &ExecutorId,
        token: Option<&str>,
        from: Upid,
    ) {
        let address = ExecutorAddress::Process(from.clone());
        let known = self.caller(framework_id, executor_id);
        if known
            .is_ok_and(|it| it.state == ExecutorState::Recovering && it.address.as_ref() == Some(&address))
        {
            // The previous agent recorded the registration, but did not live to confirm it.
            return self.effects.push(Effect::Reconnect { to: from });
        }
        let wanted = !self.terminating
            && self.frameworks.get(framework_id).is_some_and(|framework| {
                framework.state == FrameworkState::Running
                    && framework.executors.get(executor_id).is_some_and(|e| {
                        e.state == ExecutorState::Registering && self.is_authenticated(e, token)
                    })
            });
        if !wanted {
            warn!(framework = framework_id.as_str(), executor = executor_id.as_str(), %from, "refusing an executor");
            let (framework_id, executor_id) = (framework_id.clone(), executor_id.clone());
            let event = ExecutorEvent::Shutdown;
            return self.effects.push(Effect::ExecutorNotification(Box::new(ExecutorNotification {
                address,
                framework_id,
                executor_id,
                event,
            })));
        }
        self.accept(framework_id, executor_id, address);
    }

    /// Verifies a driver's token if executor authentication is enabled. Apache's drivers do not send tokens,
    /// so only the built-in executors are required to.
    fn is_authenticated(&self, executor: &Executor, token: Option<&str>) -> bool {
        match (&self.settings.key, token) {
            (None, _) => true,
            (Some(_), None) => !executor.is_built_in(),
            (Some(key), Some(token)) => key.verify_executor_token(
                token,
                executor.framework_id.as_str(),
                executor.info.executor_id.as_str(),
                &executor.container_id.value,
            ),
        }
    }

    /// Returns whether `from` is the driver of one of the framework's executors.
    pub(crate) fn is_executor_of(&self, framework_id: &FrameworkId, from: &Upid) -> bool {
        let mut executors =
            self.frameworks.get(framework_id).into_iter().flat_map(|it| it.executors.values());
        executors.any(
            |executor| matches!(&executor.address, Some(ExecutorAddress::Process(known)) if known == from),
        )
    }

    /// Returns the libprocess address of an executor's driver, if known.
    pub(crate) fn process_of(&self, framework_id: &FrameworkId, executor_id: &ExecutorId) -> Option<&Upid> {
        match &self.frameworks.get(framework_id)?.executors.get(executor_id)?.address {
            Some(ExecutorAddress::Process(upid)) => Some(upid),
            _ => None,
        }
    }

    /// Replaces an executor's address with the live sender's `Upid`. The checkpointed `Upid` compares unequal
    /// if the executor uses Apache's library, whose address is only claimed, not verified.
    pub(crate) fn set_executor_address(
        &mut self,
        framework_id: &FrameworkId,
        executor_id: &ExecutorId,
        upid: Upid,
    ) {
        let framework = self.frameworks.get_mut(framework_id);
        if let Some(executor) = framework.and_then(|it| it.executors.get_mut(executor_id)) {
            executor.address = Some(ExecutorAddress::Process(upid));
        }
    }

    /// Asks the executor `from` to reregister after it lost its connection. Returns false if it is unknown or
    /// must shut down.
    pub(crate) fn reconnect_executor(&mut self, from: &Upid) -> bool {
        let address = Some(ExecutorAddress::Process(from.clone()));
        let mut executors = self.frameworks.values_mut().flat_map(|it| it.executors.values_mut());
        let Some(executor) = executors.find(|it| {
            it.address == address && matches!(it.state, ExecutorState::Running | ExecutorState::Recovering)
        }) else {
            return false;
        };
        executor.sent_before_reconnect = executor.launched.keys().cloned().collect();
        self.effects.push(Effect::Reconnect { to: from.clone() });
        true
    }

    /// Reregisters a driver-based executor after a lost connection or an agent restart. Returns false for an
    /// unknown executor, which is told to shut down.
    pub(crate) fn reregister_executor(
        &mut self,
        framework_id: &FrameworkId,
        executor_id: &ExecutorId,
        tasks: &[TaskInfo],
        mut updates: Vec<StatusUpdate>,
        from: Upid,
    ) -> bool {
        let executor = self
            .frameworks
            .get_mut(framework_id)
            .and_then(|framework| framework.executors.get_mut(executor_id));
        match executor {
            Some(executor)
                if matches!(executor.state, ExecutorState::Running | ExecutorState::Recovering)
                    && executor.address == Some(ExecutorAddress::Process(from.clone())) =>
            {
                let was_recovering = executor.state == ExecutorState::Recovering;
                let in_doubt = std::mem::take(&mut executor.sent_before_reconnect);
                executor.state = ExecutorState::Running;
                // An early update that is not in `updates` is newer, and overtook them on another connection.
                let mut newer = std::mem::take(&mut executor.early_updates);
                newer.retain(|early| updates.iter().all(|it| it.uuid != early.uuid));
                updates.append(&mut newer);
                for update in updates {
                    if let Err(error) = self.status_update(update, ExecutorAddress::Process(from.clone())) {
                        warn!(%error, "ignoring an update from a reregistering executor");
                    }
                }
                // Tasks sent after the reconnect request are still in flight.
                let may_be_lost = |id: &TaskId| was_recovering || in_doubt.contains(id);
                self.drop_tasks_never_received(framework_id, executor_id, tasks, may_be_lost);
                true
            }
            _ => {
                let (framework_id, executor_id) = (framework_id.clone(), executor_id.clone());
                let (address, event) = (ExecutorAddress::Process(from), ExecutorEvent::Shutdown);
                self.effects.push(Effect::ExecutorNotification(Box::new(ExecutorNotification {
                    address,
                    framework_id,
                    executor_id,
                    event,
                })));
                false
            }
        }
    }

    /// Looks up the executor named in an executor API call.
    pub(crate) fn caller(
        &self,
        framework_id: &FrameworkId,
        executor_id: &ExecutorId,
    ) -> Result<&Executor, ExecutorCallError> {
        let framework = self
            .frameworks
            .get(framework_id)
            .ok_or_else(|| ExecutorCallError::UnknownFramework(framework_id.to_string()))?;
        framework
            .executors
            .get(executor_id)
            .ok_or_else(|| ExecutorCallError::UnknownExecutor(executor_id.to_string()))
    }

    /// Like `caller`, but also requires the executor to be subscribed.
    pub(crate) fn subscribed_caller(
        &self,
        framework_id: &FrameworkId,
        executor_id: &ExecutorId,
    ) -> Result<&Executor, ExecutorCallError> {
        let executor = self.caller(framework_id, executor_id)?;
        let not_subscribed = || ExecutorCallError::NotSubscribed(executor_id.to_string());
        match executor.state {
            ExecutorState::Registering | ExecutorState::Recovering => Err(not_subscribed()),
            _ if executor.for_command_task => Err(not_subscribed()),
            _ => Ok(executor),
        }
    }

    /// Subscribes an HTTP executor. `updates` are its unacknowledged updates, and `tasks` are its tasks that
    /// have no acknowledged update.
    pub(crate) fn subscribe(
        &mut self,
        framework_id: &FrameworkId,
        executor_id: &ExecutorId,
        tasks: &[TaskInfo],
        updates: Vec<StatusUpdate>,
    ) -> Result<Subscription, ExecutorCallError> {
        let executor = self.caller(framework_id, executor_id)?;
        // A command task has the credentials of its executor, and must not take its place.
        let ending = self.terminating
            || executor.for_command_task
            || matches!(executor.state, ExecutorState::Terminating | ExecutorState::Terminated)
            || self.frameworks.get(framework_id).is_some_and(|f| f.state == FrameworkState::Terminating);
        if ending {
            return Ok(Subscription::Shutdown);
        }
        let container_id = executor.container_id.clone();
        let address = ExecutorAddress::Stream { container_id: container_id.clone() };
        for update in updates {
            if let Err(error) = self.status_update(update, address.clone()) {
                warn!(%error, "ignoring an update from a subscribing executor");
            }
        }
        self.drop_tasks_never_received(framework_id, executor_id, tasks, |_| true);
        self.accept(framework_id, executor_id, address);
        Ok(Subscription::Accepted { container_id })
    }

    /// Drops the tasks that were sent over a broken stream and that the executor does not know.
    fn drop_tasks_never_received(
        &mut self,
        framework_id: &FrameworkId,
        executor_id: &ExecutorId,
        known: &[TaskInfo],
        may_be_lost: impl Fn(&TaskId) -> bool,
    ) {
        let Some(framework) = self.frameworks.get(framework_id) else { return };
        let state = dropped(&framework.info);
        let Some(executor) = framework.executors.get(executor_id) else { return };
        let lost: Vec<TaskId> = executor
            .launched
            .iter()
            .filter(|(id, task)| {
                task.state == TaskState::TaskStaging as i32 && !known.iter().any(|task| task.task_id == **id)
            })
            .map(|(id, _)| id.clone())
            .filter(may_be_lost)
            .collect();
        for task_id in lost {
            let message = "the task did not reach its executor before the executor subscribed again";
            let (executor_id, reason) = (Some(executor_id.clone()), Some(Reason::AgentRestarted));
            let update = self.agent_update(framework_id, &task_id, executor_id, state, reason, message);
            self.store(update, None);
        }
    }

    /// Records the executor's address, confirms the registration and sends the queued tasks.
    fn accept(&mut self, framework_id: &FrameworkId, executor_id: &ExecutorId, address: ExecutorAddress) {
        let agent = Box::new(self.info.clone());
        let Some(framework) = self.frameworks.get_mut(framework_id) else { return };
        let framework_info = Box::new(framework.info.clone());
        let Some(executor) = framework.executors.get_mut(executor_id) else { return };
        let unneeded = executor.queued.is_empty() && !executor.was_sent;
        info!(
            framework = framework_id.as_str(),
            executor = executor_id.as_str(),
            ?address,
            "executor registered"
        );
        let of_driver =
            if let ExecutorAddress::Process(upid) = &address { Some(upid.to_string()) } else { None };
        executor.address = Some(address);
        executor.state = ExecutorState::Running;
        let container_id = executor.container_id.clone();
        if executor.checkpoint {
            let record = Registered { container_id: container_id.clone(), address: of_driver };
            self.effects.push(Effect::Record(Record::Registered(record)));
        }
        if unneeded {
            // All its tasks were killed before it registered.
            return self.shut_down(&container_id);
        }
        let event = ExecutorEvent::Registered {
            framework: framework_info,
            executor: Box::new(executor.info.clone()),
            agent,
            container_id,
        };
        self.effects
            .extend(executor.notification(event).map(|tell| Effect::ExecutorNotification(Box::new(tell))));
        if executor.resources().any(|it| it.disk.as_ref().is_some_and(|disk| disk.persistence.is_some())) {
            // Volumes of tasks queued during the launch are not yet mounted in the container.
            self.effects.push(executor.resize(self.settings.flags.cgroups_enable_cfs));
        }
        let info = executor.info.clone();
        self.send_queued(framework_id, &info);
    }

    /// Marks an HTTP executor as disconnected. It may resubscribe.
    pub(crate) fn stream_closed(&mut self, container_id: &ContainerId) {
        if let Some(executor) = self.executor_mut(container_id)
            && matches!(executor.address, Some(ExecutorAddress::Stream { .. }))
        {
            executor.address = None;
        }
    }
}
