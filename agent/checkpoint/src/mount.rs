//! Recognizes a `MOUNT` disk, so that the agent neither uses nor erases another disk at its mount point.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use std::{fs, io};

use rustix::fs::{FsWord, XattrFlags, getxattr, setxattr, statfs, statvfs};

use super::files::{empty, parent, remove};

// See statfs(2).
const EXT4_SUPER_MAGIC: FsWord = 0xef53;
const TMPFS_MAGIC: FsWord = 0x0102_1994;

/// A `MOUNT` disk, and the paths of its records in the work directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountDisk {
    /// The mount point.
    pub root: PathBuf,
    /// The identity that the disk had when a task first used it.
    pub identity: PathBuf,
    /// A marker: no task has used the volume yet, so any data on the disk belongs to someone else.
    pub unused: PathBuf,
    /// A marker: a file system was mounted at `root`, so a plain directory there means that the disk is missing.
    pub mounted: PathBuf,
}

/// How the disk at a mount point relates to the agent's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskMatch {
    /// It is the recorded disk.
    Same,
    /// It is another disk, or none is mounted.
    Different,
    /// No task has used the disk yet, or an operator has deleted the record.
    Unrecorded,
    /// The volume was created by an agent that kept no records.
    Inherited,
}

impl MountDisk {
    /// Compares what is at the mount point with the record. Blocks on I/O.
    ///
    /// # Errors
    ///
    /// Fails if the record or the mount point cannot be read.
    pub fn check(&self) -> io::Result<DiskMatch> {
        match fs::read_to_string(&self.identity) {
            Ok(known) if fs::exists(&self.root)? && is_same(&known, &self.identify()?) => Ok(DiskMatch::Same),
            Ok(_) => Ok(DiskMatch::Different),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Err(_) if fs::exists(parent(&self.identity))? => Ok(DiskMatch::Unrecorded),
            Err(_) => Ok(DiskMatch::Inherited),
        }
    }

    /// Describes what is at the mount point, by properties that survive a reboot, as the device number does not.
    ///
    /// # Errors
    ///
    /// Fails if the mount point cannot be read.
    pub fn identify(&self) -> io::Result<String> {
        let found = fs::metadata(&self.root)?;
        let file_system = match statfs(&self.root)?.f_type {
            // A RAM disk is new after every boot.
            TMPFS_MAGIC if self.is_mounted()? => {
                return Ok("tmpfs".to_owned());
            }
            // Disks formatted in the same second differ only in this ID, which ext4 derives from its UUID. Other
            // file systems derive it from the device number.
            EXT4_SUPER_MAGIC => statvfs(&self.root)?.f_fsid.to_string(),
            _ => String::new(),
        };
        let birth = found.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let birth = birth.map(|it| it.as_nanos().to_string()).unwrap_or_default();
        let label = self.read_label().map_or_else(|| "unlabeled".to_owned(), |(id, _)| id);
        Ok(format!("{} {birth} {file_system} {label}", found.ino()))
    }

    /// Returns whether `root` is on another file system than its parent.
    ///
    /// # Errors
    ///
    /// Fails if the mount point cannot be read.
    pub fn is_mounted(&self) -> io::Result<bool> {
        Ok(fs::metadata(self.root.join(".."))?.dev() != fs::metadata(&self.root)?.dev())
    }

    /// Labels the disk with the unique `id`, which has no spaces, and with the path of its record. Only the label tells clones
    /// of one image apart. Does nothing on a file system that refuses extended attributes; see xattr(7).
    ///
    /// # Errors
    ///
    /// Fails if the label cannot be fsynced.
    pub fn write_label(&self, id: &str) -> io::Result<()> {
        let label = format!("{id} {}", self.identity.display());
        if let Err(error) = setxattr(&self.root, label_attribute(), label.as_bytes(), XattrFlags::empty()) {
            tracing::warn!(root = %self.root.display(), %error, "cannot label the disk, so a clone would be taken for it");
            return Ok(());
        }
        fs::File::open(&self.root)?.sync_all()
    }

    fn read_label(&self) -> Option<(String, PathBuf)> {
        let mut buffer = [0; 4096];
        let length = getxattr(&self.root, label_attribute(), &mut buffer[..]).ok()?;
        let (id, record) = str::from_utf8(&buffer[..length]).ok()?.split_once(' ')?;
        Some((id.to_owned(), record.into()))
    }

    /// Returns the record of another mount point that expects this disk.
    pub fn other_record(&self) -> Option<PathBuf> {
        let (_, record) = self.read_label().filter(|(_, record)| *record != self.identity)?;
        // `cp -a` copies the label to another disk.
        is_same(&fs::read_to_string(&record).ok()?, &self.identify().ok()?).then_some(record)
    }

    /// Returns whether the disk has any files besides `lost+found` and destroyed volumes.
    ///
    /// # Errors
    ///
    /// Fails if the disk cannot be read.
    pub fn has_data(&self) -> io::Result<bool> {
        let volumes = self.root.join("volumes");
        Ok(has_other_entries(&self.root, &["lost+found", "volumes"])?
            || fs::exists(&volumes)? && has_other_entries(&volumes, &["destroyed"])?)
    }

    /// Performs [`Write::Empty`](super::Write::Empty).
    pub(super) fn erase(&self, into: &Path) -> io::Result<()> {
        if fs::exists(&self.unused)? {
            return Ok(());
        }
        if self.check()? != DiskMatch::Same {
            tracing::warn!(root = %self.root.display(), "not erasing a disk that may not belong to the destroyed volume");
            return Ok(());
        }
        // The task owned the whole disk, so it may have put symlinks or data on the way to `into`.
        let volumes = parent(parent(into));
        for path in [volumes, parent(into)] {
            if path.symlink_metadata().is_ok_and(|it| !it.is_dir()) {
                remove(path)?;
            }
        }
        if fs::exists(volumes)? {
            empty(volumes, &into.join("volumes"))?;
        }
        empty(&self.root, into)
    }
}

/// Tasks own the disk's root directory, but cannot change its `trusted` attributes.
fn label_attribute() -> &'static str {
    if rustix::process::geteuid().is_root() { "trusted.mesos.disk" } else { "user.mesos.disk" }
}

fn has_other_entries(directory: &Path, expected: &[&str]) -> io::Result<bool> {
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        if expected.iter().all(|it| name != *it) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Compares the fields that both identities have.
fn is_same(known: &str, found: &str) -> bool {
    let known = known.trim();
    !known.is_empty()
        && known.split(' ').zip(found.split(' ')).all(|(a, b)| a == b || a.is_empty() || b.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Layout, Write};

    fn used_disk(dir: &Path, file: &str) -> (MountDisk, PathBuf) {
        let disk = Layout::new(dir.join("agent")).mount_disk(&dir.join("disk"), "v");
        Write::marker(disk.root.join(file)).perform().unwrap();
        fs::create_dir_all(parent(&disk.identity)).unwrap();
        fs::write(&disk.identity, disk.identify().unwrap()).unwrap();
        (disk, dir.join("disk/volumes/destroyed/1"))
    }

    #[test]
    fn only_the_recorded_disk_is_erased() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, into) = used_disk(dir.path(), "volumes/own");
        fs::rename(&disk.root, dir.path().join("away")).unwrap();
        Write::marker(disk.root.join("other")).perform().unwrap();
        disk.erase(&into).unwrap();
        assert!(disk.root.join("other").exists());
        fs::remove_dir_all(&disk.root).unwrap();
        fs::rename(dir.path().join("away"), &disk.root).unwrap();
        disk.erase(&into).unwrap();
        assert!(!disk.root.join("volumes/own").exists() && !disk.has_data().unwrap());
    }

    #[test]
    fn a_disk_without_a_valid_record_is_not_erased() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, into) = used_disk(dir.path(), "data");
        fs::write(&disk.identity, "").unwrap();
        disk.erase(&into).unwrap();
        fs::remove_file(&disk.identity).unwrap();
        disk.erase(&into).unwrap();
        fs::remove_dir(parent(&disk.identity)).unwrap();
        disk.erase(&into).unwrap();
        assert!(disk.root.join("data").exists());
    }

    #[test]
    fn an_unused_volume_erases_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, into) = used_disk(dir.path(), "volumes/data");
        Write::marker(disk.unused.clone()).perform().unwrap();
        Write::Empty { disk: Box::new(disk.clone()), into }.durable().perform().unwrap();
        assert!(disk.has_data().unwrap());
    }

    #[test]
    fn erasing_does_not_follow_symlinks() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, into) = used_disk(dir.path(), "data");
        std::os::unix::fs::symlink(dir.path(), disk.root.join("volumes")).unwrap();
        disk.erase(&into).unwrap();
        assert!(into.join("data").exists() && !dir.path().join("destroyed").exists());
    }

    #[test]
    fn identities_differ_only_in_fields_that_both_have() {
        assert!(is_same("2 10", "2 10 7") && is_same("2  7", "2 10 7"));
        assert!(!is_same("2 10 7", "2 10 8") && !is_same("tmpfs", "2 10 7"));
    }
}
