//! The client's side of a shipment.

use std::path::Path;

use crate::chunks::{ChunkReader, ChunkWriter};
use crate::protocol::{Data, NAMES_MAX, Operation, Reply, Request};
use crate::{Policy, ShipError, Tree, unpack};

/// The maximum size of a shipped directory, and of the files that one attempt writes on one node. The hashes of its chunks
/// fit into one record.
pub const ARCHIVE_BYTES_MAX: u64 = 2 << 30;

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
    /// `TooLarge` above [`ARCHIVE_BYTES_MAX`]; `File` if a file is unreadable, or shrinks while it is read.
    pub fn upload(
        self,
        record: &str,
        root: &Path,
        tree: &Tree,
        progress: &dyn Fn(u64),
    ) -> Result<u64, ShipError> {
        let mut writer = ChunkWriter::new(self, progress);
        tree.pack(root, &mut writer)?;
        writer.drain(0)?;
        self.write(Operation::PutRecord(record.to_owned(), Data(writer.hashes.concat())))?;
        Ok(writer.n_bytes_sent)
    }

    /// Unpacks a record into the directory `root`. Each file appears atomically.
    ///
    /// # Errors
    /// `Missing` without the record; `File` if an entry cannot be written, or its path leaves `root` or passes through a symlink.
    pub fn download(self, record: &str, root: &Path, policy: &mut dyn Policy) -> Result<(), ShipError> {
        let list = self.read(Operation::GetRecord(record.to_owned()))?;
        let (hashes, []) = list.as_chunks() else { return Err(ShipError::Corrupt) };
        unpack::unpack(ChunkReader::new(self, hashes), root, policy)
    }

    /// Stores an empty record.
    pub fn mark(self, record: &str) -> Result<(), ShipError> {
        self.write(Operation::PutRecord(record.to_owned(), Data::default()))
    }

    /// Returns whether any master has the record.
    pub fn has(self, record: &str) -> Result<bool, ShipError> {
        Ok(self.call(Operation::GetRecord(record.to_owned()))? != Reply::Missing)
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
        (self.call(operation)? == Reply::Stored).then_some(()).ok_or(ShipError::Corrupt)
    }

    pub(crate) fn read(self, operation: Operation) -> Result<Vec<u8>, ShipError> {
        match self.call(operation)? {
            Reply::Data(Data(bytes)) => Ok(bytes),
            Reply::Missing => Err(ShipError::Missing),
            _ => Err(ShipError::Corrupt),
        }
    }
}
