//! Decides what happens when several tasks have changed one output.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use crate::protocol::{ArchiveName, Hash, hash};
use crate::{EntryKind, ShipError};

/// A task on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct Writer {
    /// The ID of its job.
    pub job: u64,
    /// Its array index, or 1.
    pub index: u32,
    /// Its position among the nodes of the job, from 0.
    pub node: u32,
}

impl Writer {
    /// Returns the writer of one of a job's archives.
    pub fn of(job: u64, archive: &ArchiveName) -> Writer {
        Writer { job, index: archive.index, node: archive.node }
    }

    /// Returns the name of the directory in `NAME.results` that gets its files.
    pub fn directory(self) -> String {
        match self.node {
            0 => self.index.to_string(),
            node => format!("{}.node-{node}", self.index),
        }
    }

    /// Returns its [directory](Self::directory) in `results`, and then its stdout and stderr, which only the first node has.
    /// A result has the streams at these paths.
    pub fn paths(self, results: &Path) -> Vec<PathBuf> {
        let streams = ["out", "err"].into_iter().filter(|_| self.node == 0);
        let names = [self.directory()].into_iter().chain(streams.map(|it| format!("{}.{it}", self.index)));
        names.map(|it| results.join(it)).collect()
    }
}

/// Notices if two tasks have written different versions of one output, and neither has started with the other's.
#[derive(Default)]
pub struct Writers {
    by_path: BTreeMap<PathBuf, Writer>,
    /// The files that are about to be replaced, each with its hash and with the jobs of both versions.
    replaced: Vec<(PathBuf, Option<Hash>, [u64; 2])>,
}

impl Writers {
    /// Notes that the file at `path` is an output of `job`, unless a task has written it since.
    pub fn assume(&mut self, path: PathBuf, job: u64) {
        self.by_path.entry(path).or_insert(Writer { job, index: 0, node: 0 });
    }

    /// Undoes [`assume`](Self::assume) for the files that no task has written since.
    pub fn forget(&mut self, jobs: &BTreeSet<u64>) {
        self.by_path.retain(|_, writer| !jobs.contains(&writer.job));
    }

    /// Call it before an entry is unpacked to `path`. `predecessors` are the jobs whose outputs the writer has started with.
    ///
    /// Returns false if the entry must be skipped, because it is pending or would delete a version that the writer has not started with.
    pub fn add(&mut self, path: PathBuf, kind: EntryKind, writer: Writer, predecessors: &[u64]) -> bool {
        let rival =
            self.by_path.get(&path).copied().filter(|it| *it != writer && !predecessors.contains(&it.job));
        match kind {
            EntryKind::Directory => {}
            EntryKind::PendingDeletion => return false,
            EntryKind::Deletion if rival.is_some() => return false,
            EntryKind::Deletion => _ = self.by_path.remove(&path),
            EntryKind::File | EntryKind::Symlink => {
                if let Some(rival) = rival {
                    self.replaced.push((path.clone(), digest(&path), [rival.job, writer.job]));
                }
                self.by_path.insert(path, writer);
            }
        }
        true
    }

    /// Call it once the files are written.
    ///
    /// # Errors
    /// `TaskCollision` or `JobCollision` if one of them has replaced a different version.
    pub fn check(&mut self, root: &Path) -> Result<(), ShipError> {
        for (path, old, [first, second]) in std::mem::take(&mut self.replaced) {
            if digest(&path) != old {
                let path = path.strip_prefix(root).unwrap_or(&path).to_owned();
                if first == second {
                    return Err(ShipError::TaskCollision(path));
                }
                return Err(ShipError::JobCollision { path, first, second });
            }
        }
        Ok(())
    }
}

/// Returns the hash of a file's content or of a symlink's target, and `None` for anything else.
pub fn digest(path: &Path) -> Option<Hash> {
    if let Ok(target) = path.read_link() {
        return Some(hash(target.as_os_str().as_encoded_bytes()));
    }
    path.symlink_metadata().ok().filter(|it| it.is_file())?;
    let (mut file, mut hasher) = (BufReader::new(File::open(path).ok()?), Sha256::new());
    while let block @ [_, ..] = file.fill_buf().ok()? {
        let n_bytes = block.len();
        hasher.update(block);
        file.consume(n_bytes);
    }
    Some(hasher.finalize().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writer(job: u64, index: u32) -> Writer {
        Writer { job, index, node: 0 }
    }

    #[test]
    fn only_a_successor_deletes_what_a_task_has_written() {
        let mut writers = Writers::default();
        writers.add("f".into(), EntryKind::File, writer(1, 1), &[]);
        assert!(!writers.add("f".into(), EntryKind::Deletion, writer(1, 2), &[]));
        assert!(!writers.add("f".into(), EntryKind::Deletion, writer(2, 1), &[]));
        assert!(writers.add("f".into(), EntryKind::Deletion, writer(3, 1), &[1]));
    }

    #[test]
    fn only_a_successor_replaces_an_output_with_another_version() {
        let (root, mut writers) = (tempfile::tempdir().unwrap(), Writers::default());
        let mut write = |writer, predecessors: &[u64], text: &str| {
            writers.add(root.path().join("f"), EntryKind::File, writer, predecessors);
            std::fs::write(root.path().join("f"), text).unwrap();
            writers.check(root.path())
        };
        write(writer(1, 1), &[], "a").unwrap();
        write(writer(2, 1), &[], "a").unwrap();
        write(writer(3, 1), &[2], "b").unwrap();
        assert!(matches!(write(writer(3, 2), &[2], "c"), Err(ShipError::TaskCollision(_))));
        assert!(matches!(
            write(writer(4, 1), &[2], "d"),
            Err(ShipError::JobCollision { first: 3, second: 4, .. })
        ));
    }
}
