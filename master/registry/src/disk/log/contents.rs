//! Reads an existing log, and checks that no acknowledged write is missing.

use std::io;
use std::path::Path;
use std::sync::Arc;

use prost::Message as _;
use protobuf::Message as _;
use raft::eraftpb::HardState;
use raft_engine::Engine;
use raft_engine::env::{FileSystem, Permission};

use super::guard::GuardedFileSystem;
use super::{
    EntryExt, GROUP, HEAD, Head, LogError, SNAPSHOT, Sizes, catch_engine_panic, corrupt, disk_error,
    open_engine,
};
use crate::disk::acknowledged;
use crate::raft::{Stored, StoredSnapshot};

/// How the log contradicts the `acknowledged` file.
#[derive(Debug, thiserror::Error)]
enum AcknowledgedError {
    #[error("it ends with write {last}, but write {number} had been acknowledged")]
    LostWrites { last: u64, number: u64 },
    #[error(
        "its last write is number {last}, but `acknowledged` names number {number}: that file is damaged, or \
             belongs to another log"
    )]
    StaleFile { last: u64, number: u64 },
    #[error("`acknowledged` is missing or damaged, so the log may lack acknowledged writes")]
    MissingFile,
}

/// Whether the log may grow while it is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Writer {
    Stopped,
    Running,
}

pub(super) struct Contents {
    pub(super) head: Head,
    pub(super) stored: Stored,
}

impl Contents {
    /// Reads and verifies the log in `path`. Returns `None` if there is no log.
    pub(super) fn read<F: FileSystem>(
        guard: &GuardedFileSystem<F>,
        path: &Path,
        sizes: Sizes,
        writer: Writer,
    ) -> Result<Option<Contents>, LogError> {
        let file = path.join("acknowledged");
        let acknowledged = match std::fs::exists(&file) {
            Ok(true) => last_acknowledged(guard, &file).map_err(|source| disk_error(guard, &file, source))?,
            Ok(false) => None,
            Err(source) => return Err(disk_error(guard, &file, source)),
        };
        let contents = match path.join("log").is_dir() {
            true => {
                let engine = open_engine(guard, path, sizes)?;
                catch_engine_panic(path, || Self::read_engine(&engine, path))?
            }
            false => None,
        };
        let Some(contents) = contents else {
            return match acknowledged {
                None => Ok(None),
                Some(_) => Err(corrupt(path, "`log` is empty, but writes to it had been acknowledged")),
            };
        };
        check_acknowledged(contents.head.write, acknowledged, writer)
            .map_err(|what| corrupt(path, what.to_string()))?;
        Ok(Some(contents))
    }

    fn read_engine<F: FileSystem>(
        engine: &Engine<GuardedFileSystem<F>>,
        path: &Path,
    ) -> Result<Option<Contents>, LogError> {
        if engine.raft_groups().is_empty() {
            return Ok(None);
        }
        let value = |key: &[u8]| {
            let missing = || corrupt(path, format!("its {} is missing", String::from_utf8_lossy(key)));
            engine.get(GROUP, key).ok_or_else(missing)
        };
        let unreadable = |what, error: &dyn std::fmt::Display| {
            corrupt(path, format!("its {what} cannot be read ({error})"))
        };
        let head = Head::decode(value(HEAD)?.as_slice()).map_err(|error| unreadable("head", &error))?;
        let snapshot = StoredSnapshot::decode(value(SNAPSHOT)?.as_slice())
            .map_err(|error| unreadable("snapshot", &error))?;
        let hard_state = HardState::parse_from_bytes(&head.hard_state)
            .map_err(|error| unreadable("hard state", &error))?;
        let last_index = engine.last_index(head.region).unwrap_or(0).max(snapshot.index);
        let mut entries = Vec::new();
        for index in snapshot.index + 1..=last_index {
            match engine.get_entry::<EntryExt>(head.region, index) {
                Ok(Some(entry)) if entry.index == index => entries.push(entry),
                Ok(_) => return Err(corrupt(path, format!("entry {index} of {last_index} is missing"))),
                Err(error) => return Err(corrupt(path, format!("entry {index} cannot be read ({error})"))),
            }
        }
        if (snapshot.index, last_index) != (head.snapshot, head.last_index) {
            return Err(corrupt(
                path,
                format!(
                    "it has the entries {} to {last_index}, but its last write left the entries {} to {}",
                    snapshot.index + 1,
                    head.snapshot + 1,
                    head.last_index
                ),
            ));
        }
        Ok(Some(Contents { head, stored: Stored { hard_state, snapshot, entries } }))
    }
}

fn last_acknowledged<F: FileSystem>(guard: &GuardedFileSystem<F>, file: &Path) -> io::Result<Option<u64>> {
    let handle = guard.open(file, Permission::ReadOnly)?;
    acknowledged::read(&mut guard.new_reader(Arc::new(handle))?)
}

/// Compares the last write with the watermark. A crash can lose at most the last write, or its entry in
/// `acknowledged`.
fn check_acknowledged(last: u64, acknowledged: Option<u64>, writer: Writer) -> Result<(), AcknowledgedError> {
    match acknowledged {
        Some(number) if number > last => Err(AcknowledgedError::LostWrites { last, number }),
        Some(number) if number + 1 < last && writer == Writer::Stopped => {
            Err(AcknowledgedError::StaleFile { last, number })
        }
        None if last > 1 => Err(AcknowledgedError::MissingFile),
        _ => Ok(()),
    }
}
