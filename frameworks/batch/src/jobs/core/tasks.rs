//! Handles status updates, schedules and timeouts.

use mesos_api::Timestamp;
use mesos_api::v1::{TaskState, TaskStatus, task_status};

use super::problems::{Failure, SkippedRun};
use super::{Jobs, Stage};

impl Jobs {
    /// Records a status update in the task's run. The queue must get the update too.
    pub(crate) fn status(&mut self, status: &TaskStatus, now: Timestamp) {
        let (task_id, state) = (status.task_id.to_string(), status.state());
        let Some(id) = self.owners.get(&task_id).cloned() else {
            return;
        };
        let Some(task) = self.runs.get_mut(&id).and_then(|run| run.task_mut()) else { return };
        if !task.is(state) {
            task.state = state.as_str_name().to_owned();
            self.dirty_runs.insert(id.clone());
        }
        if state == TaskState::TaskRunning {
            task.started_at.get_or_insert(now);
        }
        if state == TaskState::TaskUnreachable {
            let message = format!("its agent {} is unreachable", task.host);
            self.task_terminated(&id, state, &message, now);
        } else if !is_active(state) {
            // The exit status of a killed command is not the cause, and may even be 0.
            let message = match (status.reason(), state) {
                (task_status::Reason::AgentDraining, _) => "killed because its agent was drained".to_owned(),
                (_, TaskState::TaskKilled) if !status.message().is_empty() => {
                    format!("killed before it finished ({})", status.message())
                }
                _ => status.message().to_owned(),
            };
            self.task_terminated(&id, state, &message, now);
        }
    }

    /// Handles the termination of a run's task: finishes the run or schedules a retry.
    fn task_terminated(&mut self, id: &str, state: TaskState, message: &str, now: Timestamp) {
        let Some(run) = self.runs.get_mut(id) else { return };
        let Some(task) = run.task_mut() else { return };
        task.completed_at = Some(now);
        let has_run = task.started_at.is_some();
        let task_id = task.id.clone();
        let message = if message.is_empty() { state.as_str_name() } else { message };
        let failure =
            Failure { cause: format!("on {}: {message}", task.host), task_id: Some(task_id.clone()) };
        run.is_queued = false;
        self.owners.remove(&task_id);
        self.dirty_runs.insert(id.to_owned());
        if state == TaskState::TaskFinished {
            return self.finish(id, true, "", now);
        }
        if run.is_stopped {
            return self.finish(id, false, "stopped", now);
        }
        // Only TASK_DROPPED guarantees that the command never started. After TASK_LOST, TASK_GONE or TASK_UNKNOWN,
        // the TASK_RUNNING update may be what was lost, so another launch must count as a retry.
        if state == TaskState::TaskDropped && !has_run {
            return run.delay_relaunch(now);
        }
        run.n_failed += 1;
        let Some(record) = self.jobs.get_mut(&run.job) else { return };
        record.history.open_failure = Some(failure);
        self.dirty_jobs.insert(run.job.clone());
        let (retry, age) = (record.job.retry, now.secs_since(run.retries_since.unwrap_or(run.created_at)));
        let may = retry.times.is_none_or(|times| run.n_failed <= times)
            && retry.within_secs.is_none_or(|secs| age < secs);
        if may {
            return run.back_off(now);
        }
        self.finish(id, false, message, now);
    }

    /// Starts due runs and enforces timeouts. Call this about once per second.
    pub(crate) fn tick(&mut self, now: Timestamp) {
        self.start_scheduled(now);
        let mut expired = Vec::new();
        for run in self.runs.values().filter(|run| run.stage() != Stage::Active && !run.is_stopped) {
            let delay = self.jobs.get(&run.job).map_or(0, |record| record.job.max_launch_delay);
            if now.secs_since(run.waits_since) >= delay {
                expired.push(run.id.clone());
            }
            self.unsynced.insert(run.id.clone());
        }
        for id in expired {
            if let Some(record) = self.runs.get(&id).and_then(|run| self.jobs.get_mut(&run.job)) {
                let cause = format!("it did not start within {} s", record.job.max_launch_delay);
                record.history.open_failure = Some(Failure { cause, task_id: None });
            }
            // A launched task must be killed before the run can finish.
            match self.runs.get(&id).and_then(|run| run.task()) {
                Some(_) => self.stop(&id, now),
                None => self.finish(&id, false, "timed out waiting for an agent with room", now),
            }
        }
    }

    /// Starts the runs that are due by schedule.
    fn start_scheduled(&mut self, now: Timestamp) {
        let mut due = Vec::new();
        for (id, record) in &mut self.jobs {
            let is_disabled = record.job.is_disabled;
            for schedule in record.job.schedules.iter_mut().filter(|it| it.due.is_some_and(|due| due <= now))
            {
                let (due_at, is_enabled) = (schedule.due.unwrap_or(now), schedule.is_enabled && !is_disabled);
                let is_overdue = schedule.is_overdue(now);
                let starts = schedule.take_due(now) && is_enabled;
                let is_blocked = starts && !schedule.may_overlap && self.runs_by_job.contains_key(id);
                let is_missed = is_enabled && !starts && is_overdue;
                if is_blocked || is_missed {
                    record.history.skipped.get_or_insert(SkippedRun { due_at, is_blocked });
                }
                self.dirty_jobs.insert(id.clone());
                if starts {
                    due.push((id.clone(), schedule.may_overlap));
                }
            }
        }
        for (id, may_overlap) in due {
            self.trigger(&id, may_overlap, now);
        }
    }
}

/// Returns whether a task in this state exists on a reachable agent.
fn is_active(state: TaskState) -> bool {
    !state.is_terminal() && !matches!(state, TaskState::TaskUnreachable | TaskState::TaskUnknown)
}
