//! Unpacks an archive that may be hostile: a job's results are written on the submitter's machine.
//!
//! An entry replaces or deletes the file, the symlink or the empty directory at its path, and nothing else. No symlink is followed.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufWriter, ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, symlink};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use tar::{Archive, Entry, EntryType};

use crate::ShipError;
use crate::tree::{STAGING_PREFIX, STAGING_SUFFIX, if_present};

const DIRECTORY_MODE: u32 = 0o777;
const WRITE_BYTES_MAX: u64 = 256 << 10;

/// What an entry of an archive is.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum EntryKind {
    /// Without its entries, which follow.
    Directory,
    /// It may lead anywhere.
    Symlink,
    /// A regular file.
    File,
    /// Removes a file, a symlink or an empty directory. As in overlayfs, it is stored as a character device.
    Deletion,
}

/// Takes the relative path of an entry, and its kind. Returns where it goes, relative to the root, or `None` to skip it.
pub(crate) type Place<'a> = dyn FnMut(&Path, EntryKind) -> Option<PathBuf> + 'a;

pub(crate) struct Unpacker<'a> {
    root: &'a Path,
}

/// An entry without its owner, and without its setuid and setgid bits.
enum Kind {
    Directory { mode: u32 },
    Symlink(PathBuf),
    File { mode: u32, size: u64, mtime: Option<Duration> },
    Deletion,
}

impl Kind {
    fn without_details(&self) -> EntryKind {
        match self {
            Kind::Directory { .. } => EntryKind::Directory,
            Kind::Symlink(_) => EntryKind::Symlink,
            Kind::File { .. } => EntryKind::File,
            Kind::Deletion => EntryKind::Deletion,
        }
    }

    fn of(entry: &Entry<impl Read>) -> io::Result<Kind> {
        let (header, mode) = (entry.header(), entry.header().mode()? & 0o777);
        Ok(match (header.entry_type(), entry.link_name()?) {
            (EntryType::Directory, _) => Kind::Directory { mode: mode | 0o700 },
            (EntryType::Symlink, Some(target)) => Kind::Symlink(target.into_owned()),
            (EntryType::Regular, _) => Kind::File {
                mode: mode | 0o400,
                size: entry.size(),
                mtime: Some(Duration::from_secs(header.mtime()?)),
            },
            // 1.0.0 wrote the deletions of a command that had not succeeded as block devices.
            (EntryType::Char | EntryType::Block, _) => Kind::Deletion,
            _ => return Err(io::Error::other("the type of the entry is not supported")),
        })
    }
}

/// Returns whether a path is relative, not empty, and has no `..`.
pub(crate) fn is_below_root(path: &Path) -> bool {
    path.file_name().is_some() && path.components().all(|part| matches!(part, Component::Normal(_)))
}

impl<'a> Unpacker<'a> {
    pub(crate) fn new(root: &'a Path) -> Unpacker<'a> {
        Unpacker { root }
    }

    /// Writes a copy of the file, the symlink or the empty directory at `source` to the relative `path`.
    pub(crate) fn copy(&self, source: &Path, path: &Path) -> io::Result<()> {
        let file = source.symlink_metadata()?;
        let mode = file.mode() & 0o777;
        if file.is_dir() {
            return self.write(path, &Kind::Directory { mode }, &mut io::empty());
        }
        if file.is_symlink() {
            return self.write(path, &Kind::Symlink(source.read_link()?), &mut io::empty());
        }
        let mtime = file.modified()?.duration_since(UNIX_EPOCH).ok();
        self.write(path, &Kind::File { mode, size: file.len(), mtime }, &mut File::open(source)?)
    }

    pub(crate) fn write_bytes(&self, path: &Path, mut bytes: &[u8]) -> io::Result<()> {
        self.write(path, &Kind::File { mode: 0o666, size: bytes.len() as u64, mtime: None }, &mut bytes)
    }

    pub(crate) fn remove(&self, path: &Path) -> io::Result<()> {
        self.write(path, &Kind::Deletion, &mut io::empty())
    }

    /// Continues after an entry that cannot be written, and returns the first such error.
    pub(crate) fn unpack(&self, archive: impl Read, place: &mut Place<'_>) -> Result<(), ShipError> {
        let mut result = Ok(());
        for entry in Archive::new(archive).entries().map_err(ShipError::archive)? {
            match self.entry(&mut entry.map_err(ShipError::archive)?, place) {
                failed @ Err(ShipError::File { .. }) => result = result.and(failed),
                other => other?,
            }
        }
        result
    }

    fn entry(&self, entry: &mut Entry<impl Read>, place: &mut Place<'_>) -> Result<(), ShipError> {
        let path: PathBuf = entry.path().map_err(ShipError::archive)?.components().collect();
        if !is_below_root(&path) {
            return Err(ShipError::file("write", &path)(io::Error::other(
                "the path is outside the directory",
            )));
        }
        let kind = Kind::of(entry).map_err(ShipError::file("write", &path))?;
        let Some(target) = place(&path, kind.without_details()) else { return Ok(()) };
        self.write(&target, &kind, entry).map_err(ShipError::file("write", &target))
    }

    fn write(&self, path: &Path, kind: &Kind, content: &mut impl Read) -> io::Result<()> {
        let (mut parent, target) = (self.root.to_owned(), self.root.join(path));
        for name in path.parent().into_iter().flatten() {
            parent.push(name);
            if matches!(kind, Kind::Deletion)
                && !if_present(parent.symlink_metadata())?.is_some_and(|it| it.is_dir())
            {
                return Ok(());
            }
            create_directory(&parent, DIRECTORY_MODE)?;
        }
        let existing = if_present(target.symlink_metadata())?;
        let mut staged = tempfile::Builder::new();
        staged.prefix(STAGING_PREFIX).suffix(STAGING_SUFFIX);
        // The archive has deleted the entries of a directory that a file replaces. If others remain, this fails.
        if matches!(kind, Kind::File { .. } | Kind::Symlink(_))
            && existing.as_ref().is_some_and(|it| it.is_dir())
        {
            fs::remove_dir(&target)?;
        }
        match *kind {
            Kind::Deletion => match existing {
                Some(file) if !file.is_dir() => fs::remove_file(target),
                Some(_) if fs::read_dir(&target)?.next().is_none() => fs::remove_dir(target),
                _ => Ok(()),
            },
            Kind::Directory { mode } => {
                if existing.is_some_and(|it| !it.is_dir()) {
                    fs::remove_file(&target)?;
                }
                create_directory(&target, mode)
            }
            Kind::Symlink(ref to) => Ok(staged.make_in(parent, |it| symlink(to, it))?.persist(target)?),
            Kind::File { mode, size, mtime } => {
                let is_private = existing.is_some_and(|it| it.is_file() && it.mode() & 0o077 == 0);
                let mode = if is_private { mode & 0o700 } else { mode };
                let file = staged.make_in(parent, |it| {
                    OpenOptions::new().write(true).create_new(true).mode(mode).open(it)
                })?;
                let mut writer = BufWriter::with_capacity(size.min(WRITE_BYTES_MAX) as usize, file.as_file());
                let n_copied = io::copy(content, &mut writer)?;
                writer.into_inner()?;
                if n_copied != size {
                    return Err(ErrorKind::UnexpectedEof.into());
                }
                if let Some(time) = mtime.and_then(|mtime| UNIX_EPOCH.checked_add(mtime)) {
                    file.as_file().set_modified(time)?;
                }
                Ok(file.persist(target).map(drop)?)
            }
        }
    }
}

fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    match DirBuilder::new().mode(mode).create(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        Err(_) if !path.symlink_metadata()?.is_dir() => {
            Err(io::Error::other(format!("`{}` is a symlink or a file, not a directory", path.display())))
        }
        _ => Ok(()),
    }
}
