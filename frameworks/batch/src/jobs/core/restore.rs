//! Compares restored jobs with the tasks that the agents report.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::Timestamp;
use mesos_api::v1::{self, TaskState};
use mesos_services::host::{Consequence, Difference, Inventory};

use super::{Jobs, Overrides, Run, Task};

/// How long before its parent's success a triggered run may seem to start. The two times come from different machines.
const SKEW_MAX_SECS: u64 = 5;

/// A task that succeeded, as its agent remembers it.
struct Success<'a> {
    job: &'a str,
    run: &'a str,
    /// When the run was created, rounded down to a second.
    created_at: Timestamp,
    task: Task,
}

impl Success<'_> {
    /// Returns `None` unless the task has finished, and has an ID such as `mail_20160715130259A34HX.1`.
    fn of(task: &v1::Task) -> Option<Success<'_>> {
        let run = super::attempts::run_id(task.task_id.as_str())?;
        let created: jiff::Timestamp = format!("{}T{}Z", run.get(..8)?, run.get(8..14)?).parse().ok()?;
        let created_at = Timestamp(created.as_millisecond().try_into().ok()?);
        let time_of = |state| {
            let secs = task.statuses.iter().find(|it| it.state() == state)?.timestamp?;
            Some(Timestamp((secs * 1000.0) as u64))
        };
        (task.state() == TaskState::TaskFinished).then(|| Success {
            job: &task.name,
            run,
            created_at,
            task: Task {
                id: task.task_id.to_string(),
                agent_id: task.agent_id.to_string(),
                host: String::new(),
                state: task.state().as_str_name().to_owned(),
                staged_at: created_at,
                started_at: time_of(TaskState::TaskRunning),
                completed_at: time_of(TaskState::TaskFinished),
            },
        })
    }
}

impl Jobs {
    /// Records the successes since the backup that would otherwise count as failures or be repeated. Their status
    /// updates were acknowledged, so no agent resends them. Returns the latest such run of each job.
    fn replay_successes<'a>(&mut self, inventory: &Inventory<'a>) -> BTreeMap<&'a str, &'a str> {
        let mut successes: Vec<_> = inventory.terminated.iter().copied().filter_map(Success::of).collect();
        // A run from the future had a wrong date, and must not advance a schedule.
        successes.retain(|it| it.created_at <= inventory.now || self.runs.contains_key(it.run));
        // By creation time, so that a parent's run precedes the runs that it triggered.
        successes.sort_by_key(|it| it.run);
        let stored: BTreeSet<String> = self.runs.keys().cloned().collect();
        let mut latest = BTreeMap::new();
        for success in successes {
            let run = match stored.contains(success.run) {
                true => self.forget(success.run),
                false => self.take_trigger(&success, &stored),
            };
            let Some(mut run) = run else { continue };
            let finished_at = success.task.completed_at.map_or(inventory.now, |at| at.min(inventory.now));
            run.tasks.retain(|it| it.id != success.task.id);
            run.launched(success.task);
            self.insert(run);
            self.finish(success.run, true, "", finished_at);
            latest.insert(success.job, success.run);
        }
        latest
    }

    /// Recreates a run that is newer than the backup, and consumes what started it: a due schedule, or the run that
    /// the replay of a parent has queued. `stored` has the IDs of the unfinished runs in the backup.
    fn take_trigger(&mut self, success: &Success<'_>, stored: &BTreeSet<String>) -> Option<Run> {
        let is_trigger = |run: &&Run| {
            !stored.contains(&run.id) && run.created_at <= success.created_at.after_secs(SKEW_MAX_SECS)
        };
        let queued = self.runs_of(success.job).find(is_trigger).map(|run| run.id.clone());
        let record = self.jobs.get_mut(success.job)?;
        if record.history.successes.runs.iter().any(|it| it.id == success.run) {
            return None;
        }
        let created_by = Timestamp(success.created_at.0 + 999);
        if !record.job.schedules.iter_mut().any(|it| it.is_enabled && it.take_due(created_by)) {
            self.forget(&queued?);
        }
        Some(Run::new(
            success.run.to_owned(),
            success.job.to_owned(),
            Overrides::default(),
            success.created_at,
        ))
    }

    /// Returns what the scheduler will do when it resumes. The caller must store the changed entries before that.
    pub(crate) fn compare(&mut self, inventory: &Inventory<'_>) -> Vec<Difference> {
        let mut differences = Vec::new();
        for (job, run) in self.replay_successes(inventory) {
            let detail = format!("run {run} succeeded after the backup, and is not repeated");
            differences.push(Consequence::Keep.of(format!("job {job}"), detail));
        }
        for (id, task) in &inventory.tasks {
            let detail = match self.owners.get(*id).and_then(|run| self.runs.get(run)) {
                None => "its run is not in the backup; to let it finish, accept later",
                Some(run) if run.is_stopped => "its run was stopped",
                Some(_) => continue,
            };
            differences.push(Consequence::Kill.of(inventory.describe(task), detail));
        }
        for run in self.runs.values().filter(|run| !run.is_stopped) {
            if run.task().is_none_or(|task| !inventory.tasks.contains_key(task.id.as_str())) {
                let detail = format!("run {} is not known to have succeeded, and may run again", run.id);
                differences.push(Consequence::Start.of(format!("job {}", run.job), detail));
            }
        }
        for job in self.jobs.values().map(|record| &record.job).filter(|job| !job.is_disabled) {
            if job.schedules.iter().any(|it| it.is_enabled && it.clone().take_due(inventory.now)) {
                let detail = "it was due after the backup, and may have run already";
                differences.push(Consequence::Start.of(format!("job {}", job.id), detail));
            }
        }
        differences
    }
}
