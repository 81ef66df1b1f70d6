//! Unpacks an archive that may be hostile: a job's results are written on the submitter's machine.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, symlink};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use tar::{Archive, Entry, EntryType};
use tempfile::TempPath;

use crate::tree::{NEVER_SHIPPED, if_present};
use crate::{ARCHIVE_BYTES_MAX, ShipError, Stamp};

const COMPARED_BYTES: u64 = 64 << 10;

/// A file or symlink of an archive that differs from what is at its path.
pub struct Incoming<'a> {
    /// Relative to the root, without `.` and `..`.
    pub path: &'a Path,
    /// What is there now, unless it is a directory.
    pub existing: Option<Stamp>,
    /// Whether a directory is there now.
    pub is_blocked: bool,
    /// Whether the entry is a symlink.
    pub is_symlink: bool,
}

/// Where an entry goes. Paths are relative to the root.
#[derive(Debug, PartialEq)]
pub enum Placement {
    /// To its own path.
    Replace,
    /// To its own path, after the existing file is moved to this path.
    BackUpTo(PathBuf),
    /// To this path.
    Divert(PathBuf),
}

/// Decides what happens to existing files.
pub trait Policy {
    /// Called before an entry is moved into place.
    fn place(&mut self, incoming: &Incoming<'_>) -> Placement;

    /// Called once the entry's own path has the entry's content.
    fn placed(&mut self, _path: &Path, _stamp: Stamp) {}
}

/// The policy that overwrites every file.
pub struct Replace;

impl Policy for Replace {
    fn place(&mut self, _: &Incoming<'_>) -> Placement {
        Placement::Replace
    }
}

pub(crate) fn unpack(archive: impl Read, root: &Path, policy: &mut dyn Policy) -> Result<(), ShipError> {
    for entry in Archive::new(archive).entries().map_err(ShipError::archive)? {
        let mut entry = entry.map_err(ShipError::archive)?;
        let path: PathBuf = entry.path().map_err(ShipError::archive)?.components().collect();
        unpack_entry(&mut entry, root, &path, policy).map_err(ShipError::file("write", &path))?;
    }
    Ok(())
}

fn unpack_entry(
    entry: &mut Entry<impl Read>,
    root: &Path,
    path: &Path,
    policy: &mut dyn Policy,
) -> io::Result<()> {
    let (target, kind) = (resolve(root, path)?, entry.header().entry_type());
    if kind.is_dir() {
        return create_directory(&target);
    }
    let staged = stage(entry, target.parent().unwrap_or(root))?;
    let existing = if_present(target.symlink_metadata())?;
    if existing.is_none() || !is_identical(&staged, &target)? {
        let is_blocked = existing.as_ref().is_some_and(fs::Metadata::is_dir);
        let existing = existing.as_ref().filter(|_| !is_blocked).map(Stamp::of);
        match policy.place(&Incoming { path, existing, is_blocked, is_symlink: kind.is_symlink() }) {
            Placement::Replace => {}
            Placement::BackUpTo(backup) => fs::rename(&target, resolve(root, &backup)?)?,
            Placement::Divert(other) => return Ok(staged.persist(resolve(root, &other)?)?),
        }
        staged.persist(&target)?;
    }
    policy.placed(path, Stamp::of(&target.symlink_metadata()?));
    Ok(())
}

/// Joins the paths, and creates the parent directories. No entry can replace a directory, so the result stays below `root`.
fn resolve(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let is_allowed = |part| matches!(part, Component::Normal(name) if !NEVER_SHIPPED.iter().any(|it| name.eq_ignore_ascii_case(it)));
    if path.as_os_str().is_empty() || !path.components().all(is_allowed) {
        return Err(io::Error::other("a job may not write to this path"));
    }
    let mut parent = root.to_owned();
    for part in path.parent().into_iter().flatten() {
        parent.push(part);
        create_directory(&parent)?;
    }
    Ok(root.join(path))
}

fn create_directory(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        Err(_) if !path.symlink_metadata()?.is_dir() => {
            Err(io::Error::other(format!("`{}` is a symlink or a file, not a directory", path.display())))
        }
        _ => Ok(()),
    }
}

/// Writes an entry under a temporary name. Drops its owner and its setuid and setgid bits.
fn stage(entry: &mut Entry<impl Read>, directory: &Path) -> io::Result<TempPath> {
    let (names, header) = (tempfile::Builder::new(), entry.header().clone());
    if let (EntryType::Symlink, Some(target)) = (header.entry_type(), entry.link_name()?) {
        return Ok(names.make_in(directory, |path| symlink(&target, path))?.into_temp_path());
    }
    if header.entry_type() != EntryType::Regular || entry.size() > ARCHIVE_BYTES_MAX {
        return Err(io::Error::other("the type or the size of the entry is not supported"));
    }
    let mode = header.mode()? & 0o777 | 0o400;
    let mut file = names
        .make_in(directory, |path| OpenOptions::new().write(true).create_new(true).mode(mode).open(path))?;
    if io::copy(entry, file.as_file_mut())? != entry.size() {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    if let Some(mtime) = UNIX_EPOCH.checked_add(Duration::from_secs(header.mtime()?)) {
        file.as_file().set_modified(mtime)?;
    }
    Ok(file.into_temp_path())
}

fn is_identical(new: &Path, old: &Path) -> io::Result<bool> {
    let summary =
        |path: &Path| path.symlink_metadata().map(|it| (it.file_type(), it.len(), it.mode() & 0o100));
    if summary(new)? != summary(old)? {
        return Ok(false);
    }
    if new.is_symlink() {
        return Ok(new.read_link()? == old.read_link()?);
    }
    let (new, old) = (File::open(new)?, File::open(old)?);
    let next_block = |file: &File| {
        let mut block = Vec::new();
        file.take(COMPARED_BYTES).read_to_end(&mut block).map(|_| block)
    };
    loop {
        match (next_block(&new)?, next_block(&old)?) {
            (new, old) if new != old => return Ok(false),
            (new, _) if new.is_empty() => return Ok(true),
            _ => {}
        }
    }
}
