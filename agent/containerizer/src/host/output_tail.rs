//! Keeps the end of a check command's output, to explain why the check failed.

use std::io::{self, PipeWriter, Read};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Small enough for the message of a status update.
const BYTES_MAX: usize = 200;
/// How long to wait for EOF after the command has exited. A background process may keep the pipe open.
const EOF_TIMEOUT: Duration = Duration::from_millis(500);

/// The last 200 bytes that a command wrote to stdout and stderr.
#[derive(Default)]
pub struct OutputTail {
    bytes: Arc<Mutex<Vec<u8>>>,
    /// Each channel disconnects when its pipe reaches EOF.
    eofs: Vec<Receiver<()>>,
}

fn append(tail: &Mutex<Vec<u8>>, data: &[u8]) {
    let mut tail = tail.lock().unwrap_or_else(PoisonError::into_inner);
    tail.extend_from_slice(data);
    let excess = tail.len().saturating_sub(BYTES_MAX);
    tail.drain(..excess);
}

impl OutputTail {
    pub(crate) fn push(&self, data: &[u8]) {
        append(&self.bytes, data);
    }

    /// Returns a pipe for the command. A thread records its content.
    ///
    /// # Errors
    ///
    /// Fails if the process is out of file descriptors or threads.
    pub fn pipe(&mut self) -> io::Result<PipeWriter> {
        let (mut reader, writer) = io::pipe()?;
        // So that a command of any user can open `/dev/stderr`.
        rustix::fs::fchmod(&writer, rustix::fs::Mode::from_raw_mode(0o666))?;
        let (bytes, (open, eof)) = (self.bytes.clone(), channel());
        std::thread::Builder::new().spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(n @ 1..) = reader.read(&mut buffer) {
                append(&bytes, &buffer[..n]);
            }
            drop(open);
        })?;
        self.eofs.push(eof);
        Ok(writer)
    }

    /// Returns the output as one line without control characters. Blocks for up to 500 ms per open pipe.
    pub fn into_line(self) -> String {
        for eof in &self.eofs {
            let _ = eof.recv_timeout(EOF_TIMEOUT);
        }
        let bytes = self.bytes.lock().unwrap_or_else(PoisonError::into_inner);
        String::from_utf8_lossy(&bytes).replace(char::is_control, " ").trim().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_is_one_bounded_line_even_if_a_pipe_stays_open() {
        let mut tail = OutputTail::default();
        let _open = tail.pipe().unwrap();
        tail.push(&[b'x'; 1000]);
        tail.push(b"\nno\x1bcache\n");
        assert_eq!(tail.into_line(), "x".repeat(190) + " no cache");
    }
}
