//! Builds the Docker Engine API's create request from a `ContainerInfo` and the container's resources.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use mesos_api::v1::container_info::docker_info::{self, Network};
use mesos_api::v1::volume::{Mode, source};
use mesos_api::v1::{CommandInfo, ContainerInfo, Resource, Volume, mount_propagation, r_limit_info, value};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::parameters;
use super::parameters::{ClientOptions, ParameterError, push};
use crate::host::environment::variables;
use crate::host::machine::scalar_amount;
use crate::host::terminal;
use crate::images::{InvalidReference, Reference};
use crate::isolators::gpu::GpuGrant;
use crate::network::dns;
use crate::network::dns::DefaultDns;
use crate::plan::ResourceLimits;

/// The label that holds the work directory of the agent that owns a container.
pub(super) const LABEL: &str = "mesos.work_dir";

const VISIBLE_GPUS: &str = "NVIDIA_VISIBLE_DEVICES";

/// mesos-compose sends both `cap_add` and `cap_drop` as `effective_capabilities`, so granting them could invert the request.
const IGNORED_LINUX_INFO: &str = "a Docker container ignores `linux_info`, as in Apache Mesos; use the parameters cap-add, \
    cap-drop, ipc, pid, security-opt and shm-size";

const SHARES_PER_CPU: f64 = 1024.0;
/// The kernel's minimum for `cpu.shares`.
const SHARES_MIN: f64 = 2.0;
const PERIOD_MICROS: f64 = 100_000.0;
const QUOTA_MIN_MICROS: f64 = 1000.0;
const MEGABYTE: f64 = 1024.0 * 1024.0;
const MEGABYTES_MIN: f64 = 32.0;

/// The parts of a Docker container's configuration that the agent determines.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct AgentConfig {
    /// `mesos-<container ID>`.
    pub(crate) name: String,
    pub(crate) work_dir: PathBuf,
    pub(crate) sandbox: PathBuf,
    /// The sandbox's path inside the container.
    pub(crate) sandbox_directory: PathBuf,
    /// `--cgroups_enable_cfs`
    pub(crate) limits_cpu: bool,
    pub(crate) volumes: Vec<PersistentVolume>,
    pub(crate) dns: DefaultDns,
    /// The container's GPUs. `None` on an agent without `gpu/nvidia`.
    pub(crate) gpus: Option<GpuGrant>,
}

/// A persistent volume of a container. Only the container sees it in the sandbox; the host has an empty directory there.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct PersistentVolume {
    /// The directory on the host.
    pub(crate) source: PathBuf,
    /// The path inside the container.
    pub(crate) target: PathBuf,
    pub(crate) read_only: bool,
}

/// The command and resources that a framework requests for a container.
pub struct ContainerRequest<'a> {
    /// The image, network, volumes and Docker parameters.
    pub container: &'a ContainerInfo,
    /// The command. Without a shell, its value and arguments replace the image's `Cmd`.
    pub command: &'a CommandInfo,
    /// Additional environment variables. The command's own variables override them.
    pub environment: BTreeMap<String, String>,
    /// Docker labels to set on the container.
    pub labels: BTreeMap<String, String>,
    /// The allocation, which determines CPU shares, memory and the host ports that may be mapped.
    pub resources: &'a [Resource],
    /// CPU and memory limits above the allocation.
    pub limits: ResourceLimits,
}

/// Everything that the engine needs to create a container.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CreateRequest {
    pub(crate) image: String,
    /// Whether to pull the image even if it is already present.
    pub(crate) pulls_always: bool,
    /// The body of `POST /containers/create`.
    pub(crate) body: Value,
    pub(crate) options: ClientOptions,
    /// The host paths of volumes, which are created if they are missing.
    pub(crate) bind_sources: Vec<PathBuf>,
    /// What the container does not get although it was requested. Printed to the task's stderr.
    pub warnings: Vec<String>,
    /// The terminal's initial size, as `[columns, rows]`.
    pub(crate) window_size: Option<[u16; 2]>,
}

/// A `ContainerInfo` cannot be translated into a request to the Docker engine.
#[derive(Debug, thiserror::Error)]
pub enum DescribeError {
    /// `ContainerInfo.docker` is not set.
    #[error("the container has no `docker`")]
    NoDockerInfo,
    /// The image name is invalid.
    #[error("{0}")]
    Image(InvalidReference),
    /// The entry of `rlimit_info` with this type is invalid.
    #[error(
        "the rlimit {0} needs a known type, and either no values or a `soft` value that is at most its `hard` value"
    )]
    Rlimit(&'static str),
    /// The resources include GPUs, and neither the agent nor a parameter selects their devices.
    #[error(
        "the `gpus` resource needs an agent with the isolator `gpu/nvidia`, or the parameter `gpus` or `device`"
    )]
    UnmanagedGpus,
    /// The parameter `gpus` would take devices that the agent allocates to other containers.
    #[error("the parameter `gpus` needs the `gpus` resource, because this agent allocates its GPUs")]
    UnallocatedGpus,
    /// The environment variable with this name is a reference to a secret.
    #[error("the variable `{0}` refers to a secret, which needs the type MESOS")]
    SecretReference(String),
    /// The volume with this `container_path` is invalid.
    #[error("the volume at `{0}`: {1}")]
    Volume(String, MountError),
    /// A container on the host network sets a hostname.
    #[error("`hostname` needs the network BRIDGE, USER or NONE, not HOST")]
    HostnameOnHostNetwork,
    /// `CommandInfo.shell` is true, and `value` is not set.
    #[error("the command has a shell, but no value")]
    NoShellCommand,
    /// The `NetworkInfo` of a user-defined network has no `name`.
    #[error("its `network_infos` do not name the network")]
    UnnamedNetwork,
    /// The network mode is USER, and there is not exactly one `NetworkInfo`.
    #[error("the network USER needs one entry in `network_infos`, with its name")]
    UserNetworkCount,
    /// Ports cannot be published on this network: `host` or `none`.
    #[error("`port_mappings` need the network BRIDGE or USER, not {}", .0.to_uppercase())]
    PortMappingNetwork(String),
    /// This host port is mapped, but is not in the `ports` resource.
    #[error("host port {0} is not in the container's `ports` resource")]
    PortNotAllocated(u32),
    /// A Docker parameter is invalid.
    #[error(transparent)]
    Parameter(#[from] ParameterError),
}

/// A `Volume` cannot be translated into a Docker mount.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    /// The volume does not say what to mount.
    #[error("it has neither a `host_path` nor a `source`")]
    NoSource,
    /// The source lacks this field, which its type requires.
    #[error("`{0}` is not set")]
    MissingField(&'static str),
    /// The source is in the sandbox of a parent container.
    #[error("a Docker container has no parent; use a `sandbox_path` of the type SELF")]
    NoParent,
    /// The source is not a host path, a sandbox path or a Docker volume.
    #[error("a Docker container has no volumes of the type {}", .0.as_str_name())]
    UnsupportedType(source::Type),
    /// This path is empty, contains `..`, or is absolute although it must be in the sandbox.
    #[error("`{0}` is not a valid volume path")]
    InvalidPath(PathBuf),
}

impl AgentConfig {
    /// Describes the container. An error is for its framework.
    ///
    /// # Errors
    /// [`DescribeError`] if the request is invalid, or needs something that a Docker container cannot have.
    pub fn describe(&self, wanted: &ContainerRequest<'_>) -> Result<CreateRequest, DescribeError> {
        let container = wanted.container;
        let docker = container.docker.as_ref().ok_or(DescribeError::NoDockerInfo)?;
        docker.image.parse::<Reference>().map_err(DescribeError::Image)?;
        // mesos-compose always sends an empty `linux_info`.
        let has_linux_info = container.linux_info.as_ref().is_some_and(|it| *it != Default::default());
        let mut variables = wanted.command.environment.iter().flat_map(|it| &it.variables);
        let is_reference = variables.find(|it| it.secret.as_ref().is_some_and(|it| it.value.is_none()));
        if let Some(variable) = is_reference {
            return Err(DescribeError::SecretReference(variable.name.clone()));
        }
        let network = network(container, docker)?;
        let (mounts, bind_sources) = self.mounts(&container.volumes, docker.volume_driver.as_deref())?;
        let mut host = shares(wanted.resources, wanted.limits, self.limits_cpu);
        if let Some(score) = wanted.limits.oom_score(wanted.resources) {
            host["OomScoreAdj"] = json!(score);
        }
        host["Privileged"] = json!(docker.privileged());
        host["NetworkMode"] = json!(network);
        host["Mounts"] = json!(mounts);
        let servers = match &*network {
            "host" | "none" => None,
            "bridge" => self.dns.of(dns::Mode::Bridge, "bridge"),
            name => self.dns.of(dns::Mode::User, name),
        };
        if let Some(dns) = servers.filter(|_| !docker.parameters.iter().any(|it| it.key.starts_with("dns"))) {
            host["Dns"] = json!(dns.nameservers);
            host["DnsSearch"] = json!(dns.search);
            host["DnsOptions"] = json!(dns.options);
        }
        let mut body = json!({
            "Image": docker.image,
            "Env": self.environment(wanted),
            "Labels": wanted.labels,
            "HostConfig": host,
        });
        if let Some(hostname) = &container.hostname {
            if network == "host" {
                return Err(DescribeError::HostnameOnHostNetwork);
            }
            body["Hostname"] = json!(hostname);
        }
        let command = wanted.command;
        if command.shell.unwrap_or(true) {
            let line = command.value.as_ref().ok_or(DescribeError::NoShellCommand)?;
            body["Entrypoint"] = json!(["/bin/sh"]);
            body["Cmd"] = json!(["-c", line]);
        } else {
            let words: Vec<&String> = command.value.iter().chain(&command.arguments).collect();
            if !words.is_empty() {
                body["Cmd"] = json!(words);
            }
        }
        for mapping in &docker.port_mappings {
            publish(&mut body, mapping, &network, wanted.resources)?;
        }
        let window_size = container.tty_info.as_ref().map(terminal::size_of);
        if window_size.is_some() {
            (body["Tty"], body["OpenStdin"]) = (json!(true), json!(true));
        }
        let mut options =
            parameters::apply(&mut body, docker.parameters.iter().map(|it| (&*it.key, &*it.value)))?;
        self.add_gpus(&mut body, std::mem::take(&mut options.gpus), wanted.resources)?;
        for limit in container.rlimit_info.iter().flat_map(|it| &it.rlimits) {
            add_rlimit(&mut body["HostConfig"]["Ulimits"], limit)?;
        }
        // The agent finds its containers by this label.
        body["Labels"][LABEL] = json!(self.work_dir);
        Ok(CreateRequest {
            image: docker.image.clone(),
            pulls_always: docker.force_pull_image.unwrap_or(false),
            body,
            options,
            bind_sources,
            warnings: has_linux_info.then(|| IGNORED_LINUX_INFO.to_owned()).into_iter().collect(),
            window_size,
        })
    }

    /// Gives the container its allocated GPUs. `requests` are from the parameter `gpus`, and choose the devices only
    /// if the agent does not.
    fn add_gpus(
        &self,
        body: &mut Value,
        mut requests: Vec<Value>,
        resources: &[Resource],
    ) -> Result<(), DescribeError> {
        let host = &mut body["HostConfig"];
        let names_devices =
            !requests.is_empty() || host.get("Devices").or(host.get("DeviceRequests")).is_some();
        match &self.gpus {
            None if scalar_amount(resources, "gpus") > 0.0 && !names_devices => {
                return Err(DescribeError::UnmanagedGpus);
            }
            None => {}
            Some(grant) if grant.indices.is_empty() && !requests.is_empty() => {
                return Err(DescribeError::UnallocatedGpus);
            }
            Some(grant) => {
                for path in &grant.devices {
                    let device =
                        json!({ "PathOnHost": path, "PathInContainer": path, "CgroupPermissions": "rwm" });
                    push(&mut host["Devices"], device);
                }
                for (source, target) in &grant.driver_files {
                    push(&mut host["Mounts"], bind(source, target, true));
                }
                let indices: Vec<_> = grant.indices.iter().map(usize::to_string).collect();
                for request in &mut requests {
                    (request["Count"], request["DeviceIDs"]) = (json!(0), json!(indices));
                }
                // NVIDIA's runtime adds the GPUs in this variable, which CUDA images set to `all`.
                let visible = if indices.is_empty() { "void".to_owned() } else { indices.join(",") };
                if let Some(all) = body["Env"].as_array_mut() {
                    all.retain(|it| it.as_str().and_then(|it| it.split('=').next()) != Some(VISIBLE_GPUS));
                    all.push(json!(format!("{VISIBLE_GPUS}={visible}")));
                }
            }
        }
        requests.into_iter().for_each(|request| push(&mut body["HostConfig"]["DeviceRequests"], request));
        Ok(())
    }

    fn environment(&self, wanted: &ContainerRequest<'_>) -> Vec<String> {
        let mut all = wanted.environment.clone();
        let own = wanted.command.environment.iter().flat_map(variables);
        all.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
        all.insert("MESOS_SANDBOX".to_owned(), self.sandbox_directory.display().to_string());
        all.insert("MESOS_CONTAINER_NAME".to_owned(), self.name.clone());
        all.into_iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    /// Returns the mounts, and the host paths that they need.
    fn mounts(
        &self,
        volumes: &[Volume],
        driver: Option<&str>,
    ) -> Result<(Vec<Value>, Vec<PathBuf>), DescribeError> {
        let mut mounts: Vec<_> =
            self.volumes.iter().map(|it| bind(&it.source, &it.target, it.read_only)).collect();
        let mut nested = Vec::new();
        for volume in volumes {
            let mount = self.mount(volume, driver, &mut nested);
            mounts.push(mount.map_err(|error| DescribeError::Volume(volume.container_path.clone(), error))?);
        }
        mounts.push(bind(&self.sandbox, &self.sandbox_directory, false));
        let path = |value: &Value| PathBuf::from(value.as_str().unwrap_or_default());
        let binds = mounts.iter().filter(|mount| mount["Type"] == "bind");
        let mut sources: Vec<_> = binds.map(|mount| path(&mount["Source"])).collect();
        for (mount_point, mount) in nested {
            // The engine refuses two mounts at one target, and cannot create a mount point in a read-only mount.
            if mounts.iter().all(|it| path(&it["Target"]) != path(&mount["Target"])) {
                sources.push(mount_point);
                mounts.push(mount);
            }
        }
        Ok((mounts, sources))
    }

    /// Binds a path of the sandbox as the container sees it, that is, with its persistent volumes (MESOS-7770). Adds the
    /// persistent volumes below the path to `nested`, each with its mount point on the host.
    fn bind_from_sandbox(
        &self,
        path: &Path,
        target: &Path,
        read_only: bool,
        nested: &mut Vec<(PathBuf, Value)>,
    ) -> Value {
        let inside = self.sandbox_directory.join(path);
        let containing =
            self.volumes.iter().filter_map(|it| Some((it, inside.strip_prefix(&it.target).ok()?)));
        let (source, is_volume_read_only) = match containing.min_by_key(|(_, below)| below.iter().count()) {
            Some((volume, below)) => (volume.source.join(below), volume.read_only),
            None => (self.sandbox.join(path), false),
        };
        let source: PathBuf = source.components().collect();
        for volume in self.volumes.iter().filter(|it| it.target != inside) {
            if let Ok(below) = volume.target.strip_prefix(&inside) {
                let mount = bind(&volume.source, &target.join(below), read_only || volume.read_only);
                nested.push((source.join(below), mount));
            }
        }
        bind(&source, target, read_only || is_volume_read_only)
    }

    fn mount(
        &self,
        volume: &Volume,
        driver: Option<&str>,
        nested: &mut Vec<(PathBuf, Value)>,
    ) -> Result<Value, MountError> {
        let target = self.sandbox_directory.join(checked_path(&volume.container_path)?);
        let read_only = volume.mode() == Mode::Ro;
        let mut bound = |path: &str| -> Result<Value, MountError> {
            Ok(match checked_path(path)? {
                path if path.is_absolute() => bind(path, &target, read_only),
                path => self.bind_from_sandbox(path, &target, read_only, nested),
            })
        };
        let named = |name: &str, driver: Option<&str>, options: BTreeMap<&str, &str>| {
            let driver = driver.map(|driver| json!({ "Name": driver, "Options": options }));
            let options = json!({ "DriverConfig": driver });
            json!({ "Type": "volume", "Source": name, "Target": target, "ReadOnly": read_only,
                "VolumeOptions": options })
        };
        let Some(source) = &volume.source else {
            let path = volume.host_path.as_deref().ok_or(MountError::NoSource)?;
            return match driver {
                Some(_) if !Path::new(path).is_absolute() => Ok(named(path, driver, BTreeMap::new())),
                _ => bound(path),
            };
        };
        match source.r#type() {
            source::Type::HostPath => {
                let path = source.host_path.as_ref().ok_or(MountError::MissingField("host_path"))?;
                let mut mount = bound(&path.path)?;
                let propagation = match path.mount_propagation.as_ref().map(|it| it.mode()) {
                    Some(mount_propagation::Mode::HostToContainer) => "rslave",
                    Some(mount_propagation::Mode::Bidirectional) => "rshared",
                    _ => "rprivate",
                };
                mount["BindOptions"] = json!({ "Propagation": propagation });
                Ok(mount)
            }
            source::Type::SandboxPath => {
                match source.sandbox_path.as_ref().ok_or(MountError::MissingField("sandbox_path"))? {
                    it if it.r#type() == source::sandbox_path::Type::Parent => Err(MountError::NoParent),
                    it if it.path.starts_with('/') => Err(MountError::InvalidPath(it.path.clone().into())),
                    it => bound(&it.path),
                }
            }
            source::Type::DockerVolume => {
                let volume =
                    source.docker_volume.as_ref().ok_or(MountError::MissingField("docker_volume"))?;
                // `docker run --volume` takes such a name for a host path, and mesos-compose relies on that.
                if Path::new(&volume.name).is_absolute() {
                    return bound(&volume.name);
                }
                let options = volume.driver_options.iter().flat_map(|options| &options.parameter);
                let options = options.map(|option| (option.key.as_str(), option.value.as_str()));
                Ok(named(&volume.name, volume.driver.as_deref().or(driver), options.collect()))
            }
            kind => Err(MountError::UnsupportedType(kind)),
        }
    }
}

/// Describes a container as an agent would, but without an agent or an engine. Returns the warnings. `n_gpus` is the
/// `gpus` resource, and `allocates_gpus` tells whether the agent has `gpu/nvidia`.
///
/// # Errors
/// As [`AgentConfig::describe`], except for the command and for host ports, which it does not know.
pub fn check(
    container: &ContainerInfo,
    n_gpus: f64,
    allocates_gpus: bool,
) -> Result<Vec<String>, DescribeError> {
    let gpus = allocates_gpus
        .then(|| GpuGrant { indices: Vec::from_iter((n_gpus > 0.0).then_some(0)), ..GpuGrant::default() });
    let ranges = Some(value::Ranges { range: vec![value::Range { begin: 0, end: u64::MAX }] });
    let resources = [
        Resource {
            name: "ports".to_owned(),
            r#type: value::Type::Ranges as i32,
            ranges,
            ..Resource::default()
        },
        Resource {
            name: "gpus".to_owned(),
            scalar: Some(value::Scalar { value: n_gpus }),
            ..Resource::default()
        },
    ];
    let described = AgentConfig { gpus, ..AgentConfig::default() }.describe(&ContainerRequest {
        container,
        command: &CommandInfo { shell: Some(false), ..CommandInfo::default() },
        environment: BTreeMap::new(),
        labels: BTreeMap::new(),
        resources: &resources,
        limits: ResourceLimits::default(),
    });
    Ok(described?.warnings)
}

/// Adds an rlimit to the engine's `Ulimits`, unless the parameter `ulimit` has set it.
fn add_rlimit(ulimits: &mut Value, limit: &r_limit_info::RLimit) -> Result<(), DescribeError> {
    const UNLIMITED: i64 = -1;
    let kind = limit.r#type().as_str_name();
    let name = kind.strip_prefix("RLMT_").ok_or(DescribeError::Rlimit(kind))?.to_ascii_lowercase();
    let [soft, hard] = match (limit.soft, limit.hard) {
        (Some(soft), Some(hard)) if soft <= hard => [soft, hard].map(|it| it.try_into().unwrap_or(UNLIMITED)),
        (None, None) => [UNLIMITED; 2],
        _ => return Err(DescribeError::Rlimit(kind)),
    };
    if ulimits.as_array().into_iter().flatten().all(|it| it["Name"] != name) {
        push(ulimits, json!({ "Name": name, "Soft": soft, "Hard": hard }));
    }
    Ok(())
}

/// Returns a bind mount in the Engine API's format.
fn bind(source: &Path, target: &Path, read_only: bool) -> Value {
    json!({ "Type": "bind", "Source": source, "Target": target, "ReadOnly": read_only })
}

/// Validates that a volume path is not empty and has no `..` component.
fn checked_path(path: &str) -> Result<&Path, MountError> {
    let path = Path::new(path);
    if path.as_os_str().is_empty() || path.components().any(|part| part == Component::ParentDir) {
        return Err(MountError::InvalidPath(path.to_owned()));
    }
    Ok(path)
}

/// Returns the value for the engine's `NetworkMode`.
fn network(
    container: &ContainerInfo,
    docker: &mesos_api::v1::container_info::DockerInfo,
) -> Result<String, DescribeError> {
    Ok(match docker.network() {
        Network::Host => "host".to_owned(),
        Network::Bridge => "bridge".to_owned(),
        Network::None => "none".to_owned(),
        Network::User => match &container.network_infos[..] {
            [info] => info.name.clone().ok_or(DescribeError::UnnamedNetwork)?,
            _ => return Err(DescribeError::UserNetworkCount),
        },
    })
}

/// Publishes a container port on the host.
fn publish(
    body: &mut Value,
    mapping: &docker_info::PortMapping,
    network: &str,
    resources: &[Resource],
) -> Result<(), DescribeError> {
    if matches!(network, "host" | "none") {
        return Err(DescribeError::PortMappingNetwork(network.to_owned()));
    }
    let port = mapping.host_port;
    let has = |range: &value::Range| (range.begin..=range.end).contains(&u64::from(port));
    let ranges = resources.iter().filter(|it| it.name == "ports").filter_map(|it| it.ranges.as_ref());
    if !ranges.flat_map(|ranges| &ranges.range).any(has) {
        return Err(DescribeError::PortNotAllocated(port));
    }
    let inside = format!("{}/{}", mapping.container_port, mapping.protocol.as_deref().unwrap_or("tcp"));
    body["ExposedPorts"][&inside] = json!({});
    push(&mut body["HostConfig"]["PortBindings"][&inside], json!({ "HostPort": port.to_string() }));
    Ok(())
}

/// Returns the CPU and memory fields of the Engine API's `HostConfig`.
pub(super) fn shares(resources: &[Resource], limits: ResourceLimits, limits_cpu: bool) -> Value {
    let (cpus, megabytes) =
        (scalar_amount(resources, "cpus"), scalar_amount(resources, "mem").max(MEGABYTES_MIN));
    let mut shares = json!({ "CpuShares": (cpus * SHARES_PER_CPU).max(SHARES_MIN) as i64 });
    let most = limits.cpus.or(limits_cpu.then_some(cpus)).filter(|cpus| cpus.is_finite());
    if let Some(cpus) = most {
        shares["CpuPeriod"] = json!(PERIOD_MICROS as i64);
        shares["CpuQuota"] = json!((cpus * PERIOD_MICROS).max(QUOTA_MIN_MICROS) as i64);
    }
    let most = limits.mem.map_or(megabytes, |limit| limit.max(megabytes));
    if limits.mem.is_some() {
        shares["MemoryReservation"] = json!((megabytes * MEGABYTE) as i64);
    }
    if most.is_finite() {
        shares["Memory"] = json!((most * MEGABYTE) as i64);
    }
    shares
}

#[cfg(test)]
mod tests {
    use mesos_api::v1::container_info::DockerInfo;
    use mesos_api::v1::{NetworkInfo, Parameter};

    use super::*;

    fn resources() -> Vec<Resource> {
        let text = "cpus:0.5;mem:64;ports:[31000-31001]";
        mesos_api::resources::Resources::parse(text, "*").unwrap().to_messages()
    }

    fn describe(
        container: ContainerInfo,
        command: CommandInfo,
        limits: ResourceLimits,
    ) -> Result<Value, DescribeError> {
        let wanted = ContainerRequest {
            container: &container,
            command: &command,
            environment: BTreeMap::new(),
            labels: BTreeMap::new(),
            resources: &resources(),
            limits,
        };
        agent_config().describe(&wanted).map(|it| it.body)
    }

    fn agent_config() -> AgentConfig {
        AgentConfig {
            name: "mesos-c".into(),
            work_dir: "/w".into(),
            sandbox: "/w/s".into(),
            sandbox_directory: "/mnt".into(),
            limits_cpu: false,
            dns: DefaultDns::default(),
            volumes: vec![],
            gpus: None,
        }
    }

    #[test]
    fn the_parameter_gpus_reaches_only_allocated_devices() {
        let add = |indices: Option<Vec<usize>>| {
            let gpus = indices.map(|indices| GpuGrant { indices, ..GpuGrant::default() });
            let mut body = json!({ "Env": ["NVIDIA_VISIBLE_DEVICES=all"] });
            let config = AgentConfig { gpus, ..agent_config() };
            config.add_gpus(&mut body, vec![json!({ "Count": -1 })], &[]).map(|()| body)
        };
        assert_eq!(add(None).unwrap()["HostConfig"]["DeviceRequests"], json!([{ "Count": -1 }]));
        assert!(matches!(add(Some(vec![])), Err(DescribeError::UnallocatedGpus)));
        let host = json!({ "DeviceRequests": [{ "Count": 0, "DeviceIDs": ["2"] }] });
        assert_eq!(
            add(Some(vec![2])).unwrap(),
            json!({ "Env": ["NVIDIA_VISIBLE_DEVICES=2"], "HostConfig": host })
        );
    }

    #[test]
    fn a_path_in_the_sandbox_leads_to_its_persistent_volumes() {
        let persistent = |source: &str, target: &str, read_only| PersistentVolume {
            source: source.into(),
            target: target.into(),
            read_only,
        };
        let volumes = vec![persistent("/v/rw", "/mnt/data", false), persistent("/v/ro", "/mnt/a/b", true)];
        let config = AgentConfig { volumes, ..agent_config() };
        let mounts = |mut volume: Value| {
            (volume["container_path"], volume["mode"]) = (json!("/x"), json!("RW"));
            let (mut mounts, _) = config.mounts(&[mesos_api::json::from_value(&volume).unwrap()], None)?;
            mounts.retain(|it| it["Target"].as_str().unwrap().starts_with("/x"));
            Ok::<_, DescribeError>(mounts)
        };
        let at = |source: &str, target: &str, read_only| bind(source.as_ref(), target.as_ref(), read_only);
        let in_sandbox = |kind, path| json!({ "source": { "type": "SANDBOX_PATH", "sandbox_path": { "type": kind, "path": path } } });
        for (path, expected) in [
            ("data", vec![at("/v/rw", "/x", false)]),
            ("./data/", vec![at("/v/rw", "/x", false)]),
            ("data/sub", vec![at("/v/rw/sub", "/x", false)]),
            ("database", vec![at("/w/s/database", "/x", false)]),
            ("a/b", vec![at("/v/ro", "/x", true)]),
            ("a", vec![at("/w/s/a", "/x", false), at("/v/ro", "/x/b", true)]),
            (".", vec![at("/w/s", "/x", false), at("/v/rw", "/x/data", false), at("/v/ro", "/x/a/b", true)]),
        ] {
            assert_eq!(mounts(json!({ "host_path": path })).unwrap(), expected, "{path}");
            assert_eq!(mounts(in_sandbox("SELF", path)).unwrap(), expected, "{path}");
        }
        assert!(mounts(in_sandbox("SELF", "/etc")).is_err() && mounts(in_sandbox("PARENT", "data")).is_err());
    }

    #[test]
    fn rlimits_become_ulimits() {
        let ulimits = |rlimits: Value| {
            let docker = json!({ "image": "i", "parameters": [{ "key": "ulimit", "value": "nproc=9" }] });
            let container =
                json!({ "type": "DOCKER", "docker": docker, "rlimit_info": { "rlimits": rlimits } });
            describe(
                mesos_api::json::from_value(&container).unwrap(),
                shell("true"),
                ResourceLimits::default(),
            )
            .map(|body| body["HostConfig"]["Ulimits"].clone())
        };
        let given = json!([{ "type": "RLMT_NPROC" }, { "type": "RLMT_CORE" }, { "type": "RLMT_NOFILE", "soft": 1, "hard": 2 }]);
        let expected = [("nproc", 9, 9), ("core", -1, -1), ("nofile", 1, 2)]
            .map(|(name, soft, hard)| json!({ "Name": name, "Soft": soft, "Hard": hard }));
        assert_eq!(ulimits(given).unwrap(), json!(expected));
        assert!(matches!(
            ulimits(json!([{ "type": "RLMT_CORE", "soft": 1 }])),
            Err(DescribeError::Rlimit(_))
        ));
    }

    fn shell(line: &str) -> CommandInfo {
        CommandInfo { value: Some(line.into()), ..Default::default() }
    }

    fn container(
        network: Network,
        change: impl FnOnce(&mut ContainerInfo, &mut DockerInfo),
    ) -> ContainerInfo {
        let mut docker =
            DockerInfo { image: "i".into(), network: Some(network as i32), ..Default::default() };
        let mut container = ContainerInfo::default();
        change(&mut container, &mut docker);
        ContainerInfo { docker: Some(docker), ..container }
    }

    #[test]
    fn create_request_has_the_requested_config_and_resources() {
        let volume =
            Volume { container_path: "data".into(), host_path: Some("/d".into()), ..Default::default() };
        let mapping = docker_info::PortMapping { host_port: 31_001, container_port: 80, protocol: None };
        let wanted = container(Network::Bridge, |container, docker| {
            container.volumes = vec![Volume { mode: Mode::Ro as i32, ..volume }];
            container.hostname = Some("h".into());
            docker.port_mappings = vec![mapping];
            docker.parameters = vec![Parameter { key: "label".into(), value: format!("{LABEL}=/other") }];
        });
        let limits = ResourceLimits { cpus: Some(1.0), mem: Some(f64::INFINITY) };
        let expected = json!({
            "Image": "i",
            "Hostname": "h",
            "Entrypoint": ["/bin/sh"],
            "Cmd": ["-c", "true"],
            "Env": ["MESOS_CONTAINER_NAME=mesos-c", "MESOS_SANDBOX=/mnt"],
            "Labels": { LABEL: "/w" },
            "ExposedPorts": { "80/tcp": {} },
            "HostConfig": {
                "Privileged": false,
                "NetworkMode": "bridge",
                "CpuShares": 512, "CpuPeriod": 100_000, "CpuQuota": 100_000,
                "MemoryReservation": 64 << 20,
                "OomScoreAdj": limits.oom_score(&resources()).unwrap(),
                "PortBindings": { "80/tcp": [{ "HostPort": "31001" }] },
                "Mounts": [
                    { "Type": "bind", "Source": "/d", "Target": "/mnt/data", "ReadOnly": true },
                    { "Type": "bind", "Source": "/w/s", "Target": "/mnt", "ReadOnly": false },
                ],
            },
        });
        assert_eq!(describe(wanted, shell("true"), limits).unwrap(), expected);
    }

    #[test]
    fn unsupported_container_is_rejected_with_a_reason() {
        let mapping = |host_port| docker_info::PortMapping { host_port, container_port: 80, protocol: None };
        let refused = |container| {
            describe(container, shell("true"), ResourceLimits::default()).unwrap_err().to_string()
        };
        let none =
            refused(container(Network::Host, |_, docker| docker.port_mappings = vec![mapping(31_000)]));
        assert_eq!(none, "`port_mappings` need the network BRIDGE or USER, not HOST");
        let port = refused(container(Network::Bridge, |_, docker| docker.port_mappings = vec![mapping(80)]));
        assert!(port.contains("port 80"), "{port}");
        let upwards =
            Volume { container_path: "a/../../b".into(), host_path: Some("/".into()), ..Default::default() };
        let upwards = refused(container(Network::Host, |it, _| it.volumes = vec![upwards]));
        assert!(upwards.contains("is not a valid volume path"), "{upwards}");
        let user = container(Network::User, |it, _| it.network_infos = vec![NetworkInfo::default(); 2]);
        assert!(refused(user).starts_with("the network USER needs one entry"));
    }

    #[test]
    fn without_a_shell_the_image_names_the_program() {
        let command = |value: Option<&str>| CommandInfo {
            shell: Some(false),
            value: value.map(str::to_owned),
            arguments: vec!["x".into()],
            ..Default::default()
        };
        let run = |value| {
            describe(container(Network::None, |_, _| ()), command(value), ResourceLimits::default()).unwrap()
        };
        assert_eq!((&run(Some("a"))["Cmd"], &run(None)["Cmd"]), (&json!(["a", "x"]), &json!(["x"])));
        assert!(run(None).get("Entrypoint").is_none());
    }
}
