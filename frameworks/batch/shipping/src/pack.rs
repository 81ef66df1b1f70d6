//! Writes archives: one byte with the version, and then tar data in the GNU format.

use std::collections::BTreeSet;
use std::fs::{File, Metadata};
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};

use tar::{Builder, EntryType, Header};

use crate::protocol::ARCHIVE_VERSION;
use crate::tree::{Link, if_present, portable_target};
use crate::{ShipError, Tree};

pub(crate) const BLOCK_BYTES: u64 = 512;
/// The end of tar data.
pub(crate) const TRAILER: [u8; 2 * BLOCK_BYTES as usize] = [0; _];
const READ_BYTES_MAX: u64 = 256 << 10;

/// Writes the entries of `tree` that still exist, after the `deleted` paths.
pub(crate) fn write_archive(
    root: &Path,
    tree: &Tree,
    deleted: &BTreeSet<PathBuf>,
    to: &mut impl Write,
) -> Result<(), ShipError> {
    to.write_all(&[ARCHIVE_VERSION]).map_err(ShipError::archive)?;
    // A directory is deleted after its entries, and before a file takes its place.
    for path in deleted.iter().rev() {
        deletion(path).and_then(|header| to.write_all(&header)).map_err(ShipError::archive)?;
    }
    for (path, stamp) in tree.entries() {
        let Some(source) = Source::open(root, path, stamp.link)? else { continue };
        to.write_all(&source.header).map_err(ShipError::archive)?;
        source.write_content(to)?;
    }
    to.write_all(&TRAILER).map_err(ShipError::archive)
}

fn deletion(path: &Path) -> io::Result<Vec<u8>> {
    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::Char);
    header.set_mode(0);
    header.set_size(0);
    encode(header, path, None)
}

/// Returns the blocks that precede an entry's content. A long name takes several.
fn encode(mut header: Header, path: &Path, target: Option<&Path>) -> io::Result<Vec<u8>> {
    let mut builder = Builder::new(Vec::new());
    match target {
        Some(target) => builder.append_link(&mut header, path, target)?,
        None => builder.append_data(&mut header, path, io::empty())?,
    }
    Ok(std::mem::take(builder.get_mut()))
}

/// A file, a symlink or a directory on its way into an archive.
pub(crate) struct Source<'a> {
    name: &'a Path,
    pub(crate) header: Vec<u8>,
    pub(crate) metadata: Metadata,
    /// Of a symlink.
    pub(crate) target: Option<PathBuf>,
    content: Option<File>,
}

impl<'a> Source<'a> {
    /// Opens the entry `name` below `root`. Returns `None` if it has disappeared.
    pub(crate) fn open(root: &Path, name: &'a Path, link: Link) -> Result<Option<Source<'a>>, ShipError> {
        if_present(Source::try_open(root, name, link)).map_err(ShipError::file("read", name))
    }

    fn try_open(root: &Path, name: &'a Path, link: Link) -> io::Result<Source<'a>> {
        let path = root.join(name);
        let mut metadata = if link == Link::Followed { path.metadata()? } else { path.symlink_metadata()? };
        let mut content = None;
        if metadata.is_file() {
            // Another file may have been renamed to this path meanwhile.
            metadata = content.insert(File::open(&path)?).metadata()?;
        }
        let mut target = None;
        if metadata.is_symlink() {
            target = Some(portable_target(path.read_link()?, root, name));
        }
        let mut header = Header::new_gnu();
        header.set_metadata(&metadata);
        if content.is_none() {
            // The mtime of a directory changes with its ignored entries, and would change the chunk.
            header.set_mtime(0);
        }
        let header = encode(header, name, target.as_deref())?;
        Ok(Source { name, header, metadata, target, content })
    }

    /// Writes what follows the header.
    ///
    /// # Errors
    /// `Rewritten` if the file has changed since it was opened. A file that has only grown, as a log does, is written as it was.
    pub(crate) fn write_content(&self, to: &mut impl Write) -> Result<(), ShipError> {
        let Some(file) = &self.content else { return Ok(()) };
        let size = self.metadata.len();
        let mut copy = || {
            let mut reader = BufReader::with_capacity(size.min(READ_BYTES_MAX) as usize, file.take(size));
            let n_copied = io::copy(&mut reader, to)?;
            to.write_all(&TRAILER[..(size.next_multiple_of(BLOCK_BYTES) - size) as usize])?;
            let after = file.metadata()?;
            io::Result::Ok(
                n_copied == size && (after.modified()? == self.metadata.modified()? || after.len() > size),
            )
        };
        let is_intact = copy().map_err(ShipError::file("read", self.name))?;
        if is_intact { Ok(()) } else { Err(ShipError::Rewritten(self.name.to_owned())) }
    }
}
