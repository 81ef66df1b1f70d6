//! A copy of the outputs of a running job, which does not change during an upload.
//!
//! A file that has shrunk and is still open for writing is being rewritten, and keeps its earlier version. Logs and databases
//! stay open too, but do not shrink.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use crate::tree::{Link, Stamp, if_present, portable_target};
use crate::{ShipError, Tree};

/// Deletes its directory when it is dropped.
pub struct Snapshot {
    source: PathBuf,
    directory: PathBuf,
    /// The stamp that each source had when it was copied.
    copied: BTreeMap<PathBuf, Stamp>,
}

impl Snapshot {
    /// Copies from the directory `source` to `directory`, which must not exist.
    pub fn new(source: PathBuf, directory: PathBuf) -> Snapshot {
        Snapshot { source, directory, copied: BTreeMap::new() }
    }

    /// Returns where the copies are.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Takes the current `files` of the source, its `input`, whose files are earlier versions too, and a function that lists the
    /// job's processes. Returns whether anything has changed.
    ///
    /// # Errors
    /// `File` if a file is unreadable or the disk is full, after copying the others.
    pub fn update(
        &mut self,
        files: &Tree,
        input: &Tree,
        processes: impl Fn() -> Vec<u32>,
    ) -> Result<bool, ShipError> {
        let open = LazyCell::new(|| open_for_writing(&processes()));
        let (old, mut result) = (self.copied.clone(), Ok(()));
        for path in old.keys().rev().filter(|it| !files.contains(it)) {
            self.copied.remove(path);
            result = result.and(remove(&self.directory.join(path)).map_err(ShipError::file("remove", path)));
        }
        for (path, stamp) in files.entries().filter(|(path, stamp)| old.get(*path) != Some(stamp)) {
            let earlier = old.get(path).copied().or(input.stamp(path));
            let has_shrunk = earlier.is_some_and(|it| stamp.size < it.size);
            if has_shrunk && self.source.join(path).metadata().is_ok_and(|it| open.contains(&identity(&it))) {
                continue;
            }
            match if_present(self.copy(path, stamp, has_shrunk)) {
                Ok(Some(true)) => _ = self.copied.insert(path.to_owned(), stamp),
                Ok(_) => {}
                Err(error) => result = result.and(Err(ShipError::file("copy", path)(error))),
            }
        }
        result.map(|()| self.copied != old)
    }

    /// Returns false if the file has been rewritten since it had this stamp, or has grown again after it `has_shrunk`.
    fn copy(&self, path: &Path, stamp: Stamp, has_shrunk: bool) -> io::Result<bool> {
        let (from, to) = (self.source.join(path), self.directory.join(path));
        let parent = to.parent().unwrap_or(&self.directory);
        fs::create_dir_all(parent)?;
        if from.is_symlink() && stamp.link == Link::Kept {
            remove(&to)?;
            return symlink(portable_target(from.read_link()?, &self.source, path), to).map(|()| true);
        } else if from.is_dir() {
            return remove_if_file(&to).and_then(|()| fs::create_dir_all(&to)).map(|()| true);
        }
        let (file, mut copy) = (File::open(from)?, tempfile::NamedTempFile::new_in(parent)?);
        let opened = file.metadata()?;
        let n_bytes = io::copy(&mut (&file).take(stamp.size), copy.as_file_mut())?;
        let after = file.metadata()?;
        let is_same = opened.len() == stamp.size && after.modified()? == opened.modified()?;
        let is_appended = !has_shrunk && after.len() > stamp.size && stamp.is_of(&after);
        if n_bytes != stamp.size || !(is_same || is_appended) {
            return Ok(false);
        }
        copy.as_file().set_permissions(opened.permissions())?;
        copy.as_file().set_modified(opened.modified()?)?;
        if to.is_dir() {
            remove(&to)?;
        }
        Ok(copy.persist(to).map(|_| true)?)
    }
}

/// The device and the inode.
fn identity(file: &Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

/// The permissions of a link in `/proc/PID/fd` are the descriptor's access mode; see proc_pid_fd(5).
fn open_for_writing(processes: &[u32]) -> BTreeSet<(u64, u64)> {
    let descriptors = processes.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/fd"))).flatten().flatten();
    let writable = descriptors.filter(|link| link.metadata().is_ok_and(|it| !it.permissions().readonly()));
    writable.flat_map(|link| link.path().metadata()).map(|file| identity(&file)).collect()
}

fn remove(path: &Path) -> io::Result<()> {
    remove_if_file(path)?;
    if_present(fs::remove_dir_all(path)).map(drop)
}

fn remove_if_file(path: &Path) -> io::Result<()> {
    if path.symlink_metadata().is_ok_and(|it| !it.is_dir()) { fs::remove_file(path) } else { Ok(()) }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        // The agent deletes the sandbox in the end.
        let _ = remove(&self.directory);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::Outputs;

    #[test]
    fn a_file_that_is_being_rewritten_keeps_its_earlier_version() {
        let (root, sandbox) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let list = || Tree::outputs(root.path(), &Outputs::new(["*".to_owned()])).unwrap();
        let write = |name: &str, text: &str| {
            let mut file = File::create(root.path().join(name)).unwrap();
            file.write_all(text.as_bytes()).map(|()| file).unwrap()
        };
        write("shipped", "input");
        let input = list();
        let mut snapshot = Snapshot::new(root.path().to_owned(), sandbox.path().join("copy"));
        let mut look = || {
            snapshot.update(&list().changed_since(&input), &input, || vec![std::process::id()]).unwrap();
            ["checkpoint", "shipped", "log"].map(|it| fs::read_to_string(snapshot.directory().join(it)).unwrap_or_default())
        };
        let mut log = write("log", "a");
        write("checkpoint", "first");
        assert_eq!(look(), ["first", "", "a"]);

        let paused = [write("checkpoint", "ne"), write("shipped", "ne")];
        log.write_all(b"b").unwrap();
        assert_eq!(look(), ["first", "", "ab"]);

        paused.into_iter().for_each(|mut file| file.write_all(b"w").unwrap());
        let _reader = File::open(root.path().join("checkpoint")).unwrap();
        assert_eq!(look(), ["new", "new", "ab"], "a shorter version counts once it is closed");
    }
}
