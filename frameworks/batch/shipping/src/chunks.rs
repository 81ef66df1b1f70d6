//! Cuts an archive into chunks, and lists them in its record.
//!
//! Boundaries depend on the content (Xia et al., "FastCDC", USENIX ATC 2016), so an edit changes only the chunks around it.

use std::collections::BTreeSet;
use std::io::{self, Write};

use bytes::{Bytes, BytesMut};
use fastcdc::v2020::FastCDC;

use crate::ShipError;
use crate::batch::BATCH_BYTES;
use crate::protocol::{Hash, OBJECT_BYTES_MAX, hash};

const BYTES_MIN: usize = 128 << 10;
const BYTES_AVERAGE: usize = 256 << 10;
const BYTES_MAX: usize = 512 << 10;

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

/// Gets each chunk with its name.
type Sink<'a> = &'a mut dyn FnMut(Hash, Bytes) -> Result<(), ShipError>;

pub(crate) struct ChunkWriter<'a> {
    sink: Sink<'a>,
    buffer: BytesMut,
    chunks: Vec<Hash>,
}

impl<'a> ChunkWriter<'a> {
    pub(crate) fn new(sink: Sink<'a>) -> ChunkWriter<'a> {
        ChunkWriter { sink, buffer: BytesMut::new(), chunks: Vec::new() }
    }

    /// Returns the chunks that are complete.
    pub(crate) fn chunks(&self) -> &[Hash] {
        &self.chunks
    }

    /// Ends the current chunk.
    pub(crate) fn cut(&mut self) -> Result<(), ShipError> {
        self.drain(0)
    }

    /// Continues, after a [cut](Self::cut), with chunks that the masters have.
    pub(crate) fn add_stored(&mut self, chunks: &[Hash]) {
        self.chunks.extend(chunks);
    }

    pub(crate) fn finish(mut self) -> Result<Vec<Hash>, ShipError> {
        self.cut()?;
        Ok(self.chunks)
    }

    /// Passes chunks on until at most `n_kept` bytes are buffered.
    fn drain(&mut self, n_kept: usize) -> Result<(), ShipError> {
        while self.buffer.len() > n_kept {
            let first = FastCDC::new(&self.buffer, BYTES_MIN, BYTES_AVERAGE, BYTES_MAX).next();
            let length = first.map_or(self.buffer.len(), |chunk| chunk.length);
            let chunk = self.buffer.split_to(length).freeze();
            let name = hash(&chunk);
            self.chunks.push(name);
            (self.sink)(name, chunk)?;
        }
        Ok(())
    }
}

impl Write for ChunkWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A new buffer begins with a copy of the rest of the old one, so a large archive gets few and large buffers.
        let is_full = self.buffer.capacity() - self.buffer.len() < bytes.len();
        if is_full && self.buffer.len() >= BYTES_MIN {
            self.buffer.reserve(BATCH_BYTES);
        }
        self.buffer.extend_from_slice(bytes);
        self.drain(BYTES_MAX).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
