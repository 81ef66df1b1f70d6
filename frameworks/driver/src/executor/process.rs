//! The actor of an executor's driver: registers with the agent and handles its messages.

use std::time::Duration;

use api::internal::{
    ExecutorRegisteredMessage, ExecutorReregisteredMessage, FrameworkToExecutorMessage, KillTaskMessage,
    ReconnectExecutorMessage, RegisterExecutorMessage, ReregisterExecutorMessage, RunTaskMessage,
    ShutdownExecutorMessage, StatusUpdateAcknowledgementMessage,
};
use libprocess::{Context, Future, Process, Promise, Timer, Upid};

use super::unacknowledged::Unacknowledged;
use super::{Executor, ExecutorCalls, ExecutorEnvironment};
use crate::driver::Outcome;

/// How long an executor without checkpointing tries to reach an agent that may still run. A master waits as long by default.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(75);
/// The pause before an attempt to reconnect. After failed attempts libprocess adds a backoff.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// The actor behind an [`ExecutorDriver`](super::ExecutorDriver). Spawn it directly only in a simulation, which has no
/// [`Node`](libprocess::Node).
pub struct ExecutorProcess<E: Executor> {
    executor: E,
    pub(super) link: AgentLink,
    has_registered: bool,
    /// Runs while the executor is disconnected from its agent.
    recovery_timer: Option<Timer>,
    retry: Option<Timer>,
    ended: Option<Promise<Outcome>>,
}

/// The connection to the agent.
pub(super) struct AgentLink {
    pub(super) environment: ExecutorEnvironment,
    pub(super) connected: bool,
    pub(super) unacknowledged: Unacknowledged,
    pub(super) stopped: bool,
    /// The executor was told to shut down. It gets no more messages.
    leaving: bool,
    /// See [`ExecutorCalls::stay`].
    pub(super) stays: bool,
}

impl AgentLink {
    /// Whether the executor gets what the agent sends.
    fn is_open(&self) -> bool {
        !self.stopped && !self.leaving
    }
}

impl<E: Executor> Process for ExecutorProcess<E> {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::executor_registered);
        ctx.install(Self::executor_reregistered);
        ctx.install(Self::reconnect_executor);
        ctx.install(Self::run_task);
        ctx.install(Self::kill_task);
        ctx.install(Self::acknowledgement);
        ctx.install(Self::framework_message);
        ctx.install(Self::shutdown_executor);
        ctx.accept_only_from(&self.link.environment.agent);
        self.connect(ctx);
    }

    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        if *pid != self.link.environment.agent || !self.link.is_open() {
            return;
        }
        self.disconnected(ctx);
        // Otherwise the next agent reconnects this executor.
        if !(self.has_registered && self.link.environment.checkpoint) {
            self.shut_down("the agent has ended", ctx);
        }
    }

    /// The agent may still run, so the driver connects again. If the agent has exited, that is refused.
    fn connection_lost(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        if *pid != self.link.environment.agent || !self.link.is_open() {
            return;
        }
        self.disconnected(ctx);
        if let Some(earlier) = self.retry.replace(ctx.delay(RECONNECT_PAUSE, Self::connect)) {
            earlier.cancel();
        }
    }
}

impl<E: Executor> ExecutorProcess<E> {
    /// The actor, and a future with its outcome.
    pub fn new(executor: E, environment: ExecutorEnvironment) -> (ExecutorProcess<E>, Future<Outcome>) {
        let (promise, future) = Promise::new();
        let link = AgentLink {
            environment,
            connected: false,
            unacknowledged: Unacknowledged::default(),
            stopped: false,
            leaving: false,
            stays: false,
        };
        (
            ExecutorProcess {
                executor,
                link,
                has_registered: false,
                recovery_timer: None,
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

    /// Registers, or asks to be reconnected. Only once for each connection: an agent shuts down an executor that registers
    /// twice.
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
        for timer in [self.recovery_timer.take(), self.retry.take()].into_iter().flatten() {
            timer.cancel();
        }
    }

    /// Tells the executor, and starts the time in which the agent has to come back. Does nothing if that time runs already.
    fn disconnected(&mut self, ctx: &mut Context<Self>) {
        self.link.connected = false;
        if self.recovery_timer.is_some() {
            return;
        }
        let environment = &self.link.environment;
        let wait = if environment.checkpoint { environment.recovery_timeout } else { RECONNECT_TIMEOUT };
        tracing::info!(?wait, "disconnected from the agent");
        self.recovery_timer = Some(
            ctx.timeout(wait, |process, ctx| process.shut_down("the agent did not come back in time", ctx)),
        );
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

    /// The agent asks the executor to reregister: it has restarted, or answers a request to reconnect.
    fn reconnect_executor(
        &mut self,
        from: &Upid,
        message: ReconnectExecutorMessage,
        ctx: &mut Context<Self>,
    ) {
        if self.link.stopped {
            return;
        }
        if !self.has_registered {
            // The executor cannot work without what the answer to its registration would have told it.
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
        if self.link.is_open() {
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

    fn kill_task(&mut self, message: KillTaskMessage, ctx: &mut Context<Self>) {
        if self.link.is_open() {
            self.with(ctx, |executor, calls| executor.kill_task(calls, &message.task_id));
        }
    }

    fn acknowledgement(&mut self, message: StatusUpdateAcknowledgementMessage, _: &mut Context<Self>) {
        self.link.unacknowledged.acknowledged(&message.task_id, &message.uuid);
    }

    fn framework_message(&mut self, message: FrameworkToExecutorMessage, ctx: &mut Context<Self>) {
        if self.link.is_open() {
            self.with(ctx, |executor, calls| executor.framework_message(calls, &message.data));
        }
    }

    fn shutdown_executor(&mut self, _: ShutdownExecutorMessage, ctx: &mut Context<Self>) {
        self.shut_down("the agent has sent a shutdown", ctx);
    }

    fn shut_down(&mut self, reason: &str, ctx: &mut Context<Self>) {
        if self.link.is_open() {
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
