//! Tells which files in the submitter's directory a fetch may replace: those that the job has started with, and its own.
//!
//! A file that has changed since the submission is one of them only if a fetch of the job or of a dependency has put it there, as
//! their [manifests](super::manifest) tell.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};

use mesos_batch_api::JobId;
use mesos_batch_shipping::{ShipError, Writer};

use super::manifest::{Entry, MANIFEST, Manifest, Version, backups};
use super::results::{ChangeTime, create_earlier, vacant};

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

#[derive(Clone, Copy)]
pub(super) struct SavedFile {
    pub(super) hash: [u8; 32],
    /// Whether a fetch has put it where no file was.
    pub(super) is_created: bool,
}

pub(super) struct Deliveries {
    root: PathBuf,
    shipped_at: ChangeTime,
    writers: BTreeMap<(String, ChangeTime), Writer>,
    /// The files in each writer's latest save.
    saved: BTreeMap<Writer, BTreeMap<PathBuf, SavedFile>>,
}

impl Deliveries {
    pub(super) fn new(root: &Path, shipped_at: ChangeTime) -> Deliveries {
        Deliveries { root: root.to_owned(), shipped_at, writers: BTreeMap::new(), saved: BTreeMap::new() }
    }

    /// Reads what the fetches of a job have noted in its results directory.
    pub(super) fn load(&mut self, job: JobId, results: &Path) -> anyhow::Result<()> {
        let entries = Manifest::read(&self.root.join(results))?.entries;
        self.remember(entries.into_iter().filter(|it| it.writer.job == job));
        Ok(())
    }

    fn remember(&mut self, entries: impl IntoIterator<Item = Entry>) {
        for Entry { writer, path, version, placed_at, is_created } in entries {
            self.writers.extend(placed_at.map(|at| ((path.to_string_lossy().into_owned(), at), writer)));
            let saved = self.saved.entry(writer).or_default();
            let was_created = saved.remove(Path::new(&path)).is_some_and(|it| it.is_created);
            if let Version::File(hash) = version {
                saved.insert(path.into(), SavedFile { hash, is_created: is_created || was_created });
            }
        }
    }

    /// Returns the files of the writer's earlier saves that are missing from `paths`, the contents of its new save.
    pub(super) fn dropped(&self, writer: Writer, paths: &BTreeSet<&Path>) -> Vec<(PathBuf, SavedFile)> {
        let saved = self.saved.get(&writer).into_iter().flatten();
        let dropped = saved.filter(|(path, _)| !paths.contains(path.as_path()));
        dropped.map(|(path, file)| (path.clone(), *file)).collect()
    }

    /// Removes a [dropped](Self::dropped) file, unless it has changed since. Its copy in the results directory stays.
    pub(super) fn remove_dropped(&self, writer: Writer, path: &Path) -> Result<(), ShipError> {
        if self.source(path) != Source::Fetch(writer) || self.is_below_symlink(path) {
            return Ok(());
        }
        std::fs::remove_file(self.root.join(path)).map_err(|cause| ShipError::File {
            action: "remove",
            path: path.to_owned(),
            cause,
        })
    }

    pub(super) fn source(&self, path: &Path) -> Source {
        match self.version(path) {
            Some(version) if version.1 > self.shipped_at => {
                self.writers.get(&version).copied().map_or(Source::Other, Source::Fetch)
            }
            _ => Source::Submission,
        }
    }

    /// Copies the file or symlink at `path` to the [`backups`], before the job replaces or deletes it.
    pub(super) fn back_up(&self, job: JobId, path: &Path, results: &Path) -> Result<(), ShipError> {
        // The job may have sent a symlink that leads to other local files.
        if self.version(path).is_none() || self.is_below_symlink(path) {
            return Ok(());
        }
        let backup = backups(results, job).join(path);
        create_earlier(&self.root.join(results), job)
            .and_then(|_| self.copy(path, &backup))
            .map_err(|cause| ShipError::File { action: "back up", path: path.to_owned(), cause })
    }

    /// A hard link would change the file's ctime, so that it looked edited after an interrupted fetch.
    fn copy(&self, from: &Path, to: &Path) -> io::Result<()> {
        if self.is_below_symlink(to) {
            return Err(io::Error::other(format!("{} is below a symlink", to.display())));
        }
        let (from, to) = (self.root.join(from), vacant(self.root.join(to)));
        let parent = to.parent().unwrap_or(&self.root).to_owned();
        // The file may be in a private directory.
        DirBuilder::new().recursive(true).mode(0o700).create(&parent)?;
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

    /// Appends to the manifest in `results`.
    pub(super) fn add(&mut self, entries: Vec<Entry>, results: &Path) -> Result<(), ShipError> {
        let appended = Manifest::append(&self.root.join(results), &entries);
        self.remember(entries);
        appended.map_err(|cause| ShipError::File { action: "write", path: results.join(MANIFEST), cause })
    }

    fn version(&self, path: &Path) -> Option<(String, ChangeTime)> {
        Some((path.to_string_lossy().into_owned(), ChangeTime::of_file(&self.root.join(path))?))
    }
}
