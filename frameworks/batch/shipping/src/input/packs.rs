//! Uploads an [`Input`] without reading the files that have not changed.
//!
//! The archive is cut into *packs*: a large file, or a run of small entries. Where a run ends depends on the paths, so an edit changes
//! only its own pack. The submitter remembers the chunks of each pack under the stamps of its files, as Git's index does for a file.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{Digests, Entry, Input};
use crate::chunks::ChunkWriter;
use crate::pack::{Source, TRAILER};
use crate::protocol::{ARCHIVE_VERSION, Hash, INPUT, hash};
use crate::{Remote, ShipError};

/// A file of this size is a pack of its own, and a run ends at this size.
const PACK_BYTES: u64 = 512 << 10;
/// A run ends after one path in this many.
const PACK_ENTRIES_AVERAGE: u64 = 128;
/// A file that is younger could change again and keep its stamp. The times of FAT are the coarsest.
const SETTLED_SECS: i64 = 2;

pub(super) fn short_hash(bytes: &[u8]) -> u64 {
    hash(bytes)[..8].iter().fold(0, |short, byte| short << 8 | u64::from(*byte))
}

/// FNV-1a, which is enough to choose where runs end.
fn path_hash(path: &Path) -> u64 {
    let bytes = path.as_os_str().as_encoded_bytes().iter();
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
        >> 32
}

struct Pack<'a> {
    entries: &'a [Entry],
    is_first: bool,
    is_last: bool,
}

/// A pack as it was read.
#[derive(Clone, Serialize, Deserialize)]
struct Packed {
    chunks: Vec<Hash>,
    /// For each entry. `None` for a directory, and for a file that had disappeared.
    digests: Vec<Option<u64>>,
}

/// The packs of a directory's latest snapshot. Losing it only costs time.
pub struct PackCache {
    file: Option<PathBuf>,
    packs: BTreeMap<Hash, Packed>,
    /// In seconds since the Unix epoch. A pack with a later change is not remembered.
    settled_before: i64,
}

impl PackCache {
    /// Reads the cache in `file`, if there is a valid one. `now` is a time from before the scan.
    pub fn open(file: Option<PathBuf>, now: SystemTime) -> PackCache {
        let read =
            |file: &PathBuf| serde_json::from_slice::<Vec<(Hash, Packed)>>(&std::fs::read(file).ok()?).ok();
        let packs = file.as_ref().and_then(read).unwrap_or_default().into_iter().collect();
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as i64;
        PackCache { file, packs, settled_before: now - SETTLED_SECS }
    }

    fn store(&self) -> std::io::Result<()> {
        let Some((file, directory)) = self.file.as_ref().and_then(|file| Some((file, file.parent()?))) else {
            return Ok(());
        };
        std::fs::create_dir_all(directory)?;
        let mut staged = tempfile::NamedTempFile::new_in(directory)?;
        staged.write_all(&serde_json::to_vec(&Vec::from_iter(&self.packs))?)?;
        Ok(staged.persist(file).map(drop)?)
    }
}

impl Pack<'_> {
    fn key(&self) -> Hash {
        let mut key =
            Sha256::new().chain_update([ARCHIVE_VERSION, self.is_first.into(), self.is_last.into()]);
        for entry in self.entries {
            key.update(entry.path.as_os_str().as_encoded_bytes());
            key.update([0]);
            key.update(entry.mode.to_le_bytes());
            key.update(entry.stamp.to_bytes());
        }
        key.finalize().into()
    }

    /// Returns the pack, and whether all its files were as they had been listed.
    fn write(&self, root: &Path, writer: &mut ChunkWriter<'_>) -> Result<(Packed, bool), ShipError> {
        let start = writer.chunks().len();
        let mut digests = Vec::new();
        let mut is_as_listed = true;
        if self.is_first {
            writer.write_all(&[ARCHIVE_VERSION]).map_err(ShipError::archive)?;
        }
        for entry in self.entries {
            let source = Source::open(root, &entry.path, entry.stamp.link)?;
            is_as_listed &= source.as_ref().is_some_and(|source| {
                source.metadata.is_dir() || entry.stamp.is_version_of(&source.metadata)
            });
            digests.push(source.map(|source| write_entry(&source, writer)).transpose()?.flatten());
        }
        if self.is_last {
            writer.write_all(&TRAILER).map_err(ShipError::archive)?;
        }
        writer.cut()?;
        Ok((Packed { chunks: writer.chunks()[start..].to_vec(), digests }, is_as_listed))
    }
}

/// Returns the digest of a file or a symlink. It does not depend on the file's time.
fn write_entry(source: &Source<'_>, writer: &mut ChunkWriter<'_>) -> Result<Option<u64>, ShipError> {
    writer.write_all(&source.header).map_err(ShipError::archive)?;
    let mut version = Vec::new();
    if let Some(target) = &source.target {
        version.extend(target.as_os_str().as_encoded_bytes());
    } else if source.metadata.is_dir() {
        return Ok(None);
    } else if source.metadata.len() < PACK_BYTES {
        source.write_content(&mut version)?;
        writer.write_all(&version).map_err(ShipError::archive)?;
    } else {
        // Its chunks stand for a large file, which is then hashed only once.
        writer.cut()?;
        let start = writer.chunks().len();
        source.write_content(writer)?;
        writer.cut()?;
        version = writer.chunks()[start..].concat();
    }
    let is_executable = source.metadata.mode() & 0o100 != 0;
    version.extend(source.metadata.len().to_le_bytes());
    version.extend([u8::from(is_executable), u8::from(source.target.is_some())]);
    Ok(Some(short_hash(&version)))
}

impl Input {
    /// Identifies the files by their contents.
    ///
    /// # Errors
    /// `File` if a file is unreadable; `Rewritten` if it changes while it is read, and does not only grow.
    pub fn digests(&self, cache: &mut PackCache) -> Result<Digests, ShipError> {
        self.write(cache, &mut ChunkWriter::new(&mut |_, _| Ok(())), |_| true)
    }

    /// Stores the files as the record [`INPUT`]. Returns their [digests](Input::digests), and how many bytes had to be sent.
    pub fn upload(&self, remote: Remote<'_>, cache: &mut PackCache) -> Result<(Digests, u64), ShipError> {
        let mut digests = Digests::new();
        let n_bytes_sent = remote.upload_archive(INPUT, self.archive_bytes(), |writer| {
            let packs = self.packs();
            let known = packs.iter().filter_map(|pack| cache.packs.get(&pack.key()));
            let known = BTreeSet::from_iter(known.flat_map(|packed| packed.chunks.iter().copied()));
            let linked = remote.link(Vec::from_iter(known))?;
            digests = self.write(cache, writer, |chunk| linked.contains(chunk))?;
            Ok(())
        })?;
        Ok((digests, n_bytes_sent))
    }

    /// Reads only the packs that are not in the cache, or that have a chunk for which `is_stored` is false.
    fn write(
        &self,
        cache: &mut PackCache,
        writer: &mut ChunkWriter<'_>,
        is_stored: impl Fn(&Hash) -> bool,
    ) -> Result<Digests, ShipError> {
        let mut remembered = BTreeMap::new();
        let mut digests = Vec::new();
        for pack in self.packs() {
            let key = pack.key();
            let (packed, is_as_listed) = match cache.packs.get(&key) {
                Some(packed) if packed.chunks.iter().all(&is_stored) => {
                    writer.add_stored(&packed.chunks);
                    (packed.clone(), true)
                }
                _ => pack.write(&self.root, writer)?,
            };
            for (entry, digest) in pack.entries.iter().zip(&packed.digests) {
                digests.extend(digest.map(|digest| (entry.path.to_string_lossy().into_owned(), digest)));
            }
            if is_as_listed && pack.entries.iter().all(|entry| entry.stamp.ctime.0 < cache.settled_before) {
                remembered.insert(key, packed);
            }
        }
        let has_changed = !remembered.keys().eq(cache.packs.keys());
        cache.packs = remembered;
        if has_changed && let Err(error) = cache.store() {
            tracing::debug!(%error, "cannot store the cache of the snapshot");
        }
        Ok(digests.into_iter().collect())
    }

    fn packs(&self) -> Vec<Pack<'_>> {
        let mut packs = Vec::new();
        let mut start = 0;
        let mut n_bytes = 0;
        for (position, pair) in self.entries.windows(2).enumerate() {
            let [entry, next] = pair else { continue };
            n_bytes += entry.stamp.archive_bytes();
            let is_boundary = path_hash(&entry.path).is_multiple_of(PACK_ENTRIES_AVERAGE);
            if is_boundary || n_bytes >= PACK_BYTES || next.stamp.size >= PACK_BYTES {
                packs.push(Pack {
                    entries: &self.entries[start..=position],
                    is_first: start == 0,
                    is_last: false,
                });
                (start, n_bytes) = (position + 1, 0);
            }
        }
        packs.push(Pack { entries: &self.entries[start..], is_first: start == 0, is_last: true });
        packs
    }
}
