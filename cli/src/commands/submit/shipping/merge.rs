//! Decides where a returned file goes, so that no local content is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use mesos_batch_api::{JobId, Output, Shipment};
use mesos_batch_shipping::protocol::{Hash, ResultName};
use mesos_batch_shipping::{
    Incoming, Placement, Policy, REPLACED, Stamp, is_credential, is_git_directory, is_hidden_in_home,
};

use super::Marker;
use crate::commands::submit::results::{JOURNAL, RECEIPT};

/// The maximum length of a file name on Linux, in bytes.
const NAME_MAX: usize = 255;

/// Merges one result into the submitter's directory.
pub(super) struct Merge<'a> {
    pub(super) job: JobId,
    /// The submitter's directory.
    pub(super) root: &'a Path,
    /// The results directory, relative to the root.
    pub(super) output: &'a Path,
    pub(super) result: ResultName,
    /// Whether a later attempt of the task has started, whose stdout and stderr must stay.
    pub(super) is_superseded: bool,
    /// Whether other attempts may have run in the submitter's directory itself.
    pub(super) may_share: bool,
    /// The [`Marker::written`] of jobs whose files this job must not replace.
    pub(super) of_later_jobs: &'a [BTreeMap<String, (Stamp, ResultName)>],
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
            name.starts_with(REPLACED)
                || [JOURNAL, RECEIPT].iter().any(|it| name == Path::new(it))
                || Shipment::id_of_marker(name).is_some()
        })
    }

    /// Returns why the job must not write to `path`, which is not shipped and controls what runs on this machine.
    fn danger(&self, path: &Path) -> Option<&'static str> {
        let local = self.root.join(path);
        if is_git_directory(&local) {
            Some("could make Git run the job's hooks")
        } else if is_credential(&local) {
            Some("is a place for your credentials")
        } else if !self.output.starts_with(path) && is_hidden_in_home(&local) {
            Some("is a hidden file of your home directory")
        } else {
            None
        }
    }

    /// Returns another name for the job's version of a path, and warns once for each attempt.
    fn set_aside(&mut self, path: &Path, reason: &str) -> PathBuf {
        let ResultName { worker, restarts, .. } = self.result;
        let attempt = if restarts > 0 { format!(".attempt-{}", restarts + 1) } else { String::new() };
        let other = with_suffix(path, &format!(".job-{}-{worker:x}{attempt}", self.job));
        if self.marker.conflicts.insert(format!("{}{attempt}", path.display())) {
            // Quoted, because the job chooses the name.
            eprintln!("warning: {path:?} {reason}; the job's versions have names like {other:?}");
        }
        self.dirty.extend(other.ancestors().map(Path::to_owned));
        other
    }

    fn divert(&mut self, path: &Path, reason: &str) -> Placement {
        Placement::Divert(self.set_aside(path, reason))
    }

    /// Places stdout or stderr, and keeps the output of the other attempt under its own name.
    fn place_output(&mut self, path: &Path) -> Placement {
        let size = |path: &Path| self.root.join(path).symlink_metadata().ok().map(|it| it.len());
        let ResultName { index, restarts, .. } = self.result;
        // An attempt that was killed has returned nothing, so the local file may be from an attempt before it.
        let mut fetched = self.marker.attempts.range(..restarts).rev();
        let previous = fetched.find(|(_, nodes)| nodes.values().any(|it| it.contains(index)));
        let attempt = match self.is_superseded {
            true => restarts + 1,
            false => previous.filter(|_| !self.may_share).map_or(restarts, |(restarts, _)| restarts + 1),
        };
        let earlier = Output::of_attempt(path, attempt);
        let is_kept = size(&earlier).is_some();
        let placement = match self.is_superseded {
            true if is_kept => return Placement::Skip,
            true => Placement::Divert(earlier.clone()),
            false if is_kept || restarts == 0 || size(path).unwrap_or(0) == 0 => {
                return Placement::Replace;
            }
            false => Placement::BackUpTo(earlier.clone()),
        };
        self.dirty.extend(earlier.ancestors().map(Path::to_owned));
        placement
    }

    /// Places a file that has also changed here. The write of a failed attempt in this directory looks like the user's edit,
    /// so a retry's version wins, as it would on a shared filesystem, and the local version is backed up.
    fn resolve_conflict(&mut self, path: &Path) -> Placement {
        if !self.may_share || self.result.restarts == 0 {
            return self.divert(path, "has changed here too");
        }
        let ResultName { index, restarts, .. } = self.result;
        let backup =
            self.output.join(REPLACED).join(format!("{}_{index}.retry-{restarts}", self.job)).join(path);
        eprintln!(
            "warning: a retry has replaced {path:?}, which had changed here; that version is in {backup:?}"
        );
        self.dirty.extend(backup.ancestors().map(Path::to_owned));
        Placement::BackUpTo(backup)
    }
}

/// Appends `suffix` to a file's name. If the result would be too long, a hash replaces the end of the name.
fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().as_bytes().to_vec();
    if name.len() + suffix.len() > NAME_MAX {
        let hash = format!("~{:016x}", BuildHasherDefault::<DefaultHasher>::default().hash_one(&name));
        name.truncate(NAME_MAX - suffix.len() - hash.len());
        name.extend(hash.bytes());
    }
    name.extend(suffix.bytes());
    path.with_file_name(OsStr::from_bytes(&name))
}

impl Policy for Merge<'_> {
    fn rename(&mut self, path: PathBuf) -> PathBuf {
        path.iter().fold(PathBuf::new(), |parent, name| {
            let path = parent.join(name);
            match self.danger(&path) {
                Some(reason) => self.set_aside(&path, reason),
                None => path,
            }
        })
    }

    fn place(&mut self, incoming: &Incoming<'_>) -> Placement {
        let path = incoming.path;
        if incoming.is_blocked {
            return self.divert(path, "is a directory here");
        }
        // The output is printed, so it must not lead to another local file.
        if self.is_reserved(path) || self.is_output(path) && !incoming.kind.is_file() {
            return self.divert(path, "is reserved");
        }
        if self.is_output(path) {
            return self.place_output(path);
        }
        let Some(existing) = incoming.existing else { return Placement::Replace };
        let backups = self.output.join(REPLACED).join(self.job.to_string());
        let key = path.to_string_lossy();
        // A later job may have restored the content that this job started from.
        if self.of_later_jobs.iter().any(|it| it.get(&*key).is_some_and(|(stamp, _)| *stamp == existing)) {
            return self.divert(path, "is from a later job");
        }
        match self.marker.written.get(&*key).filter(|(stamp, _)| *stamp == existing) {
            Some((_, other)) if other.follows(&self.result) => Placement::Skip,
            Some((_, other)) if self.result.follows(other) || incoming.supersedes => Placement::Replace,
            Some(_) => self.divert(path, "was also written in another copy of the directory"),
            // The content proves nothing: a retry may have written what the failed attempt started from.
            None if self.is_superseded && existing.is_newer_than(&self.marker.submitted) => {
                self.divert(path, "is kept, because the returned version is from a failed attempt")
            }
            None if incoming.supersedes => Placement::BackUpTo(backups.join(path)),
            None if incoming.kind.is_dir() => self.divert(path, "is a file or a symlink here"),
            None if existing.is_newer_than(&self.marker.submitted) => self.resolve_conflict(path),
            None => {
                if !std::mem::replace(&mut self.marker.has_replaced_ignored, true) {
                    eprintln!(
                        "warning: the job has replaced files that were not shipped, such as {path:?}; yours are in {backups:?}"
                    );
                }
                Placement::BackUpTo(backups.join(path))
            }
        }
    }

    fn placed(&mut self, path: &Path, stamp: Stamp, _: Hash) {
        self.dirty.extend(path.ancestors().map(Path::to_owned));
        if !self.is_output(path) {
            self.marker.written.insert(path.to_string_lossy().into_owned(), (stamp, self.result));
        }
    }
}
