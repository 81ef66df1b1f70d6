//! The files of a service's mount that are too large for its spec.
//!
//! They are one tar archive without times or owners, so the same files give the same archive on every computer. Its *index* is a
//! chunk with the name and the length of each other chunk, and the hash of the index identifies the archive. Each archive is a
//! shipment of its own, in the namespace of its team.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use sha2::{Digest, Sha256};
use tar::{Builder, EntryType, Header};

use crate::chunks::ChunkWriter;
use crate::protocol::{Hash, INPUT, Operation, hash};
use crate::{Remote, ShipError, Transport};

/// The maximum size of an archive. Its index then fits into one chunk.
pub const BYTES_MAX: u64 = 2 << 30;

const INDEX_ENTRY_BYTES: usize = size_of::<Hash>() + size_of::<u32>();
const READ_BYTES: usize = 256 << 10;

/// Returns the owner of the archives of the services below the top-level `group`, which usually is a team.
pub fn namespace(group: &str) -> String {
    format!("mounts:{group}")
}

/// Returns the shipment of the archive with this index.
pub fn shipment(index: &Hash) -> u64 {
    index[..8].iter().fold(0, |id, byte| id << 8 | u64::from(*byte))
}

/// Returns the chunk that has the byte at `offset`, and that byte's position in it. `None` is the end of the archive.
pub(crate) fn locate(index: &[u8], mut offset: u64) -> Option<(Hash, usize)> {
    for entry in index.as_chunks::<INDEX_ENTRY_BYTES>().0 {
        let (name, length) = entry.split_first_chunk()?;
        let length = u64::from(u32::from_be_bytes(length.try_into().ok()?));
        if offset < length {
            return Some((*name, offset as usize));
        }
        offset -= length;
    }
    None
}

/// The local files of a mount.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct MountFiles {
    /// A file or a directory.
    pub root: PathBuf,
    /// `root` and its entries, with each directory before its contents. Symlinks are followed.
    pub paths: Vec<PathBuf>,
    /// The path of `root` in the archive.
    pub name: PathBuf,
}

/// What one reading of [`MountFiles`] has found.
#[derive(Debug, Clone)]
pub struct Packed {
    index: Vec<u8>,
    sha256: Hash,
    n_bytes: u64,
}

impl Packed {
    /// Returns the hash of the archive's index.
    pub fn index(&self) -> Hash {
        hash(&self.index)
    }

    /// Returns the hash of the archive.
    pub fn sha256(&self) -> Hash {
        self.sha256
    }
}

impl MountFiles {
    /// Reads all files, and sends nothing.
    ///
    /// # Errors
    /// `File` if one is unreadable; `Rewritten` if one shrinks while it is read.
    pub fn pack(&self) -> Result<Packed, ShipError> {
        let mut index = Vec::new();
        let mut contents = Sha256::new();
        let mut n_bytes = 0;
        let mut add = |name: Hash, chunk: Bytes| {
            index.extend(name);
            index.extend((chunk.len() as u32).to_be_bytes());
            contents.update(&chunk);
            n_bytes += chunk.len() as u64;
            Ok(())
        };
        let mut writer = ChunkWriter::new(&mut add);
        self.write(&mut writer)?;
        writer.finish()?;
        Ok(Packed { index, sha256: contents.finalize().into(), n_bytes })
    }

    /// Stores the archive for the services below `group`. Sends only the chunks that the masters lack.
    ///
    /// # Errors
    /// `Rewritten` if the files are no longer as they were `packed`, and the errors of [`Remote::upload`].
    pub fn upload(
        &self,
        packed: &Packed,
        transport: &dyn Transport,
        group: &str,
        progress: crate::Progress<'_>,
    ) -> Result<(), ShipError> {
        let remote =
            Remote::new(transport, shipment(&packed.index())).with_role(group).with_progress(progress);
        let expected = packed.index.chunks(INDEX_ENTRY_BYTES).map(|entry| &entry[..size_of::<Hash>()]);
        remote.upload_archive(INPUT, packed.n_bytes, |writer| {
            self.write(writer)?;
            writer.cut()?;
            if !writer.chunks().iter().map(Hash::as_slice).eq(expected.clone()) {
                return Err(ShipError::Rewritten(self.root.clone()));
            }
            // The record lists the index too, so that the masters keep it.
            remote.write(Operation::PutChunk(packed.index.clone().into()))?;
            writer.add_stored(&[packed.index()]);
            Ok(())
        })?;
        Ok(())
    }

    fn write(&self, to: &mut impl Write) -> Result<(), ShipError> {
        let mut archive = Builder::new(to);
        for path in &self.paths {
            let mut name = self.name.clone();
            name.extend(path.strip_prefix(&self.root).unwrap_or(path));
            append(&mut archive, path, &name).map_err(ShipError::file("read", path))?;
        }
        archive.finish().map_err(ShipError::archive)
    }
}

fn append(archive: &mut Builder<impl Write>, path: &Path, name: &Path) -> io::Result<()> {
    let metadata = fs::metadata(path)?;
    let mode = metadata.permissions().mode() & 0o777;
    let mut header = Header::new_gnu();
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    if metadata.is_dir() {
        header.set_entry_type(EntryType::Directory);
        // An agent without root must be able to remove its contents.
        header.set_mode(mode | 0o700);
        header.set_size(0);
        return archive.append_data(&mut header, name, io::empty());
    }
    header.set_mode(mode);
    header.set_size(metadata.len());
    let capacity = READ_BYTES.min(metadata.len() as usize);
    let mut content = BufReader::with_capacity(capacity, File::open(path)?).take(metadata.len());
    archive.append_data(&mut header, name, &mut content)?;
    if content.limit() > 0 {
        return Err(io::Error::other(ShipError::Rewritten(path.to_owned())));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pack(content: &[u8]) -> Packed {
        let directory = tempfile::tempdir().expect("a directory");
        let root = directory.path().join("site");
        fs::write(&root, content).expect("written");
        MountFiles { paths: vec![root.clone()], root, name: ".files/a".into() }.pack().expect("packed")
    }

    #[test]
    fn an_archive_depends_only_on_the_contents() {
        let [one, same, other] = [b"v1", b"v1", b"v2"].map(|content| pack(content).index());
        assert_eq!(one, same);
        assert_ne!(one, other);
    }

    #[test]
    fn the_index_finds_every_byte_and_the_end() {
        let packed = pack(&vec![7; 3 << 20]);
        assert!(packed.index.len() > INDEX_ENTRY_BYTES);
        let first_length = u32::from_be_bytes(packed.index[32..36].try_into().unwrap());
        let position = |offset| locate(&packed.index, offset).map(|(_, position)| position);
        assert_eq!([0, 5, first_length.into()].map(position), [Some(0), Some(5), Some(0)]);
        assert!(position(packed.n_bytes - 1).is_some());
        assert_eq!(position(packed.n_bytes), None);
    }
}
