//! Isolators: each one limits a resource of a container, or measures its usage.
//!
//! Each isolator has its own file. Add a new one to [`named`], too.

pub(crate) mod cgroups;
pub(crate) mod cni;
mod disk;
mod disk_du;
pub(crate) mod disk_xfs;
pub(crate) mod docker_runtime;
pub(crate) mod filesystem_linux;
pub(crate) mod gids;
pub(crate) mod gpu;
mod inherited;
mod isolation;
mod namespaces;
pub(crate) mod needs;
mod operator_files;
pub(crate) mod ports;
mod posix_cpu;
mod posix_mem;
pub(crate) mod rights;
mod sandbox_links;
pub(crate) mod seccomp;
pub(crate) mod secrets;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::v1::task_status::Reason;
use api::v1::{ContainerId, ContainerStatus, Resource, ResourceStatistics};
use libprocess::Future;
use libprocess::metrics::Metrics;

use self::disk::{Disks, Meter};
use self::docker_runtime::DockerRuntime;
use self::filesystem_linux::FilesystemLinux;
use self::posix_cpu::PosixCpu;
use self::posix_mem::PosixMem;
use self::secrets::{EnvironmentSecrets, SecretVolumes, Secrets};
use super::launch::Preparation;
use super::tracker::Stat;
use super::{Ceiling, ContainerConfig};
use crate::checkpoint::Layout;
use crate::flags::{IsolationFlags, LauncherKind};

pub(super) use self::isolation::Isolation;

/// An isolator failed.
#[derive(Debug, thiserror::Error)]
#[error("isolator `{isolator}` could not {what}")]
pub struct IsolatorError {
    /// Its name in `--isolation`.
    pub isolator: &'static str,
    /// What it was doing.
    pub what: String,
    /// The error of the system.
    pub source: io::Error,
}

/// A container exceeded a limit, so it must end.
#[derive(Debug, Clone, PartialEq)]
pub struct Limitation {
    /// The reason for the frameworks of its tasks.
    pub reason: Reason,
    /// The exceeded resources, with the amounts used.
    pub resources: Vec<Resource>,
    /// The same as a text.
    pub message: String,
}

/// One way of isolating containers.
///
/// The methods may block, because they do not run on an actor's thread. For one container they are called one at a
/// time: `prepare`, `isolate` and `watch` in this order; then `update`, `usage` and `status` as often as needed;
/// finally `cleanup`, even if an earlier method failed or was not called.
pub trait Isolator: Send + Sync + 'static {
    /// Its name in `--isolation`.
    fn name(&self) -> &'static str;

    /// Called before a container is launched. Returns what the launcher has to do.
    fn prepare(&self, _config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        Ok(Preparation::default())
    }

    /// How many GPUs it has to give; `None` if it has nothing to do with them.
    fn gpus(&self) -> Option<usize> {
        None
    }

    /// The container's first process has started, and waits.
    fn isolate(&self, _container: &ContainerId, _pid: u32) -> Result<(), IsolatorError> {
        Ok(())
    }

    /// The container of an earlier agent goes on. `prepare` and `isolate` are not called for it again.
    fn resume(&self, _config: &ContainerConfig) {}

    /// A future that is settled when the container exceeds a limit; `None` if this isolator has no limits.
    fn watch(&self, _container: &ContainerId) -> Option<Future<Limitation>> {
        None
    }

    /// The container may use other resources now, because its executor got another task, or one has ended.
    fn update(
        &self,
        _container: &ContainerId,
        _resources: &[Resource],
        _limits: Ceiling,
    ) -> Result<(), IsolatorError> {
        Ok(())
    }

    /// The container's processes that are not descendants of its first one. None, except for a Docker engine's.
    fn processes(&self, _container: &ContainerId) -> Vec<u32> {
        Vec::new()
    }

    /// The limit that the container exceeded, if that is known only now that its first process has ended by itself.
    fn cause_of_end(&self, _container: &ContainerId) -> Option<Limitation> {
        None
    }

    /// Whether `usage` needs the processes of the container. Finding them takes longer than all other measurements.
    fn counts_processes(&self) -> bool {
        false
    }

    /// Adds the container's usage. `processes` are empty if no isolator counts them.
    fn usage(&self, _container: &ContainerId, _processes: &[Stat], _usage: &mut ResourceStatistics) {}

    /// Adds facts about the container, such as addresses and control groups.
    fn status(&self, _container: &ContainerId, _status: &mut ContainerStatus) {}

    /// Kills all processes of the container at once, if it can. It may be called at any time, also during other calls.
    fn kill(&self, _container: &ContainerId) {}

    /// Sets its metrics. It is called every few seconds, until it returns false because it has none.
    fn set_metrics(&self, _metrics: &Metrics) -> bool {
        false
    }

    /// Called when the agent starts, with the containers of an earlier agent that still run. Cleans up after all
    /// others.
    fn recover(&self, _running: &[ContainerId]) -> Result<(), IsolatorError> {
        Ok(())
    }

    /// The container and all its processes have ended.
    fn cleanup(&self, _container: &ContainerId) -> Result<(), IsolatorError> {
        Ok(())
    }
}

/// The isolators of an agent, in the order in which they are called.
pub(crate) type Isolators = Arc<[Arc<dyn Isolator>]>;

/// `--isolation` is invalid, or cannot be had on this machine.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IsolationError {
    /// No isolator has this name.
    #[error("--isolation: there is no isolator `{0}`; `mesos agent --help` lists them")]
    Unknown(String),
    /// Apache Mesos has it, but this agent does not.
    #[error("--isolation: `{0}` is not supported: {1}")]
    Unsupported(String, &'static str),
    /// An isolator is named twice.
    #[error("--isolation: `{0}` is named twice")]
    Twice(String),
    /// Something is missing on this machine.
    #[error("--isolation: {0}")]
    Missing(String),
}

/// Isolators of Apache Mesos that this agent will not have, with the reason.
const UNSUPPORTED: [(&str, &str); 9] = [
    ("appc/runtime", "there are no images in this format any more"),
    ("cgroups/net_cls", "firewalls can match control groups by their path"),
    ("cgroups/net_prio", "version 2 of control groups does not have it"),
    ("docker/volume", "the tool that it calls is not maintained any more"),
    ("filesystem/shared", "`filesystem/linux` replaces it"),
    ("linux/devices", "containers get only harmless devices, and GPUs by `gpu/nvidia`"),
    ("network/port_mapping", "networks by CNI replace it"),
    ("volume/csi", "there are no resource providers"),
    ("volume/docker", "the tool that it calls is not maintained any more"),
];

/// What the flags say about isolators.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) cgroups: cgroups::Settings,
    pub(crate) capabilities: rights::Allowed,
    pub(crate) layout: Layout,
    /// Where containers with an image have their sandbox.
    pub(crate) sandbox_directory: PathBuf,
    pub(crate) cni: cni::Settings,
    pub(crate) gpus: gpu::Settings,
    /// Where images are.
    pub(crate) store: PathBuf,
    /// Whether a container that uses too much disk ends.
    pub(crate) enforces_disk: bool,
    /// How often the use of disks is measured.
    pub(crate) disk_interval: Duration,
    pub(crate) xfs: disk_xfs::Settings,
    pub(crate) seccomp: seccomp::Settings,
    pub(crate) ports: ports::Settings,
    /// `--secret_dir`
    pub(crate) secrets: Option<PathBuf>,
    pub(crate) flags: IsolationFlags,
}

/// An isolator that ends containers with this measure if they use too much disk.
fn disks<M: Meter>(meter: M, ends: bool, settings: &Settings) -> Result<Arc<dyn Isolator>, IsolationError> {
    let started = Disks::start(meter, settings.layout.clone(), ends, settings.disk_interval);
    Ok(Arc::new(started.map_err(|error| IsolationError::Missing(format!("{}: {error}", M::NAME)))?))
}

/// The isolators that `--isolation` names.
pub(crate) fn named(isolation: &str, settings: &Settings) -> Result<Isolators, IsolationError> {
    let mut names: Vec<String> = Vec::new();
    for name in isolation.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        // Old names.
        let full: &[&str] = match name {
            "process" => &["posix/cpu", "posix/mem"],
            "cgroups" => &["cgroups/cpu", "cgroups/mem"],
            "posix/disk" => &["disk/du"],
            name => &[name],
        };
        for name in full {
            if names.iter().any(|other| other == name) {
                return Err(IsolationError::Twice((*name).to_owned()));
            }
            names.push((*name).to_owned());
        }
    }
    names.sort_by_key(|name| match name.as_str() {
        // The root file system is there before what is mounted in it.
        "docker/runtime" => 0,
        // Its profiles may forbid to add more.
        "linux/seccomp" => 2,
        _ => 1,
    });
    let secrets = Secrets(settings.secrets.clone());
    let mut isolators: Vec<Arc<dyn Isolator>> = Vec::new();
    let flags = &settings.flags;
    let places = FilesystemLinux {
        layout: settings.layout.clone(),
        sandbox_directory: settings.sandbox_directory.clone(),
        may_create: flags.host_path_volume_force_creation.iter().flat_map(std::env::split_paths).collect(),
        allowed: flags.allowed_host_paths.iter().flat_map(std::env::split_paths).collect(),
        default_volumes: flags.default_container_info.iter().flat_map(|it| it.volumes.clone()).collect(),
    };
    let mut parts = Vec::new();
    let mut has_gpus = false;
    let (groups, others): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| cgroups::is_one(name));
    for name in others {
        if flags.launcher == Some(LauncherKind::Posix) && needs::namespaces(&name) {
            return Err(IsolationError::Missing(format!("`{name}` needs --launcher=linux")));
        }
        if let Some(lack) = needs::Host::this().lacks(&name) {
            return Err(IsolationError::Missing(lack));
        }
        isolators.push(match name.as_str() {
            "posix/cpu" => Arc::new(PosixCpu),
            "posix/mem" => Arc::new(PosixMem),
            "posix/rlimits" => Arc::new(rights::Limits),
            "linux/nnp" => Arc::new(rights::NoNewPrivileges),
            "network/cni" => Arc::new(cni::Cni::new(settings.cni.clone()).map_err(IsolationError::Missing)?),
            "disk/du" => disks(disk_du::Files, settings.enforces_disk, settings)?,
            "linux/seccomp" => {
                Arc::new(seccomp::Seccomp::new(&settings.seccomp).map_err(IsolationError::Missing)?)
            }
            "network/ports" => {
                let started = ports::Ports::start(settings.ports.clone());
                Arc::new(started.map_err(|error| IsolationError::Missing(format!("network/ports: {error}")))?)
            }
            // Links in the sandbox; what an agent without `filesystem/linux` does. The others are always there.
            "filesystem/posix" | "environment_secret" | "volume/sandbox_path" => continue,
            // Parts of `filesystem/linux` and `docker/runtime`.
            "volume/host_path" | "volume/image" => {
                parts.push(name);
                continue;
            }
            // It needs the control groups.
            "gpu/nvidia" => {
                has_gpus = true;
                continue;
            }
            "disk/xfs" => {
                let projects = disk_xfs::Projects::new(settings.layout.work_dir(), settings.xfs.clone());
                let ends = settings.xfs.headroom.is_some();
                disks(projects.map_err(IsolationError::Missing)?, ends, settings)?
            }
            "linux/capabilities" => Arc::new(rights::LinuxCapabilities::new(settings.capabilities.clone())),
            "filesystem/linux" => Arc::new(places.clone()),
            "volume/secret" => Arc::new(SecretVolumes { secrets: secrets.clone(), places: places.clone() }),
            "docker/runtime" => {
                Arc::new(DockerRuntime::new(settings, places.clone()).map_err(IsolationError::Missing)?)
            }
            "namespaces/pid" => {
                Arc::new(namespaces::Pids { may_share: !flags.disallow_sharing_agent_pid_namespace })
            }
            "namespaces/ipc" => Arc::new(namespaces::Ipc {
                may_share: !flags.disallow_sharing_agent_ipc_namespace,
                default_bytes: flags.default_container_shm_size.map(|size| *size),
            }),
            _ => {
                let unsupported = UNSUPPORTED.iter().find(|it| it.0 == name);
                return Err(match unsupported {
                    Some((_, why)) => IsolationError::Unsupported(name, why),
                    None => IsolationError::Unknown(name),
                });
            }
        });
    }
    if isolators.iter().all(|isolator| isolator.name() != "filesystem/linux") {
        isolators.push(Arc::new(sandbox_links::SandboxLinks(places.clone())));
    }
    if let Some(range) = &flags.volume_gid_range {
        isolators.push(Arc::new(gids::Gids::new(range.clone(), places).map_err(IsolationError::Missing)?));
    }
    // Its variables replace those of an image.
    isolators.push(Arc::new(EnvironmentSecrets(secrets)));
    let has = |name: &str| isolators.iter().any(|isolator| isolator.name() == name);
    if let Some(name) = ["namespaces/pid", "namespaces/ipc", "docker/runtime", "network/cni", "volume/secret"]
        .into_iter()
        .find(|name| has(name))
        .or(parts.first().map(String::as_str))
        && !has("filesystem/linux")
    {
        return Err(IsolationError::Missing(format!("`{name}` needs `filesystem/linux`, too")));
    }
    let mut devices = None;
    if !groups.is_empty() {
        let made =
            cgroups::Cgroups::new(&groups, settings.cgroups.clone()).map_err(IsolationError::Missing)?;
        let made = Arc::new(made);
        devices = Some(made.clone()).filter(|made| made.limits_devices());
        isolators.push(made);
    }
    if has_gpus {
        let why = "`gpu/nvidia` needs `cgroups/devices`, too, which keeps the GPUs of containers apart";
        let devices = devices.ok_or_else(|| IsolationError::Missing(why.to_owned()))?;
        let gpus = gpu::Gpus::new(&gpu::Nvidia, &settings.gpus, devices);
        isolators.push(Arc::new(gpus.map_err(IsolationError::Missing)?));
    }
    Ok(isolators.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(names: &str) -> Result<Isolators, IsolationError> {
        super::named(names, &crate::Flags::new("m", "/w").isolators())
    }

    #[test]
    fn isolators_are_found_by_name_and_an_error_contains_the_unknown_one() {
        // Secrets and links are always there.
        assert_eq!(named("process").unwrap().len(), 4);
        assert_eq!(named("posix/mem").unwrap()[0].name(), "posix/mem");
        assert_eq!(named("posix/cpu,posix/cpu").err(), Some(IsolationError::Twice("posix/cpu".into())));
        assert_eq!(named("gpu").err(), Some(IsolationError::Unknown("gpu".into())));
        assert!(named("volume/csi").err().unwrap().to_string().contains("no resource providers"));
        assert!(named("linux/seccomp").err().unwrap().to_string().contains("--seccomp_config_dir"));
    }

    #[test]
    fn the_posix_launcher_makes_no_namespaces() {
        let mut settings = crate::Flags::new("m", "/w").isolators();
        settings.flags.launcher = Some(LauncherKind::Posix);
        assert!(super::named("posix/cpu,linux/nnp", &settings).is_ok());
        let refusal = super::named("filesystem/linux", &settings).err().unwrap().to_string();
        assert!(refusal.ends_with("needs --launcher=linux"), "{refusal}");
    }

    #[test]
    fn usage_is_the_sum_over_the_processes() {
        let stat = Stat {
            parent: 1,
            group: 1,
            session: 1,
            state: 'S',
            user_ticks: 100,
            system_ticks: 50,
            threads: 2,
            resident_pages: 10,
            started_ticks: 1,
        };
        let mut usage = ResourceStatistics::default();
        for isolator in named("posix/cpu,posix/mem").unwrap().iter() {
            isolator.usage(&"c".into(), &[stat, stat], &mut usage);
        }
        assert_eq!(usage.cpus_user_time_secs, Some(2.0 * usage.cpus_system_time_secs.unwrap()));
        assert_eq!((usage.processes, usage.threads), (Some(2), Some(4)));
        assert!(usage.mem_rss_bytes.is_some_and(|bytes| bytes >= 20 * 4096));
    }
}
