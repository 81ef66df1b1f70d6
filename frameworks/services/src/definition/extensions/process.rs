//! The settings of an instance's process.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Overrides of the image's configuration, and the files that are shipped with an app.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Process {
    /// Replaces the image's entrypoint, and drops its command. `args` follows it.
    pub entrypoint: Option<Vec<String>>,
    /// Replaces the image's working directory.
    pub working_dir: Option<String>,
    /// Replaces the image's stop signal, such as `SIGQUIT`.
    pub stop_signal: Option<String>,
    /// The container's hostname.
    pub hostname: Option<String>,
    /// Files and directories that are mounted into the container, by path in the container.
    pub files: BTreeMap<String, ShippedMount>,
}

/// A file or directory that is part of the definition.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ShippedMount {
    /// A directory's contents by relative path. A single file has the empty path.
    pub entries: BTreeMap<String, ShippedFile>,
}

/// An entry of a [`ShippedMount`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ShippedFile {
    /// The contents in Base64, or `None` for a directory.
    pub data: Option<String>,
    /// The permission bits. See chmod(2).
    pub mode: u32,
}
