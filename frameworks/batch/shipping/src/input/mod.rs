//! The snapshot of the submitter's directory that a job starts with.

mod packs;
mod scan;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub use self::packs::PackCache;
use crate::Outputs;
use crate::tree::Stamp;

/// The exceptions from the ignore files.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// Shipped in any case: the outputs of the job, and of the jobs before it.
    pub outputs: Outputs,
    /// Shipped in any case: the `NAME.results` of the jobs before it.
    pub results: Vec<PathBuf>,
    /// The `NAME.results` of the jobs before it of which only the journal and the outputs are shipped.
    pub outputs_in: Vec<PathBuf>,
    /// Relative paths that are never shipped, and not mentioned.
    pub excluded: Vec<PathBuf>,
}

/// Why a job lacks a path. Caches, credentials and Git's own files need no reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Omission {
    /// Git ignores it, or it is a hidden entry of the home directory.
    Ignored,
    /// A `.mesosignore` lists it.
    Listed,
    /// It is the `NAME.results` of a job that does not come before this job.
    Results,
    /// It is a symlink that leads out of the directory. Only the link is shipped.
    Link,
    /// The submitter may not read it.
    Unreadable,
}

/// An entry of an [`Input`].
#[derive(Debug)]
struct Entry {
    path: PathBuf,
    stamp: Stamp,
    /// The type and the permissions, as from stat(2).
    mode: u32,
}

impl Entry {
    fn is_directory(&self) -> bool {
        rustix::fs::FileType::from_raw_mode(self.mode as _).is_dir()
    }
}

/// Identifies the version of each file and symlink, by its relative path.
pub type Digests = BTreeMap<String, u64>;

/// A listing of what a job gets.
#[derive(Debug)]
pub struct Input {
    root: PathBuf,
    /// A directory precedes its entries.
    entries: Vec<Entry>,
    /// The topmost relative paths that the job lacks.
    pub omitted: Vec<(PathBuf, Omission)>,
}

impl Input {
    /// Returns the relative paths of the entries, also of the directories.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.entries.iter().map(|entry| entry.path.as_path())
    }

    /// Returns the relative path and the size in bytes of each file and symlink.
    pub fn files(&self) -> impl Iterator<Item = (&Path, u64)> {
        let files = self.entries.iter().filter(|entry| !entry.is_directory());
        files.map(|entry| (entry.path.as_path(), entry.stamp.size))
    }

    /// Returns the total size of the files, in bytes.
    pub fn file_bytes(&self) -> u64 {
        self.files().map(|(_, size)| size).fold(0, u64::saturating_add)
    }

    /// Returns the approximate size of the archive, in bytes.
    pub fn archive_bytes(&self) -> u64 {
        self.entries.iter().map(|entry| entry.stamp.archive_bytes()).fold(0, u64::saturating_add)
    }

    /// Identifies the files by their sizes and times, without reading them.
    pub fn digests_by_time(&self) -> Digests {
        let files = self.entries.iter().filter(|entry| !entry.is_directory());
        let digest =
            |stamp: &Stamp| packs::short_hash(format!("{} {:?}", stamp.size, stamp.mtime).as_bytes());
        files.map(|entry| (entry.path.to_string_lossy().into_owned(), digest(&entry.stamp))).collect()
    }
}
