//! Maps the submitter's directories to those of the job's copy.

use std::path::{Path, PathBuf};

use mesos_batch_api::Shipment;
use mesos_batch_api::protocol::Launch;

/// Translates a step's directory from the submitter's machine, or from the copy on another node of the gang.
pub(crate) struct DirectoryMap {
    submitted: PathBuf,
    local: PathBuf,
}

impl DirectoryMap {
    /// Takes the launch after [`Workspace::prepare`](crate::workspace::Workspace::prepare). Returns `None` for a job without a copy.
    pub(crate) fn of(launch: &Launch) -> Option<DirectoryMap> {
        launch.job.spec.runs_in_copy().then(|| DirectoryMap {
            submitted: (&launch.job.directory).into(),
            local: (&launch.program.directory).into(),
        })
    }

    /// A relative path starts in the sandbox. Returns `None` for a path outside the job's directory.
    pub(crate) fn translate(&self, path: &Path) -> Option<PathBuf> {
        path.strip_prefix(&self.submitted)
            .or(path.strip_prefix(Shipment::COPY))
            .ok()
            .map(|rest| self.local.join(rest))
    }
}
