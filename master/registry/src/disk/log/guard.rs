//! A file system wrapper for raft-engine that can suppress writes and latches the first I/O error.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use raft_engine::env::{FileSystem, Handle, Permission, WriteExt};

use super::LogError;

/// The file, action and cause of an I/O error.
type Failure = (PathBuf, &'static str, Arc<io::Error>);

/// Latches the first error. Every later action fails with that error.
#[derive(Clone, Default)]
struct FirstError(Arc<Mutex<Option<Failure>>>);

impl FirstError {
    fn run<T>(
        &self,
        path: &Path,
        doing: &'static str,
        action: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        let describe = |(file, doing, source): &Failure| {
            io::Error::new(source.kind(), format!("could not {doing} `{}`: {source}", file.display()))
        };
        if let Some(first) = &*self.0.lock() {
            return Err(describe(first));
        }
        action().map_err(|error| {
            let first = (path.into(), doing, Arc::new(error));
            let error = describe(&first);
            *self.0.lock() = Some(first);
            error
        })
    }
}

/// Wraps the file system that raft-engine uses.
///
/// A *read-only* guard turns writes, truncations and deletions into no-ops that report success. The engine
/// truncates whatever it cannot read while opening a log, and whether that is safe must be decided first.
///
/// The first error poisons the guard, because the disk contents are unknown after a failed fsync. The engine
/// panics when an fsync fails, so the guard hides that error from it. Callers must use
/// [`GuardedFileSystem::check`] after each engine call.
pub(crate) struct GuardedFileSystem<F> {
    files: Arc<F>,
    read_only: bool,
    first_error: FirstError,
}

impl<F> Clone for GuardedFileSystem<F> {
    fn clone(&self) -> Self {
        GuardedFileSystem {
            files: Arc::clone(&self.files),
            read_only: self.read_only,
            first_error: self.first_error.clone(),
        }
    }
}

impl<F> GuardedFileSystem<F> {
    pub(crate) fn new(files: Arc<F>) -> Self {
        GuardedFileSystem { files, read_only: false, first_error: FirstError::default() }
    }

    pub(crate) fn read_only(files: Arc<F>) -> Self {
        GuardedFileSystem { files, read_only: true, first_error: FirstError::default() }
    }

    /// Returns the first error, if there was one.
    pub(crate) fn check(&self) -> Result<(), LogError> {
        match &*self.first_error.0.lock() {
            Some((file, doing, source)) => {
                Err(LogError::Disk { file: file.clone(), doing, source: Arc::clone(source) })
            }
            None => Ok(()),
        }
    }

    fn handle<H>(&self, path: &Path, inner: Option<H>, permission: Permission) -> GuardedFile<H> {
        GuardedFile {
            inner: inner.map(Arc::new),
            path: path.into(),
            // The engine truncates damaged files even if it opened them read-only.
            read_only: self.read_only || permission == Permission::ReadOnly,
            end: AtomicUsize::new(usize::MAX),
            first_error: self.first_error.clone(),
        }
    }
}

/// A file opened through a [`GuardedFileSystem`].
pub(crate) struct GuardedFile<H> {
    /// `None` for a file whose creation a read-only guard suppressed.
    inner: Option<Arc<H>>,
    path: PathBuf,
    read_only: bool,
    /// The apparent length after a suppressed truncation.
    end: AtomicUsize,
    first_error: FirstError,
}

impl<H: Handle> Handle for GuardedFile<H> {
    fn truncate(&self, length: usize) -> io::Result<()> {
        match &self.inner {
            Some(file) if !self.read_only => {
                // The engine also truncates when it is dropped, even after an error.
                self.first_error.run(&self.path, "truncate", || file.truncate(length))
            }
            _ => {
                self.end.fetch_min(length, Ordering::Relaxed);
                Ok(())
            }
        }
    }

    fn file_size(&self) -> io::Result<usize> {
        let Some(file) = &self.inner else { return Ok(0) };
        let size = self.first_error.run(&self.path, "read the size of", || file.file_size())?;
        Ok(size.min(self.end.load(Ordering::Relaxed)))
    }

    fn sync(&self) -> io::Result<()> {
        if let Some(file) = self.inner.as_ref().filter(|_| !self.read_only) {
            // Returning the error would panic the engine, so it is only latched.
            let _ = self.first_error.run(&self.path, "sync", || file.sync());
        }
        Ok(())
    }
}

pub(crate) struct GuardedCursor<H, I> {
    file: Arc<GuardedFile<H>>,
    inner: Option<I>,
    offset: u64,
}

impl<H: Handle, I: Read> Read for GuardedCursor<H, I> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let Some(inner) = &mut self.inner else { return Ok(0) };
        let left = (self.file.end.load(Ordering::Relaxed) as u64).saturating_sub(self.offset);
        let at_most = bytes.len().min(usize::try_from(left).unwrap_or(usize::MAX));
        let bytes = &mut bytes[..at_most];
        let n = self.file.first_error.run(&self.file.path, "read", || {
            loop {
                match inner.read(bytes) {
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    result => break result,
                }
            }
        })?;
        self.offset += n as u64;
        Ok(n)
    }
}

impl<H: Handle, I: Write> Write for GuardedCursor<H, I> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let n = match &mut self.inner {
            Some(inner) => self.file.first_error.run(&self.file.path, "write", || {
                loop {
                    match inner.write(bytes) {
                        Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                        Ok(0) if !bytes.is_empty() => break Err(io::ErrorKind::WriteZero.into()),
                        result => break result,
                    }
                }
            })?,
            None => bytes.len(),
        };
        self.offset += n as u64;
        Ok(n)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<H: Handle, I: Seek> Seek for GuardedCursor<H, I> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let outside = || io::Error::from(io::ErrorKind::InvalidInput);
        let to = match to {
            SeekFrom::Start(offset) => offset,
            SeekFrom::Current(by) => self.offset.checked_add_signed(by).ok_or_else(outside)?,
            SeekFrom::End(by) => {
                (self.file.file_size()? as u64).checked_add_signed(by).ok_or_else(outside)?
            }
        };
        if let Some(inner) = &mut self.inner {
            inner.seek(SeekFrom::Start(to))?;
        }
        self.offset = to;
        Ok(to)
    }
}

impl<H: Handle, I: WriteExt> WriteExt for GuardedCursor<H, I> {
    fn truncate(&mut self, length: usize) -> io::Result<()> {
        match &mut self.inner {
            Some(inner) => {
                self.file.first_error.run(&self.file.path, "truncate", || inner.truncate(length))?;
            }
            None => self.file.truncate(length)?,
        }
        self.offset = length as u64;
        Ok(())
    }

    /// Preallocation is only a hint, so its error is not latched. A full disk is detected by the write.
    fn allocate(&mut self, offset: usize, length: usize) -> io::Result<()> {
        match &mut self.inner {
            Some(inner) if self.file.first_error.0.lock().is_none() => inner.allocate(offset, length),
            _ => Ok(()),
        }
    }
}

impl<F: FileSystem> FileSystem for GuardedFileSystem<F> {
    type Handle = GuardedFile<F::Handle>;
    type Reader = GuardedCursor<F::Handle, F::Reader>;
    type Writer = GuardedCursor<F::Handle, F::Writer>;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<Self::Handle> {
        let path = path.as_ref();
        let inner = match self.read_only {
            true => None,
            false => Some(self.first_error.run(path, "create", || self.files.create(path))?),
        };
        Ok(self.handle(path, inner, Permission::ReadWrite))
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<Self::Handle> {
        let path = path.as_ref();
        let permission = if self.read_only { Permission::ReadOnly } else { permission };
        let inner = self.first_error.run(path, "open", || self.files.open(path, permission))?;
        Ok(self.handle(path, Some(inner), permission))
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        let path = path.as_ref();
        if self.read_only {
            return Ok(());
        }
        self.first_error.run(path, "delete", || self.files.delete(path))
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        let (from, to) = (from.as_ref(), to.as_ref());
        if self.read_only {
            return Ok(());
        }
        self.first_error.run(from, "rename", || self.files.rename(from, to))
    }

    fn new_reader(&self, file: Arc<Self::Handle>) -> io::Result<Self::Reader> {
        let inner = file.inner.as_ref().map(|inner| self.files.new_reader(Arc::clone(inner))).transpose()?;
        Ok(GuardedCursor { file, inner, offset: 0 })
    }

    fn new_writer(&self, file: Arc<Self::Handle>) -> io::Result<Self::Writer> {
        let inner = file.inner.as_ref().filter(|_| !self.read_only);
        let inner = inner.map(|inner| self.files.new_writer(Arc::clone(inner))).transpose()?;
        Ok(GuardedCursor { file, inner, offset: 0 })
    }
}
