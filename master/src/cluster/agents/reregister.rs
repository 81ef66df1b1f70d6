//! Reregisters agents that are still registered, that were lost, or that an earlier master had.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::internal::{
    KillTaskMessage, ReconcileTasksMessage, ShutdownExecutorMessage, ShutdownFrameworkMessage,
    SlaveReregisteredMessage,
};
use api::resources::{Resources, upgrade_all};
use api::v1::task_status::Reason;
use api::v1::{AgentId, ExecutorInfo, FrameworkId, Task, TaskId, TaskStatus};
use imbl::OrdSet;
use libprocess::{Time, Upid, quoted};

use super::drain::GONE;
use crate::cluster::Cluster;
use crate::cluster::agents::PendingReregistration;
use crate::cluster::agents::Reregistration;
use crate::cluster::capabilities::AgentCapabilities;
use crate::cluster::effect::{AgentMessage, AllocatorCall, Continuation, Effect};
use crate::cluster::tasks::TaskRecord;
use crate::registry::{Kind, Refused};

impl Cluster {
    #[cfg(test)]
    pub(crate) fn reregister_agent(&mut self, from: &Upid, message: api::internal::ReregisterSlaveMessage) {
        match Reregistration::read(&prost::Message::encode_to_vec(&message)) {
            Ok(reregistration) => self.agent_returns(from, self.now, reregistration),
            Err(error) => {
                tracing::error!(from = %quoted(from), %error, "ignoring the reregistration of an agent");
            }
        }
    }

    /// An agent reregisters with the id it got from this master or an earlier one. `arrived` is when it asked to.
    pub(crate) fn agent_returns(&mut self, from: &Upid, arrived: Time, reregistration: Reregistration) {
        let (message, info) = (&reregistration.message, &reregistration.info);
        self.count("master/messages_reregister_slave");
        let Some(id) = info.id.clone() else {
            tracing::warn!(from = %quoted(from), "ignoring the reregistration of an agent without an id");
            return;
        };
        // The agent repeats the message until it gets an answer. By then the registry has written the change, or has
        // admitted the agent that registers at this address.
        if self.agents.is_changing(&id) || self.agents.registering.contains(from) {
            return;
        }
        if !self.has_agent_proved_itself(from) {
            return;
        }
        // An agent with this id is connected from another address. Either the sender only claims the id, or the
        // master has not noticed yet that the old link broke. In the second case a later attempt succeeds.
        if let Some(agent) = self.agents.get(&id).filter(|it| it.connected && it.pid != *from) {
            let (from, at) = (quoted(from), &agent.pid);
            return tracing::warn!(%from, agent = %id, %at, "ignoring the reregistration of an agent: it is connected from another address");
        }
        // While this message waited, its sender ended, and another agent registered at the address. If the other one is
        // older after all, a later attempt succeeds.
        let here = self.agents.at(from).filter(|it| **it != id).and_then(|it| self.agents.get(it));
        if let Some(newer) = here.filter(|it| arrived < it.reregistered.unwrap_or(it.registered)) {
            let from = quoted(from);
            return tracing::warn!(%from, agent = %id, newer = %newer.id, "ignoring the reregistration of an agent: a newer one runs at its address");
        }
        if self.agents.gone.contains_key(&id) {
            return self.shut_down(from, GONE);
        }
        let valid =
            reregistration.valid.clone().and_then(|()| self.admissible(info, message.version.as_deref()));
        if let Err(why) = valid {
            return self.refuse_agent(from, info, &message.checkpointed_resources, &why);
        }
        if !self.may_agent_register(from, info) {
            return;
        }
        if self.is_down(info, from) {
            return self.shut_down(from, "Machine is `DOWN`");
        }
        let operation = if let Some(agent) = self.agents.get(&id) {
            if agent.pid.address().ip() != from.address().ip() || agent.info.hostname != info.hostname {
                return self.shut_down(from, "Agent attempted to reregister with different IP / hostname");
            }
            (agent.info != *info).then(|| Kind::UpdateAgent((**info).clone()))
        } else if let Some(recovered) = self.agents.recovered.get(&id) {
            (recovered != info).then(|| Kind::UpdateAgent((**info).clone()))
        } else {
            Some(Kind::MarkReachable((**info).clone()))
        };
        let pending = PendingReregistration { pid: from.clone(), id: id.clone(), reregistration };
        match operation {
            None => self.agent_readmitted(pending, Ok(())),
            Some(kind) => {
                self.agents.reregistering.insert(id, pending.reregistration.n_bytes);
                self.ask_registry(kind, Continuation::Readmitted(Box::new(pending)));
            }
        }
    }

    pub(crate) fn agent_readmitted(&mut self, pending: PendingReregistration, result: Result<(), Refused>) {
        self.agents.reregistering.remove(&pending.id);
        if let Err(refused) = result {
            tracing::error!(agent = %pending.id, %refused, "the registry refused the reregistration of an agent");
            if matches!(refused, Refused::AlreadyGone(_)) {
                self.shut_down(&pending.pid, GONE);
            }
            return;
        }
        if self.agents.gone.contains_key(&pending.id) {
            return self.shut_down(&pending.pid, GONE);
        }
        self.count("master/slave_reregistrations");
        let id = pending.id.clone();
        if self.agents.get(&id).is_some() {
            self.update_returned_agent(pending);
        } else {
            self.add_returned_agent(pending);
        }
        self.shut_down_if_machine_is_down(&id);
    }

    /// Adds an agent that is not registered, with everything on it.
    pub(crate) fn add_returned_agent(&mut self, pending: PendingReregistration) {
        let PendingReregistration {
            pid,
            id,
            reregistration: Reregistration { message, info, tasks, task_ids, used, total, .. },
        } = pending;
        tracing::info!(agent = %id, %pid, tasks = tasks.len(), "agent reregistered");
        self.remove_other_agent_at(&pid, Some(&id));
        self.cancel_removal(&id);
        let expected = self.agents.recovered.remove(&id).is_some();
        for info in &message.frameworks {
            let Some(framework_id) = &info.id else { continue };
            if self.frameworks.get(framework_id).is_none() && !self.frameworks.is_completed(framework_id) {
                self.recover_framework(framework_id, info.clone());
            }
        }
        if !expected {
            self.report_returned_tasks(&id, &tasks);
        }
        self.forget_unreachable_tasks(&id);
        let executors = message
            .executor_infos
            .into_iter()
            .filter(|it| it.framework_id.as_ref().is_some_and(|id| self.frameworks.get(id).is_some()))
            .collect();
        let mut agent = self.new_agent(
            pid.clone(),
            info,
            message.version,
            message.agent_capabilities,
            total,
            message.resource_version_uuid,
        );
        agent.reregistered = Some(self.now);
        (agent.tasks, agent.used) = (task_ids, used);
        let duplicates = self.add_agent(agent, executors, tasks);

        let connection = Some(self.connection());
        self.send(
            &pid,
            AgentMessage::Reregistered(SlaveReregisteredMessage {
                slave_id: id.clone(),
                connection,
                ..Default::default()
            }),
        );
        for task in duplicates {
            // The framework used the id again while this agent was unreachable.
            tracing::warn!(task = %task.task_id, agent = %id, "killing a task: its framework has another task with the same id");
            let (framework_id, task_id) = (task.framework_id.clone(), task.task_id.clone());
            let kill = KillTaskMessage { framework_id, task_id, kill_policy: None };
            self.send(&pid, AgentMessage::KillTask(kill));
        }
        for completed in message.completed_frameworks {
            let Some(framework_id) = completed.framework_info.id.clone() else { continue };
            if self.frameworks.get(&framework_id).is_none() {
                self.send(&pid, AgentMessage::ShutdownFramework(ShutdownFrameworkMessage { framework_id }));
            } else if expected {
                // The framework has ended on that agent only. If the agent was not expected, this master knows these
                // tasks.
                self.remember_completed(&framework_id, &id, completed.tasks);
            }
        }
        self.update_frameworks_on_agent(&pid, &message.frameworks);
        self.repeat_drain(&id);
    }

    /// Tells frameworks that tasks are running that were perhaps reported lost.
    fn report_returned_tasks(&mut self, id: &AgentId, tasks: &[Arc<TaskRecord>]) {
        let mut reappeared = BTreeMap::<&FrameworkId, BTreeSet<&TaskId>>::new();
        for task in tasks {
            let Some(framework) = self.frameworks.get_mut(&task.framework_id) else { continue };
            if framework.tasks.contains_key(&task.task_id) {
                continue;
            }
            framework.unreachable_tasks.remove_on(&task.task_id, id);
            reappeared.entry(&task.framework_id).or_default().insert(&task.task_id);
            let update = self.master_update(
                &task.framework_id,
                task,
                task.state(),
                Reason::AgentReregistered,
                "Agent reregistered",
            );
            self.forward(update);
        }
        // One pass for all tasks: a framework may have a hundred thousand completed ones.
        for (framework_id, task_ids) in reappeared {
            if let Some(framework) = self.frameworks.get_mut(framework_id) {
                framework.completed_tasks.retain(|it| !task_ids.contains(&it.task_id));
            }
        }
    }

    /// Adds tasks that ended before this master took over.
    fn remember_completed(&mut self, framework_id: &FrameworkId, id: &AgentId, tasks: Vec<Task>) {
        let bound = self.rules.max_completed_tasks;
        let Some(framework) = self.frameworks.get_mut(framework_id) else { return };
        for mut task in tasks {
            let valid =
                upgrade_all(&mut task.resources).is_ok() && Resources::try_from(&task.resources).is_ok();
            if valid
                && task.framework_id == *framework_id
                && task.agent_id == *id
                && task.state().is_terminal()
            {
                framework.complete(Arc::new(TaskRecord::from(task)), bound);
            }
        }
    }

    /// Sends an agent the info of each framework on it, or shuts down the framework there if it is unknown.
    pub(crate) fn update_frameworks_on_agent(&mut self, pid: &Upid, frameworks: &[api::v1::FrameworkInfo]) {
        for info in frameworks {
            let Some(framework_id) = &info.id else { continue };
            if let Some(framework) = self.frameworks.get(framework_id) {
                // The info of a recovered framework came from agents.
                if !framework.recovered {
                    self.send_framework(framework_id, std::slice::from_ref(pid));
                }
            } else {
                let message = ShutdownFrameworkMessage { framework_id: framework_id.clone() };
                self.send(pid, AgentMessage::ShutdownFramework(message));
            }
        }
    }

    /// Updates an agent that is still registered, and corrects what differs between agent and master.
    pub(crate) fn update_returned_agent(&mut self, pending: PendingReregistration) {
        let PendingReregistration {
            pid,
            id,
            reregistration: Reregistration { message, info, tasks, task_ids, total, .. },
        } = pending;
        tracing::info!(agent = %id, %pid, "agent reregistered");
        self.cancel_removal(&id);
        if self.agents.get(&id).is_some_and(|agent| agent.pid != pid) {
            self.remove_other_agent_at(&pid, Some(&id));
            self.agents.set_address(&id, pid.clone());
        }
        self.push(Effect::Link(pid.clone()));
        let (now, capabilities) = (self.now, message.agent_capabilities.clone());
        let expected = self.expected_total(&id, &info, &capabilities);
        let has_missed_some = expected.as_ref().is_some_and(|expected| *expected != total);
        let total = expected.unwrap_or(total);
        let deactivated = self.agents.orders(&id).deactivated;
        if self.agents.get(&id).is_some_and(|agent| agent.total != total) {
            // The offers name the old resources.
            self.rescind_offers_of_agent(&id);
        }
        let Some(was_connected) = self.agents.get(&id).map(|agent| agent.connected) else { return };
        self.agents.change(&id, |agent| {
            agent.connected = true;
            agent.reregistered = Some(now);
            agent.version = message.version.clone().unwrap_or_default();
            agent.capabilities = AgentCapabilities::of(&capabilities);
            agent.capability_list.clone_from(&capabilities);
            agent.info = info.clone();
            agent.total = total.clone();
            agent.resource_version.clone_from(&message.resource_version_uuid);
            if !was_connected {
                agent.connection += 1;
                agent.active = !deactivated;
            }
        });
        self.allocator(AllocatorCall::UpdateAgent { id: id.clone(), info, total, capabilities });

        let reconciliations = self.missing_tasks(&id, &task_ids);
        let connection = Some(self.connection());
        self.send(
            &pid,
            AgentMessage::Reregistered(SlaveReregisteredMessage {
                slave_id: id.clone(),
                reconciliations,
                connection,
            }),
        );
        if has_missed_some {
            self.send_checkpointed(&id);
        }
        self.kill_lost_tasks(&id, &pid, &tasks, &message.executor_infos);
        self.remove_missing_executors(&id, &message.executor_infos);
        self.repeat_kills(&id, &pid);
        self.push(Effect::ObserveConnection { agent_id: id.clone(), pid: Some(pid.clone()) });
        if !was_connected && !deactivated {
            self.allocator(AllocatorCall::ActivateAgent(id.clone()));
        }
        self.update_frameworks_on_agent(&pid, &message.frameworks);
        self.repeat_drain(&id);
    }

    /// Kills tasks and executors that still run although their framework was told that they are lost. Without
    /// checkpointing they count as lost when the agent's connection breaks, but the agent may still run.
    fn kill_lost_tasks(
        &mut self,
        id: &AgentId,
        pid: &Upid,
        tasks: &[Arc<TaskRecord>],
        executors: &[ExecutorInfo],
    ) {
        for task in tasks.iter().filter(|task| !task.state().is_terminal()) {
            let (framework_id, task_id) = (task.framework_id.clone(), task.task_id.clone());
            let known = self.task(&framework_id, &task_id).is_some_and(|it| it.agent_id == *id);
            if !known && self.frameworks.get(&framework_id).is_some() {
                tracing::warn!(agent = %id, task = %task_id, "killing a task that was reported lost");
                let kill = KillTaskMessage { framework_id, task_id, kill_policy: None };
                self.send(pid, AgentMessage::KillTask(kill));
            }
        }
        for executor in executors {
            let Some(framework_id) = executor.framework_id.clone() else { continue };
            let known =
                self.agents.get(id).is_some_and(|it| it.has_executor(&framework_id, &executor.executor_id));
            if !known && self.frameworks.get(&framework_id).is_some() {
                let message = ShutdownExecutorMessage {
                    framework_id: Some(framework_id),
                    executor_id: Some(executor.executor_id.clone()),
                };
                self.send(pid, AgentMessage::ShutdownExecutor(message));
            }
        }
    }

    /// The master's tasks that the agent did not list, by framework. The agent answers with their states.
    pub(crate) fn missing_tasks(
        &self,
        id: &AgentId,
        reported: &OrdSet<(FrameworkId, TaskId)>,
    ) -> Vec<ReconcileTasksMessage> {
        let mut missing: BTreeMap<&FrameworkId, ReconcileTasksMessage> = BTreeMap::new();
        let Some(agent) = self.agents.get(id) else { return Vec::new() };
        for task in agent.tasks.iter().filter(|task| !reported.contains(*task)) {
            let (framework_id, task_id) = task;
            let Some(framework) = self.frameworks.get(framework_id) else { continue };
            let Some(task) = framework.tasks.get(task_id) else { continue };
            let entry = missing.entry(framework_id).or_insert_with(|| ReconcileTasksMessage {
                framework_id: framework_id.clone(),
                statuses: Vec::new(),
                framework: Some((*framework.info).clone()),
            });
            entry.statuses.push(TaskStatus {
                task_id: task_id.clone(),
                state: task.forwarded_state().into(),
                agent_id: Some(id.clone()),
                executor_id: task.executor_id.clone(),
                ..TaskStatus::default()
            });
        }
        missing.into_values().collect()
    }

    pub(crate) fn remove_missing_executors(&mut self, id: &AgentId, reported: &[ExecutorInfo]) {
        for (framework_id, executor_id) in self.agents.executors_on(id) {
            let same = |it: &ExecutorInfo| {
                it.executor_id == executor_id && it.framework_id.as_ref() == Some(&framework_id)
            };
            if !reported.iter().any(same) {
                tracing::warn!(agent = %id, executor = %executor_id, "removing an executor that its agent did not list");
                self.remove_executor(&framework_id, id, &executor_id);
            }
        }
    }

    pub(crate) fn repeat_kills(&mut self, id: &AgentId, pid: &Upid) {
        let killed = self.agents.get(id).map(|agent| agent.killed.clone()).unwrap_or_default();
        for (framework_id, task_id) in killed {
            if self.task(&framework_id, &task_id).is_some_and(|task| !task.state().is_terminal()) {
                let kill_policy = None;
                self.send(
                    pid,
                    AgentMessage::KillTask(KillTaskMessage { framework_id, task_id, kill_policy }),
                );
            }
        }
    }
}
