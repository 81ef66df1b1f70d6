//! Agents disconnect, become unreachable, or unregister.

use api::v1::task_status::Reason;
use api::v1::{AgentId, FrameworkId, OperationState, TaskState};
use libprocess::Upid;

use crate::cluster::agents::LostAgent;
use crate::cluster::effect::{AllocatorCall, Continuation, Effect, Timeout};
use crate::cluster::{Change, Cluster, time_info};
use crate::registry::{Kind, Marked};

impl Cluster {
    /// The agent has exited, or its connection was closed.
    pub(crate) fn agent_exited(&mut self, pid: &Upid) {
        self.forget_proof(pid);
        let Some(id) = self.agents.at(pid).cloned() else { return };
        let Some(agent) = self.agents.get(&id).filter(|agent| agent.connected) else { return };
        tracing::info!(agent = %id, %pid, "agent disconnected");
        let (connection, was_active) = (agent.connection, agent.active);
        self.agents
            .change(&id, |agent| (agent.connected, agent.unresponsive, agent.active) = (false, false, false));
        if was_active {
            self.allocator(AllocatorCall::DeactivateAgent(id.clone()));
        }
        self.rescind_offers_of_agent(&id);
        self.push(Effect::ObserveConnection { agent_id: id.clone(), pid: None });
        self.end_tasks_without_checkpoint(&id);
        let then = Timeout::AgentReregistration { id, connection };
        self.push(Effect::Delay { after: self.rules.agent_reregister_timeout, then });
    }

    /// Ends the tasks of frameworks without checkpointing: their executors end with the agent's process.
    pub(crate) fn end_tasks_without_checkpoint(&mut self, id: &AgentId) {
        let Some(agent) = self.agents.get(id) else { return };
        let without_checkpoint = |framework_id: &FrameworkId| {
            self.frameworks.get(framework_id).is_some_and(|framework| !framework.info.checkpoint())
        };
        let tasks: Vec<_> = agent
            .tasks
            .iter()
            .filter(|(framework_id, _)| without_checkpoint(framework_id))
            .cloned()
            .collect();
        let executors: Vec<_> = agent
            .executors
            .iter()
            .filter(|(framework_id, _)| without_checkpoint(framework_id))
            .flat_map(|(framework_id, executors)| {
                executors.keys().map(|it| (framework_id.clone(), it.clone()))
            })
            .collect();
        for (framework_id, task_id) in tasks {
            self.end_task(
                &framework_id,
                &task_id,
                TaskState::TaskLost,
                Reason::AgentDisconnected,
                "Agent disconnected",
            );
        }
        for (framework_id, executor_id) in executors {
            self.remove_executor(&framework_id, id, &executor_id);
        }
    }

    /// Asks the registry to mark an agent unreachable. Returns false if the agent is unknown, gone or already
    /// changing.
    pub(crate) fn mark_unreachable(&mut self, id: &AgentId, cause: &'static str) -> bool {
        let known = self.agents.get(id).is_some() || self.agents.recovered.contains_key(id);
        if !known || self.agents.is_changing(id) || self.agents.gone.contains_key(id) {
            return false;
        }
        tracing::info!(agent = %id, cause, "marking agent unreachable");
        self.agents.marking_unreachable.insert(id.clone());
        let time = time_info(self.now);
        let marked = Kind::MarkUnreachable(Marked { agent_id: id.clone(), time });
        self.ask_registry(marked, Continuation::MarkedUnreachable { id: id.clone(), at: self.now, cause });
        true
    }

    pub(crate) fn agent_unreachable(&mut self, id: &AgentId, at: libprocess::Time, cause: &str) {
        self.count("master/slave_removals");
        self.count("master/slave_removals/reason_unhealthy");
        if let Some(info) = self.agents.recovered.remove(id) {
            self.count("master/recovery_slave_removals");
            self.agents.unreachable.insert(id.clone(), at);
            self.agents.lost.insert(id.clone(), LostAgent { info, last: None });
            self.agents.remember_removed(id);
            return self.tell_agent_lost(id);
        }
        let Some(agent) = self.agents.registered.get(id).cloned() else { return };
        let (pid, tasks) = (agent.pid.clone(), agent.tasks.clone());
        let unreachable_time = time_info(at);
        for (framework_id, task_id) in &tasks {
            let Some(task) = self.task(framework_id, task_id).cloned() else { continue };
            if task.state().is_terminal() {
                self.remove_task(framework_id, task_id);
                continue;
            }
            let aware = self.frameworks.get(framework_id).is_some_and(|it| it.capabilities.partition_aware);
            let state = if aware { TaskState::TaskUnreachable } else { TaskState::TaskLost };
            let message = format!("Agent {} is unreachable: {cause}", task.agent_id);
            let mut update = self.master_update(framework_id, &task, state, Reason::AgentRemoved, message);
            update.status.unreachable_time = Some(unreachable_time);
            self.update_task(framework_id, task_id, &update);
            // It may return with its agent, even if the framework is told that it is lost.
            if let Some(task) = self.detach_task(framework_id, task_id) {
                let bound = self.rules.max_unreachable_tasks;
                if let Some(framework) = self.frameworks.get_mut(framework_id) {
                    framework.unreachable_tasks.insert(task, bound);
                }
                let remembered = self.agents.unreachable_tasks.entry(id.clone()).or_default();
                remembered.insert((framework_id.clone(), task_id.clone()));
            }
            self.forward(update);
        }
        self.lose_operations(id, OperationState::OperationUnreachable);
        self.drop_agent(id, &pid, Change::AgentLost);
        self.agents.unreachable.insert(id.clone(), at);
        self.agents.lost.insert(id.clone(), LostAgent { info: agent.info.clone(), last: Some(agent) });
        self.tell_agent_lost(id);
    }

    /// An agent leaves the cluster for good.
    pub(crate) fn unregister_agent(&mut self, from: &Upid, id: &AgentId) {
        self.count("master/messages_unregister_slave");
        if self.agent_of(id, from).is_some() {
            self.remove_agent(id, "the agent unregistered", "master/slave_removals/reason_unregistered");
        }
    }

    pub(crate) fn agent_removed(&mut self, id: &AgentId, cause: &str, counter: &'static str) {
        let Some(agent) = self.agents.get(id) else { return };
        let (agent_pid, tasks) = (agent.pid.clone(), agent.tasks.clone());
        self.count("master/slave_removals");
        self.count(counter);
        for (framework_id, task_id) in &tasks {
            let message = format!("Agent {id} removed: {cause}");
            self.end_task(framework_id, task_id, TaskState::TaskLost, Reason::AgentRemoved, &message);
        }
        self.drop_agent(id, &agent_pid, Change::AgentRemoved);
        self.agents.orders.remove(id);
        self.tell_agent_lost(id);
    }
}
