//! The Raft log on disk, written with raft-engine.
//!
//! Each write is one atomic batch of the engine. It includes the [`Head`], which says what the log holds after the
//! write. Before a write is acknowledged, its number is stored in the file `acknowledged`. At the start the log has to
//! agree with both.

mod contents;

use std::fs::File;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use protobuf::Message as _;
use raft::eraftpb::Entry;
use raft_engine::env::FileSystem;
use raft_engine::{Command, Config, Engine, LogBatch, MessageExt, ReadableSize, RecoveryMode};

use super::acknowledged::Acknowledged;
use super::{Disk, Guard, Job, System};
use crate::registry::raft::{Stored, StoredSnapshot, Write};
use contents::Contents;

/// The region of the engine that holds head and snapshot.
const GROUP: u64 = 1;
const HEAD: &[u8] = b"head";
const SNAPSHOT: &[u8] = b"snapshot";

/// An error of the log on disk. Nothing is repaired automatically: if the registry silently forgot an agent, nobody
/// would account for the tasks on it.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error(
        "the registry's log in `{path}` cannot be opened: {what}. If another master uses it, stop that master first"
    )]
    Open { path: PathBuf, what: String },
    #[error(
        "could not {doing} `{file}`: {source}. No acknowledged change is lost: repair the disk or make room on it, then start this master again"
    )]
    Disk { file: PathBuf, doing: &'static str, source: Arc<io::Error> },
    /// The log contradicts itself, or lacks acknowledged writes.
    #[error(
        "the registry's log in `{path}` is corrupt: {what}. Its files were not changed. If other masters of its group run, remove the directory and add this master to the group again; otherwise restore the directory from a copy"
    )]
    Corrupt { path: PathBuf, what: String },
}

/// What the log holds after a write.
#[derive(Clone, PartialEq, prost::Message)]
struct Head {
    /// The number of the write, counted from 1.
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
    /// The region of the engine that holds the entries. A snapshot that replaces the log begins a new region, so that
    /// one write does both. Other regions are deleted afterwards.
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

/// When the engine begins and deletes files, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sizes {
    /// The engine begins a new file when the last one is larger.
    pub(super) file: u64,
    /// When all files together are larger, the engine copies what is still needed from the oldest ones and deletes
    /// them.
    pub(super) all: u64,
}

impl Sizes {
    /// A snapshot of 10,000 agents has some MB.
    const USUAL: Sizes = Sizes { file: 8 << 20, all: 64 << 20 };
}

/// The log of one master.
pub(crate) struct Log<F: FileSystem = System> {
    open: Arc<Mutex<OpenLog<F>>>,
}

impl Log {
    /// Opens and checks the log in `path`, or creates one for the member `id`. A log that is refused is not changed.
    pub(crate) fn open(path: &Path, id: u64) -> Result<(Self, Stored), LogError> {
        Self::open_on(Arc::new(System), path, id, Sizes::USUAL)
    }

    /// Reads and checks the log in `path` without changing it; `None` when there is none.
    pub(super) fn read(path: &Path) -> Result<Option<Stored>, LogError> {
        let contents = Contents::read(&Guard::read_only(Arc::new(System)), path, Sizes::USUAL)?;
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
        let contents = Contents::read(&Guard::read_only(Arc::clone(&files)), path, sizes)?;
        let guard = Guard::new(files);
        let directory = path.join("log");
        std::fs::create_dir_all(&directory).map_err(|source| disk_error(&guard, &directory, source))?;
        let engine = open_engine(&guard, path, sizes)?;
        let file = path.join("acknowledged");
        let acknowledged =
            Acknowledged::open(&guard, &file).map_err(|source| disk_error(&guard, &file, source))?;
        // A new file survives a crash only when its directory is synced.
        for directory in [Some(&*directory), Some(path), path.parent()].into_iter().flatten() {
            sync_directory(directory)?;
        }
        let mut open = OpenLog { path: path.into(), guard, engine, acknowledged, head: Head::default() };
        let stored = match contents {
            Some(Contents { head, stored }) => {
                // This shows at once whether the disk can be written. And after a crash the last write may be in the
                // system's cache only: it has to be on the disk before its number is stored.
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

fn corrupt(path: &Path, what: impl Into<String>) -> LogError {
    LogError::Corrupt { path: path.into(), what: what.into() }
}

/// The first error that the guard recorded; or else this one.
fn disk_error<F>(guard: &Guard<F>, file: &Path, source: io::Error) -> LogError {
    let other = || LogError::Disk { file: file.into(), doing: "use", source: Arc::new(source) };
    guard.check().err().unwrap_or_else(other)
}

pub(super) fn sync_directory(path: &Path) -> Result<(), LogError> {
    // The parent of a relative path of one name is empty.
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    File::open(path).and_then(|directory| directory.sync_all()).map_err(|source| LogError::Disk {
        file: path.into(),
        doing: "sync",
        source: Arc::new(source),
    })
}

/// Runs `f` and turns a panic into an error: the engine panics on some damaged logs.
fn contained<T>(path: &Path, f: impl FnOnce() -> Result<T, LogError>) -> Result<T, LogError> {
    catch_unwind(AssertUnwindSafe(f)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("without a message");
        Err(corrupt(path, format!("raft-engine panicked ({text})")))
    })
}

fn open_engine<F: FileSystem>(
    guard: &Guard<F>,
    path: &Path,
    sizes: Sizes,
) -> Result<Engine<Guard<F>>, LogError> {
    let config = Config {
        dir: path.join("log").to_string_lossy().into_owned(),
        // A crash leaves a torn end. Head and `acknowledged` show whether more is missing.
        recovery_mode: RecoveryMode::TolerateTailCorruption,
        recovery_threads: 1,
        target_file_size: ReadableSize(sizes.file),
        purge_threshold: ReadableSize(sizes.all),
        // Old bytes in a recycled file could be mistaken for the log.
        enable_log_recycle: false,
        ..Config::default()
    };
    contained(path, || {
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
    guard: Guard<F>,
    engine: Engine<Guard<F>>,
    acknowledged: Acknowledged<Guard<F>>,
    head: Head,
}

impl<F: FileSystem> OpenLog<F> {
    /// The first write names the member that owns the log.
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
            self.contained(|open| Ok(open.engine.compact_to(region, snapshot.index + 1)))?;
        }
        if write.install.is_some() {
            self.delete_other_regions()?;
        }
        if write.install.is_some() || write.compact.is_some() {
            self.contained(|open| {
                open.engine.purge_expired_files().map_err(|error| open.write_error(error))
            })?;
        }
        Ok(())
    }

    /// Writes and syncs a batch with its head; then stores its number.
    fn commit(&mut self, mut batch: LogBatch, head: Head) -> Result<(), LogError> {
        self.guard.check()?;
        self.put(&mut batch, HEAD, &head)?;
        self.contained(|open| open.engine.write(&mut batch, true).map_err(|error| open.write_error(error)))?;
        self.head = head;
        let stored = self.acknowledged.set(self.head.write);
        self.guard.check()?;
        stored.map_err(|source| disk_error(&self.guard, &self.path.join("acknowledged"), source))
    }

    /// Runs what uses the engine. An error of the disk has priority over what the engine returns.
    fn contained<T>(&mut self, f: impl FnOnce(&mut Self) -> Result<T, LogError>) -> Result<T, LogError> {
        let path = self.path.clone();
        let result = contained(&path, || f(self));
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
        self.contained(|open| {
            let mut batch = LogBatch::default();
            for region in open.engine.raft_groups() {
                if region == open.head.region {
                    continue;
                }
                if region == GROUP {
                    // Head and snapshot stay.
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
