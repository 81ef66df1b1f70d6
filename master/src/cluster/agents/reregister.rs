//! Reregisters agents that are still registered, were marked unreachable, or were recovered after a failover.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdSet;
use libprocess::{Time, Upid, quoted};
use mesos_api::internal::{
    KillTaskMessage, ReconcileTasksMessage, ShutdownExecutorMessage, ShutdownFrameworkMessage,
    SlaveReregisteredMessage,
};
use mesos_api::resources::{Resources, upgrade_all};
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{AgentId, ExecutorInfo, FrameworkId, Task, TaskId, TaskStatus};
use mesos_registry::{Refused, RegistryOperation};

use super::drain::GONE;
use crate::cluster::Cluster;
use crate::cluster::effect::{AgentMessage, AllocatorCall, Continuation, Effect, PendingReregistration};
use crate::cluster::records::task::TaskRecord;
use crate::cluster::reregistration::Reregistration;

impl Cluster {
    #[cfg(test)]
    pub(crate) fn reregister_agent(
        &mut self,
        from: &Upid,
        message: mesos_api::internal::ReregisterSlaveMessage,
    ) {
        match Reregistration::read(&prost::Message::encode_to_vec(&message)) {
            Ok(reregistration) => self.handle_reregistration(from, self.now, reregistration),
            Err(error) => {
                tracing::error!(from = %quoted(from), %error, "ignoring the reregistration of an agent");
            }
        }
    }

    /// Handles the reregistration of an agent with an ID from this master or an earlier one. `arrived` is
    /// when the message was received.
    pub(crate) fn handle_reregistration(
        &mut self,
        from: &Upid,
        arrived: Time,
        reregistration: Reregistration,
    ) {
        let (message, info) = (&reregistration.message, &reregistration.info);
        self.count("master/messages_reregister_slave");
        let Some(id) = info.id.clone() else {
            tracing::warn!(from = %quoted(from), "ignoring the reregistration of an agent without an id");
            return;
        };
        // The agent retries until it gets a reply. By then the pending registry write, for this agent or for
        // a new one at this address, has completed.
        if self.agents.has_pending_write(&id) || self.agents.registering().contains(from) {
            return;
        }
        if !self.is_agent_authenticated(from) {
            return;
        }
        if !self.may_use_id(from, &id) {
            return tracing::warn!(from = %quoted(from), node = from.certificate(), agent = %quoted(&id), "ignoring the reregistration of an agent: its id belongs to another node");
        }
        // While this message was queued, its sender exited and another agent registered at the same address.
        // If that agent is in fact the older one, a retry will succeed.
        let here = self.agents.at(from).filter(|it| **it != id).and_then(|it| self.agents.get(it));
        if let Some(newer) = here.filter(|it| arrived < it.connected_at) {
            let from = quoted(from);
            return tracing::warn!(%from, agent = %id, newer = %newer.id, "ignoring the reregistration of an agent: a newer one runs at its address");
        }
        if self.agents.gone().contains_key(&id) {
            return self.shut_down(from, GONE);
        }
        let valid =
            reregistration.valid.clone().and_then(|()| self.admissible(info, message.version.as_deref()));
        if let Err(why) = valid {
            return self.refuse_agent(from, info, &message.checkpointed_resources, &why);
        }
        if !self.may_agent_register(from, info) || self.displaces_leased_tasks(from, Some(&id)) {
            return;
        }
        self.learn_allocated_ids(message.allocated_ids);
        if !self.claim_id(&id, info, from, message.last_registration.as_ref(), message.epoch.as_ref())
            || self.is_second_agent_of_node(from)
        {
            return;
        }
        let previous = self.previous_machine(info, from, message.last_registration.as_ref());
        if self.is_down(info, from) || self.was_taken_down(previous.as_ref()) {
            return self.shut_down(from, "Machine is `DOWN`");
        }
        self.vacate_address(info, from, previous.as_ref());
        // An agent that has moved always waits for a registry write, which commits after the transfer.
        let has_moved = self.begin_epoch(from, message.epoch.as_ref()) || previous.is_some();
        if let Some(previous) = previous {
            self.transfer_maintenance(previous, info, from);
        }
        let operation = if let Some(agent) = self.agents.get(&id) {
            (has_moved || agent.info != *info).then(|| RegistryOperation::UpdateAgent((**info).clone()))
        } else if let Some(recovered) = self.agents.recovered().get(&id) {
            (has_moved || recovered != info).then(|| RegistryOperation::UpdateAgent((**info).clone()))
        } else {
            Some(RegistryOperation::MarkReachable((**info).clone()))
        };
        let pending = PendingReregistration { pid: from.clone(), id: id.clone(), reregistration };
        match operation {
            None => self.agent_readmitted(pending, Ok(())),
            Some(kind) => {
                self.agents.begin_reregistration(id, pending.reregistration.n_bytes);
                self.write_registry(kind, Continuation::Readmitted(Box::new(pending)));
            }
        }
    }

    pub(crate) fn agent_readmitted(&mut self, pending: PendingReregistration, result: Result<(), Refused>) {
        self.agents.finish_reregistration(&pending.id);
        if let Err(refused) = result {
            tracing::error!(agent = %pending.id, %refused, "the registry refused the reregistration of an agent");
            if matches!(refused, Refused::AlreadyGone(_)) {
                self.shut_down(&pending.pid, GONE);
            }
            return;
        }
        if self.agents.gone().contains_key(&pending.id) {
            return self.shut_down(&pending.pid, GONE);
        }
        self.count("master/slave_reregistrations");
        let id = pending.id.clone();
        if self.agents.get(&id).is_some() {
            self.update_returned_agent(pending);
        } else {
            self.add_returned_agent(pending);
        }
        self.supersede_agents_of_node(&id);
        self.shut_down_if_machine_is_down(&id);
    }

    /// Adds a reregistering agent that is not in the table, along with its frameworks, executors and tasks.
    pub(crate) fn add_returned_agent(&mut self, pending: PendingReregistration) {
        let PendingReregistration {
            pid,
            id,
            reregistration: Reregistration { message, info, tasks, task_ids, used, total, .. },
        } = pending;
        tracing::info!(agent = %id, %pid, tasks = tasks.len(), "agent reregistered");
        self.remove_other_agent_at(&pid, Some(&id));
        self.cancel_removal(&id);
        self.forget_removed(&id);
        let expected = self.agents.take_recovered(&id).is_some();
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
        agent.reregistered = Some(self.wall_time);
        agent.connected_at = self.now;
        (agent.tasks, agent.used) = (task_ids, used);
        let duplicates = self.add_agent(agent, executors, tasks);
        self.agents.record_shortfall(&id, &message.checkpointed_resources);
        self.update_conditions(&id, &message.conditions, &[]);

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
            // The framework reused the task ID while this agent was unreachable.
            tracing::warn!(task = %task.task_id, agent = %id, "killing a task: its framework has another task with the same id");
            let (framework_id, task_id) = (task.framework_id.clone(), task.task_id.clone());
            let kill = KillTaskMessage { framework_id, task_id, kill_policy: None };
            self.send(&pid, AgentMessage::KillTask(kill));
        }
        for completed in message.completed_frameworks {
            let Some(framework_id) = completed.framework_info.id.clone() else { continue };
            if self.frameworks.get(&framework_id).is_none() && self.owners.has_specs(&framework_id) {
                self.recover_framework(&framework_id, completed.framework_info);
            }
            let Some(framework) = self.frameworks.get(&framework_id) else {
                self.send(&pid, AgentMessage::ShutdownFramework(ShutdownFrameworkMessage { framework_id }));
                continue;
            };
            let mut tasks = completed.tasks;
            if !expected {
                // This master may have known the agent before it became unreachable.
                let known: BTreeSet<_> = framework.completed_tasks.iter().map(|it| &it.task_id).collect();
                tasks.retain(|task| !known.contains(&task.task_id));
            }
            self.remember_completed(&framework_id, &id, tasks);
        }
        self.update_frameworks_on_agent(&pid, &message.frameworks);
        self.resend_drain(&id);
    }

    /// Sends status updates for tasks that may have been reported lost or unreachable.
    fn report_returned_tasks(&mut self, id: &AgentId, tasks: &[Arc<TaskRecord>]) {
        let mut reappeared = BTreeMap::<&FrameworkId, BTreeSet<&TaskId>>::new();
        for task in tasks {
            let Some(framework) = self.frameworks.get(&task.framework_id) else { continue };
            if framework.tasks.contains_key(&task.task_id) {
                continue;
            }
            self.frameworks.take_unreachable_task(id, &task.framework_id, &task.task_id);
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
        // Filter in one pass, because a framework may have 100,000 completed tasks.
        for (framework_id, task_ids) in reappeared {
            self.frameworks.remove_completed_tasks(framework_id, &task_ids);
        }
    }

    /// Imports tasks that completed before this master took over.
    fn remember_completed(&mut self, framework_id: &FrameworkId, id: &AgentId, tasks: Vec<Task>) {
        for mut task in tasks {
            let valid =
                upgrade_all(&mut task.resources).is_ok() && Resources::try_from(&task.resources).is_ok();
            if valid
                && task.framework_id == *framework_id
                && task.agent_id == *id
                && task.state().is_terminal()
            {
                self.frameworks.import_completed_task(
                    framework_id,
                    Arc::new(TaskRecord::from(task)),
                    self.config.max_completed_tasks,
                );
            }
        }
    }

    /// Sends the agent the current info of each of its frameworks, and shuts down unknown frameworks on it.
    pub(crate) fn update_frameworks_on_agent(
        &mut self,
        pid: &Upid,
        frameworks: &[mesos_api::v1::FrameworkInfo],
    ) {
        for info in frameworks {
            let Some(framework_id) = &info.id else { continue };
            if let Some(framework) = self.frameworks.get(framework_id) {
                // The info of a recovered framework came from agents, so there is nothing new to send.
                if !framework.recovered {
                    self.send_framework(framework_id, std::slice::from_ref(pid));
                }
            } else {
                let message = ShutdownFrameworkMessage { framework_id: framework_id.clone() };
                self.send(pid, AgentMessage::ShutdownFramework(message));
            }
        }
    }

    /// Updates a reregistering agent that is still in the table, and reconciles its state with the master's.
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
        let capabilities = message.agent_capabilities.clone();
        let expected = self.expected_total(&id, &info, &capabilities);
        let has_missed_some = expected.as_ref().is_some_and(|expected| *expected != total);
        // A retry can cross an operation that was sent after the first attempt, and must not undo that operation.
        let retrying = self.agents.get(&id).filter(|agent| {
            let is_same_process =
                agent.resource_version.is_some() && agent.resource_version == message.resource_version_uuid;
            is_same_process
                && agent.connected
                && agent.info == info
                && !agent.has_failed_operation
                && agent.shortfall.is_empty()
        });
        let known = retrying.map(|agent| agent.total.non_revocable());
        let total = expected.or(known).unwrap_or(total);
        if self.agents.get(&id).is_some_and(|agent| agent.total != total) {
            // Outstanding offers refer to the old resources.
            self.rescind_offers_of_agent(&id);
        }
        if self.agents.get(&id).is_none() {
            return;
        }
        self.agents.record_reregistration(
            &id,
            &message,
            info.clone(),
            total.clone(),
            self.now,
            self.wall_time,
        );
        self.agents.record_shortfall(&id, &message.checkpointed_resources);
        let unavailability = self.machine_of_agent(&info, &pid).and_then(|machine| machine.unavailability);
        self.set_unavailability(&id, unavailability);
        self.allocator(AllocatorCall::UpdateAgent { id: id.clone(), info, total, capabilities });

        let reconciliations = self.missing_tasks(&id, &task_ids);
        // Apache's agents do not report the executor of a task that they have never received.
        let in_doubt = if pid.claimed_from().is_none() { &reconciliations[..] } else { &[] };
        self.remove_missing_executors(&id, &message.executor_infos, in_doubt);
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
        self.resend_kills(&id, &pid);
        self.push(Effect::ObserveConnection { agent_id: id.clone(), pid: Some(pid.clone()) });
        self.update_conditions(&id, &message.conditions, &[]);
        self.update_activity(&id);
        self.update_frameworks_on_agent(&pid, &message.frameworks);
        self.resend_drain(&id);
    }

    /// Kills tasks and executors that were reported lost but are still running. Non-checkpointing tasks are
    /// marked lost when the agent disconnects, even though the agent may be alive.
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

    /// Builds per-framework reconciliation requests for the tasks that the master knows and the agent did not
    /// report. The agent replies with their states.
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

    /// Keeps the executors of the tasks that are `in_doubt`. A retried reregistration may be older than their launch, so only the
    /// agent's answer says whether they are missing.
    fn remove_missing_executors(
        &mut self,
        id: &AgentId,
        reported: &[ExecutorInfo],
        in_doubt: &[ReconcileTasksMessage],
    ) {
        for (framework_id, executor_id) in self.agents.executors_on(id) {
            let same = |it: &ExecutorInfo| {
                it.executor_id == executor_id && it.framework_id.as_ref() == Some(&framework_id)
            };
            let mut tasks =
                in_doubt.iter().filter(|it| it.framework_id == framework_id).flat_map(|it| &it.statuses);
            if !reported.iter().any(same) && !tasks.any(|it| it.executor_id.as_ref() == Some(&executor_id)) {
                tracing::warn!(agent = %id, executor = %executor_id, "removing an executor that its agent did not list");
                self.remove_executor(&framework_id, id, &executor_id);
            }
        }
    }

    pub(crate) fn resend_kills(&mut self, id: &AgentId, pid: &Upid) {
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
