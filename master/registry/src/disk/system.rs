//! raft-engine's `FileSystem` trait, implemented on the real file system.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use nix::fcntl::{FallocateFlags, fallocate};
use raft_engine::env::{FileSystem, Handle, Permission, WriteExt};

use super::reserve::Reserve;

/// Replaces raft-engine's default file system, whose errors hide the underlying OS error.
#[derive(Debug, Clone, Default)]
pub(crate) struct System {
    reserve: Option<Arc<Reserve>>,
}

impl System {
    /// Returns a file system that draws on the [`Reserve`] of the registry in `directory`.
    pub(super) fn with_reserve(directory: &Path) -> System {
        System { reserve: Some(Arc::new(Reserve::new(directory))) }
    }

    fn write<T>(&self, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        match &self.reserve {
            Some(reserve) => reserve.cover(write),
            None => write(),
        }
    }
}

pub(crate) struct SystemFile(File, System);

pub(crate) struct Cursor {
    file: Arc<SystemFile>,
    offset: u64,
}

impl FileSystem for System {
    type Handle = SystemFile;
    type Reader = Cursor;
    type Writer = Cursor;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<SystemFile> {
        let create = || OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
        Ok(SystemFile(self.write(create)?, self.clone()))
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<SystemFile> {
        let file = OpenOptions::new().read(true).write(permission == Permission::ReadWrite).open(path)?;
        Ok(SystemFile(file, self.clone()))
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        std::fs::remove_file(path)
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        std::fs::rename(from, to)
    }

    fn new_reader(&self, file: Arc<SystemFile>) -> io::Result<Cursor> {
        Ok(Cursor { file, offset: 0 })
    }

    fn new_writer(&self, file: Arc<SystemFile>) -> io::Result<Cursor> {
        Ok(Cursor { file, offset: 0 })
    }
}

impl Handle for SystemFile {
    fn truncate(&self, length: usize) -> io::Result<()> {
        self.0.set_len(length as u64)
    }

    fn file_size(&self) -> io::Result<usize> {
        self.0.metadata().map(|metadata| metadata.len() as usize)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()?;
        self.1.reserve.iter().for_each(|reserve| reserve.replenish());
        Ok(())
    }
}

impl Read for Cursor {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let n = self.file.0.read_at(bytes, self.offset)?;
        self.offset += n as u64;
        Ok(n)
    }
}

impl Write for Cursor {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let n = self.file.1.write(|| self.file.0.write_at(bytes, self.offset))?;
        self.offset += n as u64;
        Ok(n)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for Cursor {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let outside = || io::Error::from(io::ErrorKind::InvalidInput);
        self.offset = match to {
            SeekFrom::Start(offset) => offset,
            SeekFrom::Current(by) => self.offset.checked_add_signed(by).ok_or_else(outside)?,
            SeekFrom::End(by) => {
                (self.file.file_size()? as u64).checked_add_signed(by).ok_or_else(outside)?
            }
        };
        Ok(self.offset)
    }
}

impl WriteExt for Cursor {
    fn truncate(&mut self, length: usize) -> io::Result<()> {
        self.file.truncate(length)?;
        self.offset = length as u64;
        Ok(())
    }

    /// Preallocates space, so that an fsynced write need not also update the file size. Not all file systems
    /// support this. See fallocate(2).
    fn allocate(&mut self, offset: usize, length: usize) -> io::Result<()> {
        let (Ok(offset), Ok(length)) = (offset.try_into(), length.try_into()) else { return Ok(()) };
        self.file.1.write(|| Ok(fallocate(&self.file.0, FallocateFlags::empty(), offset, length)?))
    }
}
