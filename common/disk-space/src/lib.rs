//! The free bytes and inodes of a file system. See statvfs(3).

use std::path::Path;

/// A share of a file system.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Allocated {
    /// The bytes of the allocated blocks.
    pub bytes: u64,
    /// Files, directories and symlinks.
    pub inodes: u64,
}

/// An amount of bytes or inodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capacity {
    /// Zero if the file system has no limit, as for inodes on Btrfs.
    pub total: u64,
    /// What unprivileged users can still allocate.
    pub available: u64,
}

impl Capacity {
    /// Leaves out the free space that is reserved for root, as the percentage of df(1) does.
    fn unreserved(size: u64, free: u64, available: u64) -> Capacity {
        Capacity { total: size.saturating_sub(free).saturating_add(available), available }
    }

    fn usage(self) -> f64 {
        if self.total == 0 { 0.0 } else { 1.0 - self.available as f64 / self.total as f64 }
    }
}

/// A measurement of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Space for the content of files.
    pub bytes: Capacity,
    /// Each file, directory and symlink takes one.
    pub inodes: Capacity,
}

impl DiskSpace {
    /// Measures the file system that contains `path`. Blocks. Returns `None` on an I/O error.
    pub fn of(path: &Path) -> Option<DiskSpace> {
        let stat = rustix::fs::statvfs(path).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        Some(DiskSpace {
            bytes: Capacity::unreserved(bytes(stat.f_blocks), bytes(stat.f_bfree), bytes(stat.f_bavail)),
            inodes: Capacity { total: stat.f_files, available: stat.f_favail },
        })
    }

    /// Returns the used fraction of the bytes or of the inodes, whichever is larger, from 0 to 1.
    pub fn usage(self) -> f64 {
        self.bytes.usage().max(self.inodes.usage())
    }

    /// Returns how much should stay free: `fraction` of the disk, from 0 to 1, but at most 5 GB and 50,000 inodes.
    pub fn headroom(self, fraction: f64) -> Allocated {
        let of = |capacity: Capacity, enough: u64| enough.min((capacity.total as f64 * fraction) as u64);
        Allocated { bytes: of(self.bytes, 5 << 30), inodes: of(self.inodes, 50_000) }
    }

    /// Returns whether less than the [`headroom`](Self::headroom) is free.
    pub fn is_under_pressure(self, fraction: f64) -> bool {
        let headroom = self.headroom(fraction);
        self.bytes.available < headroom.bytes || self.inodes.available < headroom.inodes
    }

    /// Returns how much the cluster may still write for a task: an image, an archive or a job's output. A twentieth of the disk, but
    /// at most 256 MB and 25,000 inodes, is left to the running tasks and the daemons.
    pub fn spare(self) -> Allocated {
        let of = |capacity: Capacity, enough: u64| match capacity.total {
            0 => u64::MAX,
            total => capacity.available.saturating_sub(enough.min(total / 20)),
        };
        Allocated { bytes: of(self.bytes, 256 << 20), inodes: of(self.inodes, 25_000) }
    }
}

/// Returns the [spare](DiskSpace::spare) bytes of the file system that contains `path`, or `u64::MAX` on an I/O error. Blocks.
pub fn spare_bytes(path: &Path) -> u64 {
    DiskSpace::of(path).map_or(u64::MAX, |it| it.spare().bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_blocks_do_not_count_as_used() {
        assert_eq!(Capacity::unreserved(100, 95, 5).usage(), 0.5);
    }

    #[test]
    fn a_twentieth_of_a_disk_is_not_spare_but_at_most_256_mb() {
        let spare_mb = |total_mb: u64, available_mb: u64| {
            let bytes = Capacity { total: total_mb << 20, available: available_mb << 20 };
            DiskSpace { bytes, inodes: bytes }.spare().bytes >> 20
        };
        assert_eq!([spare_mb(200, 50), spare_mb(200, 5), spare_mb(4_000_000, 1256)], [40, 0, 1000]);
    }

    #[test]
    fn usage_counts_inodes_if_they_are_scarcer_than_bytes() {
        let bytes = Capacity { total: 100, available: 75 };
        let usage = |total, available| DiskSpace { bytes, inodes: Capacity { total, available } }.usage();
        assert_eq!([usage(8, 8), usage(8, 1), usage(0, 0)], [0.25, 0.875, 0.25]);
    }
}
