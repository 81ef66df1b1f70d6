//! The state machine of scheduled jobs. It decides when a run starts or is retried; the [queue](crate::queue) places,
//! reconciles and kills its tasks. It does no I/O and never reads the clock.
//!
//! | module | contents |
//! | --- | --- |
//! | `job` | job definitions and schedules |
//! | `run` | a run of a job, and its tasks |
//! | `change` | updating definitions, starting and stopping runs |
//! | `tasks` | status updates and timeouts |
//! | `clock` | steps of the wall clock |
//! | `attempts` | submitting attempts to the queue, and building their tasks |
//! | `problems` | what `mesos status` reports |
//! | `restore` | comparing restored state with what runs |

mod attempts;
mod change;
mod clock;
mod job;
mod problems;
mod restore;
mod run;
mod tasks;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};

pub(super) use change::JobError;
pub(super) use job::{FinishedRun, History, Job, JobRecord, Overrides, Retry, Schedule};
use mesos_services::host::{Entry, LoadError};
pub(super) use mesos_services::recurrence::{DayMatch, Recurrence, ScheduleError};
pub(super) use run::{Run, Stage, Task};
use serde::Deserialize;

/// Store key prefixes.
const JOB: &str = "job/";
const RUN: &str = "run/";

/// All jobs and their unfinished runs.
#[derive(Default)]
pub(crate) struct Jobs {
    jobs: BTreeMap<String, JobRecord>,
    runs: BTreeMap<String, Run>,
    /// The run IDs of each job that has runs.
    runs_by_job: BTreeMap<String, BTreeSet<String>>,
    /// Maps each non-terminal task's ID to its run's ID.
    owners: HashMap<String, String>,
    /// The roles of the jobs in teams.
    roles: BTreeSet<String>,
    /// The counter for run ID suffixes.
    last_suffix: u64,
    /// The runs whose attempts may have to enter or leave the queue.
    unsynced: BTreeSet<String>,
    /// The task IDs of the attempts to cancel.
    withdrawn: Vec<String>,
    dirty_jobs: BTreeSet<String>,
    dirty_runs: BTreeSet<String>,
}

/// Decodes a stored job without a recursion limit. Older releases stored every unknown field of a Chronos
/// job, nested as deeply as a request allows; inside an entry that exceeds the parser's default limit by a
/// few levels.
fn read_job(entry: &str) -> Result<JobRecord, serde_json::Error> {
    let mut deserializer = serde_json::Deserializer::from_str(entry);
    deserializer.disable_recursion_limit();
    let mut record = JobRecord::deserialize(&mut deserializer)?;
    deserializer.end()?;
    record.job.notes.retain(|name, value| {
        Job::NOTES.contains(&name.as_str()) && (value.is_string() || value.is_boolean())
    });
    Ok(record)
}

impl Jobs {
    /// Restores the jobs and runs from stored entries.
    ///
    /// # Errors
    ///
    /// Returns a message that names the corrupt entry.
    pub(crate) fn load(entries: impl IntoIterator<Item = (String, String)>) -> Result<Jobs, LoadError> {
        let mut jobs = Jobs::default();
        for (key, value) in entries {
            let wrong = |source| LoadError::Corrupt { key: key.clone(), source };
            if let Some(id) = key.strip_prefix(JOB) {
                jobs.jobs.insert(id.to_owned(), read_job(&value).map_err(wrong)?);
            } else if let Some(id) = key.strip_prefix(RUN) {
                let run: Run = serde_json::from_str(&value).map_err(wrong)?;
                jobs.owners.extend(run.task().map(|task| (task.id.clone(), id.to_owned())));
                jobs.runs.insert(id.to_owned(), run);
            }
        }
        // Drop runs whose job was deleted just before the scheduler stopped.
        let jobs_of = &jobs.jobs;
        jobs.runs.retain(|_, run| jobs_of.contains_key(&run.job));
        for (id, run) in &jobs.runs {
            jobs.runs_by_job.entry(run.job.clone()).or_default().insert(id.clone());
        }
        jobs.unsynced.extend(jobs.runs.keys().cloned());
        jobs.collect_roles();
        Ok(jobs)
    }

    fn collect_roles(&mut self) {
        self.roles = self.iter().filter_map(|record| record.job.app.role.clone()).collect();
    }

    /// Returns all roles that the framework subscribes to.
    pub(crate) fn roles(&self) -> BTreeSet<&str> {
        self.roles.iter().map(String::as_str).chain(["*"]).collect()
    }

    /// Seeds the run ID suffix with a random number, so that IDs do not repeat after a restart.
    pub(crate) fn set_seed(&mut self, seed: u64) {
        self.last_suffix = seed;
    }

    /// Returns the entries that have changed since the last call.
    pub(crate) fn take_dirty(&mut self) -> Vec<Entry> {
        let (jobs, runs) = (std::mem::take(&mut self.dirty_jobs), std::mem::take(&mut self.dirty_runs));
        let jobs = jobs.into_iter().map(|id| {
            let job = self.jobs.get(&id).and_then(|job| serde_json::to_string(job).ok());
            (format!("{JOB}{id}"), job)
        });
        let runs = runs.into_iter().map(|id| {
            let run = self.runs.get(&id).and_then(|run| serde_json::to_string(run).ok());
            (format!("{RUN}{id}"), run)
        });
        jobs.chain(runs).collect()
    }

    /// Iterates over the store keys of a team's definitions and their runs.
    pub(crate) fn keys_of_team(&self, team: &str) -> impl Iterator<Item = String> {
        let ids = self.jobs.range(format!("{team}.")..format!("{team}/")).map(|(id, _)| id);
        ids.flat_map(|id| {
            self.runs_of(id).map(|run| format!("{RUN}{}", run.id)).chain([format!("{JOB}{id}")])
        })
    }

    pub(super) fn get(&self, id: &str) -> Option<&JobRecord> {
        self.jobs.get(id)
    }

    /// Iterates over the jobs in ID order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &JobRecord> {
        self.jobs.values()
    }

    /// Returns a job's unfinished runs, oldest first.
    pub(super) fn runs_of<'a>(&'a self, job: &'a str) -> impl Iterator<Item = &'a Run> {
        self.runs_by_job.get(job).into_iter().flatten().filter_map(|id| self.runs.get(id))
    }

    pub(super) fn run(&self, id: &str) -> Option<&Run> {
        self.runs.get(id)
    }

    /// Returns the runs that are waiting for resources, oldest first.
    pub(super) fn queue(&self) -> impl Iterator<Item = &Run> {
        self.runs.values().filter(|run| run.task().is_none())
    }

    /// Returns the task ID and agent ID of every non-terminal task.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = (&str, &str)> {
        self.runs.values().filter_map(|run| run.task()).map(|task| (&*task.id, &*task.agent_id))
    }
}
