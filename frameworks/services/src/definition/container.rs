//! Container settings of apps: images, volumes and Linux options.

use serde::{Deserialize, Serialize};

use super::parts::{Constraint, Labels, PortMapping, lists};

/// The `container` object of a Marathon app: containerizer, image, port mappings and volumes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Container {
    /// `MESOS` or `DOCKER`.
    #[serde(rename = "type", default = "Container::docker_type")]
    pub kind: String,
    /// The image. Without one, the task uses the file system of the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub docker: Option<Docker>,
    /// The app's ports when it does not use the host network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port_mappings: Option<Vec<PortMapping>>,
    /// The volumes mounted into the container.
    #[serde(default)]
    pub volumes: Vec<Volume>,
    /// Seccomp and IPC settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub linux_info: Option<LinuxInfo>,
}

impl Container {
    fn docker_type() -> String {
        "DOCKER".to_owned()
    }

    /// Returns a Mesos container without an image.
    pub(super) fn plain() -> Container {
        let kind = "MESOS".to_owned();
        Container { kind, docker: None, port_mappings: None, volumes: Vec::new(), linux_info: None }
    }
}

/// A container image and its Docker options.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Docker {
    /// An image reference such as `nginx:1.27`.
    pub image: String,
    /// Whether the image is pulled again for each instance.
    #[serde(default)]
    pub force_pull_image: bool,
    /// Runs the container as `docker run --privileged` does.
    #[serde(default)]
    pub privileged: bool,
    /// Options of `docker run`.
    #[serde(default)]
    pub parameters: Vec<Parameter>,
    /// Credentials for a private registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pull_config: Option<PullConfig>,
}

/// One option of `docker run`, passed as `--key=value`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Parameter {
    pub(crate) key: String,
    pub(crate) value: String,
}

/// Registry credentials: the name of a secret that holds a Docker `config.json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PullConfig {
    pub(crate) secret: String,
}

/// The seccomp profile and IPC namespace of a container.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LinuxInfo {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) seccomp: Option<Seccomp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ipc_info: Option<IpcInfo>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Seccomp {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) profile_name: Option<String>,
    #[serde(default)]
    pub(crate) unconfined: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct IpcInfo {
    /// `PRIVATE` or `SHARE_PARENT`.
    pub(crate) mode: String,
    /// In MiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) shm_size: Option<u32>,
}

/// A directory or file mounted into a container. Exactly one source is set.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    pub(crate) container_path: String,
    /// `RO` or `RW`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
    /// A path on the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_path: Option<String>,
    /// A local persistent volume, which pins the instance to its agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persistent: Option<Persistent>,
    /// A volume from an external storage provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<External>,
    /// The name of a secret to mount as a file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

/// A persistent volume on the agent's disk, which outlives the instance's tasks.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Persistent {
    /// In MB.
    pub size: u64,
    /// `root`, `path` or `mount`.
    #[serde(rename = "type", default, skip_serializing_if = "Option::is_none")]
    pub(crate) kind: Option<String>,
    /// The largest acceptable disk for type `mount`, whose disks cannot be split.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) max_size: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) profile_name: Option<String>,
    /// Constraints on the disk's root path.
    #[serde(default, with = "lists", skip_serializing_if = "Vec::is_empty")]
    pub(crate) constraints: Vec<Constraint>,
}

impl Persistent {
    /// `root`, `path` or `mount`.
    pub(crate) fn kind(&self) -> &str {
        self.kind.as_deref().unwrap_or(if self.profile_name.is_some() { "mount" } else { "root" })
    }
}

/// A volume in an external storage system, mounted by a volume driver on the agent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct External {
    /// `dvdi`.
    pub(crate) provider: String,
    pub(crate) name: String,
    /// In GiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) size: Option<u64>,
    #[serde(default)]
    pub(crate) options: Labels,
    #[serde(default)]
    pub(crate) shared: bool,
}

impl External {
    /// Returns the volume driver's name, such as `rexray`.
    pub(crate) fn driver(&self) -> Option<&str> {
        self.options.get("dvdi/driver").map(String::as_str)
    }
}
