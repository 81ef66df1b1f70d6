//! Reads a stream on another thread, so that a layer is decompressed while its files are written.

use std::io::{self, Cursor, Read};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread::Scope;

use super::layer::CHUNK_BYTES;

/// How many chunks wait for the reader. It evens out runs of small files, which are slow to write, and large ones.
const CHUNKS_AHEAD: usize = 32;

pub(super) struct ReadAhead {
    chunks: Receiver<io::Result<Vec<u8>>>,
    current: Cursor<Vec<u8>>,
}

impl ReadAhead {
    /// Starts a thread that reads the stream that `open` returns. It ends with the stream, or once the result is dropped.
    pub(super) fn spawn<'scope, R: Read>(
        scope: &'scope Scope<'scope, '_>,
        open: impl FnOnce() -> io::Result<R> + Send + 'scope,
    ) -> ReadAhead {
        let (sender, chunks) = sync_channel(CHUNKS_AHEAD);
        let read_all = {
            let sender = sender.clone();
            move || -> io::Result<()> {
                let mut stream = open()?;
                loop {
                    let mut chunk = vec![0; CHUNK_BYTES];
                    let length = fill(&mut stream, &mut chunk)?;
                    chunk.truncate(length);
                    if length == 0 || sender.send(Ok(chunk)).is_err() {
                        return Ok(());
                    }
                }
            }
        };
        scope.spawn(move || {
            if let Err(error) = read_all() {
                // This fails only if nobody reads any longer.
                let _ = sender.send(Err(error));
            }
        });
        ReadAhead { chunks, current: Cursor::default() }
    }
}

/// Reads until the buffer is full or the stream ends. Returns the number of bytes.
fn fill(stream: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut length = 0;
    while length < buffer.len() {
        match stream.read(&mut buffer[length..])? {
            0 => break,
            n_bytes => length += n_bytes,
        }
    }
    Ok(length)
}

impl Read for ReadAhead {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let is_used_up = self.current.position() == self.current.get_ref().len() as u64;
        if is_used_up && let Ok(chunk) = self.chunks.recv() {
            self.current = Cursor::new(chunk?);
        }
        self.current.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_of_many_chunks_arrives_whole() {
        let sent: Vec<u8> = (0..=250).cycle().take(3 * CHUNK_BYTES + 7).collect();
        let mut received = Vec::new();
        std::thread::scope(|scope| ReadAhead::spawn(scope, || Ok(&sent[..])).read_to_end(&mut received))
            .unwrap();
        assert!(received == sent);
    }

    #[test]
    fn an_error_does_not_look_like_the_end() {
        let open = || io::Result::<io::Empty>::Err(io::ErrorKind::InvalidData.into());
        let read = std::thread::scope(|scope| io::read_to_string(ReadAhead::spawn(scope, open)));
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::InvalidData);
    }

    #[test]
    fn the_thread_of_an_endless_stream_ends_with_the_reader() {
        let mut first = [0];
        std::thread::scope(|scope| ReadAhead::spawn(scope, || Ok(io::repeat(7))).read_exact(&mut first))
            .unwrap();
        assert_eq!(first, [7]);
    }
}
