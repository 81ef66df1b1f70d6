//! An append-only file of checksummed records.
//!
//! ```text
//! header   "MESOSLOG"  version: u32  length: u64  CRC-32 of those 20 bytes: u32
//! record   size: u32  CRC-32 of the size and the body: u32  body
//! ```
//!
//! Numbers are little-endian. An append writes its records, and then the new length into the header. Bytes beyond the length
//! are ignored, so a killed writer leaves all of an append or nothing, and any other difference is [`Damage`], even a
//! truncation between two records. Appends are not fsynced.

use std::path::PathBuf;

use super::{CheckpointError, Disk, Write};

const MAGIC: &[u8; 8] = b"MESOSLOG";
/// The version of the file and of its records. [`Log::open`] is the place for a migration, which must replace the file, because an
/// append writes this version into the header.
const VERSION: u32 = 1;
/// The version of release 1.0.0, which every later release reads.
const OLDEST_VERSION: u32 = 1;
const HEADER_BYTES: usize = 24;
/// The size and the checksum of a record.
const PREFIX_BYTES: usize = 8;
/// How much more than necessary is reserved, so that few appends need to reserve.
const RESERVE_STEP: u64 = 128 << 10;

/// Why a log is not what was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// The file does not exist.
    #[error("it is missing")]
    Missing,
    /// The header is incomplete or has a wrong checksum.
    #[error("it has no valid header")]
    Header,
    /// A later release has written the file, in this version of the format.
    #[error("it has version {0} of the format, and this agent reads {OLDEST_VERSION} to {VERSION}")]
    Version(u32),
    /// The record at this offset is incomplete, or has a wrong checksum or content.
    #[error("the record at byte {0} is cut off or corrupt")]
    Record(u64),
}

/// The writer's position in a log. All methods block.
#[derive(Debug)]
pub struct Log {
    path: PathBuf,
    length: u64,
    /// The offset up to which the file is known to have disk space.
    reserved: u64,
}

impl Log {
    /// Passes each record to `replay`, up to the first one that is damaged or for which `replay` returns false. The next
    /// append continues there.
    ///
    /// # Errors
    ///
    /// Returns `CheckpointError::Read` on an I/O error.
    pub fn open(
        disk: &dyn Disk,
        path: PathBuf,
        mut replay: impl FnMut(&[u8]) -> bool,
    ) -> Result<(Log, Option<Damage>), CheckpointError> {
        let bytes = disk.read(&path)?;
        let mut log = Log { path, length: HEADER_BYTES as u64, reserved: 0 };
        let Some(bytes) = bytes else { return Ok((log, Some(Damage::Missing))) };
        let length = match length_in(&bytes) {
            Ok(length) => length,
            Err(damage) => return Ok((log, Some(damage))),
        };
        while log.length < length {
            match record_in(&bytes[log.length as usize..]).filter(|body| replay(body)) {
                Some(body) => log.length += (PREFIX_BYTES + body.len()) as u64,
                None => break,
            }
        }
        let damage = (log.length != length).then_some(Damage::Record(log.length));
        Ok((log, damage))
    }

    /// The size of the header and the records, in bytes.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Appends all of the records, or none.
    ///
    /// # Errors
    ///
    /// Returns `CheckpointError::Write` on an I/O error, or if the file does not exist.
    pub fn append(&mut self, disk: &dyn Disk, records: &[Vec<u8>]) -> Result<(), CheckpointError> {
        let bytes = frames(records);
        let length = self.length + bytes.len() as u64;
        disk.write(&Write::Append {
            path: self.path.clone(),
            offset: self.length,
            bytes,
            header: header(length),
        })?;
        self.length = length;
        Ok(())
    }

    /// Replaces the whole log, or creates it, with an fsync.
    ///
    /// # Errors
    ///
    /// Returns `CheckpointError::Write` on an I/O error. The previous log then remains.
    pub fn replace(&mut self, disk: &dyn Disk, records: &[Vec<u8>]) -> Result<(), CheckpointError> {
        let frames = frames(records);
        let length = (HEADER_BYTES + frames.len()) as u64;
        disk.write(
            &Write::Replace { path: self.path.clone(), bytes: [header(length), frames].concat() }.durable(),
        )?;
        (self.length, self.reserved) = (length, 0);
        Ok(())
    }

    /// Deletes the log. Only [`replace`](Self::replace) can follow.
    ///
    /// # Errors
    ///
    /// Returns `CheckpointError::Write` on an I/O error.
    pub fn remove(&mut self, disk: &dyn Disk) -> Result<(), CheckpointError> {
        disk.write(&Write::Remove { path: self.path.clone() })
    }

    /// Ensures that another `bytes` can be appended even if the disk fills up.
    ///
    /// # Errors
    ///
    /// Returns `CheckpointError::Write` if the disk is too full for that.
    pub fn reserve(&mut self, disk: &dyn Disk, bytes: u64) -> Result<(), CheckpointError> {
        if self.reserved < self.length + bytes {
            let (offset, length) = (self.length, bytes + RESERVE_STEP);
            disk.write(&Write::Reserve { path: self.path.clone(), offset, length })?;
            self.reserved = offset + length;
        }
        Ok(())
    }
}

fn header(length: u64) -> Vec<u8> {
    let mut bytes = [&MAGIC[..], &VERSION.to_le_bytes(), &length.to_le_bytes()].concat();
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

fn length_in(bytes: &[u8]) -> Result<u64, Damage> {
    let fields = || {
        let (version, rest) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let is_intact =
            u32::from_le_bytes(*rest.first_chunk()?) == crc32fast::hash(&bytes[..HEADER_BYTES - 4]);
        is_intact.then_some((u32::from_le_bytes(*version), u64::from_le_bytes(*length)))
    };
    match fields() {
        Some((version, length)) if (OLDEST_VERSION..=VERSION).contains(&version) => Ok(length),
        Some((other, _)) => Err(Damage::Version(other)),
        None => Err(Damage::Header),
    }
}

/// Covers the size too, so that zeros are no valid record.
fn checksum(body: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&(body.len() as u32).to_le_bytes());
    hasher.update(body);
    hasher.finalize().to_le_bytes()
}

fn frames(records: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for body in records {
        bytes.extend((body.len() as u32).to_le_bytes());
        bytes.extend(checksum(body));
        bytes.extend(body);
    }
    bytes
}

/// Returns the body of the record at the start of `bytes`, if it is intact.
fn record_in(bytes: &[u8]) -> Option<&[u8]> {
    let (size, rest) = bytes.split_first_chunk()?;
    let (expected, rest) = rest.split_first_chunk()?;
    rest.get(..u32::from_le_bytes(*size) as usize).filter(|body| checksum(body) == *expected)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;
    use std::path::Path;

    use super::*;
    use crate::FileSystem;

    fn disk() -> FileSystem {
        FileSystem { directory: "/".into() }
    }

    fn open(path: &Path) -> (Log, Vec<Vec<u8>>, Option<Damage>) {
        let mut records = Vec::new();
        let replay = |body: &[u8]| {
            records.push(body.to_vec());
            true
        };
        let (log, damage) = Log::open(&disk(), path.to_owned(), replay).unwrap();
        (log, records, damage)
    }

    fn written(path: &Path) -> Vec<Vec<u8>> {
        let records = vec![b"first".to_vec(), Vec::new(), b"third".to_vec()];
        let (mut log, _, damage) = open(path);
        assert_eq!(damage, Some(Damage::Missing));
        log.replace(&disk(), &records[..1]).unwrap();
        log.append(&disk(), &records[1..]).unwrap();
        records
    }

    #[test]
    fn every_truncation_and_every_changed_byte_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let (records, intact) = (written(&path), fs::read(&path).unwrap());
        for at in 0..intact.len() {
            let (mut flipped, mut zeroed) = (intact.clone(), intact.clone());
            flipped[at] ^= 0x10;
            zeroed[at..].fill(0);
            for damaged in [intact[..at].to_vec(), flipped, zeroed] {
                fs::write(&path, damaged).unwrap();
                let (mut log, read, damage) = open(&path);
                assert!(damage.is_some() && records.starts_with(&read), "byte {at}");
                log.append(&disk(), &[]).unwrap();
                let (_, again, damage) = open(&path);
                assert_eq!((again, damage), (read, None), "an append repairs it");
            }
        }
    }

    #[test]
    fn an_interrupted_append_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let (records, intact) = (written(&path), fs::read(&path).unwrap());
        let next = frames(&[b"fourth".to_vec()]);
        for n_bytes in 0..=next.len() {
            fs::write(&path, [&intact, &next[..n_bytes]].concat()).unwrap();
            let (_, read, damage) = open(&path);
            assert_eq!((&read, damage), (&records, None));
        }
    }

    #[test]
    fn a_reserve_takes_space_without_growing_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        written(&path);
        let (mut log, ..) = open(&path);
        log.reserve(&disk(), 1 << 20).unwrap();
        let file = fs::metadata(&path).unwrap();
        assert!(file.len() == log.length() && file.blocks() * 512 > 1 << 20, "{file:?}");
    }
}
