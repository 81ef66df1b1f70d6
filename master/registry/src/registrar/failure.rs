//! Fatal errors of the registrar.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

/// Why the registry is out of service. The registrar does not recover from any of these; the master must exit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RegistryFailure {
    /// Opening or recovering the registry exceeded this fetch timeout.
    #[error("reading the registry took longer than {}", mesos_api::duration::format(*.0))]
    ReadTimeout(Duration),
    /// A write to the log exceeded this store timeout.
    #[error("writing the registry took longer than {}", mesos_api::duration::format(*.0))]
    WriteTimeout(Duration),
    /// The blocking job that opens the log panicked.
    #[error("opening the registry panicked")]
    OpenPanicked,
    /// The blocking job that writes the log panicked.
    #[error("writing the registry panicked")]
    WritePanicked,
    /// The blocking job that encodes a snapshot panicked.
    #[error("making a snapshot of the registry panicked")]
    SnapshotPanicked,
    /// The log cannot be opened or written, or is corrupt.
    #[error(transparent)]
    Log(SharedError),
    /// Raft failed, or a committed entry or a snapshot cannot be applied.
    #[error(transparent)]
    Raft(SharedError),
}

/// A cloneable, opaque cause, which keeps raft-rs types out of the public API. It equals only its own clones.
#[derive(Debug, Clone, thiserror::Error)]
#[error(transparent)]
pub struct SharedError(Arc<dyn Error + Send + Sync>);

impl SharedError {
    pub(super) fn new(error: impl Error + Send + Sync + 'static) -> Self {
        SharedError(Arc::new(error))
    }
}

impl PartialEq for SharedError {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for SharedError {}
