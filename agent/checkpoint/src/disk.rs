//! A trait for the disk, so that an agent can run in a simulation.

use std::fs;
use std::io::{self, Write as _};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use libprocess::Time;
use rustix::fs::{Mode, OFlags};

use super::{CheckpointError, Layout, Write};

/// The size of a test write: about as much as launching a task writes.
const PROBE_BYTES: usize = 64 << 10;
/// How the names of checkpoints begin that are being removed.
const ASIDE: &str = "removed.";

/// The disk with an agent's files. Every method may block.
pub trait Disk: Send + Sync + 'static {
    /// Performs a change.
    fn write(&self, write: &Write) -> Result<(), CheckpointError>;

    /// The content of a file; `None` if it does not exist.
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, CheckpointError>;

    /// The names in a directory, sorted; none if it does not exist.
    fn list(&self, directory: &Path) -> Result<Vec<String>, CheckpointError>;

    /// The target of a symbolic link; `None` if it does not exist.
    fn link_target(&self, link: &Path) -> Result<Option<PathBuf>, CheckpointError>;

    /// When a file was last written; `None` if that is not known.
    fn modified(&self, _path: &Path) -> Option<Time> {
        None
    }

    /// Checks with a test write whether `directory` accepts checkpoints.
    fn probe(&self, directory: &Path) -> Result<(), CheckpointError>;

    /// Removes a directory and its contents, if it exists.
    fn remove(&self, directory: &Path) -> io::Result<()>;

    /// The used part of the disk, from 0 to 1, if known.
    fn usage(&self) -> Option<f64>;
}

/// The real disk: the file system that contains `directory`.
pub(crate) struct FileSystem {
    pub(crate) directory: PathBuf,
}

impl FileSystem {
    /// Moves a directory of checkpoints to where no agent reads it. Half of one could describe a finished task as a new one.
    /// `None` for other directories, and if the disk is too full for that.
    fn put_aside(&self, directory: &Path, place: &Path) -> Option<PathBuf> {
        let meta = Some(Layout::new(&self.directory).meta()).filter(|meta| directory.starts_with(meta))?;
        let aside = meta.join(format!("{ASIDE}{}", fs::symlink_metadata(place).ok()?.ino()));
        fs::rename(place, &aside).is_ok().then_some(aside)
    }

    /// Removes what an earlier agent had begun to remove.
    pub(crate) fn finish_removals(&self) {
        let meta = Layout::new(&self.directory).meta();
        for name in self.list(&meta).unwrap_or_default().iter().filter(|name| name.starts_with(ASIDE)) {
            // The next agent tries again.
            let _ = fs::remove_dir_all(meta.join(name));
        }
    }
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
        let written = fs::create_dir_all(directory)
            .and_then(|()| tempfile::tempfile_in(directory))
            .and_then(|mut file| file.write_all(&[0; PROBE_BYTES]));
        written.map_err(|source| CheckpointError::Write { path: directory.to_owned(), source })
    }

    fn remove(&self, directory: &Path) -> io::Result<()> {
        let remove = || -> io::Result<()> {
            let (Some(above), Some(name)) = (directory.parent(), directory.file_name()) else {
                return Ok(());
            };
            // A sandbox can be inside another one, whose user may have put a link on the way to it.
            let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
            let opened = rustix::fs::open(above, flags, Mode::empty())?;
            let place = PathBuf::from(format!("/proc/self/fd/{}", opened.as_raw_fd()));
            // The first part may be the operator's link to another disk.
            let below = above.strip_prefix(&self.directory).unwrap_or(Path::new(""));
            if !fs::read_link(&place)?.ends_with(below.iter().skip(1).collect::<PathBuf>()) {
                return Err(io::Error::other("a link on the way leads to another directory"));
            }
            let place = place.join(name);
            fs::remove_dir_all(self.put_aside(directory, &place).unwrap_or(place))
        };
        match remove() {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn usage(&self) -> Option<f64> {
        let stat = nix::sys::statvfs::statvfs(&self.directory).ok()?;
        let blocks = stat.blocks() as f64;
        (blocks > 0.0).then(|| 1.0 - stat.blocks_available() as f64 / blocks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoints_vanish_at_once_and_the_next_agent_finishes_their_removal() {
        let work = tempfile::tempdir().unwrap();
        let (disk, meta) = (FileSystem { directory: work.path().to_owned() }, work.path().join("meta"));
        let [whole, interrupted] = ["slaves/whole", "slaves/interrupted"].map(|name| meta.join(name));
        for run in [&whole, &interrupted] {
            Write::marker(run.join("file")).perform().unwrap();
        }
        disk.remove(&whole).unwrap();
        assert!(disk.put_aside(&interrupted, &interrupted).unwrap().join("file").exists());
        assert_eq!((disk.list(&meta.join("slaves")).unwrap().len(), disk.list(&meta).unwrap().len()), (0, 2));
        disk.finish_removals();
        assert_eq!(disk.list(&meta).unwrap(), ["slaves"]);
    }

    #[test]
    fn nothing_is_removed_behind_a_link() {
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
        assert!(disk.remove(&inner.join("home")).is_err() && host.join("home").exists());
        disk.remove(&work.join("none/at/all")).unwrap();
    }
}
