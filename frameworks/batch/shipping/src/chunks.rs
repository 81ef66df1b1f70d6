//! Streams an archive to and from the masters, one chunk at a time.
//!
//! Boundaries depend on the content (Xia et al., "FastCDC", USENIX ATC 2016), so an edit changes only the chunks around it.

use std::io::{self, Cursor, Read, Write};

use fastcdc::v2020::FastCDC;

use crate::protocol::{Data, Hash, Operation, Reply, hash};
use crate::{Remote, ShipError};

const BYTES_MIN: usize = 128 << 10;
const BYTES_AVERAGE: usize = 256 << 10;
const BYTES_MAX: usize = 512 << 10;
/// Sending a smaller chunk is cheaper than asking whether the masters have it.
const LINK_BYTES_MIN: usize = 8 << 10;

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
    hashes: std::slice::Iter<'a, Hash>,
    current: Cursor<Vec<u8>>,
}

impl<'a> ChunkReader<'a> {
    pub(crate) fn new(remote: Remote<'a>, hashes: &'a [Hash]) -> ChunkReader<'a> {
        ChunkReader { remote, hashes: hashes.iter(), current: Cursor::default() }
    }
}

impl Read for ChunkReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.position() == self.current.get_ref().len() as u64
            && let Some(next) = self.hashes.next()
        {
            let chunk = self.remote.read(Operation::GetChunk(*next)).map_err(io::Error::other)?;
            if hash(&chunk) != *next {
                return Err(io::Error::other(ShipError::Corrupt));
            }
            self.current = Cursor::new(chunk);
        }
        self.current.read(buffer)
    }
}
