//! Container settings of apps: images, volumes and Linux options.

use serde::{Deserialize, Serialize};

use super::parts::{PortMapping, lists};
use crate::spec::{Constraint, Labels};

/// The `container` object of a Marathon app: containerizer, image, port mappings and volumes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Container {
    /// `MESOS` or `DOCKER`.
    #[serde(rename = "type", default = "Container::docker_type")]
    pub(crate) kind: String,
    /// The image. Without one, the task uses the file system of the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) docker: Option<Docker>,
    /// The app's ports when it does not use the host network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) port_mappings: Option<Vec<PortMapping>>,
    /// The volumes mounted into the container.
    #[serde(default)]
    pub(crate) volumes: Vec<Volume>,
    /// Seccomp and IPC settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) linux_info: Option<LinuxInfo>,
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
pub(crate) struct Docker {
    /// An image reference such as `nginx:1.27`.
    pub(crate) image: String,
    /// Whether the image is pulled again for each instance.
    #[serde(default)]
    pub(crate) force_pull_image: bool,
    /// Runs the container as `docker run --privileged` does.
    #[serde(default)]
    pub(crate) privileged: bool,
    /// Options of `docker run`.
    #[serde(default)]
    pub(crate) parameters: Vec<Parameter>,
    /// Credentials for a private registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pull_config: Option<PullConfig>,
}

/// One option of `docker run`, passed as `--key=value`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Parameter {
    pub(crate) key: String,
    pub(crate) value: String,
}

/// Registry credentials: the name of a secret that holds a Docker `config.json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct PullConfig {
    pub(crate) secret: String,
}

/// The seccomp profile and IPC namespace of a container.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LinuxInfo {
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
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Volume {
    pub(crate) container_path: String,
    /// `RO` or `RW`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) mode: Option<String>,
    /// A path on the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) host_path: Option<String>,
    /// A local persistent volume, which pins the instance to its agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) persistent: Option<Persistent>,
    /// A volume from an external storage provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) external: Option<External>,
    /// The name of a secret to mount as a file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) secret: Option<String>,
}

/// A persistent volume on the agent's disk, which outlives the instance's tasks.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Persistent {
    /// In MB.
    pub(crate) size: u64,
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

/// A volume in an external storage system, mounted by a volume driver on the agent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct External {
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
