//! The errors of transfers.

use std::io;
use std::path::{Path, PathBuf};

use crate::protocol::{ARCHIVE_VERSION, OLDEST_ARCHIVE_VERSION, StoreError};

/// Why a transfer has failed. The text includes the cause, because it may become a job's message.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ShipError {
    #[error("cannot {action} `{}`: {cause}", path.display())]
    File { action: &'static str, path: PathBuf, cause: io::Error },
    #[error("the files exceed the team's limit of {} at `{}`", size(*limit), path.display())]
    TooLarge { limit: u64, path: PathBuf },
    #[error("`{}` is not readable", .0.display())]
    Unreadable(PathBuf),
    #[error("`{}` has changed while it was read", .0.display())]
    Rewritten(PathBuf),
    #[error(
        "several array tasks or nodes have written different versions of the output `{}`; give each its own file, such as `out-{{}}.csv`",
        .0.display()
    )]
    TaskCollision(PathBuf),
    #[error(
        "the jobs {first} and {second} have written different versions of the output `{}`; give each job its own file, or submit one with --after the other",
        path.display()
    )]
    JobCollision { path: PathBuf, first: u64, second: u64 },
    #[error("`{}` is a symlink, and no output is saved or copied through one; declare the path that it leads to, or remove it", .0.display())]
    LinkedOutput(PathBuf),
    #[error("`.mesosignore` lists tasks in `{}`, of which a later job gets all or none; list the directory itself", .0.display())]
    PartlyWithheld(PathBuf),
    #[error("the output `{}` is a symlink to no output and no file, so what it leads to cannot come back; declare that path too, or copy it", .0.display())]
    StrayLink(PathBuf),
    #[error("the job's nodes have written different versions of `{}`, so the ranks of a step would not see the same files; write it on one node, or to $TMPDIR", .0.display())]
    NodeCollision(PathBuf),
    #[error("the masters no longer have the job's files")]
    Missing,
    #[error("`{}` is corrupt: {cause}", path.display())]
    Journal { path: PathBuf, cause: serde_json::Error },
    #[error(transparent)]
    Table(#[from] mesos_table::TableError),
    #[error("the masters sent corrupt data")]
    Corrupt,
    #[error(
        "the archive has format version {0}, but this build reads {OLDEST_ARCHIVE_VERSION} to {ARCHIVE_VERSION}; \
         upgrade `mesos` on this machine"
    )]
    Version(u8),
    #[error("invalid archive: {0}")]
    Archive(io::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Transport(Box<dyn std::error::Error + Send + Sync>),
}

pub(crate) fn size(n_bytes: u64) -> String {
    if n_bytes < 1 << 20 { format!("{} KiB", n_bytes >> 10) } else { format!("{} MiB", n_bytes >> 20) }
}

impl ShipError {
    /// Returns whether the files do not fit into the room that the masters have for them.
    pub fn is_lack_of_room(&self) -> bool {
        matches!(
            self,
            ShipError::TooLarge { .. }
                | ShipError::Store(StoreError::Full { .. } | StoreError::TeamFull { .. })
        )
    }

    /// Adds the path to an I/O error, unless it is a `ShipError` that has passed through `Read` or `Write`.
    pub(crate) fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> ShipError {
        move |error| {
            error.downcast().unwrap_or_else(|cause| ShipError::File { action, path: path.to_owned(), cause })
        }
    }

    pub(crate) fn archive(error: io::Error) -> ShipError {
        error.downcast().unwrap_or_else(ShipError::Archive)
    }
}
