//! Storage backends for the registry.

use std::path::PathBuf;

use mesos_detector::Lineage;

use crate::disk::{Disk, FENCED, Log, LogError, MemoryDisk, read_lineage, write_lineage};
use crate::raft::{Stored, StoredSnapshot, Write};

/// Where the registry is stored.
#[derive(Debug, Clone)]
pub enum Storage {
    /// In memory, lost when the master exits. For tests and experiments.
    Memory,
    /// On an in-memory disk that outlives the master. For simulations.
    MemoryDisk(MemoryDisk),
    /// On disk, in this directory.
    Directory(PathBuf),
}

impl Storage {
    /// The lineage passed to `record_fence`. Blocks.
    pub(super) fn fenced_by(&self) -> Result<Option<Lineage>, LogError> {
        if let Storage::Directory(path) = self { read_lineage(&path.join(FENCED)) } else { Ok(None) }
    }

    /// Durably marks a directory as superseded. Blocks.
    pub(super) fn record_fence(&self, by: Lineage) -> Result<(), LogError> {
        if let Storage::Directory(path) = self { write_lineage(&path.join(FENCED), by) } else { Ok(()) }
    }

    /// Opens the storage. Unused storage is initialized for member `id`.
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
