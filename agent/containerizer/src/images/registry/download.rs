//! A blob that is read while it is being downloaded.
//!
//! It passes through an unnamed file, so a download never waits for the layers below it to be unpacked.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use ring::digest::{Context as Hash, SHA256};

use super::ImageRegistry;
use crate::images::digest::digits;
use crate::images::error::{PullError, RegistryError};
use crate::images::store::Blob;

enum Event {
    /// The file has this many bytes.
    Grew(u64),
    /// The whole blob matches its digest, or the download has failed.
    Ended(Result<(), RegistryError>),
}

/// The downloader's end.
pub(super) struct BlobWriter {
    file: Arc<File>,
    hash: Hash,
    length: u64,
    events: Sender<Event>,
}

/// The unpacker's end. A read waits for the download, and its bytes are unverified until [`Blob::verify`] succeeds.
pub(super) struct BlobReader<'a> {
    registry: &'a ImageRegistry<'a>,
    file: Arc<File>,
    position: u64,
    length: u64,
    events: Receiver<Event>,
    outcome: Option<Result<(), RegistryError>>,
}

/// Creates an empty blob in the directory `staging`.
pub(super) fn blob_in<'a>(
    registry: &'a ImageRegistry<'a>,
    staging: &Path,
) -> io::Result<(BlobWriter, BlobReader<'a>)> {
    let file = Arc::new(tempfile::tempfile_in(staging)?);
    let (sender, events) = channel();
    let writer = BlobWriter { file: file.clone(), hash: Hash::new(&SHA256), length: 0, events: sender };
    Ok((writer, BlobReader { registry, file, position: 0, length: 0, events, outcome: None }))
}

impl BlobWriter {
    pub(super) fn length(&self) -> u64 {
        self.length
    }

    /// Returns the SHA-256 of the bytes so far, in hex.
    pub(super) fn hash(&self) -> String {
        digits(self.hash.clone().finish())
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        (&*self.file).write_all(bytes)?;
        self.hash.update(bytes);
        self.length += bytes.len() as u64;
        self.send(Event::Grew(self.length));
        Ok(())
    }

    pub(super) fn finish(self, outcome: Result<(), RegistryError>) {
        self.send(Event::Ended(outcome));
    }

    fn send(&self, event: Event) {
        // This fails only if the pull is over.
        let _ = self.events.send(event);
    }
}

impl BlobReader<'_> {
    fn wait_for_event(&mut self) {
        match self.events.recv() {
            Ok(Event::Grew(length)) => self.length = length,
            Ok(Event::Ended(outcome)) => self.outcome = Some(outcome),
            Err(_) => self.outcome = Some(Err(RegistryError::ThreadPanicked)),
        }
    }
}

impl Read for BlobReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.length - self.position < buffer.len() as u64 && self.outcome.is_none() {
            self.wait_for_event();
        }
        let n_wanted = (self.length - self.position).min(buffer.len() as u64) as usize;
        let n_read = self.file.read_at(&mut buffer[..n_wanted], self.position)?;
        self.position += n_read as u64;
        Ok(n_read)
    }
}

impl Blob for BlobReader<'_> {
    fn verify(mut self) -> Result<(), PullError> {
        loop {
            match self.outcome {
                Some(outcome) => return outcome.map_err(|error| self.registry.failed(error)),
                None => self.wait_for_event(),
            }
        }
    }
}
