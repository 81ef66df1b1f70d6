//! Drains, deactivates and reactivates agents, and marks them gone, for operators.

use api::internal::DrainSlaveMessage;
use api::v1::task_status::Reason;
use api::v1::{AgentId, DrainConfig, DrainState, FrameworkId, OperationState, TaskId, TaskState};

use crate::cluster::OperatorError;
use crate::cluster::effect::{AgentMessage, Continuation};
use crate::cluster::tasks::TaskRecord;
use crate::cluster::{Change, Cluster, time_info};
use crate::registry::{Drain, Kind, Marked};

/// What a gone agent is told, and the frameworks with tasks on it.
pub(super) const GONE: &str = "Agent has been marked gone";

impl Cluster {
    /// Marks an agent gone: it can never reregister. Does nothing if it is gone already.
    ///
    /// # Errors
    /// If the agent is unknown, or the registry is writing another change of it.
    pub(crate) fn mark_gone(&mut self, id: &AgentId) -> Result<(), OperatorError> {
        if self.agents.gone.contains_key(id) {
            return Ok(());
        }
        self.check_known(id)?;
        if self.agents.is_changing(id) {
            return Err(OperatorError::Changing(id.to_string()));
        }
        tracing::info!(agent = %id, "marking agent gone");
        self.agents.marking_gone.insert(id.clone());
        let marked = Marked { agent_id: id.clone(), time: time_info(self.now) };
        self.ask_registry(Kind::MarkGone(marked), Continuation::MarkedGone { id: id.clone(), at: self.now });
        Ok(())
    }

    /// Lets an agent become empty, and then marks it gone if `config` says so.
    ///
    /// # Errors
    /// If the agent is unknown or gone, is being marked gone, or cannot be drained.
    pub(crate) fn drain_agent(&mut self, id: &AgentId, config: DrainConfig) -> Result<(), OperatorError> {
        if let Some(agent) = self.agents.get(id) {
            let machine = agent.machine();
            if self.policy.machine(&machine).is_some() {
                return Err(OperatorError::InMaintenance(id.to_string(), machine.to_string()));
            }
            if !agent.capabilities.draining {
                return Err(OperatorError::CannotDrain(id.to_string()));
            }
        }
        self.check_known(id)?;
        if self.agents.marking_gone.contains(id) {
            return Err(OperatorError::Changing(id.to_string()));
        }
        self.write_order(id, Kind::DrainAgent(Drain { agent_id: id.clone(), config }));
        Ok(())
    }

    /// Stops offering an agent's resources.
    ///
    /// # Errors
    /// If the agent is unknown or gone.
    pub(crate) fn deactivate_agent(&mut self, id: &AgentId) -> Result<(), OperatorError> {
        self.check_known(id)?;
        self.write_order(id, Kind::DeactivateAgent(id.clone()));
        Ok(())
    }

    /// Offers an agent's resources again.
    ///
    /// # Errors
    /// If the agent is unknown or gone. The registry refuses it if the agent is active, or still drains.
    pub(crate) fn reactivate_agent(&mut self, id: &AgentId) -> Result<(), OperatorError> {
        self.check_known(id)?;
        self.write_order(id, Kind::ReactivateAgent(id.clone()));
        Ok(())
    }

    fn check_known(&self, id: &AgentId) -> Result<(), OperatorError> {
        let agents = &self.agents;
        if agents.gone.contains_key(id) {
            return Err(OperatorError::Gone(id.to_string()));
        }
        let known = agents.get(id).is_some()
            || agents.recovered.contains_key(id)
            || agents.unreachable.contains_key(id);
        if known { Ok(()) } else { Err(OperatorError::Unknown(id.to_string())) }
    }

    fn write_order(&mut self, id: &AgentId, kind: Kind) {
        let then = Continuation::OrderWritten { id: id.clone(), kind: Box::new(kind.clone()) };
        self.ask_registry(kind, then);
    }

    /// The registry has written an operator's order about an agent.
    pub(crate) fn apply_order(&mut self, id: &AgentId, kind: &Kind) {
        let Ok(orders) = self.agents.orders(id).after(id, kind) else { return };
        if orders.any() {
            self.agents.orders.insert(id.clone(), orders);
        } else {
            self.agents.orders.remove(id);
        }
        let Some(agent) = self.agents.get_mut(id) else { return };
        if matches!(kind, Kind::DrainAgent(_) | Kind::ReactivateAgent(_)) {
            agent.drain_sent = None;
        }
        self.update_activity(id);
        if orders.deactivated {
            self.rescind_offers_of_agent(id);
        }
        self.repeat_drain(id);
    }

    /// Sends a draining agent the order to drain. It is repeated, because the message may have been lost.
    pub(crate) fn repeat_drain(&mut self, id: &AgentId) {
        let drain = self.agents.orders(id).drain.filter(|drain| drain.state() == DrainState::Draining);
        let Some(drain) = drain else { return };
        let now = self.now;
        if let Some(agent) = self.agents.get_mut(id).filter(|it| it.connected) {
            agent.drain_sent.get_or_insert(now);
            let pid = agent.pid.clone();
            self.send(&pid, AgentMessage::Drain(DrainSlaveMessage { config: drain.config }));
        }
        self.check_drained(id);
    }

    /// Marks a draining agent drained or gone once it has no tasks, and the end of each was acknowledged.
    pub(crate) fn check_drained(&mut self, id: &AgentId) {
        let drain = self.agents.orders(id).drain.filter(|drain| drain.state() == DrainState::Draining);
        let Some(drain) = drain else { return };
        let empty = self
            .agents
            .get(id)
            .is_some_and(|agent| agent.connected && agent.tasks.is_empty() && agent.operations.is_empty());
        if !empty || self.agents.is_changing(id) || self.agents.marking_drained.contains(id) {
            return;
        }
        if drain.config.mark_gone() {
            if let Err(error) = self.mark_gone(id) {
                tracing::warn!(agent = %id, %error, "could not mark the drained agent gone");
            }
            return;
        }
        self.agents.marking_drained.insert(id.clone());
        self.write_order(id, Kind::MarkDrained(id.clone()));
    }

    /// The registry has marked an agent gone.
    pub(crate) fn agent_gone(&mut self, id: &AgentId, at: libprocess::Time) {
        self.cancel_removal(id);
        self.agents.orders.remove(id);
        self.agents.recovered.remove(id);
        self.agents.forget_unreachable(id);
        self.agents.gone.insert(id.clone(), at);
        let running = self.agents.get(id).map(|agent| (agent.pid.clone(), agent.tasks.clone()));
        if let Some((pid, tasks)) = running {
            self.shut_down(&pid, GONE);
            for (framework_id, task_id) in &tasks {
                let (state, reason) = self.gone_state(framework_id);
                self.end_task(framework_id, task_id, state, reason, GONE);
            }
            self.lose_operations(id, OperationState::OperationGoneByOperator);
            self.drop_agent(id, &pid, Change::AgentLost);
        }
        for (framework_id, task_id) in self.agents.unreachable_tasks.remove(id).unwrap_or_default() {
            self.end_unreachable(id, &framework_id, &task_id);
        }
        self.tell_agent_lost(id);
    }

    /// The state and reason that a framework gets for tasks on a gone agent.
    fn gone_state(&self, id: &FrameworkId) -> (TaskState, Reason) {
        if self.frameworks.get(id).is_some_and(|it| it.capabilities.partition_aware) {
            (TaskState::TaskGoneByOperator, Reason::AgentRemovedByOperator)
        } else {
            (TaskState::TaskLost, Reason::AgentRemoved)
        }
    }

    /// Ends a task of an unreachable agent that is now gone.
    fn end_unreachable(&mut self, agent_id: &AgentId, framework_id: &FrameworkId, task_id: &TaskId) {
        let (state, reason) = self.gone_state(framework_id);
        let bound = self.rules.max_completed_tasks;
        let Some(framework) = self.frameworks.get_mut(framework_id) else { return };
        let Some(mut task) = framework.unreachable_tasks.remove_on(task_id, agent_id) else { return };
        let update = self.master_update(framework_id, &task, state, reason, GONE);
        TaskRecord::update(&mut task, &update);
        self.task_changed(&task, &update);
        self.count_end(state);
        self.count_reason(state, Some(api::v1::task_status::Source::Master), Some(reason));
        if let Some(framework) = self.frameworks.get_mut(framework_id) {
            framework.complete(task, bound);
        }
        self.forward(update);
    }
}
