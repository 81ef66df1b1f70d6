//! Agent recovery: reconnecting to executors after a restart, and exiting while they keep running.

use std::collections::BTreeSet;

use libprocess::Context;
use mesos_api::internal::UnregisterSlaveMessage;
use mesos_api::resources::Resources;
use mesos_checkpoint::{Write, journal};

use super::{Agent, AgentState, ExitMode};
use crate::workload::Workload;

impl Agent {
    /// Recovers the checkpointed state, then starts leader detection.
    pub(super) fn recover(&mut self, ctx: &mut Context<Self>) {
        let mut recovered = std::mem::take(&mut self.recovered);
        self.state = AgentState::Recovering;
        self.registration.lineage = recovered.lineage;
        self.registration.allocated_ids = recovered.allocated_ids;
        for why in &recovered.unreadable {
            tracing::error!(why, "a checkpoint is damaged; continuing without it");
            self.count("recovery_errors", ctx);
        }
        self.operations.recover(std::mem::take(&mut recovered.operations));
        self.recover_standalone(std::mem::take(&mut recovered.standalone), ctx);
        let (over, write_error) = (recovered.over.clone(), recovered.write_error.take());
        let has_moved = recovered.identity.had_other_address(&self.workload.settings.ip);
        self.workload.now = ctx.wall_time().as_secs_f64();
        let updates = self.workload.recover(recovered);
        if has_moved {
            self.workload.address_changed();
        }
        if let Some(helpers) = &self.helpers {
            helpers.updates.call(|manager, _| manager.recover(updates));
            helpers.collector.call(|collector, ctx| collector.schedule_since(over, ctx));
        }
        ctx.timeout(*self.flags.executor_reregistration_timeout, |agent, ctx| {
            if agent.state == AgentState::Recovering {
                agent.act(ctx, Workload::recovery_timeout);
            }
        });
        self.reconnect_later(ctx);
        if let Some(reason) = write_error {
            self.disk_failed(reason, ctx);
        }
        // Execute the effects of the recovery.
        self.act(ctx, |_| ());
    }

    /// Retries the reconnect request. A driver may have answered the first request over its stale connection
    /// to the previous agent.
    fn reconnect_later(&self, ctx: &mut Context<Self>) {
        ctx.delay(*self.flags.executor_reregistration_retry_interval, |agent, ctx| {
            if agent.state == AgentState::Recovering {
                agent.act(ctx, Workload::reconnect_again);
                agent.reconnect_later(ctx);
            }
        });
    }

    /// Checkpoints the `AgentInfo` and the boot ID.
    pub(super) fn checkpoint_agent_info(&mut self) {
        let (id, layout) = (self.workload.agent_id(), &self.workload.settings.layout);
        let writes = [
            Write::message(layout.agent_info(&id), &self.workload.info),
            Write::Link { path: layout.latest_agent(), target: id.to_string().into() },
            Write::text(layout.boot_id(), self.boot_id.clone()),
        ];
        for write in writes {
            self.write(write.durable());
        }
    }

    /// Starts leader detection once every executor has reregistered or terminated.
    pub(super) fn finish_recovery(&mut self, ctx: &mut Context<Self>) {
        if self.workload.is_recovering() {
            return;
        }
        if let Some(reason) = self.pending_shutdown.take() {
            return self.shut_down(&reason, ctx);
        }
        let took = ctx.now() - self.started;
        ctx.metrics().gauge("slave/recovery_time_secs").set(took.as_secs_f64());
        let executors = self.workload.executors().count();
        if executors > 0 {
            tracing::info!(executors, ?took, "recovered the executors of the previous agent");
        }
        if let Some(helpers) = &self.helpers {
            let layout = &self.workload.settings.layout;
            let all = Resources::from_checked(&self.workload.info.resources);
            let destroyed: BTreeSet<_> = all.iter().map(|entry| layout.destroyed_volumes(entry)).collect();
            let destroyed = destroyed.into_iter().collect();
            helpers.collector.call(move |collector, ctx| collector.remove_now(destroyed, ctx));
        }
        self.detect(ctx);
        // Deferred until now, because on a busy disk the fsync could use up the executor reregistration
        // timeout.
        if self.workload.info.id.is_some() {
            self.checkpoint_agent_info();
            journal::run(self, ctx);
        }
        self.oversubscribe(ctx);
        if let Some(drain) = self.workload.draining {
            self.act(ctx, |workload| workload.drain(drain));
        }
    }

    /// Terminates the agent but leaves the executors of checkpointing frameworks running, for the next agent
    /// to recover.
    pub fn leave(&mut self, ctx: &mut Context<Self>) {
        tracing::info!("agent exiting; executors of checkpointing frameworks keep running");
        self.launch_queued_tasks(ctx);
        self.state = AgentState::Terminating;
        self.exit_mode = ExitMode::KeepExecutors;
        self.act(ctx, Workload::leave);
        self.exit_if_shut_down(ctx);
    }

    /// Shuts down all executors and terminates the agent. The next agent keeps the ID.
    pub(crate) fn halt(&mut self, reason: &str, ctx: &mut Context<Self>) {
        if self.state != AgentState::Terminating {
            self.exit_mode = ExitMode::KeepId;
        }
        self.shut_down(reason, ctx);
    }

    /// Unregisters from the master, shuts down all executors and terminates the agent. The master does not
    /// wait for the agent to return, and the next agent on this host gets a new ID.
    pub(crate) fn retire(&mut self, reason: &str, ctx: &mut Context<Self>) {
        if let Some(master) = self.registration.master().filter(|_| self.id().is_some()) {
            ctx.send(master, UnregisterSlaveMessage { slave_id: self.workload.agent_id() });
        }
        self.shut_down(reason, ctx);
    }
}
