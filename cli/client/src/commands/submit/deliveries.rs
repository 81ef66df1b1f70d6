//! Tells which files in the submitter's directory a fetch may replace: those that the job has started with, and its own.
//!
//! A file that has changed since the submission is one of them only if a fetch of the job or of a dependency has put it there. So
//! each fetch notes the files that it has copied into place in `NAME.results/.delivered`.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};

use mesos_batch_api::JobId;
use mesos_batch_shipping::{ShipError, Writer, digest};
use serde::{Deserialize, Serialize};

use super::results::{ChangeTime, open_if_present};

const DELIVERED: &str = ".delivered";

#[derive(Serialize, Deserialize)]
struct Line {
    path: String,
    /// `None` for a deletion.
    changed_at: Option<ChangeTime>,
    /// The SHA-256 hash of the contents.
    digest: Option<[u8; 32]>,
    writer: Writer,
}

/// A version of a file that a fetch has copied into place.
pub(super) struct Delivered(Line);

impl Delivered {
    pub(super) fn path(&self) -> &Path {
        Path::new(&self.0.path)
    }

    /// Returns the index of the task that has written it.
    pub(super) fn task(&self) -> u32 {
        self.0.writer.index
    }

    /// Returns whether the file is this version, or one of `others`. It is read only if none of them has its ctime.
    pub(super) fn is_in_place_or(&self, others: &[Delivered]) -> bool {
        let versions = || others.iter().chain([self]).map(|it| &it.0);
        let changed_at = self.path().symlink_metadata().ok().map(|it| ChangeTime::of(&it));
        versions().any(|it| it.changed_at == changed_at)
            || digest(self.path()).is_some_and(|own| versions().any(|it| it.digest == Some(own)))
    }
}

/// Skips a partial line, which a crash leaves.
fn read(results: &Path) -> anyhow::Result<Vec<Line>> {
    let Some(file) = open_if_present(&results.join(DELIVERED))? else { return Ok(Vec::new()) };
    let lines = BufReader::new(file).split(b'\n').collect::<io::Result<Vec<_>>>()?;
    Ok(lines.iter().filter_map(|text| serde_json::from_slice(text).ok()).collect())
}

/// Returns all versions that the jobs with these results directories have copied into place, by path.
pub(super) fn versions(
    results: impl IntoIterator<Item = PathBuf>,
) -> anyhow::Result<BTreeMap<PathBuf, Vec<Delivered>>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for directory in results {
        for line in read(&directory)?.into_iter().filter(|it| it.changed_at.is_some()) {
            all.entry(PathBuf::from(&line.path)).or_default().push(Delivered(line));
        }
    }
    Ok(all)
}

/// Returns the files that the latest job of each task has copied into place, and has not deleted since.
pub(super) fn delivered_files(results: &Path) -> anyhow::Result<Vec<Delivered>> {
    let lines = read(results)?;
    let latest_jobs = BTreeMap::from_iter(lines.iter().map(|it| (it.writer.index, it.writer.job)));
    let mut files = BTreeMap::new();
    for line in lines {
        if line.changed_at.is_none() {
            files.remove(&line.path);
        } else if latest_jobs.get(&line.writer.index) == Some(&line.writer.job) {
            files.insert(line.path.clone(), Delivered(line));
        }
    }
    Ok(files.into_values().collect())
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

    /// Copies the file or symlink at `path` to `NAME.results/before.job-ID`, before the job replaces or deletes it.
    pub(super) fn back_up(&self, job: JobId, path: &Path, results: &Path) -> Result<(), ShipError> {
        // The job may have sent a symlink that leads to other local files.
        if self.version(path).is_none() || self.is_below_symlink(path) {
            return Ok(());
        }
        let backup = results.join(format!("before.job-{job}")).join(path);
        self.copy(path, &backup).map_err(|cause| ShipError::File {
            action: "back up",
            path: path.to_owned(),
            cause,
        })
    }

    /// A hard link would change the file's ctime, so that it looked edited after an interrupted fetch.
    fn copy(&self, from: &Path, to: &Path) -> io::Result<()> {
        if self.is_below_symlink(to) {
            return Err(io::Error::other(format!("{} is below a symlink", to.display())));
        }
        let (from, mut to) = (self.root.join(from), self.root.join(to));
        let parent = to.parent().unwrap_or(&self.root).to_owned();
        // The file may be in a private directory.
        DirBuilder::new().recursive(true).mode(0o700).create(&parent)?;
        // A job of another cluster may have had this ID.
        while to.symlink_metadata().is_ok() {
            to.as_mut_os_string().push("~");
        }
        if from.is_symlink() {
            symlink(from.read_link()?, to)?;
        } else if from.is_file() {
            let copy = tempfile::NamedTempFile::new_in(&parent)?;
            std::fs::copy(from, &copy)?;
            copy.persist(to)?.sync_all()?;
        }
        parent.ancestors().take_while(|it| *it != self.root).try_for_each(|it| File::open(it)?.sync_all())
    }

    fn is_below_symlink(&self, path: &Path) -> bool {
        path.ancestors().skip(1).any(|it| self.root.join(it).is_symlink())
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
            let (version, digest) = (self.version(path), digest(&self.root.join(path)));
            let (path, changed_at) = (path.to_string_lossy().into_owned(), version.as_ref().map(|it| it.1));
            self.writers.extend(version.map(|it| (it, writer)));
            text.push(b'\n');
            serde_json::to_writer(&mut text, &Line { path, changed_at, digest, writer })?;
        }
        File::options().append(true).create(true).open(to)?.write_all(&text)
    }

    /// A directory has no version.
    fn version(&self, path: &Path) -> Option<(String, ChangeTime)> {
        let file = self.root.join(path).symlink_metadata().ok().filter(|it| !it.is_dir())?;
        Some((path.to_string_lossy().into_owned(), ChangeTime::of(&file)))
    }
}
