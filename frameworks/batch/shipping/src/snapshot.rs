//! A copy of the outputs of a running job, which has a complete version of each file and does not change during an upload.
//!
//! A file whose size has just changed is being written. It keeps its earlier version, unless it only extends that version or
//! has none, as a log does.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::symlink;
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

    /// Returns whether it has exactly these entries of the source.
    pub fn is_current(&self, files: &Tree) -> bool {
        files.entries().eq(self.copied.iter().map(|(path, stamp)| (path.as_path(), *stamp)))
    }

    /// Takes two listings of the source from a moment apart, and the `input`, whose files are earlier versions too. Returns
    /// whether anything has changed.
    ///
    /// # Errors
    /// `File` if a file is unreadable or the disk is full, after copying the others.
    pub fn update(&mut self, before: &Tree, files: &Tree, input: &Tree) -> Result<bool, ShipError> {
        let (old, mut result) = (self.copied.clone(), Ok(()));
        for path in old.keys().rev().filter(|it| !files.contains(it)) {
            self.copied.remove(path);
            result = result.and(remove(&self.directory.join(path)).map_err(ShipError::file("remove", path)));
        }
        for (path, stamp) in files.entries().filter(|(path, stamp)| old.get(*path) != Some(stamp)) {
            let is_wanted = match before.stamp(path) {
                None => stamp == Stamp::default(),
                Some(earlier) if earlier.size == stamp.size => true,
                Some(_) if old.contains_key(path) => self.is_extended(path).unwrap_or(false),
                Some(_) => !input.contains(path),
            };
            match is_wanted.then(|| if_present(self.copy(path, stamp))).transpose() {
                Ok(Some(Some(true))) => _ = self.copied.insert(path.to_owned(), stamp),
                Ok(_) => {}
                Err(error) => result = result.and(Err(ShipError::file("copy", path)(error))),
            }
        }
        result.map(|()| self.copied != old)
    }

    fn is_extended(&self, path: &Path) -> io::Result<bool> {
        let bytes =
            |root: &Path| File::open(root.join(path)).map(|it| BufReader::new(it).bytes().map(Result::ok));
        let mut new = bytes(&self.source)?;
        Ok(bytes(&self.directory)?.all(|byte| byte.is_some() && new.next() == Some(byte)))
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
        let n_bytes = io::copy(&mut (&file).take(stamp.size), copy.as_file_mut())?;
        let after = file.metadata()?;
        let is_same = opened.len() == stamp.size && after.modified()? == opened.modified()?;
        if n_bytes != stamp.size || !(is_same || after.len() > stamp.size && stamp.is_of(&after)) {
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
    use super::*;
    use crate::Outputs;

    #[test]
    fn a_file_that_is_being_written_keeps_its_earlier_version() {
        let (root, sandbox) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut snapshot = Snapshot::new(root.path().to_owned(), sandbox.path().join("copy"));
        let write = |contents: [&str; 2]| {
            ["checkpoint", "log"]
                .iter()
                .zip(contents)
                .for_each(|(name, it)| fs::write(root.path().join(name), it).unwrap());
            Tree::outputs(root.path(), &Outputs::new(["*".to_owned()])).unwrap()
        };
        let mut look = |before, after| {
            snapshot.update(&write(before), &write(after), &Tree::default()).unwrap();
            ["checkpoint", "log"].map(|it| fs::read_to_string(snapshot.directory().join(it)).unwrap())
        };
        assert_eq!(look(["one", "a"], ["one", "ab"]), ["one", "ab"]);
        assert_eq!(look(["t", "abc"], ["tw", "abcd"]), ["one", "abcd"]);
        assert_eq!(look(["two", "abcd"], ["six", "abcd"]), ["six", "abcd"]);
    }
}
