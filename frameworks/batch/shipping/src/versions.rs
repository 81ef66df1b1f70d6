//! Tells a newer version of a file from a conflicting one.
//!
//! A worker remembers the hash of each version that it unpacks. A returned file lists them in a pax header, as a commit
//! lists its ancestors, and may replace any of them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use crate::protocol::{Hash, ResultName, hash};
use crate::{Incoming, Placement, Policy, Remote, ShipError, Stamp, is_results_directory};

/// The pax keyword whose value has the ancestors of an entry in hex, separated by spaces.
pub(crate) const ANCESTORS: &str = "MESOS.ancestors";
const ANCESTORS_MAX: usize = 64;

/// Hashes the content of a regular file, or the target of a symlink.
pub(crate) fn version_of(path: &Path) -> io::Result<Hash> {
    if !path.symlink_metadata()?.is_file() {
        return Ok(hash(path.read_link()?.as_os_str().as_bytes()));
    }
    let (mut file, mut hasher) = (BufReader::new(File::open(path)?), Sha256::new());
    while let block @ [_, ..] = file.fill_buf()? {
        let n_bytes = block.len();
        hasher.update(block);
        file.consume(n_bytes);
    }
    Ok(hasher.finalize().into())
}

/// The versions of each file that were unpacked into a worker's copy. As a [`Policy`], it replaces every file.
#[derive(Default)]
pub struct Versions(BTreeMap<PathBuf, Vec<Hash>>);

impl Versions {
    pub(crate) fn of(&self, path: &Path) -> &[Hash] {
        self.0.get(path).map_or(&[], Vec::as_slice)
    }

    /// Unpacks the results of a job's dependencies, oldest first.
    ///
    /// # Errors
    /// `Conflict` if two of them, or one and the submitter, have written a file independently; otherwise as [`Remote::download`].
    pub fn merge(&mut self, dependencies: &[Remote<'_>], root: &Path) -> Result<(), ShipError> {
        let mut merge = Merge {
            versions: self,
            writers: BTreeMap::new(),
            writer: Default::default(),
            conflicts: BTreeSet::new(),
            edited: BTreeSet::new(),
        };
        for (job, remote) in dependencies.iter().enumerate() {
            for result in remote.results()? {
                merge.writer = (job, result);
                remote.download(&result.to_string(), root, &mut merge)?;
            }
        }
        merge
            .conflicts
            .pop_first()
            .or(merge.edited.pop_first())
            .map_or(Ok(()), |path| Err(ShipError::Conflict(path)))
    }
}

impl Policy for Versions {
    fn place(&mut self, _: &Incoming<'_>) -> Placement {
        Placement::Replace
    }

    fn placed(&mut self, path: &Path, _: Stamp, version: Hash) {
        let versions = self.0.entry(path.to_owned()).or_default();
        versions.insert(0, version);
        versions.truncate(ANCESTORS_MAX);
    }
}

struct Merge<'a> {
    versions: &'a mut Versions,
    /// The dependency and the result that each file is from.
    writers: BTreeMap<PathBuf, (usize, ResultName)>,
    writer: (usize, ResultName),
    conflicts: BTreeSet<PathBuf>,
    /// The files whose version in the input is unknown so far. The submitter may have fetched it from a later result.
    edited: BTreeSet<PathBuf>,
}

impl Policy for Merge<'_> {
    fn place(&mut self, incoming: &Incoming<'_>) -> Placement {
        let ((job, result), path) = (self.writer, incoming.path);
        // The input may have the stdout of an earlier job with the dependency's name.
        if incoming.existing.is_none()
            || incoming.supersedes
            || path.parent().is_some_and(is_results_directory)
        {
            return Placement::Replace;
        }
        match self.writers.get(path) {
            Some((of, other)) if *of == job && result.follows(other) => return Placement::Replace,
            Some((of, other)) if *of == job && other.follows(&result) => {}
            Some(_) => _ = self.conflicts.insert(path.to_owned()),
            None => _ = self.edited.insert(path.to_owned()),
        }
        Placement::Skip
    }

    fn placed(&mut self, path: &Path, stamp: Stamp, version: Hash) {
        self.versions.placed(path, stamp, version);
        self.writers.insert(path.to_owned(), self.writer);
        self.edited.remove(path);
    }
}
