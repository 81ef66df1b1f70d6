//! Messages from the master about tasks, executors and frameworks.
//!
//! An agent obeys only the master that it is registered with or, until then, the detected leader. Like
//! Apache's agent, it accepts a launch, a kill, a drain and a shutdown before its registration is confirmed,
//! but no acknowledgement.

use libprocess::daemon::DaemonContext;
use libprocess::{Context, Upid};
use mesos_api::internal::{
    AcknowledgementBatchMessage, AllocatedIds, CancelDrainMessage, DrainSlaveMessage,
    FrameworkToExecutorMessage, KillTaskMessage, RunTaskGroupMessage, RunTaskMessage,
    ShutdownExecutorMessage, ShutdownFrameworkMessage, ShutdownMessage, StatusUpdateAcknowledgementMessage,
    UpdateFrameworkMessage,
};
use mesos_api::v1::FrameworkId;
use mesos_checkpoint::{Write, journal};

use super::{Agent, AgentState};
use crate::status_updates::TaskKey;
use crate::workload::RunTask;

/// What the operator of an agent that was marked gone can do.
const AFTER_GONE: &str = "Its tasks are killed, and its ID is given up. Start it again (`mesos admin nodes start`) to register \
                          as a new agent, or take the machine out with `mesos admin nodes leave`";

/// Returns the PID of a framework's driver. For an HTTP framework, Apache's master sends the null PID `@0.0.0.0:0`.
fn driver_pid(pid: Option<String>) -> Option<String> {
    pid.filter(|pid| !pid.starts_with('@'))
}

impl Agent {
    pub(super) fn run_task(&mut self, from: &Upid, message: RunTaskMessage, ctx: &mut Context<Self>) {
        if !self.admit_from_master(from, "run task", ctx) || self.state == AgentState::Terminating {
            return;
        }
        self.checkpoint_allocated_ids(message.allocated_ids);
        let mut framework = message.framework;
        framework.id = framework.id.or(message.framework_id);
        let run = RunTask {
            framework,
            framework_pid: driver_pid(message.pid),
            task: message.task,
            resource_versions: message.resource_version_uuids,
            launch_executor: message.launch_executor,
            trusts_image_users: message.trusts_image_users == Some(true),
            team_number: message.team_number,
        };
        self.incoming.push_back(run);
        if self.incoming.len() == 1 {
            ctx.pid().call(Self::launch_next_task);
        }
    }

    /// Call this before the launch of a task that may create files with one of these IDs.
    fn checkpoint_allocated_ids(&mut self, ids: Option<AllocatedIds>) {
        let known = self.registration.allocated_ids.unwrap_or_default();
        let all = known.union(ids.unwrap_or_default());
        if all != known {
            self.registration.allocated_ids = Some(all);
            self.write(Write::message(self.workload.settings.layout.allocated_ids(), &all).durable());
        }
    }

    /// Launches the next queued task. Executor messages are handled between launches, so the first of a
    /// thousand tasks runs before the last is launched.
    fn launch_next_task(&mut self, ctx: &mut Context<Self>) {
        if let Some(run) = self.incoming.pop_front() {
            self.act(ctx, |workload| workload.run_task(run));
        }
        if !self.incoming.is_empty() {
            // Continue after this task's checkpoints are written. Otherwise a status update would wait for
            // the checkpoints of all queued tasks.
            journal::then(self, |_, ctx| ctx.pid().call(Self::launch_next_task));
            journal::run(self, ctx);
        }
    }

    /// Launches all queued tasks. Call this before handling anything that may depend on them.
    pub(super) fn launch_queued_tasks(&mut self, ctx: &mut Context<Self>) {
        while let Some(run) = self.incoming.pop_front() {
            self.act(ctx, |workload| workload.run_task(run));
        }
    }

    /// Returns whether a message is from the master. If so, first launches all queued tasks, to preserve the
    /// master's message order.
    pub(super) fn accept_from_master(&mut self, from: &Upid, what: &str, ctx: &mut Context<Self>) -> bool {
        let is_master = self.admit_from_master(from, what, ctx);
        if is_master {
            self.launch_queued_tasks(ctx);
        }
        is_master
    }

    pub(super) fn run_task_group(
        &mut self,
        from: &Upid,
        message: RunTaskGroupMessage,
        ctx: &mut Context<Self>,
    ) {
        if self.accept_from_master(from, "run task group", ctx) && self.state != AgentState::Terminating {
            self.checkpoint_allocated_ids(message.allocated_ids);
            self.act(ctx, |workload| workload.run_task_group(message));
        }
    }

    pub(super) fn kill_task(&mut self, from: &Upid, message: KillTaskMessage, ctx: &mut Context<Self>) {
        // Without an ID, the agent could not report that the task is unknown.
        if self.accept_from_master(from, "kill task", ctx)
            && self.state != AgentState::Terminating
            && self.id().is_some()
        {
            self.act(ctx, |workload| {
                workload.kill_task(&message.framework_id, &message.task_id, message.kill_policy);
            });
        }
    }

    pub(super) fn shutdown_executor(
        &mut self,
        from: &Upid,
        message: ShutdownExecutorMessage,
        ctx: &mut Context<Self>,
    ) {
        if !self.accept_from_master(from, "shut down executor", ctx) || self.state != AgentState::Running {
            return;
        }
        if let (Some(framework_id), Some(executor_id)) = (message.framework_id, message.executor_id) {
            self.act(ctx, |workload| workload.shutdown_executor(&framework_id, &executor_id));
        }
    }

    pub(super) fn shutdown_framework(
        &mut self,
        from: &Upid,
        message: ShutdownFrameworkMessage,
        ctx: &mut Context<Self>,
    ) {
        if self.accept_from_master(from, "shut down framework", ctx) && self.state == AgentState::Running {
            self.act(ctx, |workload| workload.shutdown_framework(&message.framework_id));
        }
    }

    pub(super) fn update_framework(
        &mut self,
        from: &Upid,
        message: UpdateFrameworkMessage,
        ctx: &mut Context<Self>,
    ) {
        if !self.accept_from_master(from, "update framework", ctx) || self.state != AgentState::Running {
            return;
        }
        self.act(ctx, |workload| {
            workload.update_framework(&message.framework_id, driver_pid(message.pid), message.framework_info);
        });
        // The scheduler may have failed over, so resend all unacknowledged updates.
        self.resume_updates();
    }

    pub(super) fn acknowledge(
        &mut self,
        from: &Upid,
        message: StatusUpdateAcknowledgementMessage,
        ctx: &mut Context<Self>,
    ) {
        // Drivers may send acknowledgements directly to the agent.
        if !self.is_driver(&message.framework_id, from, ctx)
            && !self.admit_from_master(from, "acknowledgement", ctx)
        {
            return;
        }
        // A reregistration on its way lists the task, so the master would wait forever for an update that is not resent.
        if self.state != AgentState::Disconnected && message.slave_id == self.workload.agent_id() {
            let key = TaskKey { framework_id: message.framework_id, task_id: message.task_id };
            self.acknowledged(key, message.uuid, ctx);
        }
    }

    pub(super) fn acknowledge_all(
        &mut self,
        from: &Upid,
        batch: AcknowledgementBatchMessage,
        ctx: &mut Context<Self>,
    ) {
        batch.messages.into_iter().for_each(|message| self.acknowledge(from, message, ctx));
    }

    pub(super) fn drain(&mut self, from: &Upid, message: DrainSlaveMessage, ctx: &mut Context<Self>) {
        // Apache's master sends this only once, and after a failover before it confirms the reregistration.
        if self.accept_from_master(from, "drain", ctx) && self.state != AgentState::Terminating {
            self.act(ctx, |workload| workload.drain(message.config));
        }
    }

    pub(super) fn cancel_drain(&mut self, from: &Upid, _: CancelDrainMessage, ctx: &mut Context<Self>) {
        if self.accept_from_master(from, "cancel drain", ctx) {
            self.act(ctx, |workload| workload.cancel_drain());
        }
    }

    pub(super) fn shutdown(&mut self, from: &Upid, message: ShutdownMessage, ctx: &mut Context<Self>) {
        let reason = message.message.unwrap_or_else(|| "requested without a reason".to_owned());
        if from.is_anonymous() {
            // An anonymous message comes from within this process.
            self.retire(&reason, ctx);
        } else if self.accept_from_master(from, "shutdown", ctx) {
            let reason =
                if reason == ShutdownMessage::GONE { format!("{reason}. {AFTER_GONE}") } else { reason };
            tracing::warn!(reason, "the master has shut this agent down");
            // A refusal is a failure, so that the service manager starts the agent again. A registered agent
            // is shut down only on an operator's order, and a restart would undo that order.
            if self.state == AgentState::Disconnected {
                let _ = self.failure.set(format!("the master refused its registration: {reason}"));
            }
            self.shut_down(&reason, ctx);
        }
    }

    /// Returns whether `from` is the scheduler driver of a framework on this agent, by the address that the
    /// master sent.
    fn is_driver(&self, framework_id: &FrameworkId, from: &Upid, ctx: &Context<Self>) -> bool {
        let pid = self.workload.framework(framework_id).and_then(|framework| framework.pid.as_deref());
        pid.and_then(Upid::parse_ip).is_some_and(|driver| ctx.is_same_process(from, &driver))
    }

    /// Forwards a framework message to an executor. The sender is the master or the scheduler driver.
    pub(super) fn framework_to_executor(
        &mut self,
        from: &Upid,
        message: FrameworkToExecutorMessage,
        ctx: &mut Context<Self>,
    ) {
        let reached = self.state == AgentState::Running
            && (self.is_driver(&message.framework_id, from, ctx)
                || self.accept_from_master(from, "message for an executor", ctx))
            && self.act(ctx, |workload| {
                workload.message_to_executor(&message.framework_id, &message.executor_id, message.data)
            });
        self.count(if reached { "valid_framework_messages" } else { "invalid_framework_messages" }, ctx);
    }
}
