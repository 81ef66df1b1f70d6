//! Forwards the output of a rank. A slow destination blocks the rank, as a pipe would.

use std::fs::File;
use std::io::{self, Read, Write};
use std::sync::Arc;

use tokio::io::Interest;
use tokio::sync::{mpsc, watch};

use super::Stream;
use super::messages::FromNode;
use super::stdio::End;

/// The size of a read, and the length past which an incomplete line is forwarded.
const CHUNK_BYTES: usize = 32 << 10;
/// The largest capacity that a user can give a pipe by default. See pipe(7).
const PIPE_BYTES_MAX: u64 = 1 << 20;

/// Messages and their data, on the way to the client.
pub(super) type Outbox = mpsc::Sender<(FromNode, Vec<u8>)>;

pub(super) enum Destination {
    Client(Stream),
    File(Arc<File>),
}

pub(super) struct Output {
    pub(super) end: End,
    pub(super) lines: Lines,
    pub(super) destination: Destination,
}

impl Output {
    /// Runs until the stream ends or all ranks have exited. A daemon that keeps the stream open does not prolong the step.
    pub(super) async fn forward(mut self, outbox: Outbox, mut exited: watch::Receiver<()>) -> io::Result<()> {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let read = tokio::select! {
                biased;
                _ = exited.changed() => break,
                read = self.end.async_io(Interest::READABLE, |mut file| file.read(&mut buffer)) => read,
            };
            // A terminal ends with EIO.
            let Ok(length @ 1..) = read else { break };
            self.destination.write(self.lines.push(&buffer[..length]), &outbox).await?;
        }
        let mut rest = self.end.get_ref().take(PIPE_BYTES_MAX);
        while let Ok(length @ 1..) = rest.read(&mut buffer) {
            self.destination.write(self.lines.push(&buffer[..length]), &outbox).await?;
        }
        self.destination.write(self.lines.finish(), &outbox).await
    }
}

impl Destination {
    async fn write(&self, data: Vec<u8>, outbox: &Outbox) -> io::Result<()> {
        match self {
            _ if data.is_empty() => Ok(()),
            Destination::Client(stream) => {
                outbox.send((FromNode::Output(*stream), data)).await.map_err(io::Error::other)
            }
            Destination::File(file) => {
                let mut file = file.clone();
                tokio::task::spawn_blocking(move || file.write_all(&data)).await?
            }
        }
    }
}

/// Labels lines, and holds back an incomplete line.
pub(super) struct Lines {
    label: String,
    is_buffered: bool,
    is_mid_line: bool,
    pending: Vec<u8>,
}

impl Lines {
    pub(super) fn new(label: &str, is_buffered: bool) -> Lines {
        Lines { label: label.to_owned(), is_buffered, is_mid_line: false, pending: Vec::new() }
    }

    /// Returns what can be forwarded now.
    fn push(&mut self, data: &[u8]) -> Vec<u8> {
        if self.label.is_empty() {
            self.pending.extend_from_slice(data);
        } else {
            for line in data.split_inclusive(|&byte| byte == b'\n') {
                if !self.is_mid_line {
                    self.pending.extend_from_slice(self.label.as_bytes());
                }
                self.pending.extend_from_slice(line);
                self.is_mid_line = !line.ends_with(b"\n");
            }
        }
        let incomplete = || self.pending.iter().rev().take_while(|&&byte| byte != b'\n').count();
        let held = self.is_buffered.then(incomplete).filter(|&length| length < CHUNK_BYTES).unwrap_or(0);
        let rest = self.pending.split_off(self.pending.len() - held);
        std::mem::replace(&mut self.pending, rest)
    }

    /// Returns the rest. A labelled line is completed, so that the next label starts a line.
    fn finish(mut self) -> Vec<u8> {
        self.pending.extend(self.is_mid_line.then_some(b'\n'));
        self.pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_labelled_across_reads() {
        let mut lines = Lines::new("1: ", true);
        assert_eq!(lines.push(b"a\nb"), b"1: a\n");
        assert_eq!(lines.push(b"c\n\nd"), b"1: bc\n1: \n");
        assert_eq!(lines.finish(), b"1: d\n");
    }

    #[test]
    fn an_endless_line_is_not_held_back() {
        let mut lines = Lines::new("", true);
        assert_eq!(lines.push(b"a"), b"");
        assert_eq!(lines.push(&[0; CHUNK_BYTES]).len(), CHUNK_BYTES + 1);
        assert_eq!(lines.finish(), b"");
    }
}
