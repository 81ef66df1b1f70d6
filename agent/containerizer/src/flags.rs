//! Flags for container defaults and restrictions.

use std::path::PathBuf;

use clap::{ArgAction, Args, ValueEnum};
use mesos_api::flag::Bytes;
use mesos_api::json::JsonError;
use mesos_api::resources::{Range, Ranges, Value};
use mesos_api::secrets::HideSecrets;
use mesos_api::v1::{ContainerInfo, container_info};
use serde::{Serialize, Serializer};

use crate::images::http::redact_in;
use crate::network::dns::DefaultDns;
pub(crate) use crate::plan::ImageSemantics;

/// The agent flags that configure containers.
#[derive(Clone, Debug, Args, Serialize)]
#[command(rename_all = "snake_case")]
pub struct IsolationFlags {
    /// Container launcher. Defaults to `linux` if the agent has root privileges or an isolator requires it.
    #[arg(long)]
    #[serde(serialize_with = "launcher")]
    pub launcher: Option<LauncherKind>,
    /// With cgroups/pids: maximum number of processes and threads per container. 0 means unlimited.
    #[arg(long, value_name = "N", default_value_t = 8192, value_parser = clap::value_parser!(u32).range(..=1 << 22))]
    pub cgroups_pids_max: u32,
    /// With namespaces/pid: reject containers that ask to share the host's PID namespace.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub disallow_sharing_agent_pid_namespace: bool,
    /// With namespaces/ipc: reject containers that ask to share the host's IPC namespace.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub disallow_sharing_agent_ipc_namespace: bool,
    /// With namespaces/ipc: default size of /dev/shm.
    #[arg(long, value_name = "SIZE")]
    pub default_container_shm_size: Option<Bytes>,
    /// Default ContainerInfo for executors and command tasks: {"type":"MESOS","volumes":[…]}.
    #[arg(long, value_name = "JSON", value_parser = container)]
    #[serde(serialize_with = "without_secrets")]
    pub default_container_info: Option<ContainerInfo>,
    /// Default DNS servers for container networks:
    /// {"mesos":[{"network_mode":"CNI","dns":{"nameservers":["192.0.2.1"]}}]}. Entries in "docker" use the
    /// mode BRIDGE or USER. "network_name" restricts an entry to one network.
    #[arg(long, value_name = "JSON", value_parser = DefaultDns::parse)]
    pub default_container_dns: Option<DefaultDns>,
    /// Colon-separated absolute paths that any task may mount as a `host_path`, including their
    /// subdirectories. Other paths are mounted only if the task's user can access them.
    #[arg(long, value_name = "PATHS", value_parser = absolute_paths)]
    pub allowed_host_paths: Option<String>,
    /// Colon-separated directories under which a volume's missing `host_path` is created. They are also added
    /// to --allowed_host_paths.
    #[arg(long, value_name = "DIR")]
    pub host_path_volume_force_creation: Option<String>,
    /// Range of unused GIDs, such as [10000-20000]. Each shared volume is assigned one, so that tasks of
    /// different users can write to it. Requires root.
    #[arg(long, value_name = "RANGES", value_parser = ids)]
    #[serde(serialize_with = "text")]
    pub volume_gid_range: Option<Ranges>,
    /// Backend that provisions root file systems from images. Defaults to `overlay` where it can be mounted.
    #[arg(long, value_name = "NAME")]
    pub image_provisioner_backend: Option<Backend>,
    /// How a container's user, working directory, arguments, stop signal and volumes follow from its image.
    #[arg(long, value_name = "NAME", default_value = "docker")]
    pub image_semantics: ImageSemantics,
    /// Comma-separated registry mirrors to try before --docker_registry.
    #[arg(long, value_name = "URL,…")]
    #[serde(serialize_with = "redacted_list")]
    pub docker_registry_mirrors: Option<String>,
}

/// The values of `--launcher`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum LauncherKind {
    /// Create the namespaces that isolators need.
    Linux,
    /// Create no namespaces. Isolators that need them are rejected.
    Posix,
}

/// The values of `--image_provisioner_backend`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Backend {
    /// Share image layers between containers with overlayfs.
    Overlay,
    /// Copy the image for each container.
    Copy,
}

/// The value of a container flag is invalid.
#[derive(Debug, thiserror::Error)]
pub enum FlagError {
    /// A list of absolute paths contains this relative path.
    #[error("`{0}` is not an absolute path")]
    RelativePath(PathBuf),
    /// `--default_container_info` is not the JSON of a `ContainerInfo`.
    #[error(transparent)]
    Json(#[from] JsonError),
    /// `--default_container_info` describes a Docker container.
    #[error("`type` must be MESOS")]
    ContainerType,
    /// The ranges are malformed or empty, or contain an id that is 0 or exceeds 32 bits.
    #[error("expected ranges like [5000-10000], with numbers from 1 to 4294967295")]
    IdRanges,
}

fn absolute_paths(text: &str) -> Result<String, FlagError> {
    match std::env::split_paths(text).find(|path| !path.is_absolute()) {
        Some(path) => Err(FlagError::RelativePath(path)),
        None => Ok(text.to_owned()),
    }
}

pub(crate) fn container(json: &str) -> Result<ContainerInfo, FlagError> {
    let container: ContainerInfo = mesos_api::json::from_slice(json.as_bytes())?;
    let is_ours = container.r#type() == container_info::Type::Mesos;
    if is_ours { Ok(container) } else { Err(FlagError::ContainerType) }
}

/// Serializes an unset launcher as `posix`. An agent on a real machine picks one at startup.
fn launcher<S: Serializer>(chosen: &Option<LauncherKind>, serializer: S) -> Result<S::Ok, S::Error> {
    chosen.unwrap_or(LauncherKind::Posix).serialize(serializer)
}

/// Serializes a URL for `/flags`, without its user and password.
pub fn redacted_url<S: Serializer>(url: &str, serializer: S) -> Result<S::Ok, S::Error> {
    redact_in(url, url).serialize(serializer)
}

fn redacted_list<S: Serializer>(urls: &Option<String>, serializer: S) -> Result<S::Ok, S::Error> {
    let redact = |urls: &str| urls.split(',').map(|url| redact_in(url, url)).collect::<Vec<_>>().join(",");
    urls.as_deref().map(redact).serialize(serializer)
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

/// Parses ranges of group ids or XFS project ids, such as `[5000-10000]`.
///
/// # Errors
/// [`FlagError::IdRanges`] for any other input.
pub fn ids(text: &str) -> Result<Ranges, FlagError> {
    // ID 0 is reserved: it means "no project", and is root's GID.
    let is_id = |range: Range| range.begin > 0 && u32::try_from(range.end).is_ok();
    match text.parse() {
        Ok(Value::Ranges(ranges)) if !ranges.is_empty() && ranges.iter().all(is_id) => Ok(ranges),
        _ => Err(FlagError::IdRanges),
    }
}
