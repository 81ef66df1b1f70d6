//! The client's side of a shipment.

use std::cell::Cell;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use crate::chunks::{ChunkReader, ChunkWriter, Manifest};
use crate::protocol::{
    ARCHIVE_VERSION, ArchiveName, Data, LIMIT_BYTES_MAX, NAMES_MAX, OLDEST_ARCHIVE_VERSION, Operation, Reply,
    Request,
};
use crate::unpack::Unpacker;
use crate::{Deletions, EntryKind, ShipError, Tree};

/// An upload is repeated if masters have failed or were restored meanwhile, so that no quorum has all its chunks.
const UPLOADS_MAX: usize = 3;

/// Gets the share of a transfer that is done, from 0 to 1.
pub type Progress<'a> = &'a dyn Fn(f64);

/// A way to the leading master.
pub trait Transport {
    /// Blocks until there is a reply. Repeats the request while the masters are unavailable.
    fn call(&self, request: Request) -> Result<Reply, ShipError>;
}

/// A shipment on the masters. Every method can fail with [`ShipError::Transport`] or [`ShipError::Store`].
#[derive(Clone, Copy)]
pub struct Remote<'a> {
    transport: &'a dyn Transport,
    shipment: u64,
    role: &'a str,
    progress: Progress<'a>,
}

impl<'a> Remote<'a> {
    /// Sends no request.
    pub fn new(transport: &'a dyn Transport, shipment: u64) -> Remote<'a> {
        Remote { transport, shipment, role: "", progress: &drop }
    }

    /// See [`Request::role`].
    pub fn with_role(self, role: &'a str) -> Remote<'a> {
        Remote { role, ..self }
    }

    /// Reports each chunk of an upload or a download.
    pub fn with_progress(self, progress: Progress<'a>) -> Remote<'a> {
        Remote { progress, ..self }
    }

    /// Returns how many bytes the team may store.
    pub fn limit(self) -> Result<u64, ShipError> {
        let Reply::Limit(n_bytes) = self.call(Operation::Limit)? else { return Err(ShipError::Corrupt) };
        Ok(n_bytes)
    }

    /// Stores the entries of `tree`, which are below `root`, as a record. Returns how many bytes had to be sent.
    ///
    /// # Errors
    /// `File` if a file is unreadable; `Rewritten` if it changes while it is read, and does not only grow.
    pub fn upload(self, record: &str, root: &Path, tree: &Tree) -> Result<u64, ShipError> {
        self.upload_changes(record, root, tree, &Deletions::default())
    }

    /// As [`Remote::upload`]. A download of the record first removes the paths in `deleted`.
    pub fn upload_changes(
        self,
        record: &str,
        root: &Path,
        tree: &Tree,
        deleted: &Deletions,
    ) -> Result<u64, ShipError> {
        let (mut n_bytes_sent, size) = (0, tree.archive_bytes().max(1) as f64);
        for _ in 0..UPLOADS_MAX {
            let n_done = Cell::new(0);
            let progress = |n_bytes| {
                n_done.set(n_done.get() + n_bytes);
                (self.progress)((n_done.get() as f64 / size).min(1.0));
            };
            let mut writer = ChunkWriter::new(self, &progress);
            writer.write_all(&[ARCHIVE_VERSION]).map_err(ShipError::archive)?;
            tree.pack(root, deleted, &mut writer)?;
            writer.drain(0)?;
            n_bytes_sent += writer.n_bytes_sent;
            let list = Manifest::write(&writer.hashes, |it| self.write(Operation::PutChunk(Data(it))))?;
            match self.write(Operation::PutRecord(record.to_owned(), Data(list))) {
                Err(ShipError::Missing) => {}
                stored => return stored.map(|()| n_bytes_sent),
            }
        }
        Err(ShipError::Missing)
    }

    /// Unpacks a record into the directory `root`. Each file appears atomically.
    ///
    /// # Errors
    /// `Missing` without the record; `Version` for the format of a later release; `File` if an entry cannot be written, after unpacking the other entries.
    pub fn download(self, record: &str, root: &Path) -> Result<(), ShipError> {
        self.download_to(record, root, |path, _| vec![path.to_owned()])
    }

    /// As [`Remote::download`]. `place` takes the relative path of an entry, and its kind. It returns the paths
    /// below `root` that the entry goes to.
    pub fn download_to(
        self,
        record: &str,
        root: &Path,
        mut place: impl FnMut(&Path, EntryKind) -> Vec<PathBuf>,
    ) -> Result<(), ShipError> {
        let manifest = self.manifest(&self.read(Operation::GetRecord(record.to_owned()))?)?;
        let (mut archive, mut version) = (ChunkReader::new(self, &manifest.data, self.progress), [0]);
        archive.read_exact(&mut version).map_err(ShipError::archive)?;
        if !(OLDEST_ARCHIVE_VERSION..=ARCHIVE_VERSION).contains(&version[0]) {
            return Err(ShipError::Version(version[0]));
        }
        let staging_name = crate::tree::staging_name(self.shipment);
        Unpacker { root, staging_name }.unpack(archive, &mut place)
    }

    pub(crate) fn copy(self, record: &str, to: Remote<'_>) -> Result<(), ShipError> {
        let list = self.read(Operation::GetRecord(record.to_owned()))?;
        for hash in self.manifest(&list)?.into_set() {
            if to.call(Operation::LinkChunk(hash))? != Reply::Stored {
                to.write(Operation::PutChunk(Data(self.read(Operation::GetChunk(hash))?)))?;
            }
        }
        to.write(Operation::PutRecord(record.to_owned(), Data(list)))
    }

    fn manifest(self, record: &[u8]) -> Result<Manifest, ShipError> {
        Manifest::read(record, LIMIT_BYTES_MAX, |hash| self.read(Operation::GetChunk(*hash)).map(Some))?
            .ok_or(ShipError::Corrupt)
    }

    /// Stores an empty record.
    pub fn mark(self, record: &str) -> Result<(), ShipError> {
        self.write(Operation::PutRecord(record.to_owned(), Data::default()))
    }

    /// Returns whether any master has the record.
    pub fn has(self, record: &str) -> Result<bool, ShipError> {
        Ok(self.call(Operation::GetRecord(record.to_owned()))? != Reply::Missing)
    }

    /// Returns the sorted names of the results and the saves.
    pub fn archives(self) -> Result<Vec<ArchiveName>, ShipError> {
        let mut archives: Vec<_> = self.records()?.iter().filter_map(|it| ArchiveName::parse(it)).collect();
        archives.sort_unstable();
        Ok(archives)
    }

    /// Returns the sorted names of all records.
    pub fn records(self) -> Result<Vec<String>, ShipError> {
        let mut all = Vec::new();
        loop {
            let after = all.last().cloned().unwrap_or_default();
            let Reply::Names(names) = self.call(Operation::ListAfter(after))? else {
                return Err(ShipError::Corrupt);
            };
            let is_last = names.len() < NAMES_MAX;
            all.extend(names);
            if is_last {
                return Ok(all);
            }
        }
    }

    pub(crate) fn call(self, operation: Operation) -> Result<Reply, ShipError> {
        match self.transport.call(Request {
            shipment: self.shipment,
            role: self.role.to_owned(),
            operation,
        })? {
            Reply::Failed(error) => Err(error.into()),
            reply => Ok(reply),
        }
    }

    pub(crate) fn write(self, operation: Operation) -> Result<(), ShipError> {
        match self.call(operation)? {
            Reply::Stored => Ok(()),
            Reply::Missing => Err(ShipError::Missing),
            _ => Err(ShipError::Corrupt),
        }
    }

    pub(crate) fn read(self, operation: Operation) -> Result<Vec<u8>, ShipError> {
        match self.call(operation)? {
            Reply::Data(Data(bytes)) => Ok(bytes),
            Reply::Missing => Err(ShipError::Missing),
            _ => Err(ShipError::Corrupt),
        }
    }
}
