//! The on-disk Raft log, stored with raft-engine.
//!
//! Each write is one atomic engine batch. The batch includes a [`Head`], which describes the log after the
//! write. Before a write is acknowledged, its sequence number is fsynced to the file `acknowledged`. At
//! startup the log must agree with both.

mod contents;
mod guard;
mod scrub;

use std::fs::File;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use contents::{Contents, Writer};
use parking_lot::Mutex;
use protobuf::Message as _;
use raft::eraftpb::Entry;
use raft_engine::env::FileSystem;
use raft_engine::{Command, Config, Engine, LogBatch, MessageExt, ReadableSize, RecoveryMode};

use self::guard::GuardedFileSystem;
pub use self::scrub::scrub;
use super::acknowledged::AckWatermark;
use super::{Disk, Job, System};
use crate::raft::{Stored, StoredSnapshot, Write};

/// The engine region that holds the head and the snapshot.
const GROUP: u64 = 1;
const HEAD: &[u8] = b"head";
const SNAPSHOT: &[u8] = b"snapshot";

/// An error in the on-disk log. Nothing is repaired automatically: if the registry silently lost an agent,
/// its tasks would go unaccounted for.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The storage engine cannot open the log, for example because another process holds its lock.
    #[error(
        "the registry's log in `{path}` cannot be opened: {what}. If another master uses it, stop that master first"
    )]
    Open {
        /// The registry directory.
        path: PathBuf,
        /// The message of the storage engine.
        what: String,
    },
    /// A file operation failed.
    #[error(
        "could not {doing} `{file}`: {source}. No acknowledged change is lost: {}, then start this master again",
        repair(.source)
    )]
    Disk {
        /// The affected file.
        file: PathBuf,
        /// The operation, as a verb.
        doing: &'static str,
        /// The error of the operating system.
        source: Arc<io::Error>,
    },
    /// The log is inconsistent, or lacks acknowledged writes.
    #[error(
        "the registry's log in `{path}` is corrupt: {what}. Its files were not changed. If other masters of its group run, remove the directory and add this master to the group again; otherwise restore the directory from a copy"
    )]
    Corrupt {
        /// The registry directory.
        path: PathBuf,
        /// The inconsistency that was found.
        what: String,
    },
}

/// Log metadata, rewritten with every write.
#[derive(Clone, PartialEq, prost::Message)]
struct Head {
    /// The sequence number of the write, starting at 1.
    #[prost(uint64, tag = "1")]
    write: u64,
    /// The index of the last entry.
    #[prost(uint64, tag = "2")]
    last_index: u64,
    /// The index of the snapshot.
    #[prost(uint64, tag = "3")]
    snapshot: u64,
    /// Term, vote and commit index, encoded by raft-rs.
    #[prost(bytes = "vec", tag = "4")]
    hard_state: Vec<u8>,
    /// The engine region that holds the entries. Installing a snapshot switches to a new region, so that one
    /// atomic write both stores the snapshot and discards the log. Old regions are deleted afterwards.
    #[prost(uint64, tag = "5")]
    region: u64,
}

/// Tells raft-engine the index of an entry.
struct EntryExt;

impl MessageExt for EntryExt {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

/// The engine's file rotation and purge thresholds, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sizes {
    /// The engine rotates to a new file when the current file exceeds this size.
    pub(super) file: u64,
    /// When the total size exceeds this, the engine rewrites live data from the oldest files and deletes
    /// them.
    pub(super) all: u64,
}

impl Sizes {
    /// A snapshot of 10,000 agents takes a few MB.
    const DEFAULT: Sizes = Sizes { file: 8 << 20, all: 64 << 20 };
}

/// The log of one master.
pub(crate) struct Log<F: FileSystem = System> {
    open: Arc<Mutex<OpenLog<F>>>,
}

impl Log {
    /// Opens and verifies the log in `path`, or creates one for member `id`. A log that fails verification is
    /// left unmodified.
    pub(crate) fn open(path: &Path, id: u64) -> Result<(Self, Stored), LogError> {
        Self::open_on(Arc::new(System::with_reserve(path)), path, id, Sizes::DEFAULT)
    }

    /// Reads and verifies the log in `path` without modifying it. Returns `None` if there is no log.
    pub(super) fn read(path: &Path) -> Result<Option<Stored>, LogError> {
        let contents = Contents::read(
            &GuardedFileSystem::read_only(Arc::new(System::default())),
            path,
            Sizes::DEFAULT,
            Writer::Stopped,
        )?;
        Ok(contents.map(|contents| contents.stored))
    }
}

impl<F: FileSystem> Log<F> {
    pub(super) fn open_on(
        files: Arc<F>,
        path: &Path,
        id: u64,
        sizes: Sizes,
    ) -> Result<(Self, Stored), LogError> {
        let contents =
            Contents::read(&GuardedFileSystem::read_only(Arc::clone(&files)), path, sizes, Writer::Stopped)?;
        let guard = GuardedFileSystem::new(files);
        let directory = path.join("log");
        std::fs::create_dir_all(&directory).map_err(|source| disk_error(&guard, &directory, source))?;
        let engine = open_engine(&guard, path, sizes)?;
        let file = path.join("acknowledged");
        let acknowledged =
            AckWatermark::open(&guard, &file).map_err(|source| disk_error(&guard, &file, source))?;
        // A new file survives a crash only if its directory is fsynced. See fsync(2).
        for directory in [Some(&*directory), Some(path), path.parent()].into_iter().flatten() {
            sync_directory(directory)?;
        }
        let mut open = OpenLog { path: path.into(), guard, engine, acknowledged, head: Head::default() };
        let stored = match contents {
            Some(Contents { head, stored }) => {
                // Rewriting the head detects an unwritable disk early. Also, after a process crash the last
                // write may be only in the page cache, and it must be durable before it is recorded as
                // acknowledged.
                open.commit(LogBatch::default(), head)?;
                stored
            }
            None => open.create(id)?,
        };
        open.delete_other_regions()?;
        Ok((Log { open: Arc::new(Mutex::new(open)) }, stored))
    }
}

impl<F: FileSystem + 'static> Disk for Log<F> {
    fn submit(&mut self, write: Write) -> Job {
        let open = Arc::clone(&self.open);
        Box::new(move || open.lock().write(write))
    }
}

fn repair(error: &io::Error) -> &'static str {
    match error.kind() {
        // Root may have imported or restored the registry.
        io::ErrorKind::PermissionDenied => {
            "make the master's user the owner of its work directory (`chown -R`)"
        }
        _ => "repair the disk or free up space",
    }
}

fn corrupt(path: &Path, what: impl Into<String>) -> LogError {
    LogError::Corrupt { path: path.into(), what: what.into() }
}

/// The guard's latched error if there is one, otherwise `source`.
fn disk_error<F>(guard: &GuardedFileSystem<F>, file: &Path, source: io::Error) -> LogError {
    let other = || LogError::Disk { file: file.into(), doing: "use", source: Arc::new(source) };
    guard.check().err().unwrap_or_else(other)
}

pub(super) fn sync_directory(path: &Path) -> Result<(), LogError> {
    // The parent of a single-component relative path is empty.
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    File::open(path).and_then(|directory| directory.sync_all()).map_err(|source| LogError::Disk {
        file: path.into(),
        doing: "sync",
        source: Arc::new(source),
    })
}

/// Runs `f` and turns a panic into an error: the engine panics on some damaged logs.
fn catch_engine_panic<T>(path: &Path, f: impl FnOnce() -> Result<T, LogError>) -> Result<T, LogError> {
    catch_unwind(AssertUnwindSafe(f)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("without a message");
        Err(corrupt(path, format!("raft-engine panicked ({text})")))
    })
}

fn open_engine<F: FileSystem>(
    guard: &GuardedFileSystem<F>,
    path: &Path,
    sizes: Sizes,
) -> Result<Engine<GuardedFileSystem<F>>, LogError> {
    let config = Config {
        dir: path.join("log").to_string_lossy().into_owned(),
        // A crash leaves a torn tail. The head and `acknowledged` reveal whether more than that is missing.
        recovery_mode: RecoveryMode::TolerateTailCorruption,
        recovery_threads: 1,
        target_file_size: ReadableSize(sizes.file),
        purge_threshold: ReadableSize(sizes.all),
        // Old bytes in a recycled file could be mistaken for the log.
        enable_log_recycle: false,
        ..Config::default()
    };
    catch_engine_panic(path, || {
        let engine = Engine::open_with_file_system(config, Arc::new(guard.clone()));
        guard.check()?;
        engine.map_err(|error| match error {
            raft_engine::Error::Other(what) => LogError::Open { path: path.into(), what: what.to_string() },
            raft_engine::Error::Io(source) => {
                LogError::Disk { file: path.join("log"), doing: "open", source: Arc::new(source) }
            }
            damaged => corrupt(path, damaged.to_string()),
        })
    })
}

struct OpenLog<F: FileSystem> {
    path: PathBuf,
    guard: GuardedFileSystem<F>,
    engine: Engine<GuardedFileSystem<F>>,
    acknowledged: AckWatermark<GuardedFileSystem<F>>,
    head: Head,
}

impl<F: FileSystem> OpenLog<F> {
    /// The first write records the member that owns the log.
    fn create(&mut self, id: u64) -> Result<Stored, LogError> {
        let snapshot = StoredSnapshot { member_id: id, ..Default::default() };
        let mut batch = LogBatch::default();
        self.put(&mut batch, SNAPSHOT, &snapshot)?;
        self.commit(batch, Head { write: 1, region: GROUP, ..Head::default() })?;
        Ok(Stored { snapshot, ..Stored::default() })
    }

    fn write(&mut self, write: Write) -> Result<(), LogError> {
        let mut batch = LogBatch::default();
        let mut head = Head { write: self.head.write + 1, ..self.head.clone() };
        if let Some(snapshot) = &write.install {
            head.region += 1;
            (head.last_index, head.snapshot) = (snapshot.index, snapshot.index);
            self.put(&mut batch, SNAPSHOT, snapshot)?;
        }
        batch
            .add_entries::<EntryExt>(head.region, &write.entries)
            .map_err(|error| self.write_error(error))?;
        if let Some(last) = write.entries.last() {
            head.last_index = last.index;
        }
        if let Some(hard_state) = &write.hard_state {
            head.hard_state = hard_state
                .write_to_bytes()
                .map_err(|error| self.write_error(raft_engine::Error::Protobuf(error)))?;
        }
        if let Some(snapshot) = &write.compact {
            head.snapshot = snapshot.index;
            self.put(&mut batch, SNAPSHOT, snapshot)?;
        }
        let region = head.region;
        self.commit(batch, head)?;

        if let Some(snapshot) = &write.compact {
            self.catch_engine_panic(|open| Ok(open.engine.compact_to(region, snapshot.index + 1)))?;
        }
        if write.install.is_some() {
            self.delete_other_regions()?;
        }
        if write.install.is_some() || write.compact.is_some() {
            self.catch_engine_panic(|open| {
                open.engine.purge_expired_files().map_err(|error| open.write_error(error))
            })?;
        }
        Ok(())
    }

    /// Writes and fsyncs a batch together with `head`, then records its sequence number as acknowledged.
    fn commit(&mut self, mut batch: LogBatch, head: Head) -> Result<(), LogError> {
        self.guard.check()?;
        self.put(&mut batch, HEAD, &head)?;
        self.catch_engine_panic(|open| {
            open.engine.write(&mut batch, true).map_err(|error| open.write_error(error))
        })?;
        self.head = head;
        let stored = self.acknowledged.set(self.head.write);
        self.guard.check()?;
        stored.map_err(|source| disk_error(&self.guard, &self.path.join("acknowledged"), source))
    }

    /// Runs `f`, catching engine panics. A latched I/O error takes precedence over the engine's result.
    fn catch_engine_panic<T>(
        &mut self,
        f: impl FnOnce(&mut Self) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        let path = self.path.clone();
        let result = catch_engine_panic(&path, || f(self));
        self.guard.check()?;
        result
    }

    fn write_error(&self, error: raft_engine::Error) -> LogError {
        let source = Arc::new(io::Error::other(error));
        LogError::Disk { file: self.path.join("log"), doing: "write", source }
    }

    fn put(&self, batch: &mut LogBatch, key: &[u8], message: &impl prost::Message) -> Result<(), LogError> {
        batch.put(GROUP, key.to_vec(), message.encode_to_vec()).map_err(|error| self.write_error(error))
    }

    fn delete_other_regions(&mut self) -> Result<(), LogError> {
        self.catch_engine_panic(|open| {
            let mut batch = LogBatch::default();
            for region in open.engine.raft_groups() {
                if region == open.head.region {
                    continue;
                }
                if region == GROUP {
                    // This region also holds the head and the snapshot, so only drop its entries.
                    if let Some(last) = open.engine.last_index(GROUP) {
                        open.engine.compact_to(GROUP, last + 1);
                    }
                } else {
                    batch.add_command(region, Command::Clean);
                }
            }
            open.engine.write(&mut batch, false).map_err(|error| open.write_error(error))?;
            Ok(())
        })
    }
}
