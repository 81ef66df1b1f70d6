//! Adds agents to the tables, removes them, and shuts them down.

use std::sync::Arc;

use api::internal::{LostSlaveMessage, ShutdownMessage};
use api::v1::machine_info::Mode;
use api::v1::{AgentId, AgentInfo, ExecutorInfo, MachineInfo};
use libprocess::{Upid, quoted};

use super::Change;
use super::resources::attach_executor;
use crate::cluster::Cluster;
use crate::cluster::agents::{Agent, machine_of};
use crate::cluster::effect::{AgentMessage, AllocatorCall, Continuation, Effect, FrameworkEvent};
use crate::cluster::tasks::TaskRecord;
use crate::registry::Kind;

/// Why an agent is removed when another one uses its address.
const REPLACED: &str = "a new agent registered at the same address";

/// What an agent is told when its machine is taken down.
const MACHINE_DOWN: &str = "Operator initiated 'Machine DOWN'";

impl Cluster {
    /// Adds an agent with its executors and tasks. `agent` already lists the ids of its tasks and what they use.
    /// Returns the tasks that are not added because their frameworks have other tasks with the same ids.
    pub(crate) fn add_agent(
        &mut self,
        mut agent: Agent,
        executors: Vec<ExecutorInfo>,
        tasks: Vec<Arc<TaskRecord>>,
    ) -> Vec<Arc<TaskRecord>> {
        // The agent may have been deactivated, or its maintenance planned, before it registered.
        let deactivated = self.agents.orders(&agent.id).deactivated;
        let unavailability =
            self.machine_of_agent(&agent.info, &agent.pid).and_then(|machine| machine.unavailability);
        (agent.active, agent.unavailability) = (!deactivated, unavailability);
        let (id, pid) = (agent.id.clone(), agent.pid.clone());
        let (info, total) = (agent.info.clone(), agent.total.clone());
        let capabilities = agent.capability_list.clone();
        self.push(Effect::Link(pid.clone()));
        self.push(Effect::Observe { agent_id: id.clone(), pid });
        let duplicates = self.add_tasks(&mut agent, tasks);
        for executor in executors {
            let framework = executor.framework_id.as_ref().and_then(|id| self.frameworks.get_mut(id));
            if let Some(framework) = framework {
                // The agent is counted as a whole below.
                attach_executor(framework, &mut agent, &mut Default::default(), executor);
            }
        }
        let used = agent.used.iter().map(|(id, used)| (id.clone(), used.clone())).collect();
        self.agents.insert(agent);
        self.changed(|cluster| cluster.agents.registered.get(&id).cloned().map(Change::AgentAdded));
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

    /// Removes an agent with its executors and offers. Its tasks have been removed already. `change` is what subscribers are
    /// told.
    pub(crate) fn drop_agent(&mut self, id: &AgentId, pid: &Upid, change: fn(Arc<Agent>) -> Change) {
        for (framework_id, executor_id) in self.agents.executors_on(id) {
            self.remove_executor(&framework_id, id, &executor_id);
        }
        self.rescind_offers_of_agent(id);
        self.cancel_removal(id);
        self.allocator(AllocatorCall::RemoveAgent(id.clone()));
        self.push(Effect::StopObserving(id.clone()));
        let agent = self.agents.remove(id);
        self.changed(|_| agent.map(change));
        tracing::info!(agent = %id, %pid, "agent removed");
    }

    /// Asks the registry to remove an agent, unless it is writing another change of the agent.
    pub(crate) fn remove_agent(&mut self, id: &AgentId, cause: &'static str, counter: &'static str) {
        if self.agents.is_changing(id) {
            return;
        }
        self.agents.removing.insert(id.clone());
        self.ask_registry(
            Kind::RemoveAgent(id.clone()),
            Continuation::Removed { id: id.clone(), cause, counter },
        );
    }

    /// Removes the agent at an address, unless it is `newcomer`.
    pub(crate) fn remove_other_agent_at(&mut self, pid: &Upid, newcomer: Option<&AgentId>) {
        if let Some(id) = self.agents.at(pid).filter(|id| Some(*id) != newcomer).cloned() {
            self.remove_agent(&id, REPLACED, "master/slave_removals/reason_registered");
        }
    }

    /// The agent need not be marked unreachable any more.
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

    /// Tells every connected framework that an agent is lost.
    pub(crate) fn tell_agent_lost(&mut self, id: &AgentId) {
        let connected: Vec<_> = self
            .frameworks
            .registered
            .values()
            .filter(|it| it.is_connected())
            .map(|it| it.id.clone())
            .collect();
        for framework_id in connected {
            self.tell(&framework_id, FrameworkEvent::LostAgent(LostSlaveMessage { slave_id: id.clone() }));
        }
    }

    /// The maintenance of an agent's machine. Most clusters have none; then the machine's key is not made.
    pub(crate) fn machine_of_agent(&self, info: &AgentInfo, pid: &Upid) -> Option<&MachineInfo> {
        if self.policy.has_machines() { self.policy.machine(&machine_of(info, pid)) } else { None }
    }

    /// Whether an agent's machine is down for maintenance.
    pub(crate) fn is_down(&self, info: &AgentInfo, pid: &Upid) -> bool {
        self.machine_of_agent(info, pid).is_some_and(|machine| machine.mode() == Mode::Down)
    }

    /// Shuts an agent down if its machine is down. The agent may have registered while the registry wrote that.
    pub(crate) fn shut_down_if_machine_is_down(&mut self, id: &AgentId) {
        let Some(agent) = self.agents.get(id).filter(|agent| self.is_down(&agent.info, &agent.pid)) else {
            return;
        };
        let pid = agent.pid.clone();
        self.shut_down(&pid, MACHINE_DOWN);
        self.remove_agent(id, "its machine is down", "master/slave_removals/reason_unregistered");
    }
}
