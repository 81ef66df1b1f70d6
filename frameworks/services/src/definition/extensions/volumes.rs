//! Mounts of named volumes. A named volume belongs to a group, whose apps can share it.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::definition::PathId;

/// The size of a named volume for which no app gives one, in MB.
pub const DEFAULT_SIZE: u64 = 1024;
/// The default role of services with volumes, which cannot be reserved for `*`.
pub(crate) const ROLE_OF_VOLUMES: &str = "marathon";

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
    /// Whether the program expects the volume to itself, which limits the app to one instance.
    pub anonymous: bool,
}

/// Returns the `container_path` of a named volume's resource, by which a task's mounts refer to it.
pub(crate) fn sandbox_path(name: &str) -> String {
    format!(".volumes/{name}")
}

/// Returns `shop#data#SUFFIX` for the volume `data` of `/shop`. It is a directory name, so it fits into 255 bytes.
pub(crate) fn persistence_id(group: &PathId, name: &str, suffix: u32) -> String {
    format!("{}#{name}#{suffix:08x}", group.joined("_"))
}

/// Returns the group and the name in the persistence ID of a named volume, or `None` for another volume.
pub fn parse_persistence_id(id: &str) -> Option<(PathId, &str)> {
    match id.split('#').collect::<Vec<_>>()[..] {
        [group, name, suffix] if suffix.len() == 8 => {
            Some((PathId::resolve(&group.replace('_', "/"), &PathId::root()).ok()?, name))
        }
        _ => None,
    }
}

/// Returns the key of the label in which a global app records the name of its persistent volume at `target`.
pub fn name_label(target: &str) -> String {
    format!("mesos.volume-name:{target}")
}

/// Returns a readable volume name that is unique to `path`.
pub fn anonymous_name(path: &str) -> String {
    let readable = path.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let hash: String = Sha256::digest(path).iter().take(3).map(|byte| format!("{byte:02x}")).collect();
    format!("{:.40}-{hash}", readable.trim_matches('-')).trim_start_matches('-').to_owned()
}
