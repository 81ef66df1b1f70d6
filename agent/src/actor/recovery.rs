//! The start of an agent that takes over the executors of an earlier one, and the end of one that leaves them running.

use std::time::Duration;

use std::collections::BTreeSet;
use std::path::PathBuf;

use api::internal::UnregisterSlaveMessage;
use api::resources::Resources;
use api::v1::ContainerId;
use libprocess::Context;

use super::{Agent, AgentState};
use crate::checkpoint::{ExecutorPath, FORKED_PID, Write, journal};
use crate::containers::tracker::leftovers::forked;
use crate::recovery::PastContainer;
use crate::workload::Workload;

/// HTTP executors may pause for the whole timeout between two attempts, and those on pymesos do. The last one needs time to arrive.
const LAST_ATTEMPT: Duration = Duration::from_secs(1);

impl Agent {
    /// Takes over what an earlier agent has left, then looks for a master.
    pub(super) fn recover(&mut self, ctx: &mut Context<Self>) {
        let mut past = std::mem::take(&mut self.past);
        self.state = AgentState::Recovering;
        for why in &past.unreadable {
            tracing::error!(why, "a checkpoint is damaged; the agent goes on without it");
            self.count("recovery_errors", ctx);
        }
        self.operations.recover(std::mem::take(&mut past.operations));
        self.recover_standalone(std::mem::take(&mut past.standalone), ctx);
        let over = past.over.clone();
        let updates = self.workload.recover(past);
        if let Some(helpers) = &self.helpers {
            helpers.updates.call(|manager, _| manager.recover(updates));
            helpers.collector.call(|collector, ctx| collector.schedule_since(over, ctx));
        }
        ctx.timeout(*self.flags.executor_reregistration_timeout + LAST_ATTEMPT, |agent, ctx| {
            if agent.state == AgentState::Recovering {
                agent.act(ctx, Workload::recovery_timeout);
            }
        });
        self.reconnect_later(ctx);
        // Carries out the effects.
        self.act(ctx, |_| ());
    }

    /// Repeats the request to reconnect. A driver may have answered the first one over its connection to the dead agent.
    fn reconnect_later(&self, ctx: &mut Context<Self>) {
        let Some(interval) = self.flags.executor_reregistration_retry_interval.as_deref() else { return };
        ctx.delay(*interval, |agent, ctx| {
            if agent.state == AgentState::Recovering {
                agent.act(ctx, Workload::reconnect_again);
                agent.reconnect_later(ctx);
            }
        });
    }

    /// The containers of an earlier agent that still run, and their sandboxes. Only before this one has started.
    pub(crate) fn running(&self) -> (Vec<ContainerId>, BTreeSet<PathBuf>) {
        let (layout, agent) =
            (&self.workload.settings.layout, self.past.info.as_ref().and_then(|it| it.id.as_ref()));
        let mut running = (Vec::new(), BTreeSet::new());
        for (PastContainer { id, .. }, _) in &self.past.standalone {
            let [sandbox, meta] = layout.standalone(id);
            if forked(&meta.join(FORKED_PID)).is_some() {
                running.0.push(id.clone());
                running.1.insert(sandbox);
            }
        }
        let Some(agent) = agent.filter(|_| !self.past.rebooted) else { return running };
        for framework in &self.past.frameworks {
            let Some(id) = &framework.info.id else { continue };
            for executor in &framework.executors {
                let path = ExecutorPath { agent, framework: id, executor: &executor.info.executor_id };
                for id in
                    std::iter::once(&executor.container_id).chain(executor.nested.iter().map(|it| &it.id))
                {
                    if forked(&layout.forked_pid(path, id)).is_some() {
                        running.0.push(id.clone());
                        running.1.insert(layout.sandbox(path, id));
                    }
                }
            }
        }
        running
    }

    /// The checkpoint directories of the executors that this agent takes over, running or not. Only before it has started.
    pub(crate) fn recovered_runs(&self) -> BTreeSet<PathBuf> {
        let mut runs = BTreeSet::new();
        let Some(agent) = self.past.info.as_ref().and_then(|it| it.id.as_ref()) else { return runs };
        for past in &self.past.frameworks {
            let Some(framework) = &past.info.id else { continue };
            for executor in &past.executors {
                let path = ExecutorPath { agent, framework, executor: &executor.info.executor_id };
                runs.insert(self.workload.settings.layout.run_meta(path, &executor.container_id));
            }
        }
        runs
    }

    /// Writes the agent's description and the id of the boot.
    pub(super) fn checkpoint_itself(&mut self) {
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

    /// Looks for a master once all executors have come back, or have ended.
    pub(super) fn end_recovery(&mut self, ctx: &mut Context<Self>) {
        if self.workload.is_recovering() {
            return;
        }
        let took = ctx.now() - self.started;
        ctx.metrics().gauge("slave/recovery_time_secs").set(took.as_secs_f64());
        let executors = self.workload.executors().count();
        if executors > 0 {
            tracing::info!(executors, ?took, "recovered the executors of an earlier agent");
        }
        if let Some(helpers) = &self.helpers {
            let layout = &self.workload.settings.layout;
            let all = Resources::from_checked(&self.workload.info.resources);
            let destroyed: BTreeSet<_> = all.iter().map(|entry| layout.destroyed_volumes(entry)).collect();
            let destroyed = destroyed.into_iter().collect();
            helpers.collector.call(move |collector, ctx| collector.remove_now(destroyed, ctx));
        }
        self.detect(ctx);
        // Not earlier: a busy disk could use up the time that executors have to come back.
        if self.workload.info.id.is_some() {
            self.checkpoint_itself();
            journal::run(self, ctx);
        }
        self.oversubscribe(ctx);
        if let Some(drain) = self.workload.draining {
            self.act(ctx, |workload| workload.drain(drain));
        }
    }

    /// Ends the agent, but not the executors of checkpointing frameworks. The next agent goes on with them.
    pub fn leave(&mut self, ctx: &mut Context<Self>) {
        tracing::info!("the agent ends; executors of checkpointing frameworks go on");
        self.take_tasks(ctx);
        self.state = AgentState::Terminating;
        self.leaving = true;
        self.act(ctx, Workload::leave);
        self.end_if_shut_down(ctx);
    }

    /// Ends all executors, then the agent. The master need not wait for it, and the next agent here gets another id.
    pub(crate) fn retire(&mut self, reason: &str, ctx: &mut Context<Self>) {
        if let Some(master) = self.registration.registered_with() {
            ctx.send(master, UnregisterSlaveMessage { slave_id: self.workload.agent_id() });
        }
        self.shut_down(reason, ctx);
    }
}
