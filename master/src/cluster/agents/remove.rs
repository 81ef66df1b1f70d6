//! Handles agents that disconnect, become unreachable, or unregister.

use libprocess::Upid;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{AgentId, AgentInfo, FrameworkId, OperationState, TaskState};
use mesos_registry::{AgentAdminState, Marked, RegistryOperation};

use crate::cluster::effect::{AllocatorCall, Continuation, Effect, Timeout};
use crate::cluster::records::agent::{Agent, LostAgent};
use crate::cluster::tables::AgentTransition;
use crate::cluster::{Cluster, ClusterChange, time_info};

impl Cluster {
    /// Handles a broken link: the agent exited or its connection closed.
    pub(crate) fn agent_exited(&mut self, pid: &Upid) {
        self.clear_authentication(pid);
        self.agents.remove_duplicate(pid);
        let Some(id) = self.agents.at(pid).cloned() else { return };
        let Some(agent) = self.agents.get(&id).filter(|agent| agent.connected) else { return };
        tracing::info!(agent = %id, %pid, "agent disconnected");
        let (connection, was_active) = (agent.connection, agent.active);
        self.agents.record_disconnection(&id);
        if was_active {
            self.allocator(AllocatorCall::DeactivateAgent(id.clone()));
        }
        self.rescind_offers_of_agent(&id);
        self.push(Effect::ObserveConnection { agent_id: id.clone(), pid: None });
        // A rotation of the keys closes every link. If the agent has exited, it reports the losses when it reregisters.
        if self.config.managed.is_none() {
            self.lose_non_checkpointing_tasks(&id);
        }
        let then = Timeout::AgentReregistration { id, connection };
        self.push(Effect::Delay { after: self.config.agent_reregister_timeout, then });
    }

    /// Marks the tasks of non-checkpointing frameworks lost. Their executors do not outlive the agent
    /// process.
    pub(crate) fn lose_non_checkpointing_tasks(&mut self, id: &AgentId) {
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
            self.terminate_task(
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

    /// Asks the registry to mark an agent unreachable. Returns false if the agent is unknown, gone, or has a
    /// pending registry operation.
    pub(crate) fn mark_unreachable(&mut self, id: &AgentId, cause: &'static str) -> bool {
        let known = self.agents.get(id).is_some() || self.agents.recovered().contains_key(id);
        if !known || self.agents.has_pending_write(id) || self.agents.gone().contains_key(id) {
            return false;
        }
        tracing::info!(agent = %id, cause, "marking agent unreachable");
        self.agents.begin_transition(id, AgentTransition::MarkUnreachable);
        let time = time_info(self.wall_time);
        let marked = RegistryOperation::MarkUnreachable(Marked { agent_id: id.clone(), time });
        self.write_registry(
            marked,
            Continuation::MarkedUnreachable { id: id.clone(), at: self.wall_time, cause },
        );
        true
    }

    pub(crate) fn agent_unreachable(&mut self, id: &AgentId, at: libprocess::Time, cause: &str) {
        self.count("master/slave_removals");
        self.count("master/slave_removals/reason_unhealthy");
        if let Some(info) = self.agents.take_recovered(id) {
            self.count("master/recovery_slave_removals");
            self.agents.record_unreachable(id, at, LostAgent { info, last: None });
            return self.broadcast_agent_lost(id);
        }
        let Some(agent) = self.agents.registered().get(id).cloned() else { return };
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
            // Keep the task as unreachable. It may return with its agent, even if the framework was sent
            // TASK_LOST.
            if let Some(task) = self.detach_task(framework_id, task_id) {
                self.add_unreachable_task(task);
            }
            self.forward(update);
        }
        self.lose_operations(id, OperationState::OperationUnreachable);
        self.drop_agent(id, &pid, ClusterChange::AgentLost);
        self.agents.record_unreachable(id, at, LostAgent { info: agent.info.clone(), last: Some(agent) });
        self.broadcast_agent_lost(id);
    }

    /// Handles an agent that leaves the cluster permanently.
    pub(crate) fn unregister_agent(&mut self, from: &Upid, id: &AgentId) {
        self.count("master/messages_unregister_slave");
        if self.agent_of(id, from).is_some() {
            self.remove_agent(id, "the agent unregistered", "master/slave_removals/reason_unregistered");
        }
    }

    /// Keeps an agent that is about to be removed or pruned in the registry, so that an operator can still mark it gone. An agent
    /// that this leader has never seen may have volumes too.
    pub(crate) fn remember_if_it_has_volumes(&mut self, id: &AgentId) {
        let lost = self.agents.lost().get(id);
        let agent = self.agents.get(id).or_else(|| lost?.last.as_deref());
        let has_volumes =
            |it: &Agent| it.total.iter().chain(it.shortfall.iter()).any(|it| it.is_persistent_volume());
        if agent.map_or(self.agents.unreachable().contains_key(id), has_volumes) {
            let info = agent.map(|it| &it.info).or(lost.map(|it| &it.info));
            let hostname = info.map(|it| it.hostname.clone()).unwrap_or_default();
            let info = AgentInfo { id: Some(id.clone()), hostname, ..AgentInfo::default() };
            let remember = RegistryOperation::RememberRemoved(info);
            self.write_registry(remember.clone(), Continuation::PolicyWritten(Box::new(remember)));
        }
    }

    /// Forgets a removed agent, because its volumes have returned or are gone.
    pub(super) fn forget_removed(&mut self, id: &AgentId) {
        if self.policy.is_removed(id) {
            let forget = RegistryOperation::ForgetRemoved(id.clone());
            self.write_registry(forget.clone(), Continuation::PolicyWritten(Box::new(forget)));
        }
    }

    pub(crate) fn agent_removed(&mut self, id: &AgentId, cause: &str, counter: &'static str) {
        let Some(agent) = self.agents.get(id) else { return };
        let (agent_pid, tasks) = (agent.pid.clone(), agent.tasks.clone());
        self.count("master/slave_removals");
        self.count(counter);
        for (framework_id, task_id) in &tasks {
            let message = format!("Agent {id} removed: {cause}");
            self.terminate_task(framework_id, task_id, TaskState::TaskLost, Reason::AgentRemoved, &message);
        }
        self.drop_agent(id, &agent_pid, ClusterChange::AgentRemoved);
        self.agents.set_admin_state(id, AgentAdminState::default());
        self.broadcast_agent_lost(id);
    }
}
