//! The client's side of a shipment.

use std::path::Path;

use crate::chunks::{ChunkReader, ChunkWriter};
use crate::protocol::{Data, Hash, NAMES_MAX, Operation, Reply, Request, ResultName};
use crate::unpack::Unpacker;
use crate::{Policy, ShipError, Tree, Versions};

/// The maximum size of a shipped directory, and of the files that one attempt writes on one node. The hashes of its chunks
/// fit into one record.
pub const ARCHIVE_BYTES_MAX: u64 = 2 << 30;
/// An upload is repeated if masters have failed or were restored meanwhile, so that no quorum has all its chunks.
const UPLOADS_MAX: usize = 3;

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
}

impl<'a> Remote<'a> {
    /// Sends no request.
    pub fn new(transport: &'a dyn Transport, shipment: u64) -> Remote<'a> {
        Remote { transport, shipment }
    }

    /// Stores the entries of `tree`, which are below `root`, as a record. Calls `progress` with the size of each chunk.
    /// Returns how many bytes had to be sent.
    ///
    /// # Errors
    /// `File` if a file is unreadable, or shrinks while it is read.
    pub fn upload(
        self,
        record: &str,
        root: &Path,
        tree: &Tree,
        ancestors: &Versions,
        progress: &dyn Fn(u64),
    ) -> Result<u64, ShipError> {
        let mut n_bytes_sent = 0;
        for _ in 0..UPLOADS_MAX {
            let mut writer = ChunkWriter::new(self, progress);
            tree.pack(root, ancestors, &mut writer)?;
            writer.drain(0)?;
            n_bytes_sent += writer.n_bytes_sent;
            match self.write(Operation::PutRecord(record.to_owned(), Data(writer.hashes.concat()))) {
                Err(ShipError::Missing) => {}
                stored => return stored.map(|()| n_bytes_sent),
            }
        }
        Err(ShipError::Missing)
    }

    /// Unpacks a record into the directory `root`. Each file appears atomically.
    ///
    /// # Errors
    /// `Missing` without the record; `File` if an entry cannot be written, after unpacking the other entries.
    pub fn download(self, record: &str, root: &Path, policy: &mut dyn Policy) -> Result<(), ShipError> {
        let staging_name = crate::tree::staging_name(self.shipment);
        Unpacker { root, policy, staging_name }.unpack(ChunkReader::new(self, &self.chunks_of(record)?))
    }

    pub(crate) fn copy(self, record: &str, to: Remote<'_>) -> Result<(), ShipError> {
        let hashes = self.chunks_of(record)?;
        for hash in &hashes {
            if to.call(Operation::LinkChunk(*hash))? != Reply::Stored {
                to.write(Operation::PutChunk(Data(self.read(Operation::GetChunk(*hash))?)))?;
            }
        }
        to.write(Operation::PutRecord(record.to_owned(), Data(hashes.concat())))
    }

    fn chunks_of(self, record: &str) -> Result<Vec<Hash>, ShipError> {
        let list = self.read(Operation::GetRecord(record.to_owned()))?;
        let (hashes, []) = list.as_chunks() else { return Err(ShipError::Corrupt) };
        Ok(hashes.to_vec())
    }

    /// Stores an empty record.
    pub fn mark(self, record: &str) -> Result<(), ShipError> {
        self.write(Operation::PutRecord(record.to_owned(), Data::default()))
    }

    /// Returns whether any master has the record.
    pub fn has(self, record: &str) -> Result<bool, ShipError> {
        Ok(self.call(Operation::GetRecord(record.to_owned()))? != Reply::Missing)
    }

    /// Returns the sorted names of the results.
    pub fn results(self) -> Result<Vec<ResultName>, ShipError> {
        let mut results: Vec<_> = self.records()?.iter().filter_map(|it| ResultName::parse(it)).collect();
        results.sort_unstable();
        Ok(results)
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
        match self.transport.call(Request { shipment: self.shipment, operation })? {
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
