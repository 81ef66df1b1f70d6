//! Removes directory trees in the background, so that a task's terminal update does not wait for the disk.

use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Mutex, PoisonError};
use std::thread::JoinHandle;
use std::{fs, io};

use mesos_checkpoint::remove_tree;

/// Beyond this many waiting trees, the caller removes its tree itself, so the backlog cannot grow without bound.
const BACKLOG_MAX: usize = 4;

pub(super) struct Trash {
    directory: PathBuf,
    /// The thread that removes trees, once there has been one.
    worker: Mutex<Option<(SyncSender<PathBuf>, JoinHandle<()>)>>,
}

impl Trash {
    pub(super) fn new(directory: PathBuf) -> Trash {
        Trash { directory, worker: Mutex::default() }
    }

    /// Frees `path` at once, and its disk space soon. Does nothing if `path` does not exist.
    pub(super) fn discard(&self, path: &Path) -> io::Result<()> {
        if !path.try_exists()? {
            return Ok(());
        }
        let moved = self.directory.join(format!("{:016x}", RandomState::new().hash_one(path)));
        // A full disk may have no room for the new name.
        if fs::create_dir_all(&self.directory).and_then(|()| fs::rename(path, &moved)).is_err() {
            return remove_tree(path);
        }
        if self.enqueue(moved.clone()) { Ok(()) } else { remove_tree(moved) }
    }

    fn enqueue(&self, tree: PathBuf) -> bool {
        let mut worker = self.worker.lock().unwrap_or_else(PoisonError::into_inner);
        if worker.is_none() {
            let (queue, trees) = sync_channel::<PathBuf>(BACKLOG_MAX);
            let thread = std::thread::Builder::new().name("trash".to_owned());
            *worker =
                thread.spawn(move || trees.iter().for_each(|it| remove(&it))).ok().map(|it| (queue, it));
        }
        worker.as_ref().is_some_and(|(queue, _)| queue.try_send(tree).is_ok())
    }

    /// Blocks until the discarded trees are removed.
    pub(super) fn flush(&self) {
        let worker = self.worker.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some((queue, thread)) = worker {
            drop(queue);
            let _ = thread.join();
        }
    }

    /// Removes the trees that a killed agent left behind. Blocks.
    pub(super) fn recover(&self) {
        fs::read_dir(&self.directory).into_iter().flatten().flatten().for_each(|it| remove(&it.path()));
    }
}

fn remove(tree: &Path) {
    if let Err(error) = remove_tree(tree) {
        tracing::warn!(path = %tree.display(), %error, "cannot remove a directory; the agent's next start tries again");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_free_at_once_and_nothing_is_left() {
        let work = tempfile::tempdir().unwrap();
        let (trash, tree) = (Trash::new(work.path().join("trash")), work.path().join("tree"));
        fs::create_dir_all(trash.directory.join("of/a/killed/agent")).unwrap();
        trash.recover();
        for _ in 0..3 * BACKLOG_MAX {
            fs::create_dir(&tree).unwrap();
            fs::write(tree.join("file"), "").unwrap();
            trash.discard(&tree).unwrap();
        }
        trash.discard(&tree).unwrap();
        trash.flush();
        assert_eq!(fs::read_dir(&trash.directory).unwrap().count(), 0);
    }
}
