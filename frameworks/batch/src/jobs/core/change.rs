//! New definitions, and runs that users start and stop.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::job::{Finished, History, Kept};
use super::{Job, Jobs, Kill, Overrides, Run};
use crate::services::Moment;
use crate::services::definition::length_of;

/// How many runs may wait or run at once, of all jobs.
const RUNS_MAX: usize = 10_000;
/// A job with fewer runs may start one beyond [`RUNS_MAX`], so that the backlog of one job does not stop the others.
const RUNS_GUARANTEED: usize = 10;
/// The longest id. The ids of tasks contain it, and directories have the names of tasks.
const ID_BYTES_MAX: usize = 200;
/// The longest definition, and the longest changes for one run, as JSON.
const DEFINITION_BYTES_MAX: usize = 256 << 10;

/// Why a change is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("Job '{0}' does not exist")]
    NoJob(String),
    #[error("Job with id '{0}' already exists")]
    Exists(String),
    #[error("job `{0}` does not exist, and cannot be waited for")]
    NoParent(String),
    #[error("jobs wait for each other in a circle: {}", .0.join(" → "))]
    Circle(Vec<String>),
    #[error("There are active job runs. Override with stopCurrentJobRuns=true")]
    Runs,
    #[error("{RUNS_MAX} runs wait or run already; stop some, or wait for them")]
    TooManyRuns,
    #[error("the id or name of a job must not be longer than {ID_BYTES_MAX} bytes")]
    LongId,
    #[error("a definition must not be longer than {DEFINITION_BYTES_MAX} bytes")]
    LongDefinition,
}

impl Jobs {
    /// Adds a job, or replaces its definition. Its past stays, and so do its runs.
    pub(in crate::jobs) fn put(&mut self, mut job: Job, now: Moment) -> Result<(), Refusal> {
        if job.id.len() > ID_BYTES_MAX {
            return Err(Refusal::LongId);
        }
        if length_of(&job) > DEFINITION_BYTES_MAX {
            return Err(Refusal::LongDefinition);
        }
        // A parent that is listed twice would be waited for forever.
        let mut seen = BTreeSet::new();
        job.parents.retain(|parent| seen.insert(parent.clone()));
        if let Some(unknown) = job.parents.iter().find(|it| !self.jobs.contains_key(*it) && **it != job.id) {
            return Err(Refusal::NoParent(unknown.clone()));
        }
        if let Some(circle) = self.circle(&job) {
            return Err(Refusal::Circle(circle));
        }
        let old = self.jobs.remove(&job.id);
        for schedule in &mut job.schedules {
            // A schedule that has not changed keeps its next run, which may be a missed one.
            let same = old
                .iter()
                .flat_map(|old| &old.job.schedules)
                .find(|it| it.id == schedule.id && it.when == schedule.when);
            match same {
                Some(same) => schedule.due = same.due,
                None => schedule.begin(now),
            }
        }
        let (history, mut ready_parents) =
            old.map(|old| (old.history, old.ready_parents)).unwrap_or_default();
        ready_parents.retain(|parent| job.parents.contains(parent));
        self.unstored_jobs.insert(job.id.clone());
        self.jobs.insert(job.id.clone(), Kept { job, history, ready_parents });
        Ok(())
    }

    /// The jobs from this one back to itself, if it waits for itself.
    fn circle(&self, job: &Job) -> Option<Vec<String>> {
        // The job from which the search has reached each ancestor.
        let mut child_of: BTreeMap<&String, &String> = BTreeMap::new();
        let mut unvisited = vec![job];
        while let Some(child) = unvisited.pop() {
            for parent in &child.parents {
                if *parent == job.id {
                    let back = std::iter::successors(Some(&child.id), |id| child_of.get(id).copied());
                    let mut circle: Vec<_> = [parent].into_iter().chain(back).cloned().collect();
                    circle.reverse();
                    return Some(circle);
                }
                if let Entry::Vacant(unseen) = child_of.entry(parent) {
                    unseen.insert(&child.id);
                    unvisited.extend(self.jobs.get(parent).map(|kept| &kept.job));
                }
            }
        }
        None
    }

    /// Deletes a job with its past. Jobs that wait for it do so no more.
    pub(in crate::jobs) fn remove(&mut self, id: &str, stops_runs: bool, now: Moment) -> Result<(), Refusal> {
        if !self.jobs.contains_key(id) {
            return Err(Refusal::NoJob(id.to_owned()));
        }
        let runs: Vec<String> = self.runs_of(id).map(|run| run.id.clone()).collect();
        if !runs.is_empty() && !stops_runs {
            return Err(Refusal::Runs);
        }
        for run in runs {
            self.kill(&run, now);
            // Its task is ended again if its agent tells of it.
            self.forget(&run);
        }
        self.jobs.remove(id);
        self.unstored_jobs.insert(id.to_owned());
        for (child, kept) in &mut self.jobs {
            if kept.job.parents.iter().any(|parent| parent == id) {
                kept.job.parents.retain(|parent| parent != id);
                kept.ready_parents.remove(id);
                self.unstored_jobs.insert(child.clone());
            }
        }
        Ok(())
    }

    /// Starts a run, and returns its id.
    pub(in crate::jobs) fn start(
        &mut self,
        job: &str,
        overrides: Overrides,
        now: Moment,
    ) -> Result<String, Refusal> {
        let kept = self.jobs.get_mut(job).ok_or_else(|| Refusal::NoJob(job.to_owned()))?;
        let n_runs = self.runs_by_job.get(job).map_or(0, BTreeSet::len);
        if self.runs.len() >= RUNS_MAX && n_runs >= RUNS_GUARANTEED {
            return Err(Refusal::TooManyRuns);
        }
        if length_of(&overrides) > DEFINITION_BYTES_MAX {
            return Err(Refusal::LongDefinition);
        }
        kept.ready_parents.clear();
        self.unstored_jobs.insert(job.to_owned());
        let id = self.next_id(now);
        self.runs.insert(id.clone(), Run::new(id.clone(), job.to_owned(), overrides, now));
        self.runs_by_job.entry(job.to_owned()).or_default().insert(id.clone());
        self.unstored_runs.insert(id.clone());
        Ok(id)
    }

    /// `20160715130259A34HX`: the time in UTC, and what makes it unique.
    fn next_id(&mut self, now: Moment) -> String {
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

    /// Ends a run. It counts as failed.
    pub(in crate::jobs) fn stop(&mut self, id: &str, now: Moment) {
        let Some(run) = self.runs.get_mut(id) else { return };
        run.is_stopped = true;
        let has_task = run.task().is_some();
        self.unstored_runs.insert(id.to_owned());
        if has_task {
            self.kill(id, now);
        } else {
            self.finish(id, false, "stopped before it ran", now);
        }
    }

    /// Counts a success without a run. The jobs that wait for it go on.
    pub(in crate::jobs) fn note_success(&mut self, id: &str, now: Moment) -> Result<(), Refusal> {
        let kept = self.jobs.get_mut(id).ok_or_else(|| Refusal::NoJob(id.to_owned()))?;
        kept.history.successes.note(now);
        self.unstored_jobs.insert(id.to_owned());
        self.succeeded(id, now);
        Ok(())
    }

    /// Tells the task of a run to end.
    pub(super) fn kill(&mut self, run: &str, now: Moment) {
        let Some(run) = self.runs.get_mut(run) else { return };
        let grace_secs = self.jobs.get(&run.job).and_then(|kept| kept.job.app.task_kill_grace_period_seconds);
        if let Some(task) = run.task_mut() {
            task.killed_at = Some(now);
            self.kills.push(Kill { task_id: task.id.clone(), agent_id: task.agent_id.clone(), grace_secs });
        }
    }

    /// A run has ended.
    pub(super) fn finish(&mut self, id: &str, has_succeeded: bool, message: &str, now: Moment) {
        let Some(run) = self.forget(id) else { return };
        let Some(kept) = self.jobs.get_mut(&run.job) else { return };
        let History { successes, failures } = &mut kept.history;
        let past = if has_succeeded { successes } else { failures };
        past.add(Finished {
            id: run.id,
            created_at: run.created_at,
            started_at: run.tasks.iter().rev().find_map(|task| task.started_at),
            finished_at: now,
            tasks: run.tasks.into_iter().map(|task| task.id).collect(),
            message: message.to_owned(),
        });
        self.unstored_jobs.insert(run.job.clone());
        if has_succeeded || (kept.job.has_soft_errors() && !run.is_stopped) {
            self.succeeded(&run.job, now);
        }
    }

    pub(super) fn forget(&mut self, id: &str) -> Option<Run> {
        let run = self.runs.remove(id)?;
        if let Entry::Occupied(mut of_job) = self.runs_by_job.entry(run.job.clone()) {
            of_job.get_mut().remove(id);
            if of_job.get().is_empty() {
                of_job.remove();
            }
        }
        self.unstored_runs.insert(id.to_owned());
        if let Some(task) = run.tasks.last() {
            self.owners.remove(&task.id);
        }
        Some(run)
    }

    /// Starts the jobs whose parents have all succeeded now.
    fn succeeded(&mut self, parent: &str, now: Moment) {
        let mut ready = Vec::new();
        for (id, kept) in &mut self.jobs {
            if kept.job.parents.iter().any(|it| it == parent) {
                kept.ready_parents.insert(parent.to_owned());
                self.unstored_jobs.insert(id.clone());
                if kept.ready_parents.len() == kept.job.parents.len() && !kept.job.is_disabled {
                    ready.push((id.clone(), kept.job.may_overlap));
                }
            }
        }
        for (id, may_overlap) in ready {
            self.start_in_turn(&id, may_overlap, now);
        }
    }

    /// Starts a job because of its schedule or its parents.
    pub(super) fn start_in_turn(&mut self, id: &str, may_overlap: bool, now: Moment) {
        if !may_overlap && self.runs_of(id).next().is_some() {
            tracing::info!(job = id, "a run is left out, because an earlier one has not ended");
        } else if let Err(why) = self.start(id, Overrides::default(), now) {
            tracing::error!(job = id, %why, "a run is left out");
        }
    }
}
