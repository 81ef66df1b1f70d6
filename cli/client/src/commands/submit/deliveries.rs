//! Tells which files in the submitter's directory a fetch may replace: those that the job has started with, and its own.
//!
//! A file that has changed since the submission is one of them only if a fetch of the job or of a dependency has put it there. So
//! each fetch notes the files that it has copied into place in `NAME.results/.delivered`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};

use mesos_batch_api::JobId;
use mesos_batch_shipping::{ShipError, Writer};
use serde::{Deserialize, Serialize};

use super::results::{ChangeTime, open_if_present};

const DELIVERED: &str = ".delivered";

#[derive(Serialize, Deserialize)]
struct Line {
    path: String,
    changed_at: ChangeTime,
    writer: Writer,
}

/// Where the version of an output in the submitter's directory is from.
#[derive(Debug, PartialEq)]
pub(super) enum Source {
    /// It has not changed since the submission, or there is no such file.
    Submission,
    /// The job itself, or a dependency.
    Fetch(Writer),
    /// The user, or another job.
    Other,
}

pub(super) struct Deliveries {
    root: PathBuf,
    shipped_at: ChangeTime,
    writers: BTreeMap<(String, ChangeTime), Writer>,
}

impl Deliveries {
    pub(super) fn new(root: &Path, shipped_at: ChangeTime) -> Deliveries {
        Deliveries { root: root.to_owned(), shipped_at, writers: BTreeMap::new() }
    }

    /// Reads what the fetches of a job have noted in its results directory. Skips a partial line, which a crash leaves.
    pub(super) fn load(&mut self, job: JobId, results: &Path) -> anyhow::Result<()> {
        let Some(file) = open_if_present(&self.root.join(results).join(DELIVERED))? else { return Ok(()) };
        for text in BufReader::new(file).split(b'\n') {
            if let Ok(Line { path, changed_at, writer }) = serde_json::from_slice(&text?)
                && writer.job == job
            {
                self.writers.insert((path, changed_at), writer);
            }
        }
        Ok(())
    }

    pub(super) fn source(&self, path: &Path) -> Source {
        match self.version(path) {
            Some(version) if version.1 > self.shipped_at => {
                self.writers.get(&version).copied().map_or(Source::Other, Source::Fetch)
            }
            _ => Source::Submission,
        }
    }

    /// Returns the files that a fetch has delivered after `time` and that have not changed since, with their jobs.
    pub(super) fn delivered_after(&self, time: ChangeTime) -> BTreeMap<String, JobId> {
        let mut unchanged = BTreeMap::new();
        for (version @ (path, changed_at), writer) in &self.writers {
            if *changed_at > time && self.version(Path::new(path)).as_ref() == Some(version) {
                unchanged.insert(path.clone(), writer.job);
            }
        }
        unchanged
    }

    /// Notes the current versions of `paths`.
    pub(super) fn add(&mut self, writer: Writer, paths: &[PathBuf], results: &Path) -> Result<(), ShipError> {
        if paths.is_empty() {
            return Ok(());
        }
        let path = self.root.join(results).join(DELIVERED);
        self.append(writer, paths, &path).map_err(|cause| ShipError::File { action: "write", path, cause })
    }

    fn append(&mut self, writer: Writer, paths: &[PathBuf], to: &Path) -> io::Result<()> {
        let mut text = Vec::new();
        for path in paths {
            let Some((path, changed_at)) = self.version(path) else { continue };
            self.writers.insert((path.clone(), changed_at), writer);
            text.push(b'\n');
            serde_json::to_writer(&mut text, &Line { path, changed_at, writer })?;
        }
        File::options().append(true).create(true).open(to)?.write_all(&text)
    }

    /// A directory has no version.
    fn version(&self, path: &Path) -> Option<(String, ChangeTime)> {
        let file = self.root.join(path).symlink_metadata().ok().filter(|it| !it.is_dir())?;
        Some((path.to_string_lossy().into_owned(), ChangeTime::of(&file)))
    }
}
