//! What instances of apps run in: images, volumes, and settings of Linux.

use serde::{Deserialize, Serialize};

use super::parts::{Constraint, Labels, PortMapping, lists};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Container {
    /// `MESOS` or `DOCKER`.
    #[serde(rename = "type", default = "Container::docker_type")]
    pub(crate) kind: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) docker: Option<Docker>,
    /// Its ports, unless it is on the network of the machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) port_mappings: Option<Vec<PortMapping>>,
    #[serde(default)]
    pub(crate) volumes: Vec<Volume>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) linux_info: Option<LinuxInfo>,
}

impl Container {
    fn docker_type() -> String {
        "DOCKER".to_owned()
    }

    /// One without an image, by Mesos.
    pub(super) fn plain() -> Container {
        let kind = "MESOS".to_owned();
        Container { kind, docker: None, port_mappings: None, volumes: Vec::new(), linux_info: None }
    }
}

/// The image of a container, and options of Docker.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Docker {
    pub(crate) image: String,
    /// Whether it is fetched again for each instance.
    #[serde(default)]
    pub(crate) force_pull_image: bool,
    #[serde(default)]
    pub(crate) privileged: bool,
    /// Options of `docker run`.
    #[serde(default)]
    pub(crate) parameters: Vec<Parameter>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pull_config: Option<PullConfig>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Parameter {
    pub(crate) key: String,
    pub(crate) value: String,
}

/// The account at the registry: a secret with the text of Docker's `config.json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct PullConfig {
    pub(crate) secret: String,
}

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

/// A directory or a file in a container. Exactly one of the sources is set.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Volume {
    pub(crate) container_path: String,
    /// `RO` or `RW`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) mode: Option<String>,
    /// A path of the machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) host_path: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) persistent: Option<Persistent>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) external: Option<External>,
    /// The name of a secret, which becomes a file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) secret: Option<String>,
}

/// A part of the agent's disk that outlives its instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Persistent {
    /// In MB.
    pub(crate) size: u64,
    /// `root`, `path` or `mount`.
    #[serde(rename = "type", default, skip_serializing_if = "Option::is_none")]
    pub(crate) kind: Option<String>,
    /// For `mount`, whose disks are used as a whole.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) max_size: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) profile_name: Option<String>,
    /// On the path of the disk.
    #[serde(default, with = "lists", skip_serializing_if = "Vec::is_empty")]
    pub(crate) constraints: Vec<Constraint>,
}

impl Persistent {
    /// `root`, `path` or `mount`.
    pub(crate) fn kind(&self) -> &str {
        self.kind.as_deref().unwrap_or(if self.profile_name.is_some() { "mount" } else { "root" })
    }
}

/// A volume of another system, which a driver on the agent brings.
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

impl External {
    /// The driver on the agent, such as `rexray`.
    pub(crate) fn driver(&self) -> Option<&str> {
        self.options.get("dvdi/driver").map(String::as_str)
    }
}
