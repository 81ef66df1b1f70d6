//! Copies an archive's extracted files from the cache into a sandbox.
//!
//! copy_file_range(2) creates reflinks on XFS and Btrfs, so tasks share the data until they change it. Hard links and
//! read-only mounts would share it on any filesystem, but a task may change the files that it has fetched.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mesos_disk_space::spare_bytes;
use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, utimensat};
use rustix::io::Errno;

use super::extract::full;
use crate::images::copy::copy_file;

/// A tree stays in the cache only while the disk has room for this many copies of it, so that it takes no task's space.
const SPARE_COPIES: f64 = 4.0;

/// The size of an extracted archive.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct TreeSize {
    pub(crate) bytes: u64,
    pub(crate) n_entries: u64,
}

/// Measures a tree. Returns `None` if [`copy`] cannot reproduce it, because it has unreadable or sparse files,
/// or if the disk is nearly full.
pub(crate) fn measure(root: &Path) -> Option<TreeSize> {
    let mut size = TreeSize::default();
    let walked = mesos_checkpoint::for_each_entry(root, |_, _, stat| {
        let mode = Mode::from_raw_mode(stat.st_mode);
        size.n_entries += 1;
        let is_supported = match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => mode.contains(Mode::RUSR | Mode::XUSR),
            FileType::RegularFile => {
                size.bytes = size.bytes.saturating_add(stat.st_size as u64);
                mode.contains(Mode::RUSR) && stat.st_size as u64 <= (stat.st_blocks as u64 + 8) * 512
            }
            _ => true,
        };
        if is_supported { Ok(()) } else { Err(Errno::NOTSUP) }
    });
    (walked.is_ok() && SPARE_COPIES * size.bytes as f64 <= spare_bytes(root) as f64).then_some(size)
}

/// Copies the contents of `root` into the sandbox. Returns false, and copies nothing, if the sandbox already has one of its
/// names: only the archive says how to merge the two.
pub(super) fn copy(root: &Path, sandbox: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(root)? {
        if sandbox.join(entry?.file_name()).symlink_metadata().is_ok() {
            return Ok(false);
        }
    }
    let (mut pending, mut directories) = (vec![PathBuf::new()], Vec::new());
    // The first copy of each inode that has hard links.
    let mut linked: BTreeMap<u64, PathBuf> = BTreeMap::new();
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(root.join(&directory))? {
            let entry = entry?;
            let (name, metadata) = (directory.join(entry.file_name()), entry.metadata()?);
            let to = sandbox.join(&name);
            if metadata.is_dir() {
                fs::create_dir(&to)?;
                directories.push((to, metadata));
                pending.push(name);
            } else if let Some(first) = linked.get(&metadata.ino()) {
                fs::hard_link(first, &to)?;
            } else if metadata.len() > spare_bytes(sandbox) {
                return Err(full());
            } else {
                copy_file(&entry.path(), &metadata, &to)?;
                copy_attributes(&metadata, &to)?;
                linked.extend((metadata.nlink() > 1).then(|| (metadata.ino(), to)));
            }
        }
    }
    // Last, because a new file changes the mtime of its directory, and a read-only directory would block it.
    directories.iter().try_for_each(|(path, metadata)| copy_attributes(metadata, path))?;
    Ok(true)
}

fn copy_attributes(from: &Metadata, to: &Path) -> io::Result<()> {
    let time = Timespec { tv_sec: from.mtime(), tv_nsec: from.mtime_nsec() };
    utimensat(
        CWD,
        to,
        &Timestamps { last_access: time, last_modification: time },
        AtFlags::SYMLINK_NOFOLLOW,
    )?;
    if from.is_symlink() { Ok(()) } else { fs::set_permissions(to, from.permissions()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tree_is_not_merged_into_existing_files() {
        let outer = tempfile::tempdir().unwrap();
        let (root, sandbox) = (outer.path().join("tree"), outer.path().join("sandbox"));
        fs::create_dir_all(root.join("up")).unwrap();
        fs::write(root.join("up/bad"), "x").unwrap();
        fs::create_dir(&sandbox).unwrap();
        std::os::unix::fs::symlink("..", sandbox.join("up")).unwrap();
        assert!(!copy(&root, &sandbox).unwrap());
        assert!(!outer.path().join("bad").exists());
    }

    #[test]
    fn a_tree_with_a_sparse_file_is_not_cached() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("small"), "abc").unwrap();
        assert_eq!(measure(root.path()), Some(TreeSize { bytes: 3, n_entries: 1 }));
        fs::File::create(root.path().join("sparse")).unwrap().set_len(1 << 30).unwrap();
        assert_eq!(measure(root.path()), None);
    }
}
