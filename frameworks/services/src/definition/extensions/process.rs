//! The settings of an instance's process.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mesos_api::process_options::{FileTree, TreeEntry};
use mesos_api::v1::r_limit_info::r_limit;
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

/// The maximum size of the files that are shipped with one app, in bytes. Each version and each task has a copy.
pub const SHIPPED_BYTES_MAX: usize = 512 << 10;
/// The maximum number of files and directories that are shipped with one app.
pub const SHIPPED_ENTRIES_MAX: usize = 1_000;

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
    /// Whether an init is process 1 in the image, instead of the command.
    pub init: bool,
    /// The container's hostname.
    pub hostname: Option<String>,
    /// Files and directories that are mounted into the container, by path in the container.
    pub files: BTreeMap<String, ShippedMount>,
    /// The program and arguments of the `COMMAND` health check, which then needs no shell.
    pub health_command: Option<Vec<String>>,
    /// Resource limits by their names in `docker run --ulimit`, such as `nofile`.
    pub ulimits: BTreeMap<String, Ulimit>,
}

/// A resource limit. -1 means unlimited. See setrlimit(2).
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Ulimit {
    /// The limit that the kernel enforces.
    pub soft: i64,
    /// The ceiling for the soft limit.
    pub hard: i64,
}

/// A file or directory that is part of the definition.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ShippedMount {
    /// A directory's contents by relative path. A single file has the empty path.
    pub entries: BTreeMap<String, ShippedFile>,
    /// Whether the instance cannot change its copy. Writable files need a named volume at the same target, which they fill.
    /// A writable directory without files is a tmpfs.
    pub read_only: bool,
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

impl Process {
    /// Returns the size of the shipped files in bytes.
    pub fn shipped_bytes(&self) -> usize {
        let files = self.files.values().flat_map(|it| it.entries.values()).flat_map(|it| &it.data);
        files.map(|data| data.trim_end_matches('=').len() * 3 / 4).sum()
    }

    /// Returns the number of a `stop_signal` such as `SIGQUIT`, `quit` or `3`, if it is set and valid.
    pub(crate) fn stop_signal_number(&self) -> Option<i32> {
        let text = self.stop_signal.as_ref()?.to_ascii_uppercase();
        let named = format!("SIG{}", text.trim_start_matches("SIG")).parse::<Signal>().ok();
        named.map(|it| it as i32).or(text.parse().ok()).filter(|it| (1..=64).contains(it))
    }
}

impl ShippedMount {
    /// Decodes the files.
    ///
    /// # Errors
    /// Fails if a file is not in Base64.
    pub fn decode(&self) -> Result<FileTree, base64::DecodeError> {
        let mut tree = FileTree::default();
        for (path, file) in &self.entries {
            let data = file.data.as_ref().map(|it| STANDARD.decode(it)).transpose()?;
            tree.entries.insert(path.clone(), TreeEntry { data, mode: file.mode });
        }
        Ok(tree)
    }
}

impl Ulimit {
    pub(crate) fn kind(name: &str) -> Option<r_limit::Type> {
        r_limit::Type::from_str_name(&format!("RLMT_{}", name.to_ascii_uppercase()))
    }

    /// Returns the soft and hard limits as `rlim_t` values, in which -1 is `RLIM_INFINITY`.
    pub(crate) fn values(self) -> [u64; 2] {
        [self.soft as u64, self.hard as u64]
    }
}
