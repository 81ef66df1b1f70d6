//! The calls available to an executor: status updates and framework messages.

use std::time::Duration;

use libprocess::{Context, Deferred, Future, FutureError, Message, Time, Timer};
use mesos_api::internal::{ExecutorToFrameworkMessage, StatusUpdate, StatusUpdateMessage};
use mesos_api::v1::{TaskId, TaskState, TaskStatus, task_status};

use super::process::{AgentLink, ExecutorProcess};
use super::{Executor, ExecutorEnvironment};

/// The interval at which an unacknowledged terminal update is resent.
const RESEND_INTERVAL: Duration = Duration::from_secs(10);

/// The error for a status update that an executor may not send.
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

/// The driver interface passed to every `Executor` callback.
pub struct ExecutorCalls<'a, E: Executor> {
    pub(super) link: &'a mut AgentLink,
    ctx: &'a mut Context<ExecutorProcess<E>>,
}

impl<'a, E: Executor> ExecutorCalls<'a, E> {
    pub(super) fn new(link: &'a mut AgentLink, ctx: &'a mut Context<ExecutorProcess<E>>) -> Self {
        ExecutorCalls { link, ctx }
    }

    /// Sends a status update, filling in its UUID, source and timestamp. The driver keeps the update until
    /// the agent acknowledges it.
    ///
    /// An update above 60 MiB could never be delivered. It is sent without its data and with a message that says so, and
    /// `TASK_FINISHED` becomes `TASK_FAILED`.
    ///
    /// # Errors
    ///
    /// Returns `InvalidUpdate` if the state is `TASK_STAGING`.
    pub fn send_status_update(&mut self, mut status: TaskStatus) -> Result<(), InvalidUpdate> {
        if status.state() == TaskState::TaskStaging {
            let state = TaskState::TaskStaging.as_str_name();
            return Err(InvalidUpdate { task: status.task_id.to_string(), state });
        }
        bound_size(&mut status);
        let environment = &self.link.environment;
        let uuid = self.ctx.uuid().as_bytes().to_vec();
        let timestamp = status.timestamp.unwrap_or(self.ctx.wall_time().as_secs_f64());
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
        self.link.unacknowledged.sent(uuid.clone(), update.clone());
        if update.status.state().is_terminal() {
            self.resend_later(uuid);
        }
        // Send even while disconnected. A restarted agent gets all unacknowledged updates again.
        self.send_update(update);
        Ok(())
    }

    /// Resends a terminal update until it is acknowledged, because no later update would repair its loss. Other updates
    /// are not resent, since they could arrive after a newer one.
    fn resend_later(&mut self, uuid: Vec<u8>) {
        self.timeout(RESEND_INTERVAL, move |_, calls| {
            if let Some(update) = calls.link.unacknowledged.update(&uuid) {
                calls.send_update(update.clone());
                calls.resend_later(uuid);
            }
        });
    }

    fn send_update(&mut self, update: StatusUpdate) {
        let pid = Some(self.ctx.upid().to_string());
        self.ctx.send(&self.link.environment.agent, StatusUpdateMessage { update, pid });
    }

    /// Sends a status update with the given state and human-readable message.
    ///
    /// # Errors
    ///
    /// See [`send_status_update`](Self::send_status_update).
    pub fn report(
        &mut self,
        task_id: TaskId,
        state: TaskState,
        message: Option<String>,
    ) -> Result<(), InvalidUpdate> {
        self.send_status_update(TaskStatus { task_id, state: state as i32, message, ..Default::default() })
    }

    /// Sends a message to the framework's scheduler. Delivery is best-effort.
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

    /// Runs blocking or CPU-intensive `work` on another thread, then calls `f` with its result. If `work` panics,
    /// the driver aborts, so that the agent reports the executor's tasks as failed.
    pub fn blocking<T: Send + 'static>(
        &mut self,
        work: impl FnOnce() -> T + Send + 'static,
        f: impl FnOnce(&mut E, T, &mut ExecutorCalls<'_, E>) + Send + 'static,
    ) {
        let done = self.ctx.try_blocking(work);
        self.then(done, move |executor, result, calls| match result {
            Ok(result) => f(executor, result, calls),
            Err(error) => calls.abort(Some(format!("blocking work failed: {error}"))),
        });
    }

    /// Calls `f` with the result of `future`, unless the driver has stopped by then.
    pub fn then<T: Send + 'static>(
        &mut self,
        future: Future<T>,
        f: impl FnOnce(&mut E, Result<T, FutureError>, &mut ExecutorCalls<'_, E>) + Send + 'static,
    ) {
        self.ctx.then(future, move |process, result, ctx| {
            process.unless_stopped(ctx, |executor, calls| f(executor, result, calls));
        });
    }

    /// Returns a callback for other threads and actors. Each call runs `f` on the driver's actor, unless the driver has stopped.
    pub fn defer<A: Send + 'static>(
        &self,
        f: impl Fn(&mut E, A, &mut ExecutorCalls<'_, E>) + Send + Sync + 'static,
    ) -> Deferred<A> {
        self.ctx.defer(move |process, argument, ctx| {
            process.unless_stopped(ctx, |executor, calls| f(executor, argument, calls));
        })
    }

    /// Calls `f` after `wait`, unless the driver has stopped or aborted.
    pub fn after(
        &mut self,
        wait: Duration,
        f: impl FnOnce(&mut E, &mut ExecutorCalls<'_, E>) + Send + 'static,
    ) {
        self.ctx.delay(wait, move |process, ctx| process.unless_stopped(ctx, f));
    }

    /// Like [`after`](Self::after), for a deadline that a task or the agent has to meet. Time in which the executor was
    /// stalled does not count, and the timer can be cancelled. See [`Context::timeout`].
    pub fn timeout(
        &mut self,
        wait: Duration,
        f: impl FnOnce(&mut E, &mut ExecutorCalls<'_, E>) + Send + 'static,
    ) -> Timer {
        self.ctx.timeout(wait, move |process, ctx| process.unless_stopped(ctx, f))
    }

    /// Sends a libprocess message of any type to the agent. The message is not retried.
    pub fn send_to_agent(&mut self, message: impl Message) {
        self.ctx.send(&self.link.environment.agent, message);
    }

    /// Calls `handler` with each message of type `M` from the agent. `M` must not be a message that the driver handles.
    pub fn install<M: Message>(
        &mut self,
        handler: impl Fn(&mut E, M, &mut ExecutorCalls<'_, E>) + Send + 'static,
    ) {
        self.ctx.install(
            move |process: &mut ExecutorProcess<E>, message: M, ctx: &mut Context<ExecutorProcess<E>>| {
                process.unless_stopped(ctx, |executor, calls| handler(executor, message, calls));
            },
        );
    }

    /// The context of the driver's actor: reaps child processes, spawns actors, generates UUIDs.
    pub fn context(&mut self) -> &mut Context<ExecutorProcess<E>> {
        self.ctx
    }

    /// Whether the agent has yet to acknowledge a status update.
    pub fn has_unacknowledged_updates(&self) -> bool {
        self.link.unacknowledged.has_updates()
    }

    /// Whether the agent is disconnected or unresponsive, and may still come back.
    pub fn is_waiting_for_agent(&self) -> bool {
        self.link.is_unresponsive || self.link.recovery_timer.is_some()
    }

    /// A counter that increases whenever the agent disconnects or becomes unresponsive; `None` while it is. If the value is
    /// the same before and after a request, the agent was responsive throughout.
    pub fn connection_epoch(&self) -> Option<u64> {
        (!self.is_waiting_for_agent()).then_some(self.link.n_interruptions)
    }

    /// Call from [`Executor::shutdown`] to keep the driver running while the executor kills its tasks. The
    /// driver keeps sending updates until [`stop`](Self::stop) is called.
    pub fn defer_stop(&mut self) {
        self.link.stays = true;
    }

    /// Like [`defer_stop`](Self::defer_stop), but the driver also keeps reconnecting to the agent and calling the executor's methods.
    /// For executors that need the agent to stop their tasks, or that wait for acknowledgements.
    pub fn defer_stop_connected(&mut self) {
        (self.link.stays, self.link.stays_connected) = (true, true);
    }

    /// Stops the driver after the current callback returns.
    pub fn stop(&mut self) {
        self.link.stopped = true;
        self.ctx.pid().call(|process, ctx| process.stop(ctx));
    }

    /// Aborts the driver with `reason`. No further callbacks are invoked.
    pub fn abort(&mut self, reason: Option<String>) {
        self.ctx.pid().call(move |process, _| process.abort(reason));
    }

    /// Reads the node's monotonic clock, for timeouts and backoff.
    pub fn now(&self) -> Time {
        self.ctx.now()
    }

    /// Reads the node's wall clock, for timestamps and schedules. It steps when the system time is set.
    pub fn wall_time(&self) -> Time {
        self.ctx.wall_time()
    }

    /// The environment that the agent set for this executor.
    pub fn environment(&self) -> &ExecutorEnvironment {
        &self.link.environment
    }
}

/// libprocess drops a message above 64 MiB, and the agent adds fields to an update.
const UPDATE_BYTES_MAX: usize = 60 << 20;

fn bound_size(status: &mut TaskStatus) {
    let n_bytes = prost::Message::encoded_len(status);
    if n_bytes > UPDATE_BYTES_MAX {
        let state =
            if status.state() == TaskState::TaskFinished { TaskState::TaskFailed } else { status.state() };
        let message =
            Some(format!("the status update has {n_bytes} bytes, and the limit is {UPDATE_BYTES_MAX}"));
        *status = TaskStatus {
            task_id: status.task_id.clone(),
            state: state.into(),
            message,
            ..TaskStatus::default()
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_result_fails_its_task() {
        let (state, data) = (TaskState::TaskFinished.into(), Some(vec![0; UPDATE_BYTES_MAX]));
        let mut status = TaskStatus { state, data, ..TaskStatus::default() };
        bound_size(&mut status);
        assert_eq!((status.state(), status.data), (TaskState::TaskFailed, None));
    }
}
