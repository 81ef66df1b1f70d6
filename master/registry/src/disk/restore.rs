//! Restores a registry from a copy, after a majority of the masters' disks is lost.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Disk as _;
use super::log::{Log, LogError, sync_directory};
use crate::registry::raft::{Members, Stored};
use crate::registry::state::Registry;

/// Why a registry was not restored.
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
        /// The copy.
        path: PathBuf,
        /// What is wrong with it.
        what: String,
    },
    /// The master has a registry already.
    #[error("`{0}` is there already; stop its master, and move the directory away")]
    Occupied(PathBuf),
}

/// Writes the registry in `copy` to the new directory `registry`, as that of a new group whose only member is the
/// master at `own`. Does not change the copy. Blocks.
pub fn restore(copy: &Path, registry: &Path, own: &str) -> Result<Registry, RestoreError> {
    restore_as(copy, registry, own, uuid::Uuid::new_v4().as_u64_pair())
}

/// `group` and `id` are the numbers of the group and of its member. No other group or member has them.
pub(super) fn restore_as(
    copy: &Path,
    registry: &Path,
    own: &str,
    (group, id): (u64, u64),
) -> Result<Registry, RestoreError> {
    let stored = Log::read(copy)?.ok_or_else(|| RestoreError::Empty(copy.into()))?;
    found(&stored, copy, registry, own, (group, id))
}

/// Writes what is `stored`, which comes from `source`, to the new directory `registry`.
pub(super) fn found(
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
    // The number 0 means no group, and no member.
    let (group, id) = (group.max(1), id.max(1));
    let members = Members { group, by_id: [(id, own.to_owned())].into() };
    let (write, state_machine) = stored
        .first_write_of(members, id)
        .map_err(|what| RestoreError::Unusable { path: source.into(), what })?;
    // A master would take an unfinished directory for an empty one, and found a group. So the directory gets its name
    // when it is complete.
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
