//! RECONCILE: sends a framework the current states of its tasks.

use std::time::Duration;

use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{AgentId, FrameworkId, TaskId, TaskState, TimeInfo};

use crate::cluster::Cluster;
use crate::cluster::effect::{Effect, Timeout};
use crate::cluster::records::task::{MasterStatus, TaskRecord};

/// The pause between the batches of an implicit reconciliation.
const PAUSE: Duration = Duration::from_millis(20);

impl Cluster {
    /// Reconciles `tasks` (explicit reconciliation), or all tasks if the list is empty (implicit
    /// reconciliation).
    pub(crate) fn reconcile(&mut self, framework_id: &FrameworkId, tasks: &[(TaskId, Option<AgentId>)]) {
        self.count("master/messages_reconcile_tasks");
        if tasks.is_empty() && !self.reconciliations.repeat(framework_id) {
            self.send_states(framework_id);
        }
        for (task_id, agent_id) in tasks {
            self.reconcile_task(framework_id, task_id, agent_id.as_ref());
        }
    }

    /// Sends the next batch of an implicit reconciliation.
    pub(crate) fn send_states(&mut self, id: &FrameworkId) {
        let Some(framework) = self.frameworks.get(id) else { return self.reconciliations.cancel(id) };
        for task in self.reconciliations.next_batch(id, &framework.tasks) {
            self.send_latest_state(id, &task);
        }
        if self.reconciliations.is_running(id) {
            self.push(Effect::Delay { after: PAUSE, then: Timeout::MoreStates(id.clone()) });
        }
    }

    /// Reconciles one task. Sends nothing while the task's agent may still reregister; the framework is
    /// expected to retry.
    pub(crate) fn reconcile_task(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        agent_id: Option<&AgentId>,
    ) {
        if let Some(task) = self.task(framework_id, task_id).cloned() {
            return self.send_latest_state(framework_id, &task);
        }
        let may_return = match agent_id {
            Some(id) => self.agents.recovered().contains_key(id),
            None => !self.agents.recovered().is_empty(),
        };
        if may_return || agent_id.is_some_and(|id| self.agents.reregistering().contains(id)) {
            return;
        }
        let mut unreachable_since = None;
        let (aware, message) = if agent_id.is_some_and(|id| self.agents.get(id).is_some()) {
            (TaskState::TaskGone, "Reconciliation: Task is gone")
        } else if let Some(at) = agent_id.and_then(|id| self.agents.unreachable().get(id)) {
            unreachable_since = Some(*at);
            (TaskState::TaskUnreachable, "Reconciliation: Task is unreachable")
        } else if agent_id.is_some_and(|id| self.agents.gone().contains_key(id)) {
            (TaskState::TaskGoneByOperator, "Reconciliation: Task is gone")
        } else {
            (TaskState::TaskUnknown, "Reconciliation: Task is unknown")
        };
        let Some(framework) = self.frameworks.get(framework_id) else { return };
        let state = if framework.capabilities.partition_aware { aware } else { TaskState::TaskLost };
        let mut update = MasterStatus {
            task_id,
            agent_id,
            executor_id: None,
            state,
            reason: Reason::Reconciliation,
            message: message.to_owned(),
            at: self.wall_time,
        }
        .into_update(framework_id);
        update.status.unreachable_time = unreachable_since
            .map(|at| TimeInfo { nanoseconds: i64::try_from(at.as_nanos()).unwrap_or(i64::MAX) });
        self.forward(update);
    }

    fn send_latest_state(&mut self, framework_id: &FrameworkId, task: &TaskRecord) {
        let state = task.forwarded_state();
        let mut update = self.master_update(
            framework_id,
            task,
            state,
            Reason::Reconciliation,
            "Reconciliation: Latest task state",
        );
        if let Some(last) = task.last_status() {
            update.status.healthy = last.healthy;
            update.status.check_status = last.check_status;
            update.status.container_status = last.container_status;
        }
        self.forward(update);
    }
}
