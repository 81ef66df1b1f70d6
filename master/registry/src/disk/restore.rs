//! Restores a registry from a backup, after the disks of a majority of masters are lost.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use mesos_auth::directory::Directory;
use mesos_detector::Lineage;

use super::files::{FENCED, disk_error, read_lineage, write_lineage};
use super::log::{Log, LogError, sync_directory};
use super::{Backup, Disk as _};
use crate::raft::{Ancestry, Members, StateMachine, first_write};
use crate::state::Registry;

/// An error restoring a registry.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The copy cannot be read, or the new registry cannot be written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The copy contains no registry.
    #[error(
        "there is no registry in `{0}`; it should be a backup file, or a copy of a master's `<work_dir>/registry`"
    )]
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

/// How [`restore`] chooses the new lineage.
#[derive(Debug, Clone, Copy, Default)]
pub struct RestoreOptions {
    /// The new generation exceeds this number. Pass at least the Unix time in milliseconds: nothing else orders two
    /// restores of one backup on different machines.
    pub newer_than: u64,
    /// Starts a separate cluster, which does not fence the masters in the backup.
    pub is_rehearsal: bool,
}

/// A backup file, or a registry's directory.
struct RegistryCopy {
    state: StateMachine,
    term: u64,
    taken_at_ms: Option<u64>,
    fenced_by: Option<Lineage>,
}

impl RegistryCopy {
    fn read(path: &Path) -> Result<RegistryCopy, RestoreError> {
        if path.is_file() {
            let bytes = fs::read(path).map_err(|source| disk_error("read", path, source))?;
            let backup = Backup::decode(&bytes).map_err(|what| unusable(path, what))?;
            let state = Arc::unwrap_or_clone(backup.state);
            return Ok(RegistryCopy {
                state,
                term: backup.term,
                taken_at_ms: Some(backup.taken_at_ms),
                fenced_by: None,
            });
        }
        let stored = Log::read(path)?.filter(|stored| !stored.is_unused());
        let stored = stored.ok_or_else(|| RestoreError::Empty(path.into()))?;
        let (state, term) = stored.replay().map_err(|what| unusable(path, what))?;
        Ok(RegistryCopy { state, term, taken_at_ms: None, fenced_by: read_lineage(&path.join(FENCED))? })
    }
}

/// Returns the lineage of `copy`, a backup file or a registry's directory, and the `host:port` of each of its masters. Blocks.
///
/// # Errors
///
/// Fails if the copy is missing, corrupt or unusable.
pub fn masters_in(copy: &Path) -> Result<(Lineage, Vec<String>), RestoreError> {
    let state = RegistryCopy::read(copy)?.state;
    Ok((state.lineage(), state.members.by_id.into_values().collect()))
}

/// Restores `copy`, a backup file or a registry's directory, into the new directory `registry`, for a new Raft group
/// whose only member is the master at `own`. The restore is then [pending](Registry::pending_restore). Does not
/// modify the copy. Blocks.
///
/// # Errors
///
/// Fails if the copy is missing, corrupt or unusable, or if `registry` exists or cannot be written.
pub fn restore(
    copy: &Path,
    registry: &Path,
    own: &str,
    options: RestoreOptions,
) -> Result<Registry, RestoreError> {
    restore_as(copy, registry, own, options, uuid::Uuid::new_v4().as_u64_pair())
}

/// Like `restore`, with explicit group and member IDs, which must be globally unique.
pub(super) fn restore_as(
    copy: &Path,
    registry: &Path,
    own: &str,
    options: RestoreOptions,
    (group, id): (u64, u64),
) -> Result<Registry, RestoreError> {
    let RegistryCopy { mut state, term, taken_at_ms, fenced_by } = RegistryCopy::read(copy)?;
    state.registry.begin_restore(taken_at_ms, group.max(1)).map_err(|what| unusable(copy, what))?;
    if options.is_rehearsal {
        state.ancestry = Ancestry::default();
    } else {
        // This file outlives the registry, so restores into one work directory are ordered whatever the clock says.
        let last_restore = registry.with_extension("lineage");
        let known = [Some(state.lineage()), fenced_by, read_lineage(&last_restore)?];
        let newest = known.into_iter().flatten().map(|it| it.generation).fold(options.newer_than, u64::max);
        state.ancestry = state.descendant(newest.saturating_add(1));
        write_lineage(&last_restore, state.lineage())?;
    }
    bootstrap_from(state, term, registry, own, (group, id))
}

/// Returns the nodes, accounts and secrets in `registry`, or `None` unless `mesos init` created its cluster. Blocks.
///
/// # Errors
///
/// Fails if the registry is unreadable or corrupt.
pub fn read_directory(registry: &Path) -> Result<Option<Directory>, RestoreError> {
    let Some(stored) = Log::read(registry)?.filter(|stored| !stored.is_unused()) else { return Ok(None) };
    let (state, _) = stored.replay().map_err(|what| unusable(registry, what))?;
    let directory = &state.registry.directory;
    Ok((!directory.nodes.is_empty()).then(|| Directory::clone(directory)))
}

fn unusable(path: &Path, what: impl std::error::Error + Send + Sync + 'static) -> RestoreError {
    RestoreError::Unusable { path: path.into(), what: what.into() }
}

/// Bootstraps a single-member group in the new directory `registry`. Its terms continue after `last_term`.
pub(super) fn bootstrap_from(
    mut state_machine: StateMachine,
    last_term: u64,
    registry: &Path,
    own: &str,
    (group, id): (u64, u64),
) -> Result<Registry, RestoreError> {
    match fs::exists(registry) {
        Ok(false) => {}
        Ok(true) => return Err(RestoreError::Occupied(registry.into())),
        Err(source) => return Err(disk_error("look for", registry, source).into()),
    }
    // ID 0 is reserved for "no group" and "no member".
    let (group, id) = (group.max(1), id.max(1));
    state_machine.members = Members { group, by_id: [(id, own.to_owned())].into() };
    let write = first_write(&state_machine, last_term.saturating_add(1), id);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_restore_of_one_backup_supersedes_the_first_whatever_the_clock_says() {
        let dir = tempfile::tempdir().unwrap();
        let (file, registry) = (dir.path().join("backup"), dir.path().join("registry"));
        let members = Members { group: 9, by_id: [(1, "old:5050".to_owned())].into() };
        let state = Arc::new(StateMachine { members, ..StateMachine::default() });
        let backup = Backup { taken_at_ms: 1, index: 1, term: 1, state };
        fs::write(&file, backup.encode()).unwrap();
        let restored = |newer_than, is_rehearsal| {
            restore(&file, &registry, "new:5050", RestoreOptions { newer_than, is_rehearsal }).unwrap();
            let (state, _) = Log::read(&registry).unwrap().unwrap().replay().unwrap();
            fs::remove_dir_all(&registry).unwrap();
            state
        };
        let (first, second, rehearsal) = (restored(5000, false), restored(0, false), restored(9000, true));
        assert!(first.lineage().supersedes(backup.lineage()));
        assert!(second.lineage().supersedes(first.lineage()));
        assert_eq!(second.ancestry.former_masters, ["old:5050"]);
        assert!(!rehearsal.lineage().supersedes(backup.lineage()));
    }
}
