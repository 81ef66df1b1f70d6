//! The system calls behind each kind of [`Write`](super::Write).

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt, MetadataExt, symlink};
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate};

pub(super) fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new("."))
}

/// Calls `create`. If the parent directories of `path` are missing, which is rare, creates them and retries.
fn with_directories<T>(path: &Path, create: impl Fn() -> io::Result<T>) -> io::Result<T> {
    match create() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs::create_dir_all(parent(path))?;
            create()
        }
        created => created,
    }
}

/// Replaces a file, with an fsync if `syncs` is set. The mode is 0600, because checkpoints contain the
/// environments of tasks.
pub(super) fn replace(path: &Path, bytes: &[u8], syncs: bool) -> io::Result<()> {
    let mut file = with_directories(path, || tempfile::NamedTempFile::new_in(parent(path)))?;
    file.write_all(bytes)?;
    if syncs {
        file.as_file().sync_all()?;
    }
    file.persist(path).map_err(|error| error.error)?;
    Ok(())
}

/// Fsyncs a file or directory and all its ancestors on the same device, since any of them may be new. See
/// fsync(2).
pub(super) fn fsync_ancestors(path: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, NotFound, PermissionDenied};
    let mut device = None;
    for path in path.ancestors() {
        let file = match File::open(path) {
            // The agent did not create this ancestor.
            Err(error) if matches!(error.kind(), NotFound | PermissionDenied) => continue,
            opened => opened?,
        };
        let here = file.metadata()?.dev();
        if *device.get_or_insert(here) != here {
            break;
        }
        match file.sync_all() {
            // Some file systems cannot fsync directories.
            Err(error) if error.kind() == InvalidInput => {}
            synced => synced?,
        }
    }
    Ok(())
}

pub(super) fn append(path: &Path, offset: u64, bytes: &[u8], header: &[u8]) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    file.write_all_at(bytes, offset)?;
    file.write_all_at(header, 0)
}

pub(super) fn reserve(path: &Path, offset: u64, length: u64) -> io::Result<()> {
    match fallocate(OpenOptions::new().write(true).open(path)?, FallocateFlags::KEEP_SIZE, offset, length) {
        Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        // A read-only disk reports an error even if the file does not exist.
        Err(error) if fs::exists(path).unwrap_or(true) => Err(error),
        _ => Ok(()),
    }
}

/// Moves `path` to `to`, from where it will be deleted. The move needs space, so on a full disk `path` is deleted in place.
pub(super) fn rename(path: &Path, to: &Path) -> io::Result<()> {
    use io::ErrorKind::{NotFound, QuotaExceeded, StorageFull};
    let moved = fs::create_dir_all(parent(to)).and_then(|()| fs::rename(path, to));
    let gone = moved.or_else(|error| match error.kind() {
        StorageFull | QuotaExceeded => crate::remove_tree(path),
        _ => Err(error),
    });
    match gone {
        Err(error) if error.kind() == NotFound && path.symlink_metadata().is_err() => Ok(()),
        gone => gone,
    }
}

pub(super) fn empty(path: &Path, into: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if !into.starts_with(entry.path()) {
            rename(&entry.path(), &into.join(entry.file_name()))?;
        }
    }
    Ok(())
}

pub(super) fn link(path: &Path, target: &Path) -> io::Result<()> {
    match with_directories(path, || symlink(target, path)) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        created => return created,
    }
    // Create under a temporary name and rename, so that readers see either the old or the new target.
    let temporary = tempfile::Builder::new().make_in(parent(path), |path| symlink(target, path))?;
    temporary.persist(path).map_err(|error| error.error)?;
    Ok(())
}
