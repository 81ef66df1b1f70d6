//! Tracks the directories in which containers may create files of subordinate IDs, and reclaims each directory when
//! its last container has terminated. A container's lease is a file that lists its directories.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::{fs, io};

use mesos_api::resources::Resources;
use mesos_api::v1::ContainerId;
use mesos_checkpoint::{Layout, Write};

use crate::plan::ContainerConfig;

pub(crate) struct Leases {
    layout: Layout,
    directory: PathBuf,
    /// The `mesos` binary.
    launcher: PathBuf,
    /// Keeps a container from starting in a directory that is being reclaimed.
    lock: Mutex<()>,
}

impl Leases {
    pub(crate) fn new(layout: Layout, launcher: PathBuf) -> Leases {
        let directory = layout.all_provisioned().with_file_name("leases");
        Leases { layout, directory, launcher, lock: Mutex::default() }
    }

    /// Returns the container's sandbox and persistent volumes, including the parent's volumes that it mounts. The lease
    /// also covers its root filesystem.
    pub(crate) fn acquire(
        &self,
        config: &ContainerConfig,
        of_parent: impl Iterator<Item = PathBuf>,
    ) -> io::Result<Vec<PathBuf>> {
        let resources = Resources::from_checked(&config.resources);
        let mut paths: Vec<_> =
            resources.iter().filter_map(|it| self.layout.volume(it)).chain(of_parent).collect();
        paths.push(config.outermost_sandbox().to_owned());
        let bytes = serde_json::to_vec(&[&paths[..], &[self.layout.provisioned(&config.id)]].concat())?;
        let _lock = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        Write::Replace { path: self.lease_of(&config.id), bytes }.perform().map_err(io::Error::other)?;
        Ok(paths)
    }

    /// Ends a container's lease, if it has one. After an error, the agent's next start tries again.
    pub(crate) fn release(&self, container: &ContainerId) -> io::Result<()> {
        let lease = self.lease_of(container);
        if lease.exists() { self.end(&lease) } else { Ok(()) }
    }

    /// Ends the leases of containers that terminated while no agent was running.
    pub(crate) fn recover(&self, running: &[ContainerId]) {
        for lease in self.all().filter(|lease| running.iter().all(|id| self.lease_of(id) != *lease)) {
            if let Err(error) = self.end(&lease) {
                tracing::warn!(%error, "cannot reclaim the files of a terminated container");
            }
        }
    }

    fn lease_of(&self, container: &ContainerId) -> PathBuf {
        self.directory.join(container.to_string())
    }

    fn all(&self) -> impl Iterator<Item = PathBuf> {
        fs::read_dir(&self.directory).into_iter().flatten().flatten().map(|entry| entry.path())
    }

    fn end(&self, lease: &Path) -> io::Result<()> {
        let _lock = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        let in_use: Vec<_> = self.all().filter(|other| other != lease).flat_map(|it| read(&it)).collect();
        let mut paths = read(lease);
        let mut attempt = || {
            paths.retain(|path| path.exists() && !in_use.contains(path));
            if paths.is_empty() { Ok(()) } else { reclaim(&self.launcher, &paths) }
        };
        // A volume may be destroyed during the first attempt.
        attempt().or_else(|_| attempt())?;
        fs::remove_file(lease)
    }
}

fn read(lease: &Path) -> Vec<PathBuf> {
    serde_json::from_slice(&fs::read(lease).unwrap_or_default()).unwrap_or_default()
}

/// Runs [`crate::host::owners::main`] in a new process, because a process with threads cannot enter a user namespace.
///
/// # Errors
///
/// Fails with the stderr of that process. `launcher` must be the `mesos` binary.
pub fn reclaim(launcher: &Path, paths: &[PathBuf]) -> io::Result<()> {
    let output = Command::new(launcher).args(["containerizer", "reclaim"]).args(paths).output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("{} ({})", String::from_utf8_lossy(&output.stderr).trim(), output.status)))
}
