//! What is mounted into an instance: host paths, secrets, volumes and shipped files.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mesos_api::process_options::{FileTree, TreeEntry};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{Constraint, Labels, PathId, TaskTemplate, is_default};

/// The size of a volume for which no spec gives one, in MB.
pub const DEFAULT_VOLUME_SIZE: u64 = 1024;
/// The default role of services with volumes, which cannot be reserved for `*`.
pub const ROLE_OF_VOLUMES: &str = crate::FRAMEWORK;
/// The maximum size of the files that are part of one service's spec, in bytes. Each version and each task has a copy.
pub const SHIPPED_BYTES_MAX: usize = 512 << 10;
/// The maximum number of files and directories that are part of one service's spec.
pub const SHIPPED_ENTRIES_MAX: usize = 1_000;

/// A directory or file in the container.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Mount {
    /// The path in the container. A relative path is in the sandbox.
    pub target: String,
    /// What is mounted there.
    pub source: MountSource,
    /// Whether the instance cannot write through this mount. It can never write to a secret.
    #[serde(default, skip_serializing_if = "is_default")]
    pub read_only: bool,
}

/// What a [`Mount`] shows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MountSource {
    /// A path on the agent. A relative path is in the sandbox.
    Host(String),
    /// The secret with this name, as a file in memory.
    Secret(String),
    /// A volume of each instance, which ties the instance to its agent.
    Persistent(PersistentVolume),
    /// A volume in a storage system outside the cluster.
    External(ExternalVolume),
}

/// A volume on an agent's disk that outlives the tasks of its instance. It is deleted with the service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PersistentVolume {
    /// In MB.
    pub size: u64,
    /// The kind of disk resource that it is made from.
    #[serde(skip_serializing_if = "is_default")]
    pub disk: DiskKind,
    /// The largest acceptable `mount` disk, in MB. Such a disk cannot be split.
    #[serde(skip_serializing_if = "is_default")]
    pub max_size: Option<u64>,
    /// The profile that the disk must have.
    #[serde(skip_serializing_if = "is_default")]
    pub profile: Option<String>,
    /// `LIKE` and `UNLIKE` constraints on the field `path`, which is the disk's root.
    #[serde(skip_serializing_if = "is_default")]
    pub constraints: Vec<Constraint>,
}

/// The kinds of disk resources in Mesos.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DiskKind {
    /// The disk of the agent's work directory.
    #[default]
    Root,
    /// A part of another directory.
    Path,
    /// A whole file system.
    Mount,
}

/// A volume that a Docker volume driver mounts on the agent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ExternalVolume {
    /// The driver, such as `rexray`.
    pub driver: String,
    /// The volume's name in the storage system.
    pub name: String,
    /// In GiB.
    pub size: Option<u64>,
    /// Passed to the driver.
    pub options: Labels,
}

/// A mount of a named volume, which other services can share.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct VolumeMount {
    /// The volume's name in the service's stack. Or the path of an existing volume of another stack of the team, such as
    /// `/eng/shop/data`.
    pub name: String,
    /// The disk space to reserve when the volume is created, in MB.
    pub size: Option<u64>,
    /// Whether the service cannot write through this mount.
    pub read_only: bool,
    /// A directory in the volume to mount instead of the whole volume.
    pub subpath: Option<String>,
    /// Whether an empty volume stays empty, instead of getting the image's files at the mount point.
    pub no_copy: bool,
    /// Whether the program expects the volume to itself, which limits the service to one instance.
    pub anonymous: bool,
}

/// A file or directory that is part of a spec.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ShippedMount {
    /// A directory's contents by relative path. A single file has the empty path.
    pub entries: BTreeMap<String, ShippedFile>,
    /// Whether the instance cannot change its copy. Writable files need a named volume at the same target, which they fill.
    /// A writable directory without files is a tmpfs.
    pub read_only: bool,
    /// Replaces `entries` for read-only files that are too large for a spec. `mesos deploy` uploads it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive: Option<MountArchive>,
}

/// A tar archive on the masters, whose entries are at the [`unpacked_path`] of its mount.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MountArchive {
    /// The SHA-256 of the list of its chunks, in hexadecimal.
    pub index: String,
    /// The SHA-256 of its contents, in hexadecimal.
    pub sha256: String,
}

/// Returns where the files of the [`MountArchive`] at `target` are in the sandbox.
pub fn unpacked_path(target: &str) -> String {
    let digest = Sha256::digest(target);
    let name = String::from_iter(digest[..8].iter().map(|byte| format!("{byte:02x}")));
    format!(".files/{name}")
}

/// An entry of a [`ShippedMount`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShippedFile {
    /// The contents in Base64, or `None` for a directory.
    pub data: Option<String>,
    /// The permission bits. See chmod(2).
    pub mode: u32,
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

impl VolumeMount {
    /// Returns whether the volume belongs to another stack. Such a mount never creates it.
    pub fn is_external(&self) -> bool {
        self.name.starts_with('/')
    }

    /// Returns the volume's stack and name, such as `/shop/data`, if the service `id` has this mount.
    pub fn path(&self, id: &PathId) -> String {
        if self.is_external() { self.name.clone() } else { format!("{}/{}", id.parent(), self.name) }
    }
}

/// Splits the path of a named volume into its stack and its name. Returns `None` unless the stack is an absolute ID.
pub fn split_volume_path(path: &str) -> Option<(PathId, &str)> {
    let (stack, name) = path.rsplit_once('/')?;
    let id = PathId::resolve(stack, &PathId::root()).ok()?;
    (id.as_str() == stack).then_some((id, name))
}

impl Mount {
    /// Returns `None` for other sources.
    pub fn host_path(&self) -> Option<&str> {
        if let MountSource::Host(path) = &self.source { Some(path) } else { None }
    }

    /// Returns `None` for other sources.
    pub fn secret(&self) -> Option<&str> {
        if let MountSource::Secret(name) = &self.source { Some(name) } else { None }
    }
}

impl TaskTemplate {
    /// Returns the volumes of each instance, by their path in the container.
    pub fn persistent_volumes(&self) -> impl Iterator<Item = (&str, &PersistentVolume)> {
        self.mounts.iter().filter_map(|it| match &it.source {
            MountSource::Persistent(volume) => Some((it.target.as_str(), volume)),
            _ => None,
        })
    }

    /// Returns whether each instance has volumes of its own.
    pub fn has_persistent_volumes(&self) -> bool {
        self.persistent_volumes().next().is_some()
    }

    /// Returns whether it mounts a volume of its stack.
    pub fn has_named_volumes(&self) -> bool {
        !self.volumes.is_empty()
    }

    pub(super) fn writes_named_volumes(&self) -> bool {
        self.volumes.values().any(|it| !it.read_only)
    }

    /// Returns whether an instance writes to a volume that exists only on its agent.
    pub(crate) fn has_data_on_agent(&self) -> bool {
        self.has_persistent_volumes() || self.writes_named_volumes()
    }

    /// Returns whether an instance may write to a mount that outlives it.
    pub fn writes_volumes(&self) -> bool {
        self.writes_named_volumes() || self.mounts.iter().any(|it| it.secret().is_none() && !it.read_only)
    }
}

/// Returns the `container_path` of a named volume's resource, by which a task's mounts refer to it.
pub fn sandbox_path(name: &str) -> String {
    format!(".volumes/{}", name.replace('/', "#"))
}

/// Returns why the named volume `path` on `host` keeps its size, and how to get its data into a volume of another size.
pub fn cannot_resize(path: &str, host: &str) -> String {
    let stack = path.rsplit_once('/').map_or(path, |(stack, _)| stack);
    format!(
        "{path} cannot be resized. To replace it: stop its services, `mesos volumes export {path} > data.tar`, `mesos rm {stack}`, \
         `mesos volumes destroy {host} {path}`, deploy with the new size and 0 replicas, and `mesos volumes import {path} < data.tar`"
    )
}

/// Ends the name under which a holder mounts the destination of a copy.
pub const INCOMING: &str = "-mesos-incoming";
/// Starts the name of a holder.
pub const HOLDER_PREFIX: &str = "volume-copy-";
/// Starts the suffix in the persistence ID of a copy. It is not hexadecimal.
const COPY: &str = "cp";

/// Returns `shop#data#SUFFIX` for the volume `data` of `/shop`, and for its copies. It is a directory name, so it fits into 255 bytes.
pub fn persistence_id(group: &PathId, name: &str, suffix: u32) -> String {
    match name.strip_suffix(INCOMING) {
        Some(name) => format!("{}#{name}#{COPY}{:06x}", group.joined("_"), suffix & 0xff_ffff),
        None => format!("{}#{name}#{suffix:08x}", group.joined("_")),
    }
}

impl PathId {
    /// Returns whether this is the ID of a [holder](super::ServiceSpec::as_volume_holder).
    pub fn is_volume_holder(&self) -> bool {
        self.as_str().rsplit('/').next().is_some_and(|name| name.starts_with(HOLDER_PREFIX))
    }
}

/// Returns whether an import or a move has created the volume with this persistence ID.
pub fn is_copy(id: &str) -> bool {
    id.rsplit('#').next().is_some_and(|suffix| suffix.starts_with(COPY))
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

/// Returns the key of the label in which a global service records the name of its persistent volume at `target`.
pub fn name_label(target: &str) -> String {
    format!("mesos.volume-name:{target}")
}

/// Returns a readable volume name that is unique to `path`.
pub fn anonymous_name(path: &str) -> String {
    let readable = path.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let hash: String = Sha256::digest(path).iter().take(3).map(|byte| format!("{byte:02x}")).collect();
    format!("{:.40}-{hash}", readable.trim_matches('-')).trim_start_matches('-').to_owned()
}
