//! Unpacks an archive that may be hostile: a job's results are written on the submitter's machine.
//!
//! An entry replaces or deletes the file, the symlink or the empty directory at its path, and nothing else. No symlink is followed.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, symlink};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use tar::{Archive, Entry, EntryType};

use crate::ShipError;
use crate::tree::if_present;

const DIRECTORY_MODE: u32 = 0o777;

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
    /// A deletion by a command that has not succeeded, which is only for its next attempt. It is stored as a block device.
    PendingDeletion,
}

/// Takes the relative path of an entry, and its kind. Returns where it goes, relative to the root.
pub(crate) type Place<'a> = dyn FnMut(&Path, EntryKind) -> Vec<PathBuf> + 'a;

pub(crate) struct Unpacker<'a> {
    pub(crate) root: &'a Path,
    /// The name of an incomplete file. It is fixed, so that a download removes what a killed one has left.
    pub(crate) staging_name: String,
}

/// An entry without its owner, and without its setuid and setgid bits.
enum Kind {
    Directory { mode: u32 },
    Symlink(PathBuf),
    File { mode: u32, size: u64, mtime: Duration },
    Deletion { is_pending: bool },
}

impl Kind {
    fn without_details(&self) -> EntryKind {
        match self {
            Kind::Directory { .. } => EntryKind::Directory,
            Kind::Symlink(_) => EntryKind::Symlink,
            Kind::File { .. } => EntryKind::File,
            Kind::Deletion { is_pending: false } => EntryKind::Deletion,
            Kind::Deletion { is_pending: true } => EntryKind::PendingDeletion,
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
                mtime: Duration::from_secs(header.mtime()?),
            },
            (EntryType::Char, _) => Kind::Deletion { is_pending: false },
            (EntryType::Block, _) => Kind::Deletion { is_pending: true },
            _ => return Err(io::Error::other("the type of the entry is not supported")),
        })
    }
}

impl Unpacker<'_> {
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
        if path.file_name().is_none() || !path.components().all(|it| matches!(it, Component::Normal(_))) {
            return Err(ShipError::file("write", &path)(io::Error::other(
                "the path is outside the directory",
            )));
        }
        let kind = Kind::of(entry).map_err(ShipError::file("write", &path))?;
        let is_file = matches!(kind, Kind::File { .. });
        let targets = place(&path, kind.without_details());
        let Some((first, others)) = targets.split_first() else { return Ok(()) };
        self.write(first, &kind, entry).map_err(ShipError::file("write", first))?;
        for other in others {
            let copied = match is_file {
                true => {
                    File::open(self.root.join(first)).and_then(|mut it| self.write(other, &kind, &mut it))
                }
                false => self.write(other, &kind, &mut io::empty()),
            };
            copied.map_err(ShipError::file("write", other))?;
        }
        Ok(())
    }

    fn write(&self, path: &Path, kind: &Kind, content: &mut impl Read) -> io::Result<()> {
        let (mut parent, target) = (self.root.to_owned(), self.root.join(path));
        for name in path.parent().into_iter().flatten() {
            parent.push(name);
            if matches!(kind, Kind::Deletion { .. })
                && !if_present(parent.symlink_metadata())?.is_some_and(|it| it.is_dir())
            {
                return Ok(());
            }
            create_directory(&parent, DIRECTORY_MODE)?;
        }
        let existing = if_present(target.symlink_metadata())?;
        let mut staged = tempfile::Builder::new();
        staged.prefix(&self.staging_name).rand_bytes(0);
        if_present(fs::remove_file(parent.join(&self.staging_name)))?;
        // The archive has deleted the entries of a directory that a file replaces. If others remain, this fails.
        if matches!(kind, Kind::File { .. } | Kind::Symlink(_))
            && existing.as_ref().is_some_and(|it| it.is_dir())
        {
            fs::remove_dir(&target)?;
        }
        match *kind {
            Kind::Deletion { .. } => match existing {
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
                let mut file = staged.make_in(parent, |it| {
                    OpenOptions::new().write(true).create_new(true).mode(mode).open(it)
                })?;
                if io::copy(content, file.as_file_mut())? != size {
                    return Err(ErrorKind::UnexpectedEof.into());
                }
                UNIX_EPOCH.checked_add(mtime).map(|it| file.as_file().set_modified(it)).transpose()?;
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
