//! Adds, updates, ends and removes tasks, and counts them by state.

use std::borrow::Cow;
use std::sync::Arc;

use api::internal::{KillTaskMessage, StatusUpdate, StatusUpdateMessage};
use api::resources::Resources;
use api::v1::task_status::{Reason, Source};
use api::v1::{AgentId, FrameworkId, KillPolicy, TaskId, TaskState, TaskStatus};

use super::Change;
use super::resources::charge;
use crate::cluster::Cluster;
use crate::cluster::agents::{Agent, sum};
use crate::cluster::effect::{AgentMessage, Effect, FrameworkEvent, Metric};
use crate::cluster::tasks::{MasterStatus, TaskRecord, Transition, complete_status};

impl Cluster {
    pub(crate) fn add_task(&mut self, mut task: TaskRecord) {
        let (framework_id, state) = (task.framework_id.clone(), task.state());
        if let (Some(framework), Some((agent, sums))) =
            (self.frameworks.get_mut(&framework_id), self.agents.with_sums(&task.agent_id))
        {
            if task.holds_resources() {
                charge(framework, agent, sums, task.resources());
            }
            // Copies of an id share their memory.
            (task.framework_id, task.agent_id) = (framework.id.clone(), agent.id.clone());
            task.share_resources(&mut self.last_resources);
            agent.tasks.insert((framework.id.clone(), task.task_id.clone()));
            let task = Arc::new(task);
            framework.tasks.insert(task.task_id.clone(), task.clone());
            self.count_new_tasks(&framework_id, state, 1);
            self.changed(|_| Some(Change::TaskAdded(task)));
        }
    }

    /// Adds the tasks of an agent that reregisters, sorted by framework. `agent` already lists their ids and what
    /// they use. Each framework is looked up and charged once, because after a failover most of the time is spent
    /// here.
    ///
    /// The agent loses tasks of unknown frameworks, and tasks whose ids their frameworks use already. The latter are
    /// returned.
    pub(crate) fn add_tasks(
        &mut self,
        agent: &mut Agent,
        tasks: Vec<Arc<TaskRecord>>,
    ) -> Vec<Arc<TaskRecord>> {
        let mut duplicates = Vec::new();
        for tasks in tasks.chunk_by(|one, next| one.framework_id == next.framework_id) {
            let Some(framework_id) = tasks.first().map(|task| &task.framework_id) else { continue };
            let Some(framework) = self.frameworks.get_mut(framework_id) else {
                drop_tasks(agent, framework_id, tasks, Resources::new());
                continue;
            };
            let mut by_state: Vec<(TaskState, usize)> = Vec::new();
            let n_before = duplicates.len();
            for task in tasks {
                if let Some(other) = framework.tasks.insert(task.task_id.clone(), task.clone()) {
                    framework.tasks.insert(other.task_id.clone(), other);
                    duplicates.push(task.clone());
                    continue;
                }
                match by_state.iter_mut().find(|(state, _)| *state == task.state()) {
                    Some((_, n)) => *n += 1,
                    None => by_state.push((task.state(), 1)),
                }
            }
            let dropped = &duplicates[n_before..];
            if !dropped.is_empty() {
                // Summed again: when two tasks use the same range, subtracting one would take it from both.
                let kept = tasks.iter().filter(|task| !dropped.iter().any(|it| Arc::ptr_eq(it, task)));
                let used = sum(kept.filter(|task| task.holds_resources()).map(|task| task.resources()));
                drop_tasks(agent, framework_id, dropped, used);
            }
            if let Some(used) = agent.used.get(framework_id).cloned()
                && let Some(before) = framework.used.insert(agent.id.clone(), used)
                && let Some(used) = framework.used.get_mut(&agent.id)
            {
                *used += &before;
            }
            for (state, n) in by_state {
                self.count_new_tasks(framework_id, state, n);
            }
            if self.has_subscribers {
                for task in
                    tasks.iter().filter(|task| !duplicates[n_before..].iter().any(|it| Arc::ptr_eq(it, task)))
                {
                    self.changed(|_| Some(Change::TaskAdded(task.clone())));
                }
            }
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
        let Some(task) =
            self.frameworks.get_mut(framework_id).and_then(|framework| framework.tasks.get_mut(task_id))
        else {
            return Transition::default();
        };
        let before = task.state();
        let transition = TaskRecord::update(task, update);
        let task = task.clone();
        self.count_state_change(framework_id, Some(before), Some(task.state()));
        if transition.changed && task.state().is_terminal() {
            self.tell_hooks_of_end(&task);
        }
        if transition.changed || transition.told || is_about_a_check(&update.status) {
            self.task_changed(&task, update);
        }
        if transition.released {
            self.release(framework_id, &task.agent_id, task.resources());
            self.count_end(task.state());
        }
        if transition.explained {
            let status = &update.status;
            let source = status.source.map(|_| status.source());
            self.count_reason(status.state(), source, status.reason.map(|_| status.reason()));
        }
        transition
    }

    pub(crate) fn tell_hooks_of_end(&mut self, task: &Arc<TaskRecord>) {
        if !self.rules.hooks.is_empty() {
            self.push(Effect::Ended(task.clone()));
        }
    }

    /// Tells subscribers of a status update that was applied to a task.
    pub(crate) fn task_changed(&mut self, task: &Arc<TaskRecord>, update: &StatusUpdate) {
        self.changed(|_| {
            let status = Box::new(complete_status(update.clone()));
            Some(Change::TaskUpdated { task: task.clone(), status })
        });
    }

    /// Tells the agent of a task to kill it.
    pub(crate) fn send_kill(
        &mut self,
        framework_id: &FrameworkId,
        task_id: TaskId,
        kill_policy: Option<KillPolicy>,
    ) {
        let agent_id = self.task(framework_id, &task_id).map(|task| task.agent_id.clone());
        let Some(agent) = agent_id.and_then(|id| self.agents.get_mut(&id)) else { return };
        // Repeated when the agent reregisters, because the message below may be lost.
        agent.killed.insert((framework_id.clone(), task_id.clone()));
        if agent.connected {
            let pid = agent.pid.clone();
            let framework_id = framework_id.clone();
            self.send(&pid, AgentMessage::KillTask(KillTaskMessage { framework_id, task_id, kill_policy }));
        }
    }

    /// Moves a task to the completed tasks of its framework.
    pub(crate) fn remove_task(&mut self, framework_id: &FrameworkId, task_id: &TaskId) {
        let Some(task) = self.detach_task(framework_id, task_id) else { return };
        let bound = self.rules.max_completed_tasks;
        if let Some(framework) = self.frameworks.get_mut(framework_id) {
            framework.complete(task, bound);
        }
    }

    /// Removes a task from its agent and its framework.
    pub(crate) fn detach_task(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
    ) -> Option<Arc<TaskRecord>> {
        let task = self.frameworks.get_mut(framework_id)?.tasks.remove(task_id)?;
        self.count_state_change(framework_id, Some(task.state()), None);
        if task.holds_resources() {
            self.release(framework_id, &task.agent_id, task.resources());
        }
        let key = (framework_id.clone(), task_id.clone());
        self.preempted.remove(&key);
        if let Some(agent) = self.agents.get_mut(&task.agent_id) {
            agent.tasks.remove(&key);
            agent.killed.remove(&key);
        }
        Some(task)
    }

    /// Ends a task that no agent reports as ended, and tells its framework.
    pub(crate) fn end_task(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        state: TaskState,
        reason: Reason,
        message: &str,
    ) {
        let Some(task) = self.task(framework_id, task_id).cloned() else { return };
        if task.state().is_terminal() {
            // The agent reports this end, or has done so.
            return self.remove_task(framework_id, task_id);
        }
        let update = self.master_update(framework_id, &task, state, reason, message);
        self.update_task(framework_id, task_id, &update);
        self.remove_task(framework_id, task_id);
        self.forward(update);
    }

    /// Makes a status update about a task, with the master as its source.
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
            at: self.now,
        }
        .into_update(framework_id)
    }

    /// Sends a framework a status update of the master.
    pub(crate) fn forward(&mut self, update: StatusUpdate) {
        let framework_id = update.framework_id.clone();
        self.tell(&framework_id, FrameworkEvent::Status(Box::new(StatusUpdateMessage { update, pid: None })));
    }

    /// Forgets the unreachable tasks of an agent.
    pub(crate) fn forget_unreachable_tasks(&mut self, id: &AgentId) {
        for (framework_id, task_id) in self.agents.unreachable_tasks.remove(id).unwrap_or_default() {
            if let Some(framework) = self.frameworks.get_mut(&framework_id) {
                framework.unreachable_tasks.remove_on(&task_id, id);
            }
        }
    }

    pub(crate) fn forget_unreachable_task(&mut self, agent_id: &AgentId, id: &FrameworkId, task_id: &TaskId) {
        if let Some(tasks) = self.agents.unreachable_tasks.get_mut(agent_id) {
            tasks.remove(&(id.clone(), task_id.clone()));
            if tasks.is_empty() {
                self.agents.unreachable_tasks.remove(agent_id);
            }
        }
    }

    /// Counts `n` new tasks in a state.
    pub(crate) fn count_new_tasks(&mut self, id: &FrameworkId, state: TaskState, n: usize) {
        if state.is_terminal() {
            self.count_of(id, Metric::of_kind("tasks/terminal/", state.as_str_name()), n);
        } else {
            self.push(Effect::AddTo(id.clone(), active(state), n as f64));
        }
        *self.n_tasks.entry(state).or_default() += n;
    }

    /// Counts a task that changed its state, or was removed when `entered` is `None`.
    pub(crate) fn count_state_change(
        &mut self,
        id: &FrameworkId,
        left: Option<TaskState>,
        entered: Option<TaskState>,
    ) {
        if left == entered {
            return;
        }
        if let Some(state) = left {
            if !state.is_terminal() {
                self.push(Effect::AddTo(id.clone(), active(state), -1.0));
            }
            self.n_tasks.entry(state).and_modify(|n| *n = n.saturating_sub(1));
        }
        if let Some(state) = entered {
            self.count_new_tasks(id, state, 1);
        }
    }

    /// Counts how a task ended.
    pub(crate) fn count_end(&mut self, state: TaskState) {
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

    /// Counts the source and the reason of a task's end.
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
}

/// The gauge of a framework's tasks in a state that is not terminal.
fn active(state: TaskState) -> Metric {
    Metric::of_kind("tasks/active/", state.as_str_name())
}

/// Takes tasks of a framework off an agent. The remaining ones use `used`.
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

/// Whether a status tells what a check found. Its state is an old one.
fn is_about_a_check(status: &TaskStatus) -> bool {
    status.reason.is_some()
        && matches!(status.reason(), Reason::TaskCheckStatusUpdated | Reason::TaskHealthCheckStatusUpdated)
}
