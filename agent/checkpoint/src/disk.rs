//! Abstracts the disk so that the agent can run in a simulation.

use std::fs;
use std::io::{self, Write as _};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use libprocess::Time;
use mesos_disk_space::DiskSpace;
use rustix::fs::{Mode, OFlags, fcntl_setfl};

use super::{CheckpointError, Write, remove_tree};

/// Size of the probe write: roughly what a task launch writes.
const PROBE_BYTES: usize = 64 << 10;

/// The storage for the agent's work directory. Every method may block.
pub trait Disk: Send + Sync + 'static {
    /// Applies a write.
    ///
    /// # Errors
    ///
    /// Returns `CheckpointError::Write`.
    fn write(&self, write: &Write) -> Result<(), CheckpointError>;

    /// Reads a file. Returns `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// Returns `CheckpointError::Read` on any other I/O error.
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, CheckpointError>;

    /// Lists the entry names of a directory, sorted. A missing directory is empty.
    ///
    /// # Errors
    ///
    /// Returns `CheckpointError::Read` on any other I/O error.
    fn list(&self, directory: &Path) -> Result<Vec<String>, CheckpointError>;

    /// Reads the target of a symlink. Returns `None` if the link does not exist.
    ///
    /// # Errors
    ///
    /// Returns `CheckpointError::Read` on any other I/O error.
    fn link_target(&self, link: &Path) -> Result<Option<PathBuf>, CheckpointError>;

    /// Returns a file's modification time, if known.
    fn modified(&self, _path: &Path) -> Option<Time> {
        None
    }

    /// Checks with a test write that `directory` is writable, or could be created.
    ///
    /// # Errors
    ///
    /// Returns `CheckpointError::Write` if it is not, for example because the disk is full.
    fn probe(&self, directory: &Path) -> Result<(), CheckpointError>;

    /// Removes a directory recursively. A missing directory is not an error.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error, or if a symlink redirects the path.
    fn remove(&self, directory: &Path) -> io::Result<()>;

    /// Measures the file system that contains `directory`, or would contain it. Returns `None` if it is unknown.
    fn space(&self, _directory: &Path) -> Option<DiskSpace> {
        None
    }

    /// Returns the [usage](DiskSpace::usage) of the work directory's file system, if known.
    fn usage(&self) -> Option<f64>;
}

/// The real disk: the file system that contains `directory`.
pub struct FileSystem {
    /// The agent's work directory.
    pub directory: PathBuf,
}

impl Disk for FileSystem {
    fn write(&self, write: &Write) -> Result<(), CheckpointError> {
        write.perform()
    }

    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, CheckpointError> {
        super::read(path)
    }

    fn list(&self, directory: &Path) -> Result<Vec<String>, CheckpointError> {
        let failed = |source| CheckpointError::Read { path: directory.to_owned(), source };
        let entries = match fs::read_dir(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(failed)?,
        };
        let names = entries.map(|entry| Ok(entry?.file_name().into_string().ok()));
        let names = names.collect::<Result<Vec<_>, io::Error>>().map_err(failed)?;
        let mut names: Vec<_> = names.into_iter().flatten().collect();
        names.sort();
        Ok(names)
    }

    fn link_target(&self, link: &Path) -> Result<Option<PathBuf>, CheckpointError> {
        match fs::read_link(link) {
            Ok(target) => Ok(Some(target)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(CheckpointError::Read { path: link.to_owned(), source }),
        }
    }

    fn modified(&self, path: &Path) -> Option<Time> {
        let since_epoch = fs::metadata(path).ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some(Time::from_nanos(u64::try_from(since_epoch.as_nanos()).ok()?))
    }

    fn probe(&self, directory: &Path) -> Result<(), CheckpointError> {
        let written = tempfile::tempfile_in(nearest_existing(directory)).and_then(|mut file| {
            write_direct(&mut file)?;
            file.write_all(&[0; PROBE_BYTES])
        });
        written.map_err(|source| CheckpointError::Write { path: directory.to_owned(), source })
    }

    fn remove(&self, directory: &Path) -> io::Result<()> {
        let remove = || -> io::Result<()> {
            let (Some(above), Some(name)) = (directory.parent(), directory.file_name()) else {
                return Ok(());
            };
            // A sandbox can be nested in another sandbox, whose user may have replaced a path component with
            // a symlink.
            let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
            let opened = rustix::fs::open(above, flags, Mode::empty())?;
            let place = PathBuf::from(format!("/proc/self/fd/{}", opened.as_raw_fd()));
            // The first component may be the operator's symlink to another disk.
            let below = above.strip_prefix(&self.directory).unwrap_or(Path::new(""));
            if !fs::read_link(&place)?.ends_with(below.iter().skip(1).collect::<PathBuf>()) {
                return Err(io::Error::other("a symlink in the path leads to another directory"));
            }
            remove_tree(place.join(name))
        };
        match remove() {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn space(&self, directory: &Path) -> Option<DiskSpace> {
        DiskSpace::of(nearest_existing(directory))
    }

    fn usage(&self) -> Option<f64> {
        DiskSpace::of(&self.directory).map(DiskSpace::usage)
    }
}

/// Returns `path`, or its nearest ancestor that exists.
fn nearest_existing(path: &Path) -> &Path {
    path.ancestors().find(|it| it.symlink_metadata().is_ok()).unwrap_or(path)
}

/// Writes one block with `O_DIRECT`, if the file system supports that, because the page cache hides a device that hangs
/// or fails. Unlike fsync, a direct write does not wait for the data of other processes. See open(2).
fn write_direct(file: &mut fs::File) -> io::Result<()> {
    #[repr(align(4096))]
    struct Block([u8; 4096]);

    if fcntl_setfl(&*file, OFlags::DIRECT).is_err() {
        return Ok(());
    }
    match file.write_all(&Block([0; 4096]).0) {
        // EINVAL means that the file system needs a larger alignment.
        Err(error) if error.kind() != io::ErrorKind::InvalidInput => Err(error),
        _ => Ok(fcntl_setfl(&*file, OFlags::empty())?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_does_not_follow_symlinks() {
        let directory = tempfile::tempdir().unwrap();
        let (work, host) = (directory.path().join("work"), directory.path().join("host"));
        fs::create_dir_all(host.join("home")).unwrap();
        fs::create_dir_all(work.join("slaves/sandbox/containers/home")).unwrap();
        let disk = FileSystem { directory: work.clone() };
        let inner = work.join("slaves/sandbox/containers");
        disk.remove(&inner.join("home")).unwrap();
        assert!(!inner.join("home").exists());
        fs::remove_dir(&inner).unwrap();
        std::os::unix::fs::symlink(&host, &inner).unwrap();
        assert!(disk.remove(&inner.join("home")).is_err());
        assert!(host.join("home").exists());
        disk.remove(&work.join("none/at/all")).unwrap();
    }
}
