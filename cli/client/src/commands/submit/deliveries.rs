//! Tells which files in the submitter's directory a fetch may replace: those that the job has started with, and its own.
//!
//! A file that has changed since the submission is one of them only if a fetch of the job or of a dependency has put it there. So
//! each fetch notes the files that it has copied into place in `NAME.results/.delivered`.

use std::collections::{BTreeMap, BTreeSet};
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
    /// `None` for a deletion.
    changed_at: Option<ChangeTime>,
    writer: Writer,
}

/// Skips a partial line, which a crash leaves.
fn read(results: &Path) -> anyhow::Result<Vec<Line>> {
    let Some(file) = open_if_present(&results.join(DELIVERED))? else { return Ok(Vec::new()) };
    let lines = BufReader::new(file).split(b'\n').collect::<io::Result<Vec<_>>>()?;
    Ok(lines.iter().filter_map(|text| serde_json::from_slice(text).ok()).collect())
}

/// Returns the files that the latest job of each task has copied into place, and has not deleted since.
pub(super) fn delivered_paths(results: &Path) -> anyhow::Result<BTreeSet<String>> {
    let lines = read(results)?;
    let latest_jobs = BTreeMap::from_iter(lines.iter().map(|it| (it.writer.index, it.writer.job)));
    let mut paths = BTreeSet::new();
    for Line { path, changed_at, writer } in lines {
        if changed_at.is_none() {
            paths.remove(&path);
        } else if latest_jobs.get(&writer.index) == Some(&writer.job) {
            paths.insert(path);
        }
    }
    Ok(paths)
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

    /// Reads what the fetches of a job have noted in its results directory.
    pub(super) fn load(&mut self, job: JobId, results: &Path) -> anyhow::Result<()> {
        let lines = read(&self.root.join(results))?.into_iter().filter(|it| it.writer.job == job);
        self.writers.extend(lines.filter_map(|it| Some(((it.path, it.changed_at?), it.writer))));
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
            let version = self.version(path);
            let (path, changed_at) = (path.to_string_lossy().into_owned(), version.as_ref().map(|it| it.1));
            self.writers.extend(version.map(|it| (it, writer)));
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
