//! The directory of a `mesos local` without `--work-dir`. It is temporary, unless it has data when the cluster stops.
//!
//! A file in the user's state directory names it from the start, so the next `mesos local` continues there even after a crash. The cluster's directory itself is
//! not in the home directory, which other users cannot enter, and which may be on NFS.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::Context;
use mesos_api::try_eprintln;
use tempfile::TempDir;

/// Unlike `/tmp`, it is on a disk and outlives a reboot. See file-hierarchy(7).
const PARENT: &str = "/var/tmp";

/// Dropping it deletes or keeps the directory, so the cluster must have stopped by then.
pub(super) struct DefaultWorkDir {
    path: PathBuf,
    /// The locked file that names the directory. `None` without a home directory, or if another cluster has it.
    pointer: Option<File>,
    may_have_results: bool,
}

impl DefaultWorkDir {
    /// Takes over the directory that an earlier cluster has kept, or else creates one.
    pub(super) fn open(is_secure: bool) -> anyhow::Result<DefaultWorkDir> {
        let name = if is_secure { "local-secure" } else { "local" };
        let pointer = state_home().and_then(|home| lock(&home.join("mesos"), name).ok());
        if let Some(path) = pointer.as_ref().and_then(named_directory) {
            eprintln!(
                "continuing the cluster in {}; to start empty, stop it and delete that directory",
                path.display()
            );
            return Ok(DefaultWorkDir { path, pointer, may_have_results: true });
        }
        let created = match std::env::var_os("TMPDIR") {
            Some(_) => TempDir::with_prefix("mesos-"),
            None => TempDir::with_prefix_in("mesos-", PARENT).or_else(|_| TempDir::with_prefix("mesos-")),
        };
        let path = created.context("could not create a directory for the cluster")?.keep();
        let pointer = pointer.filter(|file| write(file, path.as_os_str().as_encoded_bytes()).is_ok());
        Ok(DefaultWorkDir { path, pointer, may_have_results: false })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Notes whether jobs may have results that only this directory has.
    pub(super) fn set_may_have_results(&mut self, may_have_results: bool) {
        self.may_have_results = may_have_results;
    }

    /// Each agent has its volumes in `volumes/roles/ROLE/ID`.
    fn has_volumes(&self) -> bool {
        let entries =
            |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
        let roles = entries(self.path.clone()).flat_map(|agent| entries(agent.join("volumes/roles")));
        roles.flat_map(entries).next().is_some()
    }
}

impl Drop for DefaultWorkDir {
    fn drop(&mut self) {
        if !self.may_have_results && !self.has_volumes() {
            if let Err(error) = fs::remove_dir_all(&self.path) {
                tracing::warn!(%error, "could not remove the cluster's directory");
            }
            return;
        }
        let path = self.path.display();
        match self.pointer {
            Some(_) => try_eprintln!(
                "the cluster's data is kept in {path}, and the next `mesos local` continues with it"
            ),
            None => try_eprintln!(
                "the cluster's data is kept in {path}; `mesos local --work-dir={path}` continues with it"
            ),
        }
    }
}

/// See the XDG Base Directory Specification.
fn state_home() -> Option<PathBuf> {
    let absolute = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")))
}

/// Opens or creates the pointer. Fails while another cluster runs with it.
fn lock(directory: &Path, name: &str) -> io::Result<File> {
    fs::create_dir_all(directory)?;
    let file =
        File::options().read(true).write(true).create(true).truncate(false).open(directory.join(name))?;
    if let Err(error) = file.try_lock() {
        if matches!(error, TryLockError::WouldBlock) {
            eprintln!("starting empty, because another `mesos local` is running");
        }
        return Err(error.into());
    }
    Ok(file)
}

fn write(pointer: &File, path: &[u8]) -> io::Result<()> {
    pointer.set_len(0)?;
    pointer.write_all_at(path, 0)?;
    pointer.sync_data()
}

/// Returns the directory that `pointer` names, if it still exists.
fn named_directory(pointer: &File) -> Option<PathBuf> {
    let path = PathBuf::from(io::read_to_string(pointer).ok()?);
    // Once it has been deleted, another user can create a directory of that name.
    let metadata = fs::symlink_metadata(&path).ok()?;
    let is_own = metadata.is_dir() && metadata.uid() == nix::unistd::geteuid().as_raw();
    is_own.then_some(path)
}
