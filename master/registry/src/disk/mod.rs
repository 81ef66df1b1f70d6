//! The log of a member on its disk.
//!
//! | file | contents |
//! | --- | --- |
//! | `log` | writes the Raft log with raft-engine, and checks it at the start |
//! | `acknowledged` | the number of the last acknowledged write, in a file of its own |
//! | `guard` | can protect the files from changes, and keeps the first error |
//! | `system` | the files of the operating system |
//! | `memory` | a disk in memory, for simulations |
//! | `restore` | makes a new group from a copy of a registry |
//! | `import` | makes a new group from the registry of Apache's masters |

mod acknowledged;
#[cfg(test)]
mod faults;
mod guard;
mod import;
mod log;
mod memory;
#[cfg(test)]
mod restarts;
mod restore;
mod system;

pub use import::{ImportError, import_answer, import_log};
pub(super) use log::{Log, LogError};
pub use memory::MemoryDisk;
pub use restore::{RestoreError, restore};

use guard::Guard;
use system::System;

use crate::registry::raft::{Members, Stored, Write};

/// A write to carry out on a thread that may block. It is durable when the job returns `Ok`.
pub(crate) type Job = Box<dyn FnOnce() -> Result<(), LogError> + Send>;

/// Where a member stores its log.
pub(crate) trait Disk: Send {
    /// Prepares a write. Finish each job before the next one is made.
    fn submit(&mut self, write: Write) -> Job;
}

/// Founds a group on the disk of its member `id`. Blocks.
pub(super) fn found_group(members: &Members, id: u64, disk: &mut dyn Disk) -> Result<Stored, LogError> {
    let write = members.first_write(id);
    let mut stored = Stored::default();
    stored.apply(write.clone());
    disk.submit(write)()?;
    Ok(stored)
}
