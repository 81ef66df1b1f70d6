//! The errors that a worker shows to the job's owner.

use std::io;
use std::path::{Path, PathBuf};

use mesos_batch_api::JobId;

/// Why a worker or an attempt has failed. The text includes the cause, because it becomes the job's message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WorkerError {
    #[error("cannot use the key of the worker: {0}")]
    Key(#[from] rustls::Error),
    #[error("the task's data is not a batch job: {0}")]
    Launch(serde_json::Error),
    #[error(transparent)]
    Version(#[from] mesos_batch_api::protocol::OtherVersion),
    #[error("the worker is for node {0}, which the job does not have")]
    NodeIndex(usize),
    #[error("the script does not start with `#!` and the path of an interpreter")]
    NoInterpreter,
    #[error(
        "the node does not share the submitter's `{0}`, or the job's user cannot write to it; submit the job again with --ship=always"
    )]
    NotShared(String),
    #[error(
        "the masters no longer have the job's directory: it was released, has expired, or was lost in a restore; submit the job again"
    )]
    InputGone,
    #[error(
        "cannot enter the working directory `{}`: {cause}; pass --chdir with a directory of the nodes, or let `mesos submit` ship yours",
        path.display()
    )]
    Directory { path: PathBuf, cause: io::Error },
    #[error(
        "the masters no longer have the files of job {0}; submit this job again once `mesos wait {0}` succeeds"
    )]
    DependencyGone(JobId),
    #[error("the agent cannot run the job as `{0}`: that requires root and --switch_user")]
    WrongUser(String),
    #[error("cannot copy the submitter's directory: {0}")]
    Download(#[from] mesos_batch_shipping::ShipError),
    #[error(
        "the job's outputs were not returned: {0}. `mesos wait` fetches those for which the masters had no room, and \
         `mesos cp JOB:work DIR` any others, until the agent deletes its sandbox"
    )]
    Upload(mesos_batch_shipping::ShipError),
    #[error("the command is empty")]
    NoCommand,
    #[error("an argument or an environment variable contains a NUL byte")]
    Nul(#[from] std::ffi::NulError),
    #[error("cannot {action} `{}`: {cause}", path.display())]
    File { action: &'static str, path: PathBuf, cause: io::Error },
    #[error("cannot {action}: {cause}")]
    System { action: &'static str, cause: io::Error },
}

impl WorkerError {
    /// Returns whether another worker on this node would fail in the same way.
    pub(crate) fn rules_out_node(&self) -> bool {
        matches!(self, Self::NotShared(_) | Self::DependencyGone(_) | Self::InputGone | Self::WrongUser(_))
    }

    pub(crate) fn file(
        action: &'static str,
        path: impl AsRef<Path>,
    ) -> impl FnOnce(io::Error) -> WorkerError {
        move |cause| WorkerError::File { action, path: path.as_ref().to_owned(), cause }
    }

    pub(crate) fn directory(path: impl AsRef<Path>) -> impl FnOnce(io::Error) -> WorkerError {
        move |cause| WorkerError::Directory { path: path.as_ref().to_owned(), cause }
    }

    pub(crate) fn system<E: Into<io::Error>>(action: &'static str) -> impl FnOnce(E) -> WorkerError {
        move |cause| WorkerError::System { action, cause: cause.into() }
    }
}
