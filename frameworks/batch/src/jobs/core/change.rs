//! Creates, updates and deletes jobs, and starts and stops runs.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use mesos_api::Timestamp;
use mesos_services::definition::length_of;

use super::job::{FinishedRun, JobRecord};
use super::{Job, Jobs, Overrides, Run};

/// The maximum number of queued and active runs across all jobs.
const RUNS_MAX: usize = 10_000;
/// A job with fewer runs than this may exceed [`RUNS_MAX`], so that one job's backlog cannot starve the
/// others.
const RUNS_GUARANTEED: usize = 10;
/// The maximum job ID length. Task IDs contain the job ID and are used as directory names.
const ID_BYTES_MAX: usize = 200;
/// The maximum JSON size of a definition, and of a run's overrides.
const DEFINITION_BYTES_MAX: usize = 256 << 10;

/// The reason a change was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JobError {
    #[error("Job '{0}' does not exist")]
    NoJob(String),
    #[error("Job with id '{0}' already exists")]
    Exists(String),
    #[error("job `{0}` does not exist, so it cannot be a dependency")]
    NoParent(String),
    #[error("dependency cycle: {}", .0.join(" → "))]
    Cycle(Vec<String>),
    #[error("There are active job runs. Override with stopCurrentJobRuns=true")]
    Runs,
    #[error("{RUNS_MAX} runs are already queued or active; stop some, or wait for them to finish")]
    TooManyRuns,
    #[error("the id or name of a job must not be longer than {ID_BYTES_MAX} bytes")]
    LongId,
    #[error("a definition must not be longer than {DEFINITION_BYTES_MAX} bytes")]
    LongDefinition,
}

impl Jobs {
    /// Adds a job or replaces its definition. Its history and active runs are kept.
    pub(in crate::jobs) fn put(&mut self, mut job: Job, now: Timestamp) -> Result<(), JobError> {
        if job.id.len() > ID_BYTES_MAX {
            return Err(JobError::LongId);
        }
        if length_of(&job) > DEFINITION_BYTES_MAX {
            return Err(JobError::LongDefinition);
        }
        // A duplicate parent would block the job forever.
        let mut seen = BTreeSet::new();
        job.parents.retain(|parent| seen.insert(parent.clone()));
        if let Some(unknown) = job.parents.iter().find(|it| !self.jobs.contains_key(*it) && **it != job.id) {
            return Err(JobError::NoParent(unknown.clone()));
        }
        if let Some(cycle) = self.cycle(&job) {
            return Err(JobError::Cycle(cycle));
        }
        let old = self.jobs.remove(&job.id);
        if old.as_ref().is_some_and(|old| old.job.app != job.app) {
            // Waiting runs enter the queue again, with the new resources and constraints.
            let waiting = self.runs_of(&job.id).filter(|run| run.task().is_none()).map(|run| run.id.clone());
            Vec::from_iter(waiting).iter().for_each(|run| self.withdraw(run));
        }
        for schedule in &mut job.schedules {
            // An unchanged schedule keeps its due time, which may be a missed run.
            let same = old
                .iter()
                .flat_map(|old| &old.job.schedules)
                .find(|it| it.id == schedule.id && it.when == schedule.when);
            match same {
                Some(same) => (schedule.due, schedule.past) = (same.due, same.past.clone()),
                None => schedule.begin(now),
            }
        }
        let (mut history, mut ready_parents) =
            old.map(|old| (old.history, old.ready_parents)).unwrap_or_default();
        history.resolve_problems(true);
        ready_parents.retain(|parent| job.parents.contains(parent));
        self.dirty_jobs.insert(job.id.clone());
        self.roles.extend(job.app.role.clone());
        self.jobs.insert(job.id.clone(), JobRecord { job, history, ready_parents });
        Ok(())
    }

    /// Returns the dependency cycle from `job` back to itself, if there is one.
    fn cycle(&self, job: &Job) -> Option<Vec<String>> {
        // Maps each ancestor to the job from which the search reached it.
        let mut child_of: BTreeMap<&String, &String> = BTreeMap::new();
        let mut unvisited = vec![job];
        while let Some(child) = unvisited.pop() {
            for parent in &child.parents {
                if *parent == job.id {
                    let back = std::iter::successors(Some(&child.id), |id| child_of.get(id).copied());
                    let mut cycle: Vec<_> = [parent].into_iter().chain(back).cloned().collect();
                    cycle.reverse();
                    return Some(cycle);
                }
                if let Entry::Vacant(unseen) = child_of.entry(parent) {
                    unseen.insert(&child.id);
                    unvisited.extend(self.jobs.get(parent).map(|record| &record.job));
                }
            }
        }
        None
    }

    /// Deletes a job and its history, and removes it from the parents of other jobs.
    pub(in crate::jobs) fn remove(&mut self, id: &str, stops_runs: bool) -> Result<(), JobError> {
        if !self.jobs.contains_key(id) {
            return Err(JobError::NoJob(id.to_owned()));
        }
        let runs: Vec<String> = self.runs_of(id).map(|run| run.id.clone()).collect();
        if !runs.is_empty() && !stops_runs {
            return Err(JobError::Runs);
        }
        for run in runs {
            self.forget(&run);
        }
        self.jobs.remove(id);
        self.collect_roles();
        self.dirty_jobs.insert(id.to_owned());
        for (child, record) in &mut self.jobs {
            if record.job.parents.iter().any(|parent| parent == id) {
                record.job.parents.retain(|parent| parent != id);
                record.ready_parents.remove(id);
                self.dirty_jobs.insert(child.clone());
            }
        }
        Ok(())
    }

    /// Starts a run and returns its ID.
    pub(in crate::jobs) fn start(
        &mut self,
        job: &str,
        overrides: Overrides,
        now: Timestamp,
    ) -> Result<String, JobError> {
        let record = self.jobs.get_mut(job).ok_or_else(|| JobError::NoJob(job.to_owned()))?;
        let n_runs = self.runs_by_job.get(job).map_or(0, BTreeSet::len);
        if self.runs.len() >= RUNS_MAX && n_runs >= RUNS_GUARANTEED {
            return Err(JobError::TooManyRuns);
        }
        if length_of(&overrides) > DEFINITION_BYTES_MAX {
            return Err(JobError::LongDefinition);
        }
        record.ready_parents.clear();
        self.dirty_jobs.insert(job.to_owned());
        let id = self.next_id(now);
        self.insert(Run::new(id.clone(), job.to_owned(), overrides, now));
        Ok(id)
    }

    pub(super) fn insert(&mut self, run: Run) {
        self.runs_by_job.entry(run.job.clone()).or_default().insert(run.id.clone());
        self.dirty_runs.insert(run.id.clone());
        self.unsynced.insert(run.id.clone());
        self.runs.insert(run.id.clone(), run);
    }

    /// Generates a run ID such as `20160715130259A34HX`: the UTC time plus a unique suffix.
    fn next_id(&mut self, now: Timestamp) -> String {
        const DIGITS: &[u8; 36] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ";
        let time: String = now.to_string().chars().filter(char::is_ascii_digit).take(14).collect();
        loop {
            self.last_suffix = self.last_suffix.wrapping_add(1);
            let digit = |n| char::from(DIGITS[(self.last_suffix / 36u64.pow(n) % 36) as usize]);
            let id = format!("{time}{}", (0..5).rev().map(digit).collect::<String>());
            if !self.runs.contains_key(&id) {
                return id;
            }
        }
    }

    /// Stops a run, which counts as a failure.
    pub(in crate::jobs) fn stop(&mut self, id: &str, now: Timestamp) {
        let Some(run) = self.runs.get_mut(id) else { return };
        run.is_stopped = true;
        let has_task = run.task().is_some();
        self.dirty_runs.insert(id.to_owned());
        if has_task {
            self.unsynced.insert(id.to_owned());
        } else {
            self.finish(id, false, "stopped before it ran", now);
        }
    }

    /// Records a success without a run, and triggers the dependent jobs.
    pub(in crate::jobs) fn record_success(&mut self, id: &str, now: Timestamp) -> Result<(), JobError> {
        let record = self.jobs.get_mut(id).ok_or_else(|| JobError::NoJob(id.to_owned()))?;
        record.history.resolve_problems(true);
        record.history.for_outcome(true, now).note(now);
        self.dirty_jobs.insert(id.to_owned());
        self.succeeded(id, now);
        Ok(())
    }

    /// Moves a finished run to its job's history, and triggers the dependent jobs on success or a soft error.
    pub(super) fn finish(&mut self, id: &str, has_succeeded: bool, message: &str, now: Timestamp) {
        let Some(run) = self.forget(id) else { return };
        let Some(record) = self.jobs.get_mut(&run.job) else { return };
        record.history.resolve_problems(has_succeeded);
        let sequence = record.history.successes.count + record.history.failures.count + 1;
        let past = record.history.for_outcome(has_succeeded, now);
        past.add(FinishedRun {
            id: run.id,
            sequence,
            created_at: run.created_at,
            started_at: run.tasks.iter().rev().find_map(|task| task.started_at),
            finished_at: now,
            tasks: run.tasks.into_iter().map(|task| task.id).collect(),
            message: message.to_owned(),
        });
        self.dirty_jobs.insert(run.job.clone());
        if has_succeeded || (record.job.has_soft_errors() && !run.is_stopped) {
            self.succeeded(&run.job, now);
        }
    }

    pub(super) fn forget(&mut self, id: &str) -> Option<Run> {
        self.withdraw(id);
        let run = self.runs.remove(id)?;
        if let Entry::Occupied(mut of_job) = self.runs_by_job.entry(run.job.clone()) {
            of_job.get_mut().remove(id);
            if of_job.get().is_empty() {
                of_job.remove();
            }
        }
        self.dirty_runs.insert(id.to_owned());
        if let Some(task) = run.tasks.last() {
            self.owners.remove(&task.id);
        }
        Some(run)
    }

    /// Starts the dependent jobs whose parents have now all succeeded.
    fn succeeded(&mut self, parent: &str, now: Timestamp) {
        let mut ready = Vec::new();
        for (id, record) in &mut self.jobs {
            if record.job.parents.iter().any(|it| it == parent) {
                record.ready_parents.insert(parent.to_owned());
                self.dirty_jobs.insert(id.clone());
                if record.ready_parents.len() == record.job.parents.len() && !record.job.is_disabled {
                    ready.push((id.clone(), record.job.may_overlap));
                }
            }
        }
        for (id, may_overlap) in ready {
            self.trigger(&id, may_overlap, now);
        }
    }

    /// Starts a run triggered by a schedule or by parent jobs, subject to the concurrency policy.
    pub(super) fn trigger(&mut self, id: &str, may_overlap: bool, now: Timestamp) {
        if !may_overlap && self.runs_of(id).next().is_some() {
            tracing::info!(job = id, "skipping a run: the previous run is still active");
        } else if let Err(why) = self.start(id, Overrides::default(), now) {
            tracing::error!(job = id, %why, "skipping a run");
        }
    }
}
