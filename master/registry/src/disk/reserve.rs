//! Disk space that the log holds back, so that a master keeps working after something else has filled its disk.
//!
//! The reserve is a directory of preallocated files. A write that finds no space deletes one file, which frees blocks and an inode,
//! and tries again. The files are created anew as soon as there is room.
//!
//! While a master's disk is full, new deploys, jobs and secrets are refused (`no_space` in
//! `master/src/snapshot/`).

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::statvfs;

/// The size of a file. raft-engine preallocates as much at a time.
const PIECE_BYTES: u64 = 2 << 20;
/// The size of the reserve, unless that is more than a twentieth of the disk. The log is purged at this size.
const BYTES_MAX: u64 = 64 << 20;

/// The reserve of the registry in one directory.
#[derive(Debug)]
pub(crate) struct Reserve {
    registry: PathBuf,
    is_complete: AtomicBool,
}

/// A measurement of a file system. See statvfs(3).
struct Space {
    available_bytes: u64,
    has_inodes: bool,
    reserve_bytes: u64,
}

impl Space {
    fn of(path: &Path) -> io::Result<Space> {
        let stat = statvfs(path)?;
        Ok(Space {
            available_bytes: stat.blocks_available().saturating_mul(stat.fragment_size()),
            // Some file systems have no limit, and report 0.
            has_inodes: stat.files() == 0 || stat.files_available() > BYTES_MAX / PIECE_BYTES,
            reserve_bytes: BYTES_MAX.min(stat.blocks().saturating_mul(stat.fragment_size()) / 20),
        })
    }
}

impl Reserve {
    pub(super) fn new(registry: &Path) -> Reserve {
        Reserve { registry: registry.to_owned(), is_complete: AtomicBool::new(false) }
    }

    fn directory(&self) -> PathBuf {
        self.registry.join("reserve")
    }

    /// Runs `write` until it has not failed for lack of space, or the reserve is used up.
    pub(super) fn cover<T>(&self, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            match write() {
                Err(error) if error.kind() == io::ErrorKind::StorageFull && self.release_piece() => {}
                result => return result,
            }
        }
    }

    fn release_piece(&self) -> bool {
        self.is_complete.store(false, Ordering::Relaxed);
        let mut pieces = fs::read_dir(self.directory()).into_iter().flatten().flatten();
        pieces.any(|piece| fs::remove_file(piece.path()).is_ok())
    }

    /// Creates the missing files that there is room for. Costs nothing while the reserve is complete.
    pub(super) fn replenish(&self) {
        if !self.is_complete.load(Ordering::Relaxed) {
            let is_complete = self.create_pieces().unwrap_or_else(|error| {
                tracing::debug!(%error, "cannot reserve disk space for the registry");
                error.kind() == io::ErrorKind::Unsupported
            });
            self.is_complete.store(is_complete, Ordering::Relaxed);
        }
    }

    fn create_pieces(&self) -> io::Result<bool> {
        let mut space = Space::of(&self.registry)?;
        for n in 0..space.reserve_bytes / PIECE_BYTES {
            let path = self.directory().join(n.to_string());
            if path.metadata().is_ok_and(|it| it.len() == PIECE_BYTES) {
                continue;
            } else if space.available_bytes < 3 * PIECE_BYTES || !space.has_inodes {
                // The next write would release it again.
                return Ok(false);
            }
            fs::create_dir_all(self.directory())?;
            fallocate(File::create(path)?, FallocateFlags::empty(), 0, PIECE_BYTES as i64)?;
            space.available_bytes -= PIECE_BYTES;
        }
        Ok(true)
    }
}

/// Describes what a master's disk lacks, such as `3 MB free`, if less is free than `n_reserves` reserves should hold. Blocks.
pub fn disk_shortage(directory: &Path, n_reserves: u64) -> Option<String> {
    let space = Space::of(directory).ok()?;
    match space.has_inodes {
        true if space.available_bytes >= n_reserves * space.reserve_bytes => None,
        true => Some(format!("{} MB free", space.available_bytes >> 20)),
        false => Some("no inodes left".to_owned()),
    }
}

/// Returns what is left of the reserve of the registry in `directory`, in bytes. Blocks.
pub fn reserve_bytes(directory: &Path) -> u64 {
    fs::read_dir(Reserve::new(directory).directory()).map_or(0, Iterator::count) as u64 * PIECE_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_takes_only_what_it_needs_and_the_reserve_grows_back() {
        let directory = tempfile::tempdir().unwrap();
        let reserve = Reserve::new(directory.path());
        let n_pieces = || fs::read_dir(reserve.directory()).unwrap().count();
        let needing = |n_left: usize| {
            move || if n_pieces() > n_left { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
        };
        reserve.replenish();
        let all = n_pieces();
        reserve.cover(needing(all - 2)).unwrap();
        assert_eq!(n_pieces(), all - 2);
        assert!(reserve.cover(|| Err::<(), _>(io::ErrorKind::PermissionDenied.into())).is_err());
        assert_eq!(n_pieces(), all - 2);
        assert!(reserve.cover(|| Err::<(), _>(io::ErrorKind::StorageFull.into())).is_err());
        assert_eq!(n_pieces(), 0);
        reserve.replenish();
        assert_eq!(n_pieces(), all);
    }
}
