//! One output file, its index of times, and the rotation of both.

use std::os::fd::{BorrowedFd, OwnedFd};

use mesos_log_format::{LOSS_FILE, Mark, counter_file, index_file};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, fstat, ftruncate, openat, renameat, statat, unlinkat};
use rustix::io::{Errno, retry_on_intr};
use serde::{Deserialize, Serialize};

use crate::descriptors::Inherited;

/// The rotation limit of one output file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    /// The size of the file, or of its index, at which both are rotated. Must not be 0.
    pub bytes: u64,
    /// The number of rotated files to keep.
    pub kept: u32,
}

/// An output file in a sandbox. If it cannot be written, the output is lost, but the container keeps running.
#[derive(Serialize, Deserialize)]
pub(super) struct LogFile {
    name: String,
    limit: Limit,
    file: Option<Inherited>,
    index: Option<Inherited>,
    index_bytes: u64,
    /// The time of the last mark in the index.
    marked: Option<u64>,
    rotations: u64,
    /// See [`counter_file`].
    counter: Option<Inherited>,
}

impl LogFile {
    /// `file` is the file `name`, open for appending.
    pub(super) fn new(name: &str, file: OwnedFd, limit: Limit) -> LogFile {
        let (name, file) = (name.to_owned(), Some(Inherited(file)));
        LogFile { name, limit, file, index: None, index_bytes: 0, marked: None, rotations: 0, counter: None }
    }

    /// Returns the size of the open file if the container has deleted, renamed or replaced it.
    pub(super) fn displaced_bytes(&self, sandbox: BorrowedFd<'_>) -> Option<u64> {
        let own =
            fstat(self.file.as_ref()?).ok().filter(|it| FileType::from_raw_mode(it.st_mode).is_file())?;
        let is_displaced = match statat(sandbox, &self.name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(named) => (named.st_dev, named.st_ino) != (own.st_dev, own.st_ino),
            Err(error) => error == Errno::NOENT,
        };
        is_displaced.then_some(own.st_size as u64)
    }

    /// Returns whether the sandbox has an empty file with this name.
    pub(super) fn is_empty(&self, sandbox: BorrowedFd<'_>) -> bool {
        statat(sandbox, &self.name, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(|it| it.st_size == 0)
    }

    /// Returns how many bytes are lost: those that could not be written, and those in a displaced file.
    pub(super) fn write(&mut self, sandbox: BorrowedFd<'_>, mut bytes: &[u8], time: u64) -> u64 {
        let displaced = self.displaced_bytes(sandbox);
        match displaced {
            None => {}
            Some(0) if statat(sandbox, &self.name, AtFlags::SYMLINK_NOFOLLOW).is_err() => self.file = None,
            // That keeps what the container has put there, and tells readers to begin again.
            Some(_) => self.rotate(sandbox),
        }
        let mut n_lost = displaced.unwrap_or(0);
        while !bytes.is_empty() {
            if self.file.is_none() {
                self.file = create(sandbox, &self.name);
            }
            // The fetcher and the container can change the file too.
            let size = self.file.as_ref().and_then(|it| fstat(it).ok()).map_or(0, |it| it.st_size as u64);
            let used = if self.index_bytes < self.limit.bytes { size } else { u64::MAX };
            let room = self.limit.bytes.saturating_sub(used).min(bytes.len() as u64) as usize;
            // Rotate at a line break, unless a line is longer than the limit or arrives in pieces.
            let fits = if room == bytes.len() {
                room
            } else {
                let end = bytes[..room].iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
                if end == 0 && size == 0 { room } else { end }
            };
            let (now, later) = bytes.split_at(fits);
            if !now.is_empty() {
                self.mark(sandbox, Mark { offset: size, time });
                n_lost += self.file.as_ref().map_or(now.len(), |file| write_all(file, now)) as u64;
            }
            bytes = later;
            if !bytes.is_empty() {
                self.rotate(sandbox);
            }
        }
        n_lost
    }

    fn mark(&mut self, sandbox: BorrowedFd<'_>, mark: Mark) {
        if self.marked.replace(mark.time) == Some(mark.time) {
            return;
        }
        if self.index.is_none() {
            self.index = create(sandbox, &index_file(&self.name));
        }
        match &self.index {
            Some(index) if write_all(index, &mark.encode()) == 0 => self.index_bytes += Mark::BYTES as u64,
            // A partial mark would shift all later ones.
            Some(index) => _ = ftruncate(index, self.index_bytes),
            None => {}
        }
    }

    fn set_counter(&mut self, sandbox: BorrowedFd<'_>, sequence: u64) {
        if self.counter.is_none() {
            self.counter = create(sandbox, &counter_file(&self.name));
        }
        self.counter.iter().for_each(|counter| _ = ftruncate(counter, sequence));
    }

    fn rotate(&mut self, sandbox: BorrowedFd<'_>) {
        self.set_counter(sandbox, 2 * self.rotations + 1);
        let numbered = |n: u32| if n == 0 { self.name.clone() } else { format!("{}.{n}", self.name) };
        for n in (0..self.limit.kept).rev() {
            let (from, to) = (numbered(n), numbered(n + 1));
            let _ = renameat(sandbox, index_file(&from), sandbox, index_file(&to));
            let _ = renameat(sandbox, from, sandbox, to);
        }
        self.file = create(sandbox, &self.name);
        self.index = create(sandbox, &index_file(&self.name));
        (self.index_bytes, self.marked, self.rotations) = (0, None, self.rotations + 1);
        self.set_counter(sandbox, 2 * self.rotations);
    }
}

/// Creates the [`LOSS_FILE`], unless something is at its path.
pub(super) fn mark_loss(sandbox: BorrowedFd<'_>) {
    create_new(sandbox, LOSS_FILE);
}

/// Replaces a file.
fn create(sandbox: BorrowedFd<'_>, name: &str) -> Option<Inherited> {
    let _ = unlinkat(sandbox, name, AtFlags::empty());
    create_new(sandbox, name)
}

/// Never opens an existing file: the container may have put a symlink, a FIFO or a device there.
fn create_new(sandbox: BorrowedFd<'_>, name: &str) -> Option<Inherited> {
    let flags = OFlags::WRONLY | OFlags::APPEND | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    openat(sandbox, name, flags, Mode::from_raw_mode(0o644)).ok().map(Inherited)
}

/// Returns how many bytes could not be written.
fn write_all(file: &Inherited, mut bytes: &[u8]) -> usize {
    while !bytes.is_empty() {
        let Ok(length @ 1..) = retry_on_intr(|| rustix::io::write(file, bytes)) else { break };
        bytes = &bytes[length..];
    }
    bytes.len()
}
