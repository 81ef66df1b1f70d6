//! The client's side of a shipment.

use std::collections::BTreeSet;
use std::io::{self, Cursor, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::batch::{BATCH_BYTES, BATCH_ITEMS_MAX, Item};
use crate::chunks::{ChunkWriter, Manifest};
use crate::protocol::{
    ARCHIVE_VERSION, ArchiveName, Data, Hash, LIMIT_BYTES_MAX, NAMES_MAX, OLDEST_ARCHIVE_VERSION, Operation,
    Reply, Request,
};
use crate::transfer::{Downloader, Uploader};
use crate::unpack::Unpacker;
use crate::{EntryKind, ShipError, Tree, pack};

/// An upload is repeated if masters have failed or were restored meanwhile, so that no quorum has all its chunks.
const UPLOADS_MAX: usize = 3;

/// Gets the share of a transfer that is done, from 0 to 1.
pub type Progress<'a> = &'a (dyn Fn(f64) + Sync);

/// A way to the leading master.
pub trait Transport: Sync {
    /// Sends one [batch](crate::batch). Blocks until there are replies to the first requests, at least to one. Repeats the requests
    /// while the masters are unavailable.
    fn call(&self, requests: &[Request]) -> Result<Vec<Reply>, ShipError>;

    /// Returns how many calls may wait for their replies at the same time.
    fn n_lanes(&self) -> usize {
        1
    }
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

    /// Reports the progress of uploads and downloads.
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
        self.upload_changes(record, root, tree, &BTreeSet::new())
    }

    /// As [`Remote::upload`]. A download of the record first removes the paths in `deleted`.
    pub fn upload_changes(
        self,
        record: &str,
        root: &Path,
        tree: &Tree,
        deleted: &BTreeSet<PathBuf>,
    ) -> Result<u64, ShipError> {
        self.upload_archive(record, tree.archive_bytes(), |writer| {
            pack::write_archive(root, tree, deleted, writer)
        })
    }

    /// Stores what `write` writes, which is about `size` bytes, as a record. Returns how many bytes had to be sent.
    pub(crate) fn upload_archive(
        self,
        record: &str,
        size: u64,
        mut write: impl FnMut(&mut ChunkWriter<'_>) -> Result<(), ShipError>,
    ) -> Result<u64, ShipError> {
        let mut n_bytes_sent = 0;
        for _ in 0..UPLOADS_MAX {
            let (n_bytes, writes) = self.upload_chunks(record, size, &mut write)?;
            n_bytes_sent += n_bytes;
            match self.write_all(writes) {
                Err(ShipError::Missing) => {}
                stored => return stored.map(|()| n_bytes_sent),
            }
        }
        Err(ShipError::Missing)
    }

    /// Uploads all batches but the last. Returns the bytes of all, and the last batch, which ends with the record: a small
    /// archive thus takes one round trip.
    fn upload_chunks(
        self,
        record: &str,
        size: u64,
        write: &mut impl FnMut(&mut ChunkWriter<'_>) -> Result<(), ShipError>,
    ) -> Result<(u64, Vec<Operation>), ShipError> {
        std::thread::scope(|scope| {
            let mut uploader = Uploader::new(self, scope);
            let mut n_done = 0;
            let mut add = |name, chunk: Bytes| {
                n_done += chunk.len();
                self.report(n_done as f64 / size.max(1) as f64);
                uploader.add(name, chunk)
            };
            let mut writer = ChunkWriter::new(&mut add);
            write(&mut writer)?;
            let chunks = writer.finish()?;
            let list = Manifest::write(&chunks, |list| self.write(Operation::PutChunk(list.into())))?;
            let (n_bytes, mut writes) = uploader.finish()?;
            writes.push(Operation::PutRecord(record.to_owned(), list.into()));
            Ok((n_bytes, writes))
        })
    }

    /// Unpacks a record into the directory `root`. Each file appears atomically.
    ///
    /// # Errors
    /// `Missing` without the record; `Version` for the format of a later release; `File` if an entry cannot be written, after
    /// unpacking the other entries.
    pub fn download(self, record: &str, root: &Path) -> Result<(), ShipError> {
        self.download_to(record, root, |path, _| Some(path.to_owned()))
    }

    /// As [`Remote::download`]. `place` takes the relative path of an entry, and its kind. It returns the path below `root` that the
    /// entry goes to, or `None` to skip it.
    pub fn download_to(
        self,
        record: &str,
        root: &Path,
        mut place: impl FnMut(&Path, EntryKind) -> Option<PathBuf>,
    ) -> Result<(), ShipError> {
        self.download_all(&[record.to_owned()], root, |_, path, kind| place(path, kind))?
            .into_iter()
            .collect()
    }

    /// As [`Remote::download_to`], for several records in one stream. `place` also gets the position of the record.
    ///
    /// Returns for each record whether it is unpacked, or else its `Missing` or `File` error. Any other error ends the download.
    pub fn download_all(
        self,
        records: &[String],
        root: &Path,
        mut place: impl FnMut(usize, &Path, EntryKind) -> Option<PathBuf>,
    ) -> Result<Vec<Result<(), ShipError>>, ShipError> {
        let mut all_chunks = Vec::new();
        let mut lengths = Vec::new();
        for record in self.read_records(records)? {
            let chunks = record.map(|list| self.manifest(&list)).transpose()?.map(|manifest| manifest.data);
            lengths.push(chunks.as_ref().map(Vec::len));
            all_chunks.extend(chunks.unwrap_or_default());
        }
        let unpacker = Unpacker::new(root);
        std::thread::scope(|scope| {
            let mut downloader = Downloader::new(self, &all_chunks, scope);
            let mut outcomes = Vec::new();
            for (position, length) in lengths.into_iter().enumerate() {
                let Some(n_unread) = length else {
                    outcomes.push(Err(ShipError::Missing));
                    continue;
                };
                let mut archive =
                    ChunkReader { downloader: &mut downloader, n_unread, current: Cursor::default() };
                let unpacked = check_version(&mut archive).and_then(|()| {
                    unpacker.unpack(&mut archive, &mut |path, kind| place(position, path, kind))
                });
                match unpacked {
                    Ok(()) | Err(ShipError::Missing | ShipError::File { .. }) => outcomes.push(unpacked),
                    Err(error) => return Err(error),
                }
                archive.skip_rest()?;
            }
            Ok(outcomes)
        })
    }

    /// Adds these records to another shipment. Chunks travel only if the owner's other shipments cannot supply them.
    ///
    /// # Errors
    /// `Missing` if this shipment lacks one of them.
    pub fn copy(self, records: &[String], to: Remote<'_>) -> Result<(), ShipError> {
        let mut chunks = BTreeSet::new();
        let mut puts = Vec::new();
        for (name, list) in records.iter().zip(self.read_records(records)?) {
            let list = list.ok_or(ShipError::Missing)?;
            chunks.extend(self.manifest(&list)?.into_set());
            puts.push(Operation::PutRecord(name.clone(), list.into()));
        }
        let linked = to.link(chunks.iter().copied().collect())?;
        for name in chunks.difference(&linked) {
            to.write(Operation::PutChunk(self.read(Operation::GetChunk(*name))?.into()))?;
        }
        to.write_all(puts)
    }

    fn read_records(self, records: &[String]) -> Result<Vec<Option<Vec<u8>>>, ShipError> {
        let replies = self.call_all(records.iter().cloned().map(Operation::GetRecord))?;
        replies.into_iter().map(data_of).collect()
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

    /// Returns the sorted names of the archives from workers.
    pub fn archives(self) -> Result<Vec<ArchiveName>, ShipError> {
        let mut archives: Vec<_> =
            self.records()?.iter().filter_map(|name| ArchiveName::parse(name)).collect();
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

    /// Performs one operation. A [`Reply::Failed`] is an error.
    pub fn call(self, operation: Operation) -> Result<Reply, ShipError> {
        self.call_all([operation])?.pop().ok_or(ShipError::Corrupt)
    }

    /// Adds those of the chunks that the masters have, and returns them.
    pub(crate) fn link(self, chunks: Vec<Hash>) -> Result<BTreeSet<Hash>, ShipError> {
        let replies = self.call_all(chunks.iter().copied().map(Operation::LinkChunk))?;
        let linked = chunks.into_iter().zip(replies).filter(|(_, reply)| *reply == Reply::Stored);
        Ok(linked.map(|(name, _)| name).collect())
    }

    pub(crate) fn write(self, operation: Operation) -> Result<(), ShipError> {
        self.write_all(vec![operation])
    }

    pub(crate) fn write_all(self, operations: Vec<Operation>) -> Result<(), ShipError> {
        self.call_all(operations)?.into_iter().try_for_each(|reply| match reply {
            Reply::Stored => Ok(()),
            Reply::Missing => Err(ShipError::Missing),
            _ => Err(ShipError::Corrupt),
        })
    }

    pub(crate) fn read(self, operation: Operation) -> Result<Vec<u8>, ShipError> {
        data_of(self.call(operation)?)?.ok_or(ShipError::Missing)
    }

    /// Returns a reply for each operation, in as few batches as they fit into.
    fn call_all(self, operations: impl IntoIterator<Item = Operation>) -> Result<Vec<Reply>, ShipError> {
        let requests = self.requests(operations);
        let mut replies = Vec::new();
        while replies.len() < requests.len() {
            replies.extend(self.call_once(first_batch(&requests[replies.len()..]))?);
        }
        Ok(replies)
    }

    /// Returns the replies to the first requests.
    pub(crate) fn call_once(self, requests: &[Request]) -> Result<Vec<Reply>, ShipError> {
        let replies = self.transport.call(requests)?;
        if replies.is_empty() || replies.len() > requests.len() {
            return Err(ShipError::Corrupt);
        }
        let check = |reply| match reply {
            Reply::Failed(error) => Err(ShipError::Store(error)),
            reply => Ok(reply),
        };
        replies.into_iter().map(check).collect()
    }

    pub(crate) fn requests(self, operations: impl IntoIterator<Item = Operation>) -> Vec<Request> {
        let request = |operation| Request { shipment: self.shipment, role: self.role.to_owned(), operation };
        operations.into_iter().map(request).collect()
    }

    pub(crate) fn n_lanes(self) -> usize {
        self.transport.n_lanes()
    }

    pub(crate) fn report(self, share_done: f64) {
        (self.progress)(share_done.min(1.0));
    }
}

fn first_batch(requests: &[Request]) -> &[Request] {
    let mut n_bytes = 0;
    let mut length = 0;
    while length < requests.len().min(BATCH_ITEMS_MAX) && n_bytes < BATCH_BYTES {
        n_bytes += requests[length].split().1.len();
        length += 1;
    }
    &requests[..length]
}

fn data_of(reply: Reply) -> Result<Option<Vec<u8>>, ShipError> {
    match reply {
        Reply::Data(Data(bytes)) => Ok(Some(bytes.into())),
        Reply::Missing => Ok(None),
        _ => Err(ShipError::Corrupt),
    }
}

/// Reads the first byte of an archive. This is the place for a migration.
fn check_version(archive: &mut impl Read) -> Result<(), ShipError> {
    let mut version = [0];
    archive.read_exact(&mut version).map_err(ShipError::archive)?;
    match version {
        [OLDEST_ARCHIVE_VERSION..=ARCHIVE_VERSION] => Ok(()),
        [other] => Err(ShipError::Version(other)),
    }
}

/// One archive of a download.
struct ChunkReader<'a, 'scope, 'env> {
    downloader: &'a mut Downloader<'scope, 'env>,
    /// How many of the downloader's next chunks belong to this archive.
    n_unread: usize,
    current: Cursor<Bytes>,
}

impl ChunkReader<'_, '_, '_> {
    fn skip_rest(self) -> Result<(), ShipError> {
        (0..self.n_unread).try_for_each(|_| self.downloader.next_chunk().map(drop))
    }
}

impl Read for ChunkReader<'_, '_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.position() == self.current.get_ref().len() as u64 && self.n_unread > 0 {
            self.n_unread -= 1;
            let chunk = self.downloader.next_chunk().and_then(|chunk| chunk.ok_or(ShipError::Missing));
            self.current = Cursor::new(chunk.map_err(io::Error::other)?);
        }
        self.current.read(buffer)
    }
}
