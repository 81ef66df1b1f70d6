//! The system calls behind each kind of [`Write`](super::Write).

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, symlink};
use std::path::Path;

pub(super) fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new("."))
}

/// Calls `create`, and again with the directories above `path` if they are missing. Most of the time they exist.
fn with_directories<T>(path: &Path, create: impl Fn() -> io::Result<T>) -> io::Result<T> {
    match create() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs::create_dir_all(parent(path))?;
            create()
        }
        created => created,
    }
}

/// Only the agent's user may read the file: descriptions of executors hold their environment.
pub(super) fn replace(path: &Path, bytes: &[u8], syncs: bool) -> io::Result<()> {
    // A new file needs no temporary name: readers take an empty file, or a part of a message, for a missing file.
    if !syncs {
        match with_directories(path, || {
            OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
        }) {
            // ext4 begins to write a file out when it replaces another, which takes half a millisecond. Each framework
            // that comes back to the agent would pay that twice. An empty file is a marker, whose time counts.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                if !bytes.is_empty() && fs::read(path).is_ok_and(|old| old == bytes) {
                    return Ok(());
                }
            }
            created => return created?.write_all(bytes).inspect_err(|_| drop(fs::remove_file(path))),
        }
    }
    let mut file = with_directories(path, || tempfile::NamedTempFile::new_in(parent(path)))?;
    file.write_all(bytes)?;
    if syncs {
        file.as_file().sync_all()?;
    }
    file.persist(path).map_err(|error| error.error)?;
    Ok(())
}

/// Syncs a file or directory, and all directories above it on its disk. Any of them may be new.
pub(super) fn sync_upwards(path: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, NotFound, PermissionDenied};
    let mut device = None;
    for path in path.ancestors() {
        let file = match File::open(path) {
            // The agent has not made this one.
            Err(error) if matches!(error.kind(), NotFound | PermissionDenied) => continue,
            opened => opened?,
        };
        let here = file.metadata()?.dev();
        if *device.get_or_insert(here) != here {
            break;
        }
        match file.sync_all() {
            // Some file systems cannot sync directories.
            Err(error) if error.kind() == InvalidInput => {}
            synced => synced?,
        }
    }
    Ok(())
}

pub(super) fn append(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file =
        with_directories(path, || OpenOptions::new().create(true).append(true).mode(0o600).open(path))?;
    let whole = file.metadata()?.len();
    file.write_all(bytes).inspect_err(|_| {
        // Remove the partial record, because it would make later ones unreadable. If this fails, too, the reader
        // reports it.
        let _ = file.set_len(whole);
    })
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        // A read-only disk reports an error even if the file does not exist.
        Err(error) if fs::exists(path).unwrap_or(true) => Err(error),
        _ => Ok(()),
    }
}

pub(super) fn rename(path: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(parent(to))?;
    match fs::rename(path, to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        renamed => renamed,
    }
}

pub(super) fn empty(path: &Path, into: &Path) -> io::Result<()> {
    fs::create_dir_all(into)?;
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if !into.starts_with(entry.path()) {
            fs::rename(entry.path(), into.join(entry.file_name()))?;
        }
    }
    Ok(())
}

pub(super) fn link(path: &Path, target: &Path) -> io::Result<()> {
    match with_directories(path, || symlink(target, path)) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        created => return created,
    }
    // Created under another name and renamed, so that a reader finds the old target or the new one.
    let temporary = tempfile::Builder::new().make_in(parent(path), |path| symlink(target, path))?;
    temporary.persist(path).map_err(|error| error.error)?;
    Ok(())
}
