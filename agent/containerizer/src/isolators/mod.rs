//! Isolators, each of which limits or measures one resource of a container.
//!
//! Each isolator has its own file. Register a new isolator in [`named`].

pub mod auto;
pub mod cgroups;
pub(crate) mod disk;
mod disk_du;
pub mod disk_xfs;
pub mod docker_runtime;
pub mod features;
pub(crate) mod filesystem_linux;
pub(crate) mod gids;
pub mod gpu;
mod inherited;
mod isolation;
mod monitored;
mod namespaces;
pub mod needs;
pub mod ports;
mod posix_cpu;
mod posix_mem;
pub mod privileges;
mod sandbox_copies;
mod sandbox_links;
pub mod seccomp;
pub mod secrets;
mod setup_error;
mod trash;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mesos_checkpoint::Layout;

pub use self::cgroups::hierarchy::supervisor_cgroup;
use self::disk::{DiskIsolator, DiskMeter};
use self::docker_runtime::DockerRuntime;
use self::filesystem_linux::FilesystemLinux;
pub(super) use self::isolation::Isolation;
pub use self::isolation::Usage;
pub use self::monitored::Monitored;
use self::posix_cpu::PosixCpu;
use self::posix_mem::PosixMem;
use self::secrets::{EnvironmentSecrets, SecretVolumes};
pub use self::setup_error::SetupError;
use crate::flags::{IsolationFlags, LauncherKind};
use crate::host::secrets::Secrets;
use crate::host::user_namespace::is_rootless;
use crate::network::slirp::SlirpNetwork;
pub(crate) use crate::network::{cni, slirp};
use crate::plan::{Isolator, Isolators};

/// `--isolation` is invalid or cannot be satisfied on this host.
#[derive(Debug, thiserror::Error)]
pub enum IsolationError {
    /// No isolator has this name.
    #[error("--isolation: there is no isolator `{0}`; `mesos agent --help` lists them")]
    Unknown(String),
    /// An Apache Mesos isolator that this agent does not support, with the reason.
    #[error("--isolation: `{0}` is not supported: {1}")]
    Unsupported(String, &'static str),
    /// An isolator is named twice.
    #[error("--isolation: `{0}` is named twice")]
    Twice(String),
    /// The host or the configuration lacks a prerequisite.
    #[error("--isolation: {0}")]
    Missing(SetupError),
}

// Not `#[from]`, which would make the error a source as well and print it twice.
impl From<SetupError> for IsolationError {
    fn from(error: SetupError) -> IsolationError {
        IsolationError::Missing(error)
    }
}

/// The Apache Mesos isolators that are deliberately unsupported, with the reason.
const UNSUPPORTED: [(&str, &str); 3] = [
    ("filesystem/shared", "`filesystem/linux` replaces it"),
    ("network/port_mapping", "CNI networks replace it"),
    ("volume/csi", "there are no resource providers"),
];

/// The Apache Mesos isolators that cause only a warning, with the reason. They do nothing unless a task or another flag
/// asks for their feature, and that request is refused.
const IGNORED: [(&str, &str); 6] = [
    ("appc/runtime", "tasks with Appc images fail"),
    ("cgroups/net_cls", "firewalls can match cgroups by path"),
    ("cgroups/net_prio", "cgroups v2 does not have it"),
    ("docker/volume", "only containers of type DOCKER can use Docker's volume drivers"),
    ("linux/devices", "containers get only the default devices, and GPUs through `gpu/nvidia`"),
    ("volume/docker", "only containers of type DOCKER can use Docker's volume drivers"),
];

fn unknown(name: &str) -> IsolationError {
    match UNSUPPORTED.iter().find(|it| it.0 == name) {
        Some((_, why)) => IsolationError::Unsupported(name.to_owned(), why),
        None => IsolationError::Unknown(name.to_owned()),
    }
}

/// Checks a name in `--isolation`, regardless of the machine. Returns the reason if the isolator has no effect.
///
/// # Errors
/// [`IsolationError::Unsupported`] or [`IsolationError::Unknown`].
pub fn check_name(name: &str) -> Result<Option<&'static str>, IsolationError> {
    match IGNORED.iter().find(|it| it.0 == name) {
        Some((_, why)) => Ok(Some(why)),
        None if expand_alias(name).into_iter().all(needs::is_known) => Ok(None),
        None => Err(unknown(name)),
    }
}

/// The isolator settings from the agent's flags.
#[derive(Debug, Clone)]
pub struct Settings {
    /// For `cgroups/*`.
    pub cgroups: cgroups::Settings,
    /// For `linux/capabilities`.
    pub capabilities: privileges::AllowedCapabilities,
    /// The paths below the agent's work directory.
    pub layout: Layout,
    /// The sandbox's path inside containers with an image.
    pub sandbox_directory: PathBuf,
    /// For `network/cni`.
    pub cni: cni::Settings,
    /// For `gpu/nvidia`.
    pub gpus: gpu::Settings,
    /// The image store directory.
    pub store: PathBuf,
    /// The path of the `mesos` binary.
    pub launcher: PathBuf,
    /// Whether a container that exceeds its disk quota is killed.
    pub enforces_disk: bool,
    /// How often disk usage is measured.
    pub disk_interval: Duration,
    /// For `disk/xfs`.
    pub xfs: disk_xfs::Settings,
    /// For `linux/seccomp`.
    pub seccomp: seccomp::Settings,
    /// For `network/ports`.
    pub ports: ports::Settings,
    /// `--secret_dir`
    pub secrets: Option<PathBuf>,
    /// The flags for the launcher, namespaces, volumes and image backend.
    pub flags: IsolationFlags,
}

/// Creates a disk isolator that measures with `meter` and, if `kills` is set, kills containers that exceed
/// their quota.
fn disks<M: DiskMeter>(
    meter: M,
    kills: bool,
    settings: &Settings,
) -> Result<Arc<dyn Isolator>, IsolationError> {
    let started = DiskIsolator::start(meter, settings.layout.clone(), kills, settings.disk_interval);
    Ok(Arc::new(started.map_err(|error| SetupError::Thread(M::NAME, error))?))
}

/// Returns the isolators that one element of `--isolation` stands for.
pub(crate) fn expand_alias(name: &str) -> Vec<&str> {
    match name.trim() {
        "" => Vec::new(),
        "process" => vec!["posix/cpu", "posix/mem"],
        "cgroups" => vec!["cgroups/cpu", "cgroups/mem"],
        "posix/disk" => vec!["disk/du"],
        name => vec![name],
    }
}

/// The isolators that `--isolation` names, after [`auto::resolve`].
///
/// # Errors
/// [`IsolationError`] for the first isolator that is unknown, repeated or unusable on this machine.
pub fn named(isolation: &str, settings: &Settings) -> Result<Isolators, IsolationError> {
    let mut names: Vec<String> = Vec::new();
    for name in isolation.split(',').flat_map(expand_alias) {
        if names.iter().any(|other| other == name) {
            return Err(IsolationError::Twice(name.to_owned()));
        }
        match IGNORED.iter().find(|it| it.0 == name) {
            Some((_, why)) => tracing::warn!("--isolation: `{name}` has no effect: {why}"),
            None => names.push(name.to_owned()),
        }
    }
    names.sort_by_key(|name| match name.as_str() {
        // First, because other mounts go into the root filesystem.
        "docker/runtime" => 0,
        // Last, because its profiles may forbid installing further filters.
        "linux/seccomp" => 2,
        _ => 1,
    });
    let secrets = Secrets(settings.secrets.clone());
    let mut isolators: Vec<Arc<dyn Isolator>> = Vec::new();
    let flags = &settings.flags;
    let filesystem = FilesystemLinux {
        layout: settings.layout.clone(),
        sandbox_directory: settings.sandbox_directory.clone(),
        may_create: flags.host_path_volume_force_creation.iter().flat_map(std::env::split_paths).collect(),
        allowed: flags.allowed_host_paths.iter().flat_map(std::env::split_paths).collect(),
        persistent: Arc::default(),
        default_volumes: flags.default_container_info.iter().flat_map(|it| it.volumes.clone()).collect(),
    };
    let mut parts = Vec::new();
    let mut has_gpus = false;
    let (groups, others): (Vec<_>, Vec<_>) =
        names.into_iter().partition(|name| cgroups::is_cgroup_isolator(name));
    for name in others {
        if flags.launcher == Some(LauncherKind::Posix) && needs::namespaces(&name) {
            return Err(SetupError::requires(&name, "--launcher=linux").into());
        }
        if let Some(lack) = needs::Host::this().lacks(&name) {
            return Err(lack.into());
        }
        isolators.push(match name.as_str() {
            "posix/cpu" => Arc::new(PosixCpu),
            "posix/mem" => Arc::new(PosixMem),
            "posix/rlimits" => Arc::new(privileges::Limits),
            "linux/nnp" => Arc::new(privileges::NoNewPrivileges),
            "network/cni" => Arc::new(cni::Cni::new(settings.cni.clone())),
            "network/slirp4netns" => Arc::new(SlirpNetwork {
                state: settings.cni.state.clone(),
                stacks: cni::RootlessStacks::new(&settings.cni),
            }),
            "disk/du" => disks(disk_du::DuMeter, settings.enforces_disk, settings)?,
            "linux/seccomp" => Arc::new(seccomp::Seccomp::new(&settings.seccomp)?),
            "network/ports" => {
                let started = ports::Ports::start(settings.ports.clone());
                Arc::new(started.map_err(|error| SetupError::Thread("network/ports", error))?)
            }
            // `filesystem/posix` (symlinks in the sandbox) is the default without `filesystem/linux`. The
            // other two are always enabled.
            "filesystem/posix" | "environment_secret" | "volume/sandbox_path" => continue,
            // Implemented by `filesystem/linux` and `docker/runtime`.
            "volume/host_path" | "volume/image" => {
                parts.push(name);
                continue;
            }
            // Created below, because it needs the cgroups isolator.
            "gpu/nvidia" => {
                has_gpus = true;
                continue;
            }
            "disk/xfs" => {
                let projects = disk_xfs::Projects::new(settings.layout.work_dir(), settings.xfs.clone());
                let kills = settings.xfs.headroom.is_some();
                disks(projects?, kills, settings)?
            }
            "linux/capabilities" => {
                Arc::new(privileges::LinuxCapabilities::new(settings.capabilities.clone()))
            }
            "filesystem/linux" => Arc::new(filesystem.clone()),
            "volume/secret" => {
                Arc::new(SecretVolumes { secrets: secrets.clone(), filesystem: filesystem.clone() })
            }
            "docker/runtime" => Arc::new(DockerRuntime::new(settings, filesystem.clone())?),
            "namespaces/pid" => {
                Arc::new(namespaces::Pids { may_share: !flags.disallow_sharing_agent_pid_namespace })
            }
            "namespaces/ipc" => Arc::new(namespaces::Ipc {
                may_share: !flags.disallow_sharing_agent_ipc_namespace,
                default_bytes: flags.default_container_shm_size.map(|size| *size),
            }),
            _ => return Err(unknown(&name)),
        });
    }
    if isolators.iter().all(|isolator| isolator.name() != "filesystem/linux") {
        isolators.push(Arc::new(sandbox_links::SandboxLinks(filesystem.clone())));
        isolators.push(Arc::new(sandbox_copies::SandboxCopies(secrets.clone())));
    }
    if let Some(range) = &flags.volume_gid_range {
        isolators.push(Arc::new(gids::Gids::new(range.clone(), filesystem)?));
    }
    // After `docker/runtime`, so that its variables override the image's.
    isolators.push(Arc::new(EnvironmentSecrets(secrets)));
    let has = |name: &str| isolators.iter().any(|isolator| isolator.name() == name);
    if let Some(name) = ["namespaces/pid", "namespaces/ipc", "docker/runtime", "network/cni", "volume/secret"]
        .into_iter()
        .find(|name| has(name))
        .or(parts.first().map(String::as_str))
        && !has("filesystem/linux")
    {
        return Err(SetupError::requires(name, "`filesystem/linux`, too").into());
    }
    if has(slirp::NAME) && !(is_rootless() && has("namespaces/pid")) {
        return Err(
            SetupError::requires(slirp::NAME, "`namespaces/pid` and an agent that is not root").into()
        );
    }
    let mut devices = None;
    if !groups.is_empty() {
        let made = cgroups::Cgroups::new(&groups, settings.cgroups.clone())?;
        let made = Arc::new(made);
        devices = Some(made.clone()).filter(|made| made.limits_devices());
        isolators.push(made);
    }
    if has_gpus {
        let devices: Arc<dyn gpu::Devices> = match devices {
            Some(cgroups) => cgroups,
            None => Arc::new(gpu::Records(settings.layout.work_dir().join("gpus"))),
        };
        let started = gpu::Gpus::new(&settings.gpus, devices);
        isolators.push(Arc::new(started.map_err(|error| SetupError::Thread(gpu::NAME, error))?));
    }
    Ok(isolators.into())
}
