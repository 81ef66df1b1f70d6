//! The calls of an executor: report task states, send messages to the scheduler.

use std::time::Duration;

use api::internal::{ExecutorToFrameworkMessage, StatusUpdate, StatusUpdateMessage};
use api::v1::{TaskId, TaskState, TaskStatus, task_status};
use libprocess::{Context, Time};

use super::process::{AgentLink, ExecutorProcess};
use super::{Executor, ExecutorEnvironment};

/// A status update that an executor cannot send.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "an executor cannot report `{task}` as {state}: that is the state of a task before it reaches the executor"
)]
pub struct InvalidUpdate {
    /// The id of the task.
    pub task: String,
    /// The state that was reported.
    pub state: &'static str,
}

/// The calls of an executor. Each of its methods gets them.
pub struct ExecutorCalls<'a, E: Executor> {
    link: &'a mut AgentLink,
    ctx: &'a mut Context<ExecutorProcess<E>>,
}

impl<'a, E: Executor> ExecutorCalls<'a, E> {
    pub(super) fn new(link: &'a mut AgentLink, ctx: &'a mut Context<ExecutorProcess<E>>) -> Self {
        ExecutorCalls { link, ctx }
    }

    /// Reports the state of a task. Adds uuid, source and time to the update. The driver keeps it until the agent has
    /// stored it.
    ///
    /// # Errors
    /// For `TASK_STAGING`.
    pub fn send_status_update(&mut self, mut status: TaskStatus) -> Result<(), InvalidUpdate> {
        if status.state() == TaskState::TaskStaging {
            let state = TaskState::TaskStaging.as_str_name();
            return Err(InvalidUpdate { task: status.task_id.to_string(), state });
        }
        let environment = &self.link.environment;
        let uuid = self.ctx.uuid().as_bytes().to_vec();
        let timestamp = status.timestamp.unwrap_or(self.ctx.now().as_secs_f64());
        status.timestamp = Some(timestamp);
        status.source = Some(task_status::Source::Executor as i32);
        status.agent_id = Some(environment.agent_id.clone());
        status.executor_id = Some(environment.executor_id.clone());
        status.uuid = Some(uuid.clone());
        let update = StatusUpdate {
            framework_id: environment.framework_id.clone(),
            executor_id: Some(environment.executor_id.clone()),
            slave_id: Some(environment.agent_id.clone()),
            status,
            timestamp,
            uuid: Some(uuid.clone()),
            latest_state: None,
        };
        self.link.unacknowledged.sent(uuid, update.clone());
        let pid = Some(self.ctx.upid().to_string());
        let agent = self.link.environment.agent.clone();
        // Also while the agent does not run: after its restart it gets all unacknowledged updates again.
        self.ctx.send(agent, StatusUpdateMessage { update, pid });
        Ok(())
    }

    /// Reports the state of a task, with a text for users.
    ///
    /// # Errors
    /// See [`send_status_update`](Self::send_status_update).
    pub fn report(
        &mut self,
        task_id: TaskId,
        state: TaskState,
        message: Option<String>,
    ) -> Result<(), InvalidUpdate> {
        self.send_status_update(TaskStatus { task_id, state: state as i32, message, ..Default::default() })
    }

    /// Sends a message to the framework's scheduler. It may be lost.
    pub fn send_framework_message(&mut self, data: Vec<u8>) {
        if !self.link.connected {
            return;
        }
        let environment = &self.link.environment;
        let message = ExecutorToFrameworkMessage {
            slave_id: environment.agent_id.clone(),
            framework_id: environment.framework_id.clone(),
            executor_id: environment.executor_id.clone(),
            data,
        };
        self.ctx.send(environment.agent.clone(), message);
    }

    /// Runs `work`, which may block or compute for long, on another thread, then calls `f` with its result.
    pub fn blocking<T: Send + 'static>(
        &mut self,
        work: impl FnOnce() -> T + Send + 'static,
        f: impl FnOnce(&mut E, T, &mut ExecutorCalls<'_, E>) + Send + 'static,
    ) {
        let done = self.ctx.blocking(work);
        self.ctx.then(done, move |process, result, ctx| {
            if let (Ok(result), false) = (result, process.link.stopped) {
                process.with(ctx, |executor, calls| f(executor, result, calls));
            }
        });
    }

    /// Calls `f` after `wait`, unless the driver has ended.
    pub fn after(
        &mut self,
        wait: Duration,
        f: impl FnOnce(&mut E, &mut ExecutorCalls<'_, E>) + Send + 'static,
    ) {
        self.ctx.delay(wait, move |process, ctx| {
            if !process.link.stopped {
                process.with(ctx, f);
            }
        });
    }

    /// For [`Executor::shutdown`]: the executor still has to end its tasks. The driver ends when it calls
    /// [`stop`](Self::stop), and goes on sending its updates until then.
    pub fn stay(&mut self) {
        self.link.stays = true;
    }

    /// Ends the driver after the current method.
    pub fn stop(&mut self) {
        self.ctx.pid().call(|process, ctx| process.stop(ctx));
    }

    /// Ends all calls of the executor, for `reason`.
    pub fn abort(&mut self, reason: Option<String>) {
        self.ctx.pid().call(move |process, _| process.abort(reason));
    }

    /// The time of the node's clock.
    pub fn now(&self) -> Time {
        self.ctx.now()
    }

    /// The environment that the agent set for this executor.
    pub fn environment(&self) -> &ExecutorEnvironment {
        &self.link.environment
    }
}
