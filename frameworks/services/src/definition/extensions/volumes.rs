//! Mounts of named volumes. A named volume belongs to a group, whose apps can share it.

use serde::{Deserialize, Serialize};

/// The size of a named volume for which no app gives one, in MB.
pub const DEFAULT_SIZE: u64 = 1024;

/// A mount of a named volume of the app's parent group.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeMount {
    /// The volume's name within the group.
    pub name: String,
    /// The disk space to reserve when the volume is created, in MB.
    pub size: Option<u64>,
    /// Whether the app cannot write through this mount.
    pub read_only: bool,
    /// A directory in the volume to mount instead of the whole volume.
    pub subpath: Option<String>,
    /// Whether an empty volume stays empty, instead of getting the image's files at the mount point.
    pub no_copy: bool,
}
