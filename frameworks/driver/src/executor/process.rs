//! The executor driver's actor: registers with the agent and handles its messages.

use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::{Context, Future, Process, Promise, Timer, Upid};
use mesos_api::internal::{
    ExecutorRegisteredMessage, ExecutorReregisteredMessage, FrameworkToExecutorMessage, KillTaskMessage,
    ReconnectExecutorMessage, RegisterExecutorMessage, ReregisterExecutorMessage, RunTaskGroupMessage,
    RunTaskMessage, ShutdownExecutorMessage, StatusUpdateAcknowledgementMessage,
};

use super::unacknowledged::Unacknowledged;
use super::{Executor, ExecutorCalls, ExecutorEnvironment};
use crate::Outcome;

/// How long a non-checkpointing executor retries an agent that may still be running. Matches the master's
/// default ping timeout.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(75);
/// Delay before a reconnect attempt. libprocess adds its own backoff after failures.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// The actor behind an [`ExecutorDriver`](super::ExecutorDriver). Spawn it directly only in a simulation, which has no
/// [`Node`](libprocess::Node).
pub struct ExecutorProcess<E: Executor> {
    executor: E,
    pub(super) link: AgentLink,
    has_registered: bool,
    /// Whether the agent has confirmed a reregistration since the latest disconnection.
    has_reregistered: bool,
    is_agent_lost: bool,
    retry: Option<Timer>,
    ended: Option<Promise<Outcome>>,
}

/// The connection to the agent.
pub(super) struct AgentLink {
    pub(super) environment: ExecutorEnvironment,
    pub(super) connected: bool,
    pub(super) unacknowledged: Unacknowledged,
    pub(super) stopped: bool,
    /// Whether the executor is shutting down. It then receives no more messages.
    leaving: bool,
    /// See [`ExecutorCalls::defer_stop`].
    pub(super) stays: bool,
    /// See [`ExecutorCalls::defer_stop_connected`].
    pub(super) stays_connected: bool,
    /// Pending while the executor is disconnected from its agent.
    pub(super) recovery_timer: Option<Timer>,
    pub(super) is_unresponsive: bool,
    /// The number of times that the agent became unresponsive or the connection was lost.
    pub(super) n_interruptions: u64,
}

impl AgentLink {
    /// Returns whether messages from the agent are delivered to the executor.
    fn is_open(&self) -> bool {
        !self.stopped && (!self.leaving || self.stays_connected)
    }
}

impl<E: Executor> Process for ExecutorProcess<E> {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::executor_registered);
        ctx.install(Self::executor_reregistered);
        ctx.install_from(Self::reconnect_executor);
        ctx.install(Self::run_task);
        ctx.install(Self::run_task_group);
        ctx.install(Self::kill_task);
        ctx.install(Self::acknowledgement);
        ctx.install(Self::framework_message);
        ctx.install(Self::shutdown_executor);
        ctx.accept_only_from(&self.link.environment.agent);
        self.with(ctx, |executor, calls| executor.initialize(calls));
        self.connect(ctx);
    }

    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        if *pid != self.link.environment.agent || !self.link.is_open() {
            return;
        }
        self.disconnected(ctx);
        // A checkpointing executor instead waits for the restarted agent to reconnect.
        if !(self.can_reregister() && self.link.environment.checkpoint) {
            self.agent_lost("the agent exited", ctx);
        }
    }

    /// Reconnects, because the agent may still be running. If it has exited, the connection is refused.
    fn connection_lost(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        if *pid != self.link.environment.agent || !self.link.is_open() {
            return;
        }
        self.disconnected(ctx);
        if let Some(earlier) = self.retry.replace(ctx.delay(RECONNECT_PAUSE, Self::connect)) {
            earlier.cancel();
        }
    }

    fn unresponsive(&mut self, pid: &Upid, _: &mut Context<Self>) {
        if *pid == self.link.environment.agent {
            self.link.is_unresponsive = true;
            self.link.n_interruptions += 1;
        }
    }

    fn responsive(&mut self, pid: &Upid, _: &mut Context<Self>) {
        if *pid == self.link.environment.agent {
            self.link.is_unresponsive = false;
        }
    }
}

impl<E: Executor> ExecutorProcess<E> {
    /// Creates the actor and a future that resolves with its outcome.
    pub fn new(executor: E, environment: ExecutorEnvironment) -> (ExecutorProcess<E>, Future<Outcome>) {
        let (promise, future) = Promise::new();
        let link = AgentLink {
            environment,
            connected: false,
            unacknowledged: Unacknowledged::default(),
            stopped: false,
            leaving: false,
            stays: false,
            stays_connected: false,
            recovery_timer: None,
            is_unresponsive: false,
            n_interruptions: 0,
        };
        (
            ExecutorProcess {
                executor,
                link,
                has_registered: false,
                has_reregistered: false,
                is_agent_lost: false,
                retry: None,
                ended: Some(promise),
            },
            future,
        )
    }

    /// Calls `f` with the executor and its calls.
    pub fn with<R>(
        &mut self,
        ctx: &mut Context<Self>,
        f: impl FnOnce(&mut E, &mut ExecutorCalls<'_, E>) -> R,
    ) -> R {
        let mut calls = ExecutorCalls::new(&mut self.link, ctx);
        f(&mut self.executor, &mut calls)
    }

    pub(super) fn unless_stopped(
        &mut self,
        ctx: &mut Context<Self>,
        f: impl FnOnce(&mut E, &mut ExecutorCalls<'_, E>),
    ) {
        if !self.link.stopped {
            self.with(ctx, f);
        }
    }

    fn can_reregister(&self) -> bool {
        self.has_registered || !E::NEEDS_REGISTRATION_INFO
    }

    /// Registers, or asks to reconnect. Call only once per connection: an agent shuts down an executor that
    /// registers twice.
    fn connect(&mut self, ctx: &mut Context<Self>) {
        let environment = &self.link.environment;
        ctx.link(&environment.agent);
        if self.has_registered {
            let request = ReconnectExecutorMessage { slave_id: environment.agent_id.clone() };
            return ctx.send(&environment.agent, request);
        }
        let register = RegisterExecutorMessage {
            framework_id: environment.framework_id.clone(),
            executor_id: environment.executor_id.clone(),
            token: environment.token.clone().map(|token| token.0),
        };
        ctx.send(&environment.agent, register);
    }

    fn connected(&mut self) {
        (self.link.connected, self.has_registered) = (true, true);
        for timer in [self.link.recovery_timer.take(), self.retry.take()].into_iter().flatten() {
            timer.cancel();
        }
    }

    /// Notifies the executor and starts the recovery timeout, unless it is already running.
    fn disconnected(&mut self, ctx: &mut Context<Self>) {
        (self.link.connected, self.link.is_unresponsive, self.has_reregistered) = (false, false, false);
        self.link.n_interruptions += 1;
        if self.link.recovery_timer.is_some() {
            return;
        }
        let environment = &self.link.environment;
        let wait = if environment.checkpoint { environment.recovery_timeout } else { RECONNECT_TIMEOUT };
        tracing::info!(?wait, "disconnected from the agent");
        self.link.recovery_timer = Some(ctx.timeout(wait, |process, ctx| {
            process.agent_lost("timed out waiting for the agent to reconnect", ctx)
        }));
        self.with(ctx, |executor, calls| executor.disconnected(calls));
    }

    fn executor_registered(&mut self, message: ExecutorRegisteredMessage, ctx: &mut Context<Self>) {
        if self.link.connected || !self.link.is_open() {
            return;
        }
        self.connected();
        self.link.environment.agent_id = message.slave_id;
        self.with(ctx, |executor, calls| {
            executor.registered(calls, &message.executor_info, &message.framework_info, &message.slave_info);
        });
    }

    /// Handles the agent's request to reregister, sent after a restart or in response to a reconnect request.
    fn reconnect_executor(
        &mut self,
        from: &Upid,
        message: ReconnectExecutorMessage,
        ctx: &mut Context<Self>,
    ) {
        if self.link.stopped {
            return;
        }
        if !self.can_reregister() {
            // The executor cannot work without the information in the registration response.
            return self.shut_down("the agent has restarted before it confirmed the registration", ctx);
        }
        self.link.environment.agent = from.clone();
        self.link.environment.agent_id = message.slave_id;
        ctx.link(from);
        ctx.send(
            from,
            ReregisterExecutorMessage {
                executor_id: self.link.environment.executor_id.clone(),
                framework_id: self.link.environment.framework_id.clone(),
                tasks: self.link.unacknowledged.tasks(),
                updates: self.link.unacknowledged.updates(),
            },
        );
    }

    fn executor_reregistered(&mut self, message: ExecutorReregisteredMessage, ctx: &mut Context<Self>) {
        if self.link.stopped {
            return;
        }
        self.connected();
        self.link.environment.agent_id = message.slave_id;
        // If this driver and a restarted agent ask to reconnect at the same time, the agent confirms twice.
        let is_repeated = std::mem::replace(&mut self.has_reregistered, true);
        if self.link.is_open() && !is_repeated {
            self.with(ctx, |executor, calls| executor.reregistered(calls, &message.slave_info));
        }
    }

    fn run_task(&mut self, message: RunTaskMessage, ctx: &mut Context<Self>) {
        if !self.link.is_open() {
            return;
        }
        self.link.unacknowledged.launched(message.task.clone());
        self.with(ctx, |executor, calls| executor.launch_task(calls, message.task));
    }

    fn run_task_group(&mut self, message: RunTaskGroupMessage, ctx: &mut Context<Self>) {
        if !self.link.is_open() {
            return;
        }
        let tasks = message.task_group.tasks;
        for task in &tasks {
            self.link.unacknowledged.launched(task.clone());
        }
        self.with(ctx, |executor, calls| executor.launch_task_group(calls, tasks));
    }

    fn kill_task(&mut self, message: KillTaskMessage, ctx: &mut Context<Self>) {
        if self.link.is_open() {
            self.with(ctx, |executor, calls| {
                executor.kill_task_with_policy(calls, &message.task_id, message.kill_policy);
            });
        }
    }

    fn acknowledgement(&mut self, message: StatusUpdateAcknowledgementMessage, ctx: &mut Context<Self>) {
        let update = self.link.unacknowledged.acknowledged(&message.task_id, &message.uuid);
        if let Some(update) = update.filter(|_| self.link.is_open()) {
            self.with(ctx, |executor, calls| executor.update_acknowledged(calls, &update.status));
        }
    }

    fn framework_message(&mut self, message: FrameworkToExecutorMessage, ctx: &mut Context<Self>) {
        if self.link.is_open() {
            self.with(ctx, |executor, calls| executor.framework_message(calls, &message.data));
        }
    }

    fn shutdown_executor(&mut self, _: ShutdownExecutorMessage, ctx: &mut Context<Self>) {
        self.shut_down("the agent has sent a shutdown", ctx);
    }

    fn agent_lost(&mut self, reason: &str, ctx: &mut Context<Self>) {
        if self.link.is_open() && !self.is_agent_lost {
            self.is_agent_lost = true;
            self.with(ctx, |executor, calls| executor.agent_lost(calls));
        }
        self.shut_down(reason, ctx);
    }

    fn shut_down(&mut self, reason: &str, ctx: &mut Context<Self>) {
        if !self.link.stopped && !self.link.leaving {
            tracing::info!(reason, "shutting down");
            self.link.leaving = true;
            self.with(ctx, |executor, calls| executor.shutdown(calls));
            if !self.link.stays {
                self.stop(ctx);
            }
        }
    }

    pub(super) fn stop(&mut self, ctx: &mut Context<Self>) {
        self.finish(Outcome::Stopped);
        ctx.terminate_self();
    }

    pub(super) fn abort(&mut self, reason: Option<String>) {
        self.finish(Outcome::Aborted(reason));
    }

    fn finish(&mut self, outcome: Outcome) {
        self.link.stopped = true;
        if let Some(ended) = self.ended.take() {
            ended.set(outcome);
        }
    }
}
