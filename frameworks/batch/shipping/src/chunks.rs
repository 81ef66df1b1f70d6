//! Streams an archive to and from the masters, one chunk at a time.
//!
//! Boundaries depend on the content (Xia et al., "FastCDC", USENIX ATC 2016), so an edit changes only the chunks around it.

use std::collections::BTreeSet;
use std::io::{self, Cursor, Read, Write};

use fastcdc::v2020::FastCDC;

use crate::protocol::{Data, Hash, OBJECT_BYTES_MAX, Operation, Reply, hash};
use crate::{Progress, Remote, ShipError};

const BYTES_MIN: usize = 128 << 10;
const BYTES_AVERAGE: usize = 256 << 10;
const BYTES_MAX: usize = 512 << 10;
/// Sending a smaller chunk is cheaper than asking whether the masters have it.
const LINK_BYTES_MIN: usize = 8 << 10;

/// A list of this many hashes is continued: its last hash names a chunk with the next list.
const LIST_LEN_MAX: usize = OBJECT_BYTES_MAX / size_of::<Hash>();
/// The least that a continued list stands for.
const LIST_BYTES_MIN: u64 = (BYTES_MIN * (LIST_LEN_MAX - 1)) as u64;

/// The chunks that a record refers to.
#[derive(Default)]
pub(crate) struct Manifest {
    /// The archive, in order.
    pub(crate) data: Vec<Hash>,
    /// The continuations of the record's list.
    lists: Vec<Hash>,
}

impl Manifest {
    /// Returns `None` if the record is malformed, if its archive is surely larger than `limit` bytes, or if `read_chunk` finds
    /// no continuation.
    pub(crate) fn read<E>(
        record: &[u8],
        limit: u64,
        mut read_chunk: impl FnMut(&Hash) -> Result<Option<Vec<u8>>, E>,
    ) -> Result<Option<Manifest>, E> {
        let (mut manifest, mut list) = (Manifest::default(), Some(record.to_vec()));
        while let Some((hashes, [])) = list.as_deref().map(<[u8]>::as_chunks)
            && manifest.lists.len() as u64 <= limit / LIST_BYTES_MIN
        {
            manifest.data.extend(hashes);
            let Some(next) = manifest.data.pop_if(|_| hashes.len() == LIST_LEN_MAX) else {
                return Ok(Some(manifest));
            };
            manifest.lists.push(next);
            list = read_chunk(&next)?;
        }
        Ok(None)
    }

    /// Returns the record of an archive. Calls `write_chunk` with each continuation.
    pub(crate) fn write<E>(
        data: &[Hash],
        mut write_chunk: impl FnMut(Vec<u8>) -> Result<(), E>,
    ) -> Result<Vec<u8>, E> {
        let mut lists = data.chunks(LIST_LEN_MAX - 1).rev().map(<[Hash]>::concat);
        let last = lists.next().unwrap_or_default();
        lists.try_fold(last, |next, mut list| {
            list.extend(hash(&next));
            write_chunk(next).map(|()| list)
        })
    }

    pub(crate) fn into_set(self) -> BTreeSet<Hash> {
        self.data.into_iter().chain(self.lists).collect()
    }
}

pub(crate) struct ChunkWriter<'a> {
    remote: Remote<'a>,
    progress: &'a dyn Fn(u64),
    buffer: Vec<u8>,
    pub(crate) hashes: Vec<Hash>,
    pub(crate) n_bytes_sent: u64,
    /// `tar::Builder` writes a trailer when it is dropped, which must not wait for the masters again.
    has_failed: bool,
}

impl<'a> ChunkWriter<'a> {
    pub(crate) fn new(remote: Remote<'a>, progress: &'a dyn Fn(u64)) -> ChunkWriter<'a> {
        ChunkWriter {
            remote,
            progress,
            buffer: Vec::new(),
            hashes: Vec::new(),
            n_bytes_sent: 0,
            has_failed: false,
        }
    }

    /// Sends chunks until at most `n_kept` bytes are buffered.
    pub(crate) fn drain(&mut self, n_kept: usize) -> Result<(), ShipError> {
        while self.buffer.len() > n_kept {
            let first = FastCDC::new(&self.buffer, BYTES_MIN, BYTES_AVERAGE, BYTES_MAX).next();
            let length = first.map_or(self.buffer.len(), |chunk| chunk.length);
            let rest = self.buffer.split_off(length);
            let chunk = std::mem::replace(&mut self.buffer, rest);
            let hash = hash(&chunk);
            if length < LINK_BYTES_MIN || self.remote.call(Operation::LinkChunk(hash))? != Reply::Stored {
                self.remote.write(Operation::PutChunk(Data(chunk)))?;
                self.n_bytes_sent += length as u64;
            }
            self.hashes.push(hash);
            (self.progress)(length as u64);
        }
        Ok(())
    }
}

impl Write for ChunkWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.has_failed {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        self.buffer.extend_from_slice(bytes);
        self.drain(BYTES_MAX)
            .inspect_err(|_| self.has_failed = true)
            .map(|()| bytes.len())
            .map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) struct ChunkReader<'a> {
    remote: Remote<'a>,
    hashes: &'a [Hash],
    n_read: usize,
    progress: Progress<'a>,
    current: Cursor<Vec<u8>>,
}

impl<'a> ChunkReader<'a> {
    pub(crate) fn new(remote: Remote<'a>, hashes: &'a [Hash], progress: Progress<'a>) -> ChunkReader<'a> {
        ChunkReader { remote, hashes, n_read: 0, progress, current: Cursor::default() }
    }
}

impl Read for ChunkReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.position() == self.current.get_ref().len() as u64
            && let Some(next) = self.hashes.get(self.n_read)
        {
            let chunk = self.remote.read(Operation::GetChunk(*next)).map_err(io::Error::other)?;
            if hash(&chunk) != *next {
                return Err(io::Error::other(ShipError::Corrupt));
            }
            (self.current, self.n_read) = (Cursor::new(chunk), self.n_read + 1);
            (self.progress)(self.n_read as f64 / self.hashes.len() as f64);
        }
        self.current.read(buffer)
    }
}
