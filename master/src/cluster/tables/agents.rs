//! Adds agents to the tables, removes them, and shuts them down.

use std::sync::Arc;

use libprocess::{Upid, quoted};
use mesos_api::internal::{LostSlaveMessage, ShutdownMessage};
use mesos_api::v1::machine_info::Mode;
use mesos_api::v1::{AgentId, AgentInfo, ExecutorInfo, MachineInfo, Unavailability};
use mesos_registry::RegistryOperation;

use super::AgentTransition;
use crate::cluster::Cluster;
use crate::cluster::change::ClusterChange;
use crate::cluster::effect::{AgentMessage, AllocatorCall, Continuation, Effect, FrameworkEvent};
use crate::cluster::records::agent::{Agent, machine_of};
use crate::cluster::records::task::TaskRecord;

/// The removal cause when another agent takes over the address.
const REPLACED: &str = "a new agent registered at the same address";

/// The shutdown message for an agent whose machine is taken down.
const MACHINE_DOWN: &str = "Operator initiated 'Machine DOWN'";

impl Cluster {
    /// Adds an agent with its executors and tasks. `agent` must already hold the task IDs and their resource
    /// usage. Returns the tasks that were skipped because their framework has another task with the same ID.
    pub(crate) fn add_agent(
        &mut self,
        mut agent: Agent,
        executors: Vec<ExecutorInfo>,
        tasks: Vec<Arc<TaskRecord>>,
    ) -> Vec<Arc<TaskRecord>> {
        // The agent may have been deactivated or scheduled for maintenance before it registered.
        let deactivated = self.agents.admin_state(&agent.id).deactivated;
        let unavailability =
            self.machine_of_agent(&agent.info, &agent.pid).and_then(|machine| machine.unavailability);
        (agent.active, agent.unavailability) = (!deactivated, unavailability);
        let (id, pid) = (agent.id.clone(), agent.pid.clone());
        let (info, total) = (agent.info.clone(), agent.total.clone());
        let capabilities = agent.capability_list.clone();
        self.push(Effect::Link(pid.clone()));
        self.push(Effect::Observe { agent_id: id.clone(), pid });
        let duplicates = self.add_tasks(&mut agent, tasks);
        self.agents.insert(agent);
        for executor in executors {
            if let Some(framework_id) = executor.framework_id.clone() {
                self.add_executor(&framework_id, &id, executor);
            }
        }
        let used = self.agents.get(&id).into_iter().flat_map(|agent| &agent.used);
        let used = used.map(|(id, used)| (id.clone(), used.clone())).collect();
        self.changed(|cluster| cluster.agents.registered().get(&id).cloned().map(ClusterChange::AgentAdded));
        let agent_id = id.clone();
        self.allocator(AllocatorCall::AddAgent { id, info, capabilities, total, used });
        if unavailability.is_some() {
            let agent_id = agent_id.clone();
            self.allocator(AllocatorCall::UpdateUnavailability { agent_id, unavailability });
        }
        if deactivated {
            self.allocator(AllocatorCall::DeactivateAgent(agent_id));
        }
        duplicates
    }

    /// Removes an agent with its executors and offers. Its tasks must already be removed. `change` builds the
    /// event for subscribers.
    pub(crate) fn drop_agent(&mut self, id: &AgentId, pid: &Upid, change: fn(Arc<Agent>) -> ClusterChange) {
        for (framework_id, executor_id) in self.agents.executors_on(id) {
            self.remove_executor(&framework_id, id, &executor_id);
        }
        self.rescind_offers_of_agent(id);
        self.cancel_removal(id);
        self.leases.remove(id);
        self.allocator(AllocatorCall::RemoveAgent(id.clone()));
        self.push(Effect::StopObserving(id.clone()));
        let agent = self.agents.remove(id);
        self.changed(|_| agent.map(change));
        tracing::info!(agent = %id, %pid, "agent removed");
    }

    /// Asks the registry to remove an agent, unless another registry operation on it is pending.
    pub(crate) fn remove_agent(&mut self, id: &AgentId, cause: &'static str, counter: &'static str) {
        if self.agents.has_pending_write(id) {
            return;
        }
        self.remember_if_it_has_volumes(id);
        self.agents.begin_transition(id, AgentTransition::Remove);
        self.write_registry(
            RegistryOperation::RemoveAgent(id.clone()),
            Continuation::Removed { id: id.clone(), cause, counter },
        );
    }

    /// Removes the agent registered at `pid`, unless it is `newcomer`.
    pub(crate) fn remove_other_agent_at(&mut self, pid: &Upid, newcomer: Option<&AgentId>) {
        if let Some(id) = self.agents.at(pid).filter(|id| Some(*id) != newcomer).cloned() {
            self.remove_agent(&id, REPLACED, "master/slave_removals/reason_registered");
        }
    }

    /// Cancels a scheduled transition to unreachable.
    pub(crate) fn cancel_removal(&mut self, id: &AgentId) {
        if self.removals.cancel(id) {
            self.count("master/slave_shutdowns_canceled");
            self.count("master/slave_unreachable_canceled");
        }
    }

    pub(crate) fn shut_down(&mut self, agent: &Upid, why: &str) {
        tracing::warn!(agent = %quoted(agent), why, "shutting down an agent");
        self.send(agent, AgentMessage::Shutdown(ShutdownMessage { message: Some(why.to_owned()) }));
    }

    /// Notifies every connected framework that an agent is lost.
    pub(crate) fn broadcast_agent_lost(&mut self, id: &AgentId) {
        let connected: Vec<_> = self
            .frameworks
            .registered()
            .values()
            .filter(|it| it.is_connected())
            .map(|it| it.id.clone())
            .collect();
        for framework_id in connected {
            self.send_to_framework(
                &framework_id,
                FrameworkEvent::LostAgent(LostSlaveMessage { slave_id: id.clone() }),
            );
        }
    }

    /// Returns the maintenance state of an agent's machine. Skips building the key in the common case that no
    /// maintenance is scheduled.
    pub(crate) fn machine_of_agent(&self, info: &AgentInfo, pid: &Upid) -> Option<&MachineInfo> {
        if self.policy.has_machines() { self.policy.machine(&machine_of(info, pid)) } else { None }
    }

    /// Returns true if the agent's machine is down for maintenance.
    pub(crate) fn is_down(&self, info: &AgentInfo, pid: &Upid) -> bool {
        !self.is_restore_pending()
            && self.machine_of_agent(info, pid).is_some_and(|machine| machine.mode() == Mode::Down)
    }

    /// Shuts down an agent whose machine is down. The agent may have registered while that state was being
    /// written to the registry.
    pub(crate) fn shut_down_if_machine_is_down(&mut self, id: &AgentId) {
        let Some(agent) = self.agents.get(id).filter(|agent| self.is_down(&agent.info, &agent.pid)) else {
            return;
        };
        let pid = agent.pid.clone();
        self.shut_down(&pid, MACHINE_DOWN);
        self.remove_agent(id, "its machine is down", "master/slave_removals/reason_unregistered");
    }

    /// Sets or clears an agent's maintenance window. If it changed, the agent's offers are stale and are
    /// rescinded. Returns false if the agent is not registered.
    pub(crate) fn set_unavailability(
        &mut self,
        agent_id: &AgentId,
        unavailability: Option<Unavailability>,
    ) -> bool {
        let Some(has_changed) = self.agents.set_unavailability(agent_id, unavailability) else {
            return false;
        };
        if has_changed {
            self.rescind_offers_of_agent(agent_id);
            let agent_id = agent_id.clone();
            self.allocator(AllocatorCall::UpdateUnavailability { agent_id, unavailability });
        }
        true
    }

    /// Deletes the unreachable and gone agents that the registry has garbage-collected.
    pub(crate) fn prune_agents(&mut self, unreachable: &[AgentId], gone: &[AgentId]) {
        self.agents.prune(unreachable, gone);
        unreachable.iter().for_each(|id| self.forget_unreachable_tasks(id));
    }
}
