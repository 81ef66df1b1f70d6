//! Flags that say what containers get by default, and what they may ask for.

use api::flag::Bytes;
use api::resources::Ranges;
use api::secrets::HideSecrets;
use api::v1::{ContainerInfo, container_info};
use clap::{ArgAction, Args, ValueEnum};
use serde::{Serialize, Serializer};

use crate::containers::dns::DefaultDns;

/// See [`Flags::containers`](super::Flags::containers).
#[derive(Clone, Debug, Args, Serialize)]
#[command(rename_all = "snake_case")]
pub struct IsolationFlags {
    /// How containers start. By default `linux` if the agent has the rights of root, or an isolator needs it.
    #[arg(long)]
    #[serde(serialize_with = "launcher")]
    pub launcher: Option<LauncherKind>,
    /// With cgroups/pids: how many processes and threads a container may have. 0 is no limit.
    #[arg(long, value_name = "N", default_value_t = 8192, value_parser = clap::value_parser!(u32).range(..=1 << 22))]
    pub cgroups_pids_max: u32,
    /// With namespaces/pid: refuse containers that ask to see the processes of the machine.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub disallow_sharing_agent_pid_namespace: bool,
    /// With namespaces/ipc: refuse containers that ask for the shared memory of the machine.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub disallow_sharing_agent_ipc_namespace: bool,
    /// With namespaces/ipc: the size of /dev/shm in containers that name none.
    #[arg(long, value_name = "SIZE")]
    pub default_container_shm_size: Option<Bytes>,
    /// The container of executors and command tasks that name none: {"type":"MESOS","volumes":[…]}.
    #[arg(long, value_name = "JSON", value_parser = container)]
    #[serde(serialize_with = "without_secrets")]
    pub default_container_info: Option<ContainerInfo>,
    /// Name servers for networks that have none: {"mesos":[{"network_mode":"CNI","dns":{"nameservers":["192.0.2.1"]}}]}.
    /// Entries in "docker" have the mode BRIDGE or USER. With "network_name", an entry is for one network.
    #[arg(long, value_name = "JSON", value_parser = DefaultDns::parse)]
    pub default_container_dns: Option<DefaultDns>,
    /// Absolute paths, with colons between them. Every task may mount these and what is below them as a `host_path`. Other
    /// paths are mounted only if the task's user can reach them.
    #[arg(long, value_name = "PATHS", value_parser = absolute_paths)]
    pub allowed_host_paths: Option<String>,
    /// Directories, with colons between them. Below these, a missing `host_path` of a volume is made. They count as
    /// --allowed_host_paths, too.
    #[arg(long, value_name = "DIR")]
    pub host_path_volume_force_creation: Option<String>,
    /// Unused ids of groups, such as [10000-20000]. Each volume that tasks share gets one, so that all their users can write
    /// to it. Needs root.
    #[arg(long, value_name = "RANGES", value_parser = super::disk::ids)]
    #[serde(serialize_with = "text")]
    pub volume_gid_range: Option<Ranges>,
    /// How containers get the files of images. By default `overlay` if the machine can mount it.
    #[arg(long, value_name = "NAME")]
    pub image_provisioner_backend: Option<Backend>,
    /// Registries that are asked before --docker_registry, separated by commas.
    #[arg(long, value_name = "URL,…")]
    pub docker_registry_mirrors: Option<String>,
}

/// The values of `--launcher`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum LauncherKind {
    /// Makes the namespaces that isolators need.
    Linux,
    /// Makes none, so the agent refuses such isolators.
    Posix,
}

/// The values of `--image_provisioner_backend`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Backend {
    /// All containers share the layers.
    Overlay,
    /// Each container gets a copy.
    Copy,
}

fn absolute_paths(text: &str) -> Result<String, String> {
    match std::env::split_paths(text).find(|path| !path.is_absolute()) {
        Some(path) => Err(format!("`{}` is not an absolute path", path.display())),
        None => Ok(text.to_owned()),
    }
}

fn container(json: &str) -> Result<ContainerInfo, String> {
    let container: ContainerInfo =
        api::json::from_slice(json.as_bytes()).map_err(|error| error.to_string())?;
    let is_ours = container.r#type() == container_info::Type::Mesos;
    if is_ours { Ok(container) } else { Err("its `type` has to be MESOS".to_owned()) }
}

/// An agent on a real machine chooses one when it starts.
fn launcher<S: Serializer>(chosen: &Option<LauncherKind>, serializer: S) -> Result<S::Ok, S::Error> {
    chosen.unwrap_or(LauncherKind::Posix).serialize(serializer)
}

fn without_secrets<S: Serializer>(
    container: &Option<ContainerInfo>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    container.clone().map(ContainerInfo::without_secrets).serialize(serializer)
}

fn text<S: Serializer>(ranges: &Option<Ranges>, serializer: S) -> Result<S::Ok, S::Error> {
    ranges.as_ref().map(ToString::to_string).serialize(serializer)
}
