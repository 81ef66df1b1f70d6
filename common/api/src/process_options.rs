//! The settings of a command task that `TaskInfo` has no fields for. Not part of Apache Mesos.
//!
//! They are JSON in a variable of the task's command. None of them grants a privilege.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::v1::CommandInfo;

/// The environment variable that holds the [`ProcessOptions`].
pub const VARIABLE: &str = "MESOS_PROCESS_OPTIONS";

/// Overrides of the image's configuration, and details of the container's volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ProcessOptions {
    /// Replaces the image's `WorkingDir`, or the sandbox.
    pub working_dir: Option<String>,
    /// The number of the signal that replaces the image's `StopSignal`, or SIGTERM.
    pub stop_signal: Option<i32>,
    /// Whether an init is process 1 in an image, instead of the command. It reaps orphans, as with `docker run --init`.
    pub init: bool,
    /// The `container_path` of each secret volume whose value is an encoded [`FileTree`].
    pub file_trees: BTreeSet<String>,
    /// The `container_path` of each volume that gets the image's files at that path if it is empty.
    pub seeded_volumes: BTreeSet<String>,
    /// Whether shared persistent volumes are mounted only where the container's `volumes` map them.
    pub has_named_volumes: bool,
    /// Whether the task only pulls its image. It then finishes with a [`ResolvedImage`] in JSON as its message.
    pub resolves_image: bool,
}

impl ProcessOptions {
    /// Returns the options of a command, or the defaults if it has none.
    ///
    /// # Errors
    /// Fails if the variable is invalid, or has an option of a later release.
    pub fn of(command: &CommandInfo) -> serde_json::Result<ProcessOptions> {
        let found = command.environment.iter().flat_map(|it| &it.variables).find(|it| it.name == VARIABLE);
        found.map_or_else(|| Ok(ProcessOptions::default()), |it| serde_json::from_str(it.value()))
    }
}

/// What an agent has read from an image. See the OCI image specification's `config.md`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolvedImage {
    /// The digest of the manifest or index, such as `sha256:…`.
    pub digest: String,
    /// The image's `HEALTHCHECK`.
    pub health_check: Option<ImageHealthCheck>,
    /// The absolute paths of its `VOLUME`s.
    pub volumes: BTreeSet<String>,
}

/// The `Healthcheck` of a Docker image's config. Durations are in nanoseconds, and 0 selects Docker's default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageHealthCheck {
    /// `["CMD", PROGRAM, …]`, `["CMD-SHELL", COMMAND]` or `["NONE"]`.
    pub test: Option<Vec<String>>,
    /// The time between two checks.
    pub interval: i64,
    /// The time after which a check has failed.
    pub timeout: i64,
    /// The time after the start in which failures do not count.
    pub start_period: i64,
    /// The number of consecutive failures that make a container unhealthy.
    pub retries: i64,
}

/// A file, or a directory with its contents.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FileTree {
    /// The entries by relative path. The root has the empty path. Parent directories are implied.
    #[prost(btree_map = "string, message", tag = "1")]
    pub entries: BTreeMap<String, TreeEntry>,
}

/// An entry of a [`FileTree`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct TreeEntry {
    /// The contents, or `None` for a directory.
    #[prost(bytes = "vec", optional, tag = "1")]
    pub data: Option<Vec<u8>>,
    /// The permission bits. See chmod(2).
    #[prost(uint32, tag = "2")]
    pub mode: u32,
}

/// Returns whether `path` is relative, and consists of file names other than `.` and `..`.
pub fn is_plain_path(path: &str) -> bool {
    path.len() <= 1024
        && path.split('/').all(|it| !matches!(it, "" | "." | "..") && it.len() <= 255 && !it.contains('\0'))
}
