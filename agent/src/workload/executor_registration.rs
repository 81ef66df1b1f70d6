//! Executors register, over libprocess or over `/api/v1/executor`.

use api::internal::StatusUpdate;
use api::v1::task_status::Reason;
use api::v1::{ContainerId, ExecutorId, FrameworkId, TaskId, TaskInfo, TaskState, executor_info};
use libprocess::Upid;
use tracing::{info, warn};

use super::framework::dropped;
use super::{
    Effect, Executor, ExecutorAddress, ExecutorEvent, ExecutorState, FrameworkState, Tell, Workload,
};
use crate::checkpoint::{ExecutorPath, Layout, Write};

/// Why a call of `/api/v1/executor` is refused. `http/executor.rs` has the status codes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    /// The framework has no executors here.
    #[error("Framework {0} cannot be found")]
    UnknownFramework(String),
    /// The framework has no such executor here.
    #[error("Executor {0} cannot be found")]
    UnknownExecutor(String),
    /// It must subscribe first.
    #[error("Executor {0} is not subscribed")]
    NotSubscribed(String),
}

/// The answer to a subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Subscription {
    /// The executor is subscribed.
    Accepted {
        /// Its container, which identifies its stream.
        container_id: ContainerId,
    },
    /// The executor has to shut down. Its stream ends after that event.
    Shutdown,
}

impl Workload {
    /// A driver-based executor registers.
    pub(crate) fn register_executor(
        &mut self,
        framework_id: &FrameworkId,
        executor_id: &ExecutorId,
        token: Option<&str>,
        from: Upid,
    ) {
        let address = ExecutorAddress::Process(from.clone());
        let wanted = !self.terminating
            && self.frameworks.get(framework_id).is_some_and(|framework| {
                framework.state == FrameworkState::Running
                    && framework
                        .executors
                        .get(executor_id)
                        .is_some_and(|e| e.state == ExecutorState::Registering && self.is_proved(e, token))
            });
        if !wanted {
            warn!(framework = framework_id.as_str(), executor = executor_id.as_str(), %from, "refusing an executor");
            let (framework_id, executor_id) = (framework_id.clone(), executor_id.clone());
            let event = ExecutorEvent::Shutdown;
            return self.effects.push(Effect::Tell(Box::new(Tell {
                address,
                framework_id,
                executor_id,
                event,
            })));
        }
        let agent_id = self.agent_id();
        let path = ExecutorPath { agent: &agent_id, framework: framework_id, executor: executor_id };
        self.accept(path, address, |layout, container_id| {
            Write::text(layout.libprocess_pid(path, container_id), from.to_string())
        });
    }

    /// Whether a driver has the token of its executor, if it needs one. Apache's drivers know no tokens, so only the executors that
    /// come with the agent have to have one.
    fn is_proved(&self, executor: &Executor, token: Option<&str>) -> bool {
        let is_ours = executor.for_command_task || executor.info.r#type() == executor_info::Type::Default;
        match (&self.settings.key, token) {
            (None, _) => true,
            (Some(_), None) => !is_ours,
            (Some(key), Some(token)) => key.is_of_executor(
                token,
                executor.framework_id.as_str(),
                executor.info.executor_id.as_str(),
                &executor.container_id.value,
            ),
        }
    }

    /// Whether that process is the driver of an executor of the framework.
    pub(crate) fn is_executor_of(&self, framework_id: &FrameworkId, from: &Upid) -> bool {
        let mut executors =
            self.frameworks.get(framework_id).into_iter().flat_map(|it| it.executors.values());
        executors.any(
            |executor| matches!(&executor.address, Some(ExecutorAddress::Process(known)) if known == from),
        )
    }

    /// The process of an executor's driver, as far as the agent knows it.
    pub(crate) fn process_of(&self, framework_id: &FrameworkId, executor_id: &ExecutorId) -> Option<&Upid> {
        match &self.frameworks.get(framework_id)?.executors.get(executor_id)?.address {
            Some(ExecutorAddress::Process(upid)) => Some(upid),
            _ => None,
        }
    }

    /// An executor is the process with this reference. The one from a checkpoint is another if the executor uses Apache's
    /// library, which only claims its address.
    pub(crate) fn executor_is(&mut self, framework_id: &FrameworkId, executor_id: &ExecutorId, upid: Upid) {
        let framework = self.frameworks.get_mut(framework_id);
        if let Some(executor) = framework.and_then(|it| it.executors.get_mut(executor_id)) {
            executor.address = Some(ExecutorAddress::Process(upid));
        }
    }

    /// Asks the executor `from`, which has lost its connection, to reregister. False if it is unknown or has to shut down.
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

    /// A driver-based executor registers again, as it does when it has lost its connection with the agent. Returns
    /// false for an unknown executor, which is shut down.
    pub(crate) fn reregister_executor(
        &mut self,
        framework_id: &FrameworkId,
        executor_id: &ExecutorId,
        tasks: &[TaskInfo],
        updates: Vec<StatusUpdate>,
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
                for update in updates {
                    if let Err(error) = self.status_update(update, ExecutorAddress::Process(from.clone())) {
                        warn!(%error, "ignoring an update of an executor that registers again");
                    }
                }
                // Tasks that were sent later are still on their way.
                let may_be_lost = |id: &TaskId| was_recovering || in_doubt.contains(id);
                self.drop_tasks_never_received(framework_id, executor_id, tasks, may_be_lost);
                true
            }
            _ => {
                let (framework_id, executor_id) = (framework_id.clone(), executor_id.clone());
                let (address, event) = (ExecutorAddress::Process(from), ExecutorEvent::Shutdown);
                self.effects.push(Effect::Tell(Box::new(Tell { address, framework_id, executor_id, event })));
                false
            }
        }
    }

    /// The executor that a call of `/api/v1/executor` comes from.
    pub(crate) fn caller(
        &self,
        framework_id: &FrameworkId,
        executor_id: &ExecutorId,
    ) -> Result<&Executor, Refusal> {
        let framework = self
            .frameworks
            .get(framework_id)
            .ok_or_else(|| Refusal::UnknownFramework(framework_id.to_string()))?;
        framework.executors.get(executor_id).ok_or_else(|| Refusal::UnknownExecutor(executor_id.to_string()))
    }

    /// The same, for calls that only a subscribed executor may make.
    pub(crate) fn subscribed_caller(
        &self,
        framework_id: &FrameworkId,
        executor_id: &ExecutorId,
    ) -> Result<&Executor, Refusal> {
        let executor = self.caller(framework_id, executor_id)?;
        match executor.state {
            ExecutorState::Registering | ExecutorState::Recovering => {
                Err(Refusal::NotSubscribed(executor_id.to_string()))
            }
            _ => Ok(executor),
        }
    }

    /// An executor subscribes over HTTP. It sends the `updates` that the agent has not confirmed, and the `tasks`
    /// without a confirmed update.
    pub(crate) fn subscribe(
        &mut self,
        framework_id: &FrameworkId,
        executor_id: &ExecutorId,
        tasks: &[TaskInfo],
        updates: Vec<StatusUpdate>,
    ) -> Result<Subscription, Refusal> {
        let executor = self.caller(framework_id, executor_id)?;
        let ending = self.terminating
            || matches!(executor.state, ExecutorState::Terminating | ExecutorState::Terminated)
            || self.frameworks.get(framework_id).is_some_and(|f| f.state == FrameworkState::Terminating);
        if ending {
            return Ok(Subscription::Shutdown);
        }
        let container_id = executor.container_id.clone();
        let address = ExecutorAddress::Stream { container_id: container_id.clone() };
        for update in updates {
            if let Err(error) = self.status_update(update, address.clone()) {
                warn!(%error, "ignoring an update of an executor that subscribes");
            }
        }
        self.drop_tasks_never_received(framework_id, executor_id, tasks, |_| true);
        let agent_id = self.agent_id();
        let path = ExecutorPath { agent: &agent_id, framework: framework_id, executor: executor_id };
        self.accept(path, address, |layout, id| Write::marker(layout.http_marker(path, id)));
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

    /// Stores where to send the executor's events. Confirms the registration, and sends the queued tasks.
    fn accept(
        &mut self,
        path: ExecutorPath<'_>,
        address: ExecutorAddress,
        noted: impl FnOnce(&Layout, &ContainerId) -> Write,
    ) {
        let agent = Box::new(self.info.clone());
        let Some(framework) = self.frameworks.get_mut(path.framework) else { return };
        let framework_info = Box::new(framework.info.clone());
        let Some(executor) = framework.executors.get_mut(path.executor) else { return };
        let unneeded = executor.queued.is_empty() && !executor.was_sent;
        info!(
            framework = path.framework.as_str(),
            executor = path.executor.as_str(),
            ?address,
            "an executor registers"
        );
        executor.address = Some(address);
        executor.state = ExecutorState::Running;
        let container_id = executor.container_id.clone();
        if executor.checkpoint {
            self.effects.push(Effect::Write(noted(&self.settings.layout, &container_id)));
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
        self.effects.extend(executor.tell(event).map(|tell| Effect::Tell(Box::new(tell))));
        if executor.resources().any(|it| it.disk.as_ref().is_some_and(|disk| disk.persistence.is_some())) {
            // The volumes of tasks that came while it started are not in its container yet.
            self.effects.push(executor.resize(self.settings.flags.cgroups_enable_cfs));
        }
        let info = executor.info.clone();
        self.send_queued(path.framework, &info);
    }

    /// An executor's stream was closed. The executor may subscribe again.
    pub(crate) fn stream_closed(&mut self, container_id: &ContainerId) {
        if let Some(executor) = self.executor_mut(container_id)
            && matches!(executor.address, Some(ExecutorAddress::Stream { .. }))
        {
            executor.address = None;
        }
    }
}
