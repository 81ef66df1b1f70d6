//! Files that have no name any more, but take disk space while a process has them open or mapped. See unlink(2).

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use mesos_disk_space::Allocated;

/// Measures the unlinked files of these processes on the file system of `sandbox`. Blocks.
pub(crate) fn unlinked(pids: impl Iterator<Item = u32>, sandbox: &Path) -> Allocated {
    // A file in an overlay has a device of its own, but reports the size of the file system that holds the upper layer.
    let size_of_disk = |path: &Path| rustix::fs::statvfs(path).ok().map(|it| (it.f_blocks, it.f_frsize));
    let disk = size_of_disk(sandbox);
    let directories = pids.flat_map(|pid| ["fd", "map_files"].map(|it| format!("/proc/{pid}/{it}")));
    let links = directories.flat_map(fs::read_dir).flatten().flatten().map(|it| it.path());
    // Reading the link does not touch the file system, which may hang.
    let deleted = links
        .filter(|it| fs::read_link(it).is_ok_and(|it| it.as_os_str().as_bytes().ends_with(b" (deleted)")));
    let files =
        deleted.filter(|it| size_of_disk(it) == disk).flat_map(fs::metadata).filter(|it| it.nlink() == 0);
    let blocks: BTreeMap<_, _> = files.map(|it| ((it.dev(), it.ino()), it.blocks())).collect();
    Allocated { bytes: blocks.values().sum::<u64>() * 512, inodes: blocks.len() as u64 }
}
