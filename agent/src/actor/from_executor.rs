//! Messages from driver-based executors. Executors that use HTTP are handled in `http/executor.rs`.

use libprocess::daemon::DaemonContext;
use libprocess::{Context, Upid};
use mesos_api::internal::{
    ExecutorReregisteredMessage, ExecutorToFrameworkMessage, RegisterExecutorMessage,
    ReregisterExecutorMessage, StatusUpdate, StatusUpdateMessage,
};

use super::{Agent, AgentState};
use crate::workload::ExecutorAddress;

impl Agent {
    pub(super) fn register_executor(
        &mut self,
        from: &Upid,
        message: RegisterExecutorMessage,
        ctx: &mut Context<Self>,
    ) {
        let from = from.clone();
        self.act(ctx, |workload| {
            let token = message.token.as_deref();
            workload.register_executor(&message.framework_id, &message.executor_id, token, from);
        });
    }

    pub(super) fn reregister_executor(
        &mut self,
        from: &Upid,
        message: ReregisterExecutorMessage,
        ctx: &mut Context<Self>,
    ) {
        let at = from.clone();
        let known = self.workload.process_of(&message.framework_id, &message.executor_id);
        if known.is_some_and(|known| ctx.is_same_process(from, known)) {
            self.workload.set_executor_address(&message.framework_id, &message.executor_id, at.clone());
        }
        let known = self.act(ctx, |workload| {
            let (framework_id, executor_id) = (&message.framework_id, &message.executor_id);
            workload.reregister_executor(framework_id, executor_id, &message.tasks, message.updates, at)
        });
        if known {
            let slave_info = self.workload.info.clone();
            ctx.send(from, ExecutorReregisteredMessage { slave_id: self.workload.agent_id(), slave_info });
        }
    }

    /// Handles a reconnect request from an executor that lost its connection. The executor does not
    /// reregister unprompted, because an Apache Mesos agent would shut it down for that, whereas it ignores
    /// this message.
    pub(super) fn reconnect_executor(
        &mut self,
        from: &Upid,
        _: mesos_api::internal::ReconnectExecutorMessage,
        ctx: &mut Context<Self>,
    ) {
        // Apache's drivers never send this, and a spoofed sender could get another executor shut down.
        if from.claimed_from().is_none() && !self.act(ctx, |workload| workload.reconnect_executor(from)) {
            ctx.send(from, mesos_api::internal::ShutdownExecutorMessage::default());
        }
    }

    pub(super) fn status_update(
        &mut self,
        from: &Upid,
        message: StatusUpdateMessage,
        ctx: &mut Context<Self>,
    ) {
        self.handle_status_update(message.update, ExecutorAddress::Process(from.clone()), ctx);
    }

    /// Handles an update from an executor, over libprocess or HTTP.
    pub(crate) fn handle_status_update(
        &mut self,
        update: StatusUpdate,
        address: ExecutorAddress,
        ctx: &mut Context<Self>,
    ) {
        let taken = self.act(ctx, |workload| workload.status_update(update, address));
        match taken {
            Ok(()) => self.count("valid_status_updates", ctx),
            Err(error) => {
                tracing::warn!(%error, "ignoring a status update");
                self.count("invalid_status_updates", ctx);
            }
        }
    }

    pub(super) fn executor_to_framework(
        &mut self,
        from: &Upid,
        message: ExecutorToFrameworkMessage,
        ctx: &mut Context<Self>,
    ) {
        match self.workload.is_executor_of(&message.framework_id, from) {
            true => self.forward_to_framework(message, ctx),
            false => self.count("invalid_framework_messages", ctx),
        }
    }

    /// Forwards an executor's message to its framework: directly to a driver, or through the master to an
    /// HTTP framework.
    pub(crate) fn forward_to_framework(
        &mut self,
        message: ExecutorToFrameworkMessage,
        ctx: &mut Context<Self>,
    ) {
        let framework = self.workload.framework(&message.framework_id);
        let (AgentState::Running, Some(framework)) = (self.state, framework) else {
            return self.count("invalid_framework_messages", ctx);
        };
        // The drivers of a managed cluster talk only to masters.
        let driver = framework
            .pid
            .as_deref()
            .and_then(Upid::parse_ip)
            .filter(|_| self.security.gate.managed.is_none());
        if let Some(to) = driver.as_ref().or(self.registration.registered_with()) {
            ctx.send(to, message);
        }
        self.count("valid_framework_messages", ctx);
    }

    pub(crate) fn count(&self, what: &str, ctx: &Context<Self>) {
        ctx.metrics().counter(&format!("slave/{what}")).inc();
    }
}
