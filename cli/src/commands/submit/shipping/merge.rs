//! Decides where a returned file goes, so that no local content is lost.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use mesos_batch_api::{Job, Shipment};
use mesos_batch_shipping::protocol::Writer;
use mesos_batch_shipping::{Incoming, Placement, Policy, Stamp};

use super::Marker;
use crate::commands::submit::results::{JOURNAL, RECEIPT};

/// The directory in the results that keeps the previous versions of overwritten files.
const REPLACED: &str = "replaced";

/// Merges one result into the submitter's directory.
pub(super) struct Merge<'a> {
    pub(super) job: &'a Job,
    /// The results directory, relative to the root.
    pub(super) output: &'a Path,
    pub(super) worker: &'a str,
    pub(super) writer: Writer,
    pub(super) marker: &'a mut Marker,
    /// Collects the files and directories that need an fsync.
    pub(super) dirty: &'a mut BTreeSet<PathBuf>,
}

impl Merge<'_> {
    /// Returns whether the file is the stdout or stderr of a task.
    fn is_output(&self, path: &Path) -> bool {
        path.parent() == Some(self.output) && path.extension().is_some_and(|it| it == "out" || it == "err")
    }

    fn is_reserved(&self, path: &Path) -> bool {
        path.strip_prefix(self.output).is_ok_and(|name| {
            [JOURNAL, RECEIPT].iter().any(|it| name == Path::new(it))
                || Shipment::id_of_marker(name).is_some()
        })
    }

    fn divert(&mut self, path: &Path, reason: &str) -> Placement {
        let mut other = path.to_owned();
        other.as_mut_os_string().push(format!(".job-{}-{}", self.job.id, self.worker));
        if self.marker.conflicts.insert(path.to_string_lossy().into_owned()) {
            // Quoted, because the job chooses the name.
            eprintln!("warning: {path:?} {reason}; the job's versions are in {path:?}.job-{}-*", self.job.id);
        }
        self.dirty.extend(other.ancestors().map(Path::to_owned));
        Placement::Divert(other)
    }
}

impl Policy for Merge<'_> {
    fn place(&mut self, incoming: &Incoming<'_>) -> Placement {
        let path = incoming.path;
        if incoming.is_blocked {
            return self.divert(path, "is a directory here");
        }
        // The output is printed, so it must not lead to another local file.
        if self.is_reserved(path) || self.is_output(path) && incoming.is_symlink {
            return self.divert(path, "is reserved");
        }
        let Some(existing) = incoming.existing.filter(|_| !self.is_output(path)) else {
            return Placement::Replace;
        };
        match self.marker.written.get(&*path.to_string_lossy()).filter(|(stamp, ..)| *stamp == existing) {
            Some((_, worker, _)) if worker == self.worker => Placement::Replace,
            Some(&(.., other)) if other.task == self.writer.task => {
                match other.restarts > self.writer.restarts {
                    true => self.divert(path, "was also written by an earlier attempt"),
                    false => Placement::Replace,
                }
            }
            Some(_) if is_parallel(self.job) => {
                self.divert(path, "was also written in another copy of the directory")
            }
            // A later attempt has started from the files of the earlier attempt.
            Some(_) => Placement::Replace,
            None if existing.is_newer_than(&self.marker.submitted) => {
                self.divert(path, "has changed here too")
            }
            None => Placement::BackUpTo(self.output.join(REPLACED).join(path)),
        }
    }

    fn placed(&mut self, path: &Path, stamp: Stamp) {
        self.dirty.extend(path.ancestors().map(Path::to_owned));
        if !self.is_output(path) {
            self.marker
                .written
                .insert(path.to_string_lossy().into_owned(), (stamp, self.worker.to_owned(), self.writer));
        }
    }
}

/// Returns whether the job may run in several copies at once.
fn is_parallel(job: &Job) -> bool {
    job.spec.array.is_some() || job.spec.request.nodes.max(job.spec.request.tasks) > Some(1)
}
