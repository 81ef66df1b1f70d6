//! Unpacks an archive that may be hostile: a job's results are written on the submitter's machine.

use std::fs::{self, DirBuilder, Metadata, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use tar::{Archive, Entry, EntryType};
use tempfile::TempPath;

use crate::protocol::{Hash, hex};
use crate::tree::if_present;
use crate::versions::{ANCESTORS, version_of};
use crate::{ARCHIVE_BYTES_MAX, REPLACED, ShipError, Stamp};

const DIRECTORY_MODE: u32 = 0o777;

/// An entry of an archive that differs from what is at its path. A parent directory counts as an entry.
pub struct Incoming<'a> {
    /// Relative to the root, without `.` and `..`.
    pub path: &'a Path,
    /// A regular file, a symlink or a directory.
    pub kind: EntryType,
    /// What is there now, unless it is a directory.
    pub existing: Option<Stamp>,
    /// Whether a directory is there now.
    pub is_blocked: bool,
    /// Whether the entry's writer had started from the content that is there now.
    pub supersedes: bool,
}

/// Where an entry goes. Paths are relative to the root.
#[derive(Debug, PartialEq)]
pub enum Placement {
    /// To its own path. Whatever is there is deleted.
    Replace,
    /// To its own path, after the existing file is moved to this path.
    BackUpTo(PathBuf),
    /// To this path.
    Divert(PathBuf),
    /// Nowhere, because a newer version is there.
    Skip,
}

/// Decides what happens to existing files.
pub trait Policy {
    /// Returns the path to use for an entry.
    fn rename(&mut self, path: PathBuf) -> PathBuf {
        path
    }

    /// Called before an entry is moved into place.
    fn place(&mut self, incoming: &Incoming<'_>) -> Placement;

    /// Called once the path of a file or symlink has the entry's content, whose hash is `version`.
    fn placed(&mut self, path: &Path, stamp: Stamp, version: Hash);
}

pub(crate) struct Unpacker<'a> {
    pub(crate) root: &'a Path,
    pub(crate) policy: &'a mut dyn Policy,
    /// The name of an incomplete file. It is fixed, so that a download removes what a killed one has left.
    pub(crate) staging_name: String,
}

impl Unpacker<'_> {
    /// Continues after an entry that cannot be written, and returns the first such error.
    pub(crate) fn unpack(&mut self, archive: impl Read) -> Result<(), ShipError> {
        let mut result = Ok(());
        for entry in Archive::new(archive).entries().map_err(ShipError::archive)? {
            let mut entry = entry.map_err(ShipError::archive)?;
            let path = self.policy.rename(entry.path().map_err(ShipError::archive)?.components().collect());
            match self.entry(&mut entry, &path).map_err(ShipError::file("write", &path)) {
                failed @ Err(ShipError::File { .. }) => result = result.and(failed),
                other => other?,
            }
        }
        result
    }

    /// Enters the parents one by one, so that nothing is written through a symlink.
    fn entry(&mut self, entry: &mut Entry<impl Read>, path: &Path) -> io::Result<()> {
        let is_inside = path.components().all(|part| matches!(part, Component::Normal(_)));
        let name = path.file_name().filter(|_| is_inside);
        let name = name.ok_or_else(|| io::Error::other("the path is outside the directory"))?;
        let mut parent = PathBuf::new();
        for part in path.parent().into_iter().flatten() {
            let Some(entered) = self.directory(&parent.join(part), DIRECTORY_MODE, "")? else {
                return Ok(());
            };
            parent = entered;
        }
        let (path, ancestors) = (parent.join(name), ancestors(entry)?);
        if entry.header().entry_type().is_dir() {
            return self
                .directory(&path, entry.header().mode()? & DIRECTORY_MODE | 0o700, &ancestors)
                .map(drop);
        }
        let staged = self.stage(entry, &self.root.join(parent))?;
        self.file(staged, &path, entry.header().entry_type(), &ancestors)
    }

    /// Returns where the directory is, or `None` if it is skipped.
    fn directory(&mut self, path: &Path, mode: u32, ancestors: &str) -> io::Result<Option<PathBuf>> {
        if self.root.join(path).symlink_metadata().is_ok_and(|it| it.is_dir()) {
            return Ok(Some(path.to_owned()));
        }
        let Some(path) = self.make_room(path, EntryType::Directory, ancestors)? else { return Ok(None) };
        create_directory(&self.root.join(&path), mode).map(|()| Some(path))
    }

    fn file(&mut self, staged: TempPath, path: &Path, kind: EntryType, ancestors: &str) -> io::Result<()> {
        let (target, version) = (self.root.join(path), version_of(&staged)?);
        let summary = |path: &Path| {
            path.symlink_metadata().ok().map(|it| (it.file_type(), it.len(), it.mode() & 0o100))
        };
        if summary(&staged) != summary(&target) || version_of(&target).ok() != Some(version) {
            // A private file stays private.
            if kind.is_file()
                && target.symlink_metadata().is_ok_and(|it| it.is_file() && it.mode() & 0o077 == 0)
            {
                fs::set_permissions(&staged, Permissions::from_mode(staged.metadata()?.mode() & 0o700))?;
            }
            let Some(destination) = self.make_room(path, kind, ancestors)? else { return Ok(()) };
            staged.persist(self.root.join(&destination))?;
            if destination != path {
                return Ok(());
            }
        }
        self.policy.placed(path, Stamp::of(&target.symlink_metadata()?), version);
        Ok(())
    }

    /// Carries out the policy's decision. Returns where the entry goes.
    fn make_room(&mut self, path: &Path, kind: EntryType, ancestors: &str) -> io::Result<Option<PathBuf>> {
        let target = self.root.join(path);
        let found = if_present(target.symlink_metadata())?;
        let is_blocked = found.as_ref().is_some_and(Metadata::is_dir);
        let existing = found.as_ref().filter(|_| !is_blocked).map(Stamp::of);
        let supersedes =
            !ancestors.is_empty() && version_of(&target).is_ok_and(|it| ancestors.contains(&hex(&it)));
        match self.policy.place(&Incoming { path, kind, existing, is_blocked, supersedes }) {
            Placement::Replace if is_blocked => fs::remove_dir_all(target)?,
            Placement::Replace if kind.is_dir() && existing.is_some() => fs::remove_file(target)?,
            Placement::Replace => {}
            Placement::BackUpTo(backup) => self.back_up(&target, &backup)?,
            Placement::Divert(other) => return Ok(Some(other)),
            Placement::Skip => return Ok(None),
        }
        Ok(Some(path.to_owned()))
    }

    /// Appends `~` to the names that earlier backups have taken for another type of file.
    fn back_up(&self, file: &Path, backup: &Path) -> io::Result<()> {
        let (mut path, mut parts) = (self.root.to_owned(), backup.iter().enumerate().peekable());
        while let Some((depth, part)) = parts.next() {
            let is_parent = parts.peek().is_some();
            path.push(part);
            while path.symlink_metadata().is_ok_and(|it| it.is_dir() != is_parent) {
                path.as_mut_os_string().push("~");
            }
            if is_parent {
                // The file may have been protected only by its own directory.
                create_directory(&path, 0o700)?;
                // A backup may be a secret whose new path no rule matches. This keeps it out of Git and of later jobs.
                let rules = path.join(".gitignore");
                if depth == 1 && part == REPLACED && rules.symlink_metadata().is_err() {
                    fs::write(rules, "*\n")?;
                }
            }
        }
        fs::rename(file, path)
    }

    /// Writes an entry under the staging name. Drops its owner and its setuid and setgid bits.
    fn stage(&self, entry: &mut Entry<impl Read>, directory: &Path) -> io::Result<TempPath> {
        if_present(fs::remove_file(directory.join(&self.staging_name)))?;
        let (mut name, header) = (tempfile::Builder::new(), entry.header().clone());
        name.prefix(&self.staging_name).rand_bytes(0);
        if let (EntryType::Symlink, Some(target)) = (header.entry_type(), entry.link_name()?) {
            return Ok(name.make_in(directory, |path| symlink(&target, path))?.into_temp_path());
        }
        if header.entry_type() != EntryType::Regular || entry.size() > ARCHIVE_BYTES_MAX {
            return Err(io::Error::other("the type or the size of the entry is not supported"));
        }
        let mode = header.mode()? & 0o777 | 0o400;
        let mut file = name.make_in(directory, |path| {
            OpenOptions::new().write(true).create_new(true).mode(mode).open(path)
        })?;
        if io::copy(entry, file.as_file_mut())? != entry.size() {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        if let Some(mtime) = UNIX_EPOCH.checked_add(Duration::from_secs(header.mtime()?)) {
            file.as_file().set_modified(mtime)?;
        }
        Ok(file.into_temp_path())
    }
}

fn ancestors(entry: &mut Entry<impl Read>) -> io::Result<String> {
    let found = entry.pax_extensions()?.into_iter().flatten().flatten().find(|it| it.key() == Ok(ANCESTORS));
    Ok(found.and_then(|it| it.value().ok()).unwrap_or_default().to_owned())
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
