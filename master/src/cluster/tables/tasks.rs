//! Adds, updates, terminates and removes tasks, and counts them by state.

use std::borrow::Cow;
use std::sync::Arc;

use mesos_api::internal::{KillTaskMessage, StatusUpdate, StatusUpdateMessage};
use mesos_api::resources::Resources;
use mesos_api::v1::task_status::{Reason, Source};
use mesos_api::v1::{AgentId, FrameworkId, KillPolicy, TaskId, TaskState, TaskStatus};

use super::ChangeFeed;
use crate::cluster::Cluster;
use crate::cluster::change::ClusterChange;
use crate::cluster::effect::{AgentMessage, Effect, FrameworkEvent, FrameworkMetric};
use crate::cluster::records::agent::Agent;
use crate::cluster::records::task::{MasterStatus, TaskRecord, Transition, complete_status};

impl Cluster {
    pub(crate) fn add_task(&mut self, mut task: TaskRecord) {
        let Some(agent) = self.agents.get(&task.agent_id) else { return };
        // Clone the existing ID, so that all copies share one allocation.
        task.agent_id = agent.id.clone();
        let Some(task) = self.frameworks.add_task(task) else { return };
        self.agents.add_task(&task);
        self.count_new_tasks(&task.framework_id, task.state(), 1);
        self.changed(|_| Some(ClusterChange::TaskAdded(task)));
    }

    /// Adds the tasks of a reregistering agent, which must be sorted by framework. `agent` must already hold
    /// their IDs and resource usage.
    ///
    /// Tasks of unknown frameworks and tasks with duplicate IDs are removed from `agent`. The duplicates are
    /// returned.
    pub(crate) fn add_tasks(
        &mut self,
        agent: &mut Agent,
        tasks: Vec<Arc<TaskRecord>>,
    ) -> Vec<Arc<TaskRecord>> {
        let mut duplicates = Vec::new();
        for tasks in tasks.chunk_by(|one, next| one.framework_id == next.framework_id) {
            let Some(framework_id) = tasks.first().map(|task| &task.framework_id) else { continue };
            let mut used = agent.used.get(framework_id).cloned().unwrap_or_default();
            let Some(added) = self.frameworks.add_tasks(framework_id, &agent.id, tasks, &mut used) else {
                drop_tasks(agent, framework_id, tasks, Resources::new());
                continue;
            };
            if !added.duplicates.is_empty() {
                drop_tasks(agent, framework_id, &added.duplicates, used);
            }
            for (state, n) in &added.by_state {
                self.count_new_tasks(framework_id, *state, *n);
            }
            if self.change_feed == ChangeFeed::All {
                for task in tasks.iter().filter(|task| added.has(task)) {
                    self.changed(|_| Some(ClusterChange::TaskAdded(task.clone())));
                }
            }
            duplicates.extend(added.duplicates);
        }
        duplicates
    }

    /// Applies a status update to a task, and recovers the resources it no longer uses.
    pub(crate) fn update_task(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        update: &StatusUpdate,
    ) -> Transition {
        let Some((task, before, transition)) = self.frameworks.update_task(framework_id, task_id, update)
        else {
            return Transition::default();
        };
        self.count_state_change(framework_id, Some(before), Some(task.state()));
        if transition.changed && task.state().is_terminal() {
            self.run_task_end_hooks(&task);
        }
        if transition.changed || transition.added_to_history || is_check_update(&update.status) {
            self.task_changed(&task, update);
        }
        if transition.released {
            self.release(framework_id, &task.agent_id, task.resources());
            self.count_terminal_state(task.state());
        }
        if transition.explained {
            let status = &update.status;
            let source = status.source.map(|_| status.source());
            self.count_reason(status.state(), source, status.reason.map(|_| status.reason()));
        }
        transition
    }

    pub(crate) fn run_task_end_hooks(&mut self, task: &Arc<TaskRecord>) {
        if !self.config.hooks.is_empty() {
            self.push(Effect::TaskEnded(task.clone()));
        }
    }

    /// Notifies subscribers of a status update that was applied to a task.
    pub(crate) fn task_changed(&mut self, task: &Arc<TaskRecord>, update: &StatusUpdate) {
        self.changed(|_| {
            let status = Box::new(complete_status(update.clone()));
            Some(ClusterChange::TaskUpdated { task: task.clone(), status })
        });
    }

    /// Asks a task's agent to kill the task.
    pub(crate) fn send_kill(
        &mut self,
        framework_id: &FrameworkId,
        task_id: TaskId,
        kill_policy: Option<KillPolicy>,
    ) {
        let Some(agent_id) = self.task(framework_id, &task_id).map(|task| task.agent_id.clone()) else {
            return;
        };
        if self.kill_waiting(&agent_id, framework_id, &task_id) {
            return;
        }
        if let Some(pid) = self.agents.record_kill(&agent_id, (framework_id.clone(), task_id.clone())) {
            let framework_id = framework_id.clone();
            self.send(&pid, AgentMessage::KillTask(KillTaskMessage { framework_id, task_id, kill_policy }));
        }
    }

    /// Moves a task to the completed tasks of its framework.
    pub(crate) fn remove_task(&mut self, framework_id: &FrameworkId, task_id: &TaskId) {
        let Some(task) = self.detach_task(framework_id, task_id) else { return };
        self.frameworks.add_completed_task(framework_id, task, self.config.max_completed_tasks);
    }

    /// Removes a task from its agent and its framework.
    pub(crate) fn detach_task(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
    ) -> Option<Arc<TaskRecord>> {
        let task = self.frameworks.remove_task(framework_id, task_id)?;
        self.count_state_change(framework_id, Some(task.state()), None);
        if task.holds_resources() {
            self.release(framework_id, &task.agent_id, task.resources());
        }
        let key = (framework_id.clone(), task_id.clone());
        self.preemptions.forget(&key);
        self.agents.remove_task(&task.agent_id, &key);
        Some(task)
    }

    /// Transitions a task to a terminal state on the master's own initiative, removes it, and notifies its
    /// framework.
    pub(crate) fn terminate_task(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        state: TaskState,
        reason: Reason,
        message: &str,
    ) {
        let Some(task) = self.task(framework_id, task_id).cloned() else { return };
        if task.state().is_terminal() {
            // The agent has sent the terminal update, or will send it.
            return self.remove_task(framework_id, task_id);
        }
        let update = self.master_update(framework_id, &task, state, reason, message);
        self.update_task(framework_id, task_id, &update);
        self.remove_task(framework_id, task_id);
        self.forward(update);
    }

    /// Builds a status update with `SOURCE_MASTER`.
    pub(crate) fn master_update(
        &self,
        framework_id: &FrameworkId,
        task: &TaskRecord,
        state: TaskState,
        reason: Reason,
        message: impl Into<String>,
    ) -> StatusUpdate {
        MasterStatus {
            task_id: &task.task_id,
            agent_id: Some(&task.agent_id),
            executor_id: task.executor_id.as_ref(),
            state,
            reason,
            message: message.into(),
            at: self.wall_time,
        }
        .into_update(framework_id)
    }

    /// Sends a master-generated status update to its framework.
    pub(crate) fn forward(&mut self, update: StatusUpdate) {
        let framework_id = update.framework_id.clone();
        self.send_to_framework(
            &framework_id,
            FrameworkEvent::Status(Box::new(StatusUpdateMessage { update, pid: None })),
        );
    }

    /// Forgets the unreachable tasks of an agent.
    pub(crate) fn forget_unreachable_tasks(&mut self, id: &AgentId) {
        for (framework_id, task_id) in self.agents.take_unreachable_task_ids(id) {
            self.frameworks.take_unreachable_task(id, &framework_id, &task_id);
        }
    }

    /// Adds `n` tasks in `state` to the metrics.
    fn count_new_tasks(&mut self, id: &FrameworkId, state: TaskState, n: usize) {
        if state.is_terminal() {
            self.count_of(id, FrameworkMetric::of_kind("tasks/terminal/", state.as_str_name()), n);
        } else {
            self.push(Effect::AddToGauge(id.clone(), active(state), n as f64));
        }
    }

    /// Updates the metrics for a state transition. `entered` is `None` if the task was removed.
    fn count_state_change(&mut self, id: &FrameworkId, left: Option<TaskState>, entered: Option<TaskState>) {
        if left == entered {
            return;
        }
        if let Some(state) = left.filter(|state| !state.is_terminal()) {
            self.push(Effect::AddToGauge(id.clone(), active(state), -1.0));
        }
        if let Some(state) = entered {
            self.count_new_tasks(id, state, 1);
        }
    }

    /// Increments the counter of a terminal state.
    pub(crate) fn count_terminal_state(&mut self, state: TaskState) {
        use TaskState::*;
        let ended = match state {
            TaskFinished => Some("master/tasks_finished"),
            TaskFailed => Some("master/tasks_failed"),
            TaskKilled => Some("master/tasks_killed"),
            TaskLost => Some("master/tasks_lost"),
            TaskError => Some("master/tasks_error"),
            TaskDropped => Some("master/tasks_dropped"),
            TaskGone => Some("master/tasks_gone"),
            TaskGoneByOperator => Some("master/tasks_gone_by_operator"),
            _ => None,
        };
        if let Some(name) = ended {
            self.count(name);
        }
    }

    /// Increments the counter for a terminal state, source and reason.
    pub(crate) fn count_reason(&mut self, state: TaskState, source: Option<Source>, reason: Option<Reason>) {
        if let (Some(source), Some(reason)) = (source, reason) {
            // Metric names still say `slave`.
            let old = |name: &str| name.to_ascii_lowercase().replace("agent", "slave");
            let name = format!(
                "master/{}/{}/{}",
                state.as_str_name().to_ascii_lowercase(),
                old(source.as_str_name()),
                old(reason.as_str_name())
            );
            self.push(Effect::Count(Cow::Owned(name)));
        }
    }

    /// Lists a detached task as unreachable, with both its framework and its agent.
    pub(crate) fn add_unreachable_task(&mut self, task: Arc<TaskRecord>) {
        self.agents.add_unreachable_task(&task);
        self.frameworks.add_unreachable_task(task, self.config.max_unreachable_tasks);
    }
}

/// Returns the per-framework gauge of a non-terminal state.
fn active(state: TaskState) -> FrameworkMetric {
    FrameworkMetric::of_kind("tasks/active/", state.as_str_name())
}

/// Removes a framework's `tasks` from an agent. `used` is the usage of the remaining tasks.
fn drop_tasks(agent: &mut Agent, framework_id: &FrameworkId, tasks: &[Arc<TaskRecord>], used: Resources) {
    for task in tasks {
        agent.tasks.remove(&(framework_id.clone(), task.task_id.clone()));
    }
    if used.is_empty() {
        agent.used.remove(framework_id);
    } else {
        agent.used.insert(framework_id.clone(), used);
    }
}

/// Returns true if the status reports a check result rather than a state transition.
fn is_check_update(status: &TaskStatus) -> bool {
    status.reason.is_some()
        && matches!(status.reason(), Reason::TaskCheckStatusUpdated | Reason::TaskHealthCheckStatusUpdated)
}
