//! Durable storage for a member's Raft log.
//!
//! | file | contents |
//! | --- | --- |
//! | `log` | writes the Raft log with raft-engine, and verifies it at startup |
//! | `acknowledged` | the sequence number of the last acknowledged write, in a separate file |
//! | `system` | the real file system |
//! | `reserve` | the space that keeps the log writable on a full disk |
//! | `memory` | an in-memory disk for simulations |
//! | `backup` | the format of a backup file |
//! | `files` | atomic writes of backups and lineage markers |
//! | `restore` | bootstraps a new group from a backup of a registry |
//! | `import` | bootstraps a new group from the registry of Apache Mesos |

mod acknowledged;
mod backup;
#[cfg(test)]
mod faults;
mod files;
mod import;
mod log;
mod memory;
mod reserve;
mod restore;
mod system;
#[cfg(test)]
mod tests;

pub use backup::{Backup, BackupError};
pub use files::write_private;
pub(super) use files::{FENCED, read_lineage, write_lineage};
pub use import::{ImportError, import_answer, import_log};
pub(super) use log::Log;
pub use log::{LogError, scrub};
pub use memory::MemoryDisk;
pub use reserve::{disk_shortage, reserve_bytes};
pub use restore::{RestoreError, RestoreOptions, masters_in, read_directory, restore};
use system::System;

use crate::raft::{Members, Stored, Write};

/// A write to run on a blocking thread. The write is durable once the job returns `Ok`.
pub(crate) type Job = Box<dyn FnOnce() -> Result<(), LogError> + Send>;

/// Where a member stores its log.
pub(crate) trait Disk: Send {
    /// Prepares a write. Each job must finish before the next is submitted.
    fn submit(&mut self, write: Write) -> Job;
}

/// Writes the initial state of a new group to the disk of member `id`. Blocks.
pub(super) fn bootstrap_group(members: &Members, id: u64, disk: &mut dyn Disk) -> Result<Stored, LogError> {
    let write = members.first_write(id);
    let mut stored = Stored::default();
    stored.apply(write.clone());
    disk.submit(write)()?;
    Ok(stored)
}
