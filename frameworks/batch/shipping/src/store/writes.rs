//! Group commit: the files of several requests share the waits for the disk.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use crate::tree::if_present;

/// The writes that are not durable yet. None of them is visible before its content is on disk.
#[derive(Default)]
pub(super) struct Writes {
    /// Each with its final path.
    files: Vec<(NamedTempFile, PathBuf)>,
    /// Hard links, as the existing path and the new one.
    links: Vec<(PathBuf, PathBuf)>,
    directories: BTreeSet<PathBuf>,
    /// The first failure since the last [`Writes::finish`].
    error: Option<io::Error>,
}

impl Writes {
    /// Creates the file `path`, from a temporary file in `staging`.
    pub(super) fn create(&mut self, path: &Path, bytes: &[u8], staging: &Path) -> io::Result<()> {
        let mut file = NamedTempFile::new_in(staging)?;
        file.write_all(bytes)?;
        // This starts the writeback, so that the first fsync of the group commits the journal for all its files.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fadvise(file.as_file(), 0, None, rustix::fs::Advice::DontNeed);
        self.files.push((file, path.to_owned()));
        Ok(())
    }

    pub(super) fn link(&mut self, existing: PathBuf, new: PathBuf) {
        self.links.push((existing, new));
    }

    pub(super) fn sync_directory(&mut self, directory: &Path) {
        self.directories.insert(directory.to_owned());
    }

    /// Makes the writes so far durable. [`Writes::finish`] reports a failure.
    pub(super) fn commit(&mut self) {
        if let Err(error) = self.try_commit() {
            *self = Writes { error: self.error.take().or(Some(error)), ..Writes::default() };
        }
    }

    /// Commits, and fails if any write since the last call is not durable.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        self.commit();
        self.error.take().map_or(Ok(()), Err)
    }

    fn try_commit(&mut self) -> io::Result<()> {
        self.files.iter().try_for_each(|(file, _)| file.as_file().sync_data())?;
        for (file, path) in self.files.drain(..) {
            if !path.exists() {
                file.persist(path)?;
            }
        }
        for (existing, new) in self.links.drain(..) {
            if !new.exists() {
                fs::hard_link(existing, new)?;
            }
        }
        std::mem::take(&mut self.directories)
            .iter()
            .try_for_each(|directory| if_present(sync(directory)).map(drop))
    }
}

pub(super) fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}
