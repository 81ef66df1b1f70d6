//! What agents tell about tasks, and what time brings.

use api::v1::{TaskState, TaskStatus, task_status};

use super::{Jobs, Kill, Stage};
use crate::services::Moment;

/// How often a kill is repeated, in seconds.
const KILL_AGAIN: u64 = 30;
/// A task on an agent that is away for so many seconds counts as failed.
const UNREACHABLE_MAX: u64 = 10 * 60;

impl Jobs {
    /// The state of a task.
    pub(in crate::jobs) fn status(&mut self, status: &TaskStatus, now: Moment) {
        let (task_id, state) = (status.task_id.to_string(), status.state());
        let Some(id) = self.owners.get(&task_id).cloned() else {
            // Its job was deleted, or its agent was away for too long.
            if !state.is_terminal()
                && let Some(agent) = &status.agent_id
            {
                self.kills.push(Kill { task_id, agent_id: agent.to_string(), grace_secs: None });
            }
            return;
        };
        let Some(task) = self.runs.get_mut(&id).and_then(|run| run.task_mut()) else { return };
        if !task.is(state) {
            task.state = state.as_str_name().to_owned();
            self.unstored_runs.insert(id.clone());
        }
        match state {
            TaskState::TaskRunning => {
                task.started_at.get_or_insert(now);
                task.unreachable_since = None;
                // A kill is lost while no master is connected.
                if task.killed_at.is_some() && status.reason() == task_status::Reason::Reconciliation {
                    self.kill(&id, now);
                }
            }
            TaskState::TaskUnreachable => _ = task.unreachable_since.get_or_insert(now),
            state if state.is_terminal() || matches!(state, TaskState::TaskLost | TaskState::TaskUnknown) => {
                self.ended(&id, state, status.message(), now);
            }
            _ => {}
        }
    }

    /// The task of a run has ended.
    fn ended(&mut self, id: &str, state: TaskState, message: &str, now: Moment) {
        let Some(run) = self.runs.get_mut(id) else { return };
        let Some(task) = run.task_mut() else { return };
        task.completed_at = Some(now);
        let has_run = task.started_at.is_some();
        let task_id = task.id.clone();
        self.owners.remove(&task_id);
        self.unstored_runs.insert(id.to_owned());
        if state == TaskState::TaskFinished {
            return self.finish(id, true, "", now);
        }
        if run.is_stopped {
            return self.finish(id, false, "stopped", now);
        }
        if is_lost_launch(state, has_run) {
            return;
        }
        run.n_failed += 1;
        let Some(kept) = self.jobs.get(&run.job) else { return };
        let (retry, age) = (kept.job.retry, now.secs_since(run.created_at));
        let may = retry.times.is_none_or(|times| run.n_failed <= times)
            && retry.within_secs.is_none_or(|secs| age < secs);
        if may {
            return run.wait_again(now);
        }
        let message = if message.is_empty() { state.as_str_name() } else { message };
        self.finish(id, false, message, now);
    }

    /// To be called about once a second.
    pub(in crate::jobs) fn tick(&mut self, now: Moment) {
        self.start_scheduled(now);
        let (mut kill, mut give_up, mut lost) = (Vec::new(), Vec::new(), Vec::new());
        for run in self.runs.values() {
            let delay = self.jobs.get(&run.job).map_or(0, |kept| kept.job.max_launch_delay);
            let is_late = run.stage() != Stage::Active && now.secs_since(run.waits_since) >= delay;
            match run.task() {
                Some(task)
                    if task
                        .unreachable_since
                        .is_some_and(|since| now.secs_since(since) >= UNREACHABLE_MAX) =>
                {
                    lost.push(run.id.clone());
                }
                Some(task) if task.killed_at.is_some_and(|at| now.secs_since(at) >= KILL_AGAIN) => {
                    kill.push(run.id.clone())
                }
                // After a restart nobody remembers that it was killed.
                Some(task) if run.is_stopped && task.killed_at.is_none() => kill.push(run.id.clone()),
                _ if is_late && !run.is_stopped => give_up.push(run.id.clone()),
                _ => {}
            }
        }
        kill.iter().for_each(|id| self.kill(id, now));
        for id in give_up {
            // A task that was launched ends first.
            match self.runs.get(&id).and_then(|run| run.task()) {
                Some(_) => self.stop(&id, now),
                None => self.finish(&id, false, "no agent had room for it in time", now),
            }
        }
        for id in lost {
            self.ended(&id, TaskState::TaskUnreachable, "its agent is away for too long", now);
        }
    }

    /// Starts what is due by its schedule.
    fn start_scheduled(&mut self, now: Moment) {
        let mut due = Vec::new();
        for (id, kept) in &mut self.jobs {
            let is_disabled = kept.job.is_disabled;
            for schedule in kept.job.schedules.iter_mut().filter(|it| it.due.is_some_and(|due| due <= now)) {
                let starts = schedule.take_due(now) && schedule.is_enabled && !is_disabled;
                self.unstored_jobs.insert(id.clone());
                if starts {
                    due.push((id.clone(), schedule.may_overlap));
                }
            }
        }
        for (id, may_overlap) in due {
            self.start_in_turn(&id, may_overlap, now);
        }
    }
}

/// Whether a task ended without a fault of its own, before it ran.
fn is_lost_launch(state: TaskState, has_run: bool) -> bool {
    !has_run && matches!(state, TaskState::TaskDropped | TaskState::TaskLost | TaskState::TaskUnknown)
}
