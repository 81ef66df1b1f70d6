//! Operator actions on agents: drain, deactivate, reactivate and mark gone.

use mesos_api::internal::DrainSlaveMessage;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{AgentId, DrainConfig, DrainState, FrameworkId, OperationState, TaskId, TaskState};
use mesos_registry::{Drain, Marked, RegistryOperation};

use crate::cluster::effect::{AgentMessage, Continuation};
use crate::cluster::records::task::TaskRecord;
use crate::cluster::tables::AgentTransition;
use crate::cluster::{Cluster, ClusterChange, OperatorError, time_info};

/// The message sent to a gone agent and to the frameworks with tasks on it.
pub(super) const GONE: &str = mesos_api::internal::ShutdownMessage::GONE;

impl Cluster {
    /// Marks an agent gone, so that it can never reregister. Idempotent.
    ///
    /// # Errors
    ///
    /// Fails if the agent is unknown or another registry operation on it is pending.
    pub(crate) fn mark_gone(&mut self, id: &AgentId) -> Result<(), OperatorError> {
        if self.agents.gone().contains_key(id) {
            return Ok(());
        }
        if !self.policy.is_removed(id) {
            self.check_known(id)?;
        }
        if self.agents.has_pending_write(id) {
            return Err(OperatorError::WritePending(id.to_string()));
        }
        tracing::info!(agent = %id, "marking agent gone");
        self.agents.begin_transition(id, AgentTransition::MarkGone);
        let marked = Marked { agent_id: id.clone(), time: time_info(self.wall_time) };
        self.write_registry(
            RegistryOperation::MarkGone(marked),
            Continuation::MarkedGone { id: id.clone(), at: self.wall_time },
        );
        Ok(())
    }

    /// Drains an agent, then marks it gone if `config` requests that.
    ///
    /// # Errors
    ///
    /// Fails if the agent is unknown, gone, being marked gone, scheduled for maintenance, or lacks the
    /// draining capability.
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
        if self.agents.marking_gone().contains(id) {
            return Err(OperatorError::WritePending(id.to_string()));
        }
        self.write_order(id, RegistryOperation::DrainAgent(Drain { agent_id: id.clone(), config }));
        Ok(())
    }

    /// Stops offering an agent's resources.
    ///
    /// # Errors
    ///
    /// Fails if the agent is unknown or gone.
    pub(crate) fn deactivate_agent(&mut self, id: &AgentId) -> Result<(), OperatorError> {
        self.check_known(id)?;
        self.write_order(id, RegistryOperation::DeactivateAgent(id.clone()));
        Ok(())
    }

    /// Resumes offering an agent's resources, and cancels its drain.
    ///
    /// # Errors
    ///
    /// Fails if the agent is unknown, gone, or being marked gone. The registry rejects the operation if the agent is active.
    pub(crate) fn reactivate_agent(&mut self, id: &AgentId) -> Result<(), OperatorError> {
        self.check_known(id)?;
        if self.agents.marking_gone().contains(id) {
            return Err(OperatorError::WritePending(id.to_string()));
        }
        // If its last task terminates meanwhile, the drain must not go on to mark the agent gone.
        self.agents.begin_transition(id, AgentTransition::EndDrain);
        self.write_order(id, RegistryOperation::ReactivateAgent(id.clone()));
        Ok(())
    }

    /// Returns the configuration of the agent's drain, until it is drained.
    pub(crate) fn draining(&self, id: &AgentId) -> Option<DrainConfig> {
        self.agents.admin_state(id).drain.filter(|it| it.state() == DrainState::Draining).map(|it| it.config)
    }

    fn check_known(&self, id: &AgentId) -> Result<(), OperatorError> {
        let agents = &self.agents;
        if agents.gone().contains_key(id) {
            return Err(OperatorError::Gone(id.to_string()));
        }
        let known = agents.get(id).is_some()
            || agents.recovered().contains_key(id)
            || agents.unreachable().contains_key(id);
        if known { Ok(()) } else { Err(OperatorError::Unknown(id.to_string())) }
    }

    fn write_order(&mut self, id: &AgentId, kind: RegistryOperation) {
        let then = Continuation::OrderWritten { id: id.clone(), kind: Box::new(kind.clone()) };
        self.write_registry(kind, then);
    }

    /// Applies a drain, deactivation or reactivation that the registry has committed.
    pub(crate) fn apply_order(&mut self, id: &AgentId, kind: &RegistryOperation) {
        let Ok(admin_state) = self.agents.admin_state(id).after(id, kind) else { return };
        let is_cancelled = self.draining(id).is_some() && admin_state.drain.is_none();
        self.agents.set_admin_state(id, admin_state);
        let Some(pid) = self.agents.get(id).map(|it| it.pid.clone()) else { return };
        if is_cancelled {
            self.send(&pid, AgentMessage::CancelDrain);
        }
        if matches!(kind, RegistryOperation::DrainAgent(_) | RegistryOperation::ReactivateAgent(_)) {
            self.agents.set_drain_sent(id, None);
            self.agents.set_drain_held(id, None);
        }
        self.update_activity(id);
        if admin_state.deactivated {
            self.rescind_offers_of_agent(id);
        }
        self.resend_drain(id);
    }

    /// Sends `DrainSlaveMessage` to a draining agent, unless a scheduler is still moving its tasks. Called repeatedly,
    /// because the message may be lost.
    pub(crate) fn resend_drain(&mut self, id: &AgentId) {
        let Some(config) = self.draining(id) else { return };
        if let Some(agent) = self.agents.get(id).filter(|it| it.connected) {
            let Some(config) = self.due_drain(agent, config) else {
                let since = agent.drain_held_since.unwrap_or(self.now);
                self.agents.set_drain_held(id, Some(since));
                return self.check_drained(id);
            };
            let (pid, first_sent) = (agent.pid.clone(), agent.drain_sent.unwrap_or(self.wall_time));
            self.agents.set_drain_sent(id, Some(first_sent));
            self.send(&pid, AgentMessage::Drain(DrainSlaveMessage { config }));
        }
        self.check_drained(id);
    }

    /// Marks a draining agent drained or gone once it has no tasks or operations, and every terminal update
    /// is acknowledged.
    pub(crate) fn check_drained(&mut self, id: &AgentId) {
        let Some(config) = self.draining(id) else { return };
        let empty = self
            .agents
            .get(id)
            .is_some_and(|agent| agent.connected && agent.tasks.is_empty() && agent.operations.is_empty());
        if !empty || self.agents.has_pending_write(id) || self.agents.ending_drain().contains(id) {
            return;
        }
        if config.mark_gone() {
            if let Err(error) = self.mark_gone(id) {
                tracing::warn!(agent = %id, %error, "could not mark the drained agent gone");
            }
            return;
        }
        self.agents.begin_transition(id, AgentTransition::EndDrain);
        self.write_order(id, RegistryOperation::MarkDrained(id.clone()));
    }

    /// Removes an agent after the registry has marked it gone.
    pub(crate) fn agent_gone(&mut self, id: &AgentId, at: libprocess::Time) {
        self.cancel_removal(id);
        self.agents.record_gone(id, at);
        self.forget_removed(id);
        let running = self.agents.get(id).map(|agent| (agent.pid.clone(), agent.tasks.clone()));
        if let Some((pid, tasks)) = running {
            self.shut_down(&pid, GONE);
            for (framework_id, task_id) in &tasks {
                let (state, reason) = self.gone_state(framework_id);
                self.terminate_task(framework_id, task_id, state, reason, GONE);
            }
            self.lose_operations(id, OperationState::OperationGoneByOperator);
            self.drop_agent(id, &pid, ClusterChange::AgentLost);
        }
        for (framework_id, task_id) in self.agents.take_unreachable_task_ids(id) {
            self.mark_unreachable_task_gone(id, &framework_id, &task_id);
        }
        self.broadcast_agent_lost(id);
    }

    /// Returns the state and reason to report for a framework's tasks on a gone agent.
    fn gone_state(&self, id: &FrameworkId) -> (TaskState, Reason) {
        if self.frameworks.get(id).is_some_and(|it| it.capabilities.partition_aware) {
            (TaskState::TaskGoneByOperator, Reason::AgentRemovedByOperator)
        } else {
            (TaskState::TaskLost, Reason::AgentRemoved)
        }
    }

    /// Transitions an unreachable task to a terminal state because its agent is now gone.
    fn mark_unreachable_task_gone(
        &mut self,
        agent_id: &AgentId,
        framework_id: &FrameworkId,
        task_id: &TaskId,
    ) {
        let (state, reason) = self.gone_state(framework_id);
        let Some(mut task) = self.frameworks.take_unreachable_task(agent_id, framework_id, task_id) else {
            return;
        };
        let update = self.master_update(framework_id, &task, state, reason, GONE);
        TaskRecord::update(&mut task, &update);
        self.task_changed(&task, &update);
        self.count_terminal_state(state);
        self.count_reason(state, Some(mesos_api::v1::task_status::Source::Master), Some(reason));
        self.frameworks.add_completed_task(framework_id, task, self.config.max_completed_tasks);
        self.forward(update);
    }
}
