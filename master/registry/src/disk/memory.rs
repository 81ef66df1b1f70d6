//! An in-memory disk for simulations. It can fail writes, and lose the last write in a crash.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Disk, Job, LogError};
use crate::raft::{Stored, Write};

#[derive(Debug, Default)]
struct Content {
    durable: Stored,
    /// A write that was submitted and not yet acknowledged.
    unsynced: Option<Write>,
    /// While set, every write fails with this `errno`.
    errno: Option<i32>,
}

impl Content {
    fn sync(&mut self) {
        if let Some(write) = self.unsynced.take() {
            self.durable.apply(write);
        }
    }
}

/// An in-memory disk. Clones share their contents, so it can outlive its master. Writes are atomic, as in the
/// on-disk log.
#[derive(Debug, Clone, Default)]
pub struct MemoryDisk {
    content: Arc<Mutex<Content>>,
}

impl MemoryDisk {
    pub(crate) fn load(&self) -> Stored {
        self.content.lock().durable.clone()
    }

    /// Simulates a power failure. `keep_unsynced` decides whether an unacknowledged write survives.
    pub fn crash(&self, keep_unsynced: bool) {
        let mut content = self.content.lock();
        if keep_unsynced {
            content.sync();
        }
        content.unsynced = None;
    }

    /// Makes writes fail with `errno`, or succeed again if `None`. A failed write may still survive a crash.
    #[cfg(test)]
    pub(crate) fn fail_writes(&self, errno: Option<i32>) {
        self.content.lock().errno = errno;
    }
}

impl Disk for MemoryDisk {
    fn submit(&mut self, write: Write) -> Job {
        self.content.lock().unsynced = Some(write);
        let content = Arc::clone(&self.content);
        Box::new(move || {
            let mut content = content.lock();
            if let Some(errno) = content.errno {
                let source = Arc::new(io::Error::from_raw_os_error(errno));
                return Err(LogError::Disk { file: "memory".into(), doing: "write", source });
            }
            content.sync();
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::Entry;

    use super::*;

    fn entries(indexes: std::ops::RangeInclusive<u64>) -> Write {
        let entries = indexes.map(|index| Entry { index, term: 1, ..Default::default() }).collect();
        Write { entries, ..Default::default() }
    }

    #[test]
    fn a_crash_keeps_the_unsynced_write_or_loses_it_whole() {
        let mut disk = MemoryDisk::default();
        disk.submit(entries(1..=2))().unwrap();
        for (keep_unsynced, n_entries) in [(false, 2), (true, 4)] {
            drop(disk.submit(entries(3..=4)));
            disk.crash(keep_unsynced);
            assert_eq!(disk.load().entries.len(), n_entries);
        }
    }

    #[test]
    fn a_failed_write_may_be_there_after_a_crash() {
        for keep_unsynced in [false, true] {
            let mut disk = MemoryDisk::default();
            disk.submit(entries(1..=2))().unwrap();
            disk.fail_writes(Some(nix::libc::ENOSPC));
            let error = disk.submit(entries(3..=3))().unwrap_err();
            assert!(error.to_string().contains("No space left on device"), "{error}");
            disk.crash(keep_unsynced);
            disk.fail_writes(None);
            assert_eq!(disk.load().entries.len(), 2 + usize::from(keep_unsynced));
        }
    }
}
