//! `job.json`: the latest submission from a results directory.

use std::collections::BTreeMap;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use anyhow::Context;
use mesos_api::Timestamp;
use mesos_batch_api::{Job, JobId, Output, ShipMode};
use serde::{Deserialize, Serialize};

use super::open_if_present;

pub(super) const JOB_FILE: &str = "job.json";

/// A field that is missing is not known, because 1.0.0 did not record it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct JobFile {
    /// The idempotency key. It is stored before the submission, so that a crash cannot lead to a second job.
    pub(crate) key: String,
    /// The SHA-256 of the request. Only the same request stands for this submission.
    pub(crate) request: String,
    /// `None` until the queue has responded.
    pub(crate) id: Option<JobId>,
    /// Tells the job from a job with the same ID in another cluster.
    pub(crate) submitted_at: Timestamp,
    /// The ID of its shipment, which has the saves of the tasks that have not succeeded.
    pub(crate) shipment: Option<u64>,
    /// Whether the job's end has been reported.
    pub(crate) is_collected: bool,
    /// Whether it was written from the queue's record, and not by the submission. Another job may have submitted that job with any
    /// outputs, so none is copied into place.
    pub(crate) is_recreated: bool,
    /// Where the job runs. So do the jobs after it.
    pub(crate) mode: ShipMode,
    /// Whether the job was submitted with `--detach`.
    pub(crate) is_detached: bool,
    /// The paths of `--output`.
    pub(crate) outputs: Vec<String>,
    /// The names of the jobs of `--after` whose results are in the same directory.
    pub(crate) after: Vec<String>,
    /// The name of the list of its files in `.inputs`.
    pub(crate) inputs: Option<String>,
    /// What identifies the submission of each job before it, by that job's name.
    pub(crate) predecessors: Option<BTreeMap<String, String>>,
    /// The digest of the image that the results and saves are from.
    pub(crate) image: Option<String>,
}

impl JobFile {
    pub(crate) fn read(directory: &Path) -> anyhow::Result<Option<JobFile>> {
        let path = directory.join(JOB_FILE);
        let Some(file) = open_if_present(&path)? else { return Ok(None) };
        serde_json::from_reader(BufReader::new(file))
            .with_context(|| format!("{} is corrupt", path.display()))
    }

    pub(crate) fn is_of(&self, job: &Job) -> bool {
        self.id == Some(job.id) && self.submitted_at == job.submitted_at
    }
}

/// Returns where on this machine the results of a job may be, with the job files that are there.
fn candidates(job: &Job) -> impl Iterator<Item = (PathBuf, JobFile)> {
    let paths = match &job.output {
        Output::Directory(name) => vec![PathBuf::from(name), Path::new(job.submit_directory()).join(name)],
        _ => Vec::new(),
    };
    paths.into_iter().filter_map(|path| JobFile::read(&path).ok()?.map(|file| (path, file)))
}

/// Returns the results directory of a job, if it is on this machine and no other job has taken it over.
pub(crate) fn local_directory(job: &Job) -> Option<PathBuf> {
    candidates(job).find(|(_, file)| file.is_of(job)).map(|(path, _)| path)
}

/// Returns whether another job has taken over the results directory of a job on this machine.
pub(crate) fn is_superseded(job: &Job) -> bool {
    local_directory(job).is_none() && candidates(job).any(|(path, _)| path.is_absolute())
}
