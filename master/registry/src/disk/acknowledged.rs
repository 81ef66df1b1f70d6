//! Records the sequence number of the last acknowledged write, in a file next to the log.
//!
//! A crash may tear the last write to the log. That write was never acknowledged, so it can be dropped. A log
//! that has lost acknowledged writes looks the same from the inside; this number distinguishes the two cases.

use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::Path;
use std::sync::Arc;

use raft_engine::env::{FileSystem, Handle as _};

const SLOT: usize = 24;

/// The first bytes of each slot.
const MAGIC: u64 = 0x6d65_736f_7377_6d31;

/// The file has two slots that are written alternately, so a torn write leaves the other slot intact.
pub(super) struct AckWatermark<F: FileSystem> {
    file: Arc<F::Handle>,
    writer: F::Writer,
}

impl<F: FileSystem> AckWatermark<F> {
    /// Opens or creates the file.
    pub(super) fn open(files: &F, path: &Path) -> io::Result<Self> {
        let file = Arc::new(files.create(path)?);
        let writer = files.new_writer(Arc::clone(&file))?;
        Ok(AckWatermark { file, writer })
    }

    /// Records a write that is about to be acknowledged, and fsyncs the file.
    pub(super) fn set(&mut self, write: u64) -> io::Result<()> {
        self.writer.seek(SeekFrom::Start(write % 2 * SLOT as u64))?;
        self.writer.write_all(&encode(write))?;
        self.file.sync()
    }
}

/// The highest number in the file; `None` when no slot is valid.
pub(super) fn read(file: &mut impl io::Read) -> io::Result<Option<u64>> {
    let mut bytes = Vec::new();
    file.take(2 * SLOT as u64).read_to_end(&mut bytes)?;
    let (slots, _) = bytes.as_chunks::<SLOT>();
    Ok(slots.iter().filter_map(decode).max())
}

fn encode(write: u64) -> [u8; SLOT] {
    let mut slot = [0; SLOT];
    slot[..8].copy_from_slice(&MAGIC.to_le_bytes());
    slot[8..16].copy_from_slice(&write.to_le_bytes());
    let sum = checksum(&slot[..16]);
    slot[16..].copy_from_slice(&sum.to_le_bytes());
    slot
}

/// The number in a slot, if the slot is valid.
fn decode(slot: &[u8; SLOT]) -> Option<u64> {
    let write = u64::from_le_bytes(*slot[8..].first_chunk()?);
    (encode(write) == *slot).then_some(write)
}

/// FNV-1a, 64 bits: it only has to detect a torn write.
fn checksum(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::disk::System;

    #[test]
    fn the_number_survives_reopening_and_a_torn_write() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("acknowledged");
        let stored = || read(&mut fs::File::open(&path).unwrap()).unwrap();
        for write in 1..=3 {
            AckWatermark::open(&System::default(), &path).unwrap().set(write).unwrap();
            assert_eq!(stored(), Some(write));
        }
        // Write 3 is in the second slot. If that slot is torn, the first slot is used.
        let mut bytes = fs::read(&path).unwrap();
        bytes[SLOT + 18] ^= 1;
        fs::write(&path, &bytes).unwrap();
        assert_eq!(stored(), Some(2));
        fs::write(&path, &bytes[..SLOT - 1]).unwrap();
        assert_eq!(stored(), None);
    }
}
