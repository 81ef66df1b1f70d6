//! Restores a registry from a backup, after the disks of a majority of masters are lost.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use super::Disk as _;
use super::log::{Log, LogError, sync_directory};
use crate::raft::{Members, Stored};
use crate::state::Registry;

/// An error restoring a registry.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The copy cannot be read, or the new registry cannot be written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The copy contains no registry.
    #[error("there is no registry in `{0}`; it should be a copy of a master's `<work_dir>/registry`")]
    Empty(PathBuf),
    /// The registry in the copy cannot be used.
    #[error("the registry in `{path}` cannot be used: {what}")]
    Unusable {
        /// The path of the copy.
        path: PathBuf,
        /// The cause.
        what: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The target directory already exists.
    #[error("`{0}` already exists; stop its master, and move the directory away")]
    Occupied(PathBuf),
}

/// Restores the registry in `copy` into the new directory `registry`, for a new Raft group whose only member
/// is the master at `own`. Does not modify the copy. Blocks.
///
/// # Errors
///
/// Fails if the copy is missing, corrupt or unusable, or if `registry` exists or cannot be written.
pub fn restore(copy: &Path, registry: &Path, own: &str) -> Result<Registry, RestoreError> {
    restore_as(copy, registry, own, uuid::Uuid::new_v4().as_u64_pair())
}

/// Like `restore`, with explicit group and member IDs, which must be globally unique.
pub(super) fn restore_as(
    copy: &Path,
    registry: &Path,
    own: &str,
    (group, id): (u64, u64),
) -> Result<Registry, RestoreError> {
    let stored = Log::read(copy)?.ok_or_else(|| RestoreError::Empty(copy.into()))?;
    bootstrap_from(&stored, copy, registry, own, (group, id))
}

/// Bootstraps a single-member group in the new directory `registry` from `stored`. `source` is used only in
/// errors.
pub(super) fn bootstrap_from(
    stored: &Stored,
    source: &Path,
    registry: &Path,
    own: &str,
    (group, id): (u64, u64),
) -> Result<Registry, RestoreError> {
    let disk_error =
        |doing, path: &Path, source| LogError::Disk { file: path.into(), doing, source: Arc::new(source) };
    match fs::exists(registry) {
        Ok(false) => {}
        Ok(true) => return Err(RestoreError::Occupied(registry.into())),
        Err(source) => return Err(disk_error("look for", registry, source).into()),
    }
    // ID 0 is reserved for "no group" and "no member".
    let (group, id) = (group.max(1), id.max(1));
    let members = Members { group, by_id: [(id, own.to_owned())].into() };
    let (write, state_machine) = stored
        .first_write_of(members, id)
        .map_err(|what| RestoreError::Unusable { path: source.into(), what: what.into() })?;
    // A master would mistake a half-written directory for an empty one and bootstrap a new group, so write to
    // a temporary directory and rename it.
    let mut name = registry.as_os_str().to_owned();
    name.push(".restoring");
    let unfinished = PathBuf::from(name);
    match fs::remove_dir_all(&unfinished) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            return Err(disk_error("remove", &unfinished, source).into());
        }
        _ => {}
    }
    let (mut log, _) = Log::open(&unfinished, id)?;
    log.submit(write)()?;
    drop(log);
    fs::rename(&unfinished, registry).map_err(|source| disk_error("rename", &unfinished, source))?;
    sync_directory(registry.parent().unwrap_or(Path::new(".")))?;
    Ok(state_machine.registry)
}
