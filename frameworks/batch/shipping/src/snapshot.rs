//! A copy of the outputs of a running job, which does not change during an upload.
//!
//! After a successful [update](Snapshot::update), it has the versions of one listing.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

use crate::tree::{Link, Stamp, if_present, portable_target};
use crate::{ShipError, Tree};

/// Deletes its directory when it is dropped.
pub struct Snapshot {
    source: PathBuf,
    directory: PathBuf,
    /// The stamp that each source had when it was copied.
    copied: BTreeMap<PathBuf, Stamp>,
    /// Set by an update that changes anything. The owner clears it after a save.
    pub has_changed: bool,
}

impl Snapshot {
    /// Copies from the directory `source` to `directory`, which must not exist.
    pub fn new(source: PathBuf, directory: PathBuf) -> Snapshot {
        Snapshot { source, directory, copied: BTreeMap::new(), has_changed: false }
    }

    /// Returns where the copies are.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns one of the current `files` that one of the job's `processes` has open for writing, and that is shorter than its
    /// copy or than its version in the `input`.
    pub fn rewritten<'a>(
        &self,
        files: &'a Tree,
        input: &Tree,
        processes: impl FnOnce() -> Vec<u32>,
    ) -> Option<&'a Path> {
        let open = LazyCell::new(|| open_for_writing(&processes()));
        let shrunk = files.entries().filter(|(path, now)| {
            self.copied
                .get(*path)
                .copied()
                .or(input.stamp(path))
                .is_some_and(|earlier| now.size < earlier.size)
        });
        shrunk
            .map(|(path, _)| path)
            .find(|path| self.source.join(path).metadata().is_ok_and(|it| open.contains(&identity(&it))))
    }

    /// Copies the `files` of a listing of the source.
    ///
    /// # Errors
    /// After copying the others: `Rewritten` if a listed version is gone; `File` if it is unreadable or the disk is full.
    pub fn update(&mut self, files: &Tree) -> Result<(), ShipError> {
        let (old, mut result) = (self.copied.clone(), Ok(()));
        for path in old.keys().rev().filter(|it| !files.contains(it)) {
            self.copied.remove(path);
            result = result.and(remove(&self.directory.join(path)).map_err(ShipError::file("remove", path)));
        }
        for (path, stamp) in files.entries().filter(|(path, stamp)| old.get(*path) != Some(stamp)) {
            match if_present(self.copy(path, stamp)) {
                Ok(Some(true)) => _ = self.copied.insert(path.to_owned(), stamp),
                Ok(_) => result = result.and(Err(ShipError::Rewritten(path.to_owned()))),
                Err(error) => result = result.and(Err(ShipError::file("copy", path)(error))),
            }
        }
        self.has_changed |= self.copied != old;
        result
    }

    /// Returns false if the file has been rewritten since it had this stamp.
    fn copy(&self, path: &Path, stamp: Stamp) -> io::Result<bool> {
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
        let n_bytes = io::copy(&mut (&file).take(opened.len()), copy.as_file_mut())?;
        let after = file.metadata()?;
        let has_grown = after.len() > stamp.size && stamp.is_of(&after);
        if n_bytes != opened.len() {
            return Ok(false);
        }
        let was_appended_to = has_grown && starts_with(&file, copy.as_file(), n_bytes)?;
        if !was_appended_to && !stamp.is_version_of(&after) {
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

/// Tells a log that has grown from a file that has been rewritten.
fn starts_with(file: &File, copy: &File, n_bytes: u64) -> io::Result<bool> {
    const CHUNK: usize = 1 << 16;
    let [mut one, mut other] = [(); 2].map(|()| vec![0; CHUNK]);
    for at in (0..n_bytes).step_by(CHUNK) {
        let length = CHUNK.min(usize::try_from(n_bytes - at).unwrap_or(CHUNK));
        copy.read_exact_at(&mut other[..length], at)?;
        if file.read_exact_at(&mut one[..length], at).is_err() || one != other {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The device and the inode.
fn identity(file: &Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

/// The permissions of a link in `/proc/PID/fd` are the descriptor's access mode; see proc_pid_fd(5).
fn open_for_writing(processes: &[u32]) -> BTreeSet<(u64, u64)> {
    let descriptors =
        processes.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/fd"))).flatten().flatten();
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
    fn a_file_is_being_rewritten_while_it_is_open_and_has_shrunk() {
        let (root, sandbox) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let list = || Tree::outputs(root.path(), &Outputs::new(["*".to_owned()])).unwrap();
        let write = |name: &str, text: &str| {
            let mut file = File::create(root.path().join(name)).unwrap();
            file.write_all(text.as_bytes()).map(|()| file).unwrap()
        };
        write("shipped", "input");
        let input = list();
        let mut snapshot = Snapshot::new(root.path().to_owned(), sandbox.path().join("copy"));
        let mut log = write("log", "a");
        write("checkpoint", "first");
        snapshot.update(&list().changed_since(&input)).unwrap();
        let is_being_rewritten =
            || snapshot.rewritten(&list(), &input, || vec![std::process::id()]).is_some();
        log.write_all(b"b").unwrap();
        assert!(!is_being_rewritten());
        for name in ["checkpoint", "shipped"] {
            let (writer, _reader) = (write(name, "new"), File::open(root.path().join(name)).unwrap());
            assert!(is_being_rewritten(), "{name}");
            drop(writer);
            assert!(!is_being_rewritten(), "{name}");
        }

        // A log may grow during the copy, but a version that has been replaced cannot be copied.
        let listed = list();
        log.write_all(b"c").unwrap();
        assert!(list().check_only_grown_since(&listed).is_ok());
        write("checkpoint", "x");
        assert!(list().check_only_grown_since(&listed).is_err());
        assert!(
            matches!(snapshot.update(&listed), Err(ShipError::Rewritten(it)) if it == Path::new("checkpoint"))
        );
        let _still_open = write("checkpoint", "y");
        snapshot.update(&list()).unwrap();
        let copy = |name| fs::read_to_string(snapshot.directory().join(name)).unwrap();
        assert_eq!(["checkpoint", "log"].map(copy), ["y", "abc"]);
    }
}
