//! The jobs of a cluster as one value: it takes definitions, states of tasks and offers, and says what to launch and kill.
//! Nothing here waits, asks for the time, or talks to anybody.
//!
//! | file | contents |
//! | --- | --- |
//! | `job`, `when` | what users define, and when it runs |
//! | `run` | a run of a job, and its tasks |
//! | `change` | new definitions, runs that users start and stop |
//! | `tasks` | what agents tell, and what time brings |
//! | `offers` | from an offer to a task |

mod change;
mod job;
mod offers;
mod run;
mod tasks;
#[cfg(test)]
mod tests;
mod when;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::Deserialize;

pub(super) use change::Refusal;
pub(super) use job::{Finished, History, Job, Kept, Overrides, Retry, Schedule};
pub(super) use run::{Run, Stage, Task};
pub(super) use when::When;

use crate::host::Entry;

/// What the keys of entries begin with, by what they hold.
const JOB: &str = "job/";
const RUN: &str = "run/";

/// The jobs, and the runs that have not ended.
#[derive(Default)]
pub(super) struct Jobs {
    jobs: BTreeMap<String, Kept>,
    runs: BTreeMap<String, Run>,
    /// The ids of the runs of each job that has some.
    runs_by_job: BTreeMap<String, BTreeSet<String>>,
    /// The runs of the tasks that have not ended.
    owners: HashMap<String, String>,
    /// For the ids of runs.
    last_suffix: u64,
    kills: Vec<Kill>,
    unstored_jobs: BTreeSet<String>,
    unstored_runs: BTreeSet<String>,
}

/// A task that has to end.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Kill {
    pub(super) task_id: String,
    pub(super) agent_id: String,
    pub(super) grace_secs: Option<u32>,
}

/// Older releases stored every unknown field of a Chronos job. It was nested as deeply as a request allows, which in an entry is
/// a few levels more than the parser's default limit.
fn read_job(entry: &str) -> Result<Kept, serde_json::Error> {
    let mut deserializer = serde_json::Deserializer::from_str(entry);
    deserializer.disable_recursion_limit();
    let mut kept = Kept::deserialize(&mut deserializer)?;
    deserializer.end()?;
    kept.job.notes.retain(|name, value| {
        Job::NOTES.contains(&name.as_str()) && (value.is_string() || value.is_boolean())
    });
    Ok(kept)
}

impl Jobs {
    /// What was stored.
    ///
    /// # Errors
    /// The entry that cannot be read, and why.
    pub(super) fn load(entries: impl IntoIterator<Item = (String, String)>) -> Result<Jobs, String> {
        let mut jobs = Jobs::default();
        for (key, value) in entries {
            let wrong = |error: serde_json::Error| format!("the entry `{key}` is damaged: {error}");
            if let Some(id) = key.strip_prefix(JOB) {
                jobs.jobs.insert(id.to_owned(), read_job(&value).map_err(wrong)?);
            } else if let Some(id) = key.strip_prefix(RUN) {
                let run: Run = serde_json::from_str(&value).map_err(wrong)?;
                jobs.owners.extend(run.task().map(|task| (task.id.clone(), id.to_owned())));
                jobs.runs.insert(id.to_owned(), run);
            }
        }
        // Its job was deleted a moment before this program ended.
        let jobs_of = &jobs.jobs;
        jobs.runs.retain(|_, run| jobs_of.contains_key(&run.job));
        for (id, run) in &jobs.runs {
            jobs.runs_by_job.entry(run.job.clone()).or_default().insert(id.clone());
        }
        Ok(jobs)
    }

    /// With a random number, so that the ids of runs differ from those before a restart.
    pub(super) fn set_seed(&mut self, seed: u64) {
        self.last_suffix = seed;
    }

    /// What has changed since the last call.
    pub(super) fn take_unstored(&mut self) -> Vec<Entry> {
        let (jobs, runs) = (std::mem::take(&mut self.unstored_jobs), std::mem::take(&mut self.unstored_runs));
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

    /// The tasks to kill since the last call. What was changed for it is stored first.
    pub(super) fn take_kills(&mut self) -> Vec<Kill> {
        std::mem::take(&mut self.kills)
    }

    pub(super) fn get(&self, id: &str) -> Option<&Kept> {
        self.jobs.get(id)
    }

    /// By name.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Kept> {
        self.jobs.values()
    }

    /// The runs of a job that have not ended, the oldest first.
    pub(super) fn runs_of<'a>(&'a self, job: &'a str) -> impl Iterator<Item = &'a Run> {
        self.runs_by_job.get(job).into_iter().flatten().filter_map(|id| self.runs.get(id))
    }

    pub(super) fn run(&self, id: &str) -> Option<&Run> {
        self.runs.get(id)
    }

    /// The runs that wait for offers, the oldest first.
    pub(super) fn queue(&self) -> impl Iterator<Item = &Run> {
        self.runs.values().filter(|run| run.task().is_none())
    }

    /// The ids of the tasks that have not ended, with their agents.
    pub(super) fn tasks(&self) -> impl Iterator<Item = (&str, &str)> {
        self.runs.values().filter_map(|run| run.task()).map(|task| (&*task.id, &*task.agent_id))
    }
}
