//! Gives the other nodes of a gang what the first node has changed, so that all ranks of a step see the same files.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use mesos_batch_shipping::protocol::{ArchiveKind, ArchiveName};
use mesos_batch_shipping::{EntryKind, ShipError, Tree, digest};

use super::{Workspace, wait_for_next_timestamp};

/// How often the files are read while the job keeps rewriting one of them.
const PASSES_MAX: usize = 3;

/// How far the copies of a gang have been made equal.
pub(super) struct Sharing {
    /// The first node's copy as the others have it.
    shared: Tree,
    /// The number of archives that this node has stored or unpacked.
    n_archives: u32,
}

impl Sharing {
    pub(super) fn new(root: &Path) -> Result<Sharing, ShipError> {
        Ok(Sharing { shared: Tree::everything(root)?, n_archives: 0 })
    }
}

impl Workspace {
    /// On the first node: stores what has changed since the last call. That includes caches, where compilers put their programs.
    pub(crate) fn share_changes(&mut self) -> Result<(), ShipError> {
        for _ in 1..PASSES_MAX {
            match self.try_share_changes() {
                Err(ShipError::Rewritten(_)) => {}
                result => return result,
            }
        }
        self.try_share_changes()
    }

    fn try_share_changes(&mut self) -> Result<(), ShipError> {
        let Some(Sharing { shared, n_archives }) = &self.sharing else { return Ok(()) };
        let now = Tree::everything(&self.root)?;
        wait_for_next_timestamp();
        let mut changed = now.changed_since(shared);
        changed.retain(|path| !path.starts_with(&self.results));
        let deleted =
            BTreeSet::from_iter(shared.paths().filter(|path| !now.contains(path)).map(Path::to_owned));
        if changed.is_empty() && deleted.is_empty() {
            return Ok(());
        }
        changed.check_size(self.limit)?;
        let name = ArchiveName { kind: ArchiveKind::Step, sequence: *n_archives, ..self.result };
        self.remote().upload_changes(&name.to_string(), &self.root, &changed, &deleted)?;
        self.sharing = Some(Sharing { shared: now, n_archives: n_archives + 1 });
        Ok(())
    }

    /// On the other nodes: unpacks what the first node has stored since the last call.
    ///
    /// # Errors
    /// `NodeCollision` if this node has written another version of such a file.
    pub(crate) fn take_changes(&mut self) -> Result<(), ShipError> {
        let Some(Sharing { n_archives, .. }) = self.sharing else { return Ok(()) };
        let ArchiveName { index, restarts, .. } = self.result;
        let mut archives = self.remote().archives()?;
        archives.retain(|archive| {
            (archive.kind, archive.index, archive.restarts) == (ArchiveKind::Step, index, restarts)
                && archive.sequence >= n_archives
        });
        for archive in archives {
            self.take_archive(&archive)?;
            if let Some(sharing) = &mut self.sharing {
                sharing.n_archives = archive.sequence + 1;
            }
        }
        Ok(())
    }

    fn take_archive(&mut self, archive: &ArchiveName) -> Result<(), ShipError> {
        let own = Tree::copy(&self.root, &self.outputs)?.changed_since(&self.known);
        let mut taken = Vec::new();
        // The files that both nodes have written, each with the place of the first node's version.
        let mut contested: Vec<(PathBuf, PathBuf)> = Vec::new();
        let downloaded =
            self.remote().download_to(&archive.to_string(), &self.root, |path, kind| match kind {
                EntryKind::Deletion if own.contains(path) => None,
                EntryKind::File | EntryKind::Symlink if own.contains(path) => {
                    let other = PathBuf::from(format!(".mesos-{}.part", contested.len()));
                    contested.push((path.to_owned(), other.clone()));
                    Some(other)
                }
                _ => {
                    taken.push(path.to_owned());
                    Some(path.to_owned())
                }
            });
        let mut collision = None;
        for (path, other) in contested {
            let other = self.root.join(other);
            // An equal file stays this node's own, so that its save keeps it.
            if digest(&self.root.join(&path)) != digest(&other) {
                collision.get_or_insert(ShipError::NodeCollision(path));
            }
            // If it stays, it only comes back as a result.
            let _ = fs::remove_file(other);
        }
        // These are the first node's files, which this node does not return.
        let now = Tree::copy(&self.root, &self.outputs)?;
        for path in &taken {
            self.known.adopt(path, &now);
        }
        wait_for_next_timestamp();
        downloaded?;
        match collision {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }
}
