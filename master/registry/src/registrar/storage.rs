//! Where a registrar keeps its registry.

use std::path::PathBuf;

use crate::registry::disk::{Disk, Log, LogError, MemoryDisk};
use crate::registry::raft::{Stored, StoredSnapshot, Write};

/// Where the registry is kept.
#[derive(Debug, Clone)]
pub enum Storage {
    /// In memory, until the master ends. For tests and trials.
    Memory,
    /// In memory that outlives the master. For simulations.
    MemoryDisk(MemoryDisk),
    /// In that directory.
    Directory(PathBuf),
}

impl Storage {
    /// Opens the storage. If it is unused, it becomes the disk of the member `id`.
    pub(super) fn open(&self, id: u64) -> Result<(Box<dyn Disk>, Stored), LogError> {
        let mut disk = match self {
            Storage::Memory => MemoryDisk::default(),
            Storage::MemoryDisk(disk) => disk.clone(),
            Storage::Directory(path) => {
                let (log, stored) = Log::open(path, id)?;
                return Ok((Box::new(log), stored));
            }
        };
        if disk.load().snapshot.member_id == 0 {
            let snapshot = StoredSnapshot { member_id: id, ..StoredSnapshot::default() };
            disk.submit(Write { compact: Some(snapshot), ..Write::default() })()?;
        }
        let stored = disk.load();
        Ok((Box::new(disk), stored))
    }
}
