//! Messages on a stream socket: one line of JSON each, with descriptors attached to its first byte.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::descriptors;

const READ_BYTES: usize = 16 << 10;
/// The longest message. The list of all containers has their environments.
const LINE_BYTES_MAX: usize = 1 << 30;

pub(crate) fn encode(message: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    Ok(line)
}

/// Sends an encoded message. Blocks.
pub(crate) fn send(socket: &UnixStream, mut line: &[u8], files: Vec<OwnedFd>) -> io::Result<()> {
    let mut files: Vec<_> = files.iter().map(AsFd::as_fd).collect();
    while !line.is_empty() {
        line = &line[descriptors::send(socket, line, &std::mem::take(&mut files))?..];
    }
    Ok(())
}

/// What has been received and not yet consumed.
#[derive(Default)]
pub(crate) struct Inbox {
    bytes: Vec<u8>,
    /// How many of `bytes` are known to have no line break.
    n_searched: usize,
    /// The descriptors of each message that has some.
    files: VecDeque<Vec<OwnedFd>>,
}

impl Inbox {
    /// Returns the next message. Fails with `UnexpectedEof` if the peer has closed the socket, and with `WouldBlock` if
    /// the socket does not block and the message is incomplete.
    pub(crate) fn receive<M: DeserializeOwned>(&mut self, socket: &UnixStream) -> io::Result<M> {
        loop {
            if let Some(at) = self.bytes[self.n_searched..].iter().position(|byte| *byte == b'\n') {
                let end = std::mem::take(&mut self.n_searched) + at;
                let message = serde_json::from_slice(&self.bytes[..end]);
                self.bytes.drain(..=end);
                return Ok(message?);
            }
            self.n_searched = self.bytes.len();
            if self.n_searched > LINE_BYTES_MAX {
                return Err(io::Error::other("a message is too long"));
            }
            let mut buffer = [0; READ_BYTES];
            let (length, files) = descriptors::receive(socket, &mut buffer)?;
            if length == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.bytes.extend(&buffer[..length]);
            self.files.extend(files);
        }
    }

    /// Takes the descriptors of the message that was just received. Call it for exactly the messages that have some.
    pub(crate) fn take_files(&mut self) -> Vec<OwnedFd> {
        self.files.pop_front().unwrap_or_default()
    }
}
