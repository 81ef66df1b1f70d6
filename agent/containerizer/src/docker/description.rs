//! Builds the Docker Engine API's create request from a `ContainerInfo` and the container's resources.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use mesos_api::v1::container_info::docker_info;
use mesos_api::v1::container_info::docker_info::Network;
use mesos_api::v1::volume::{Mode, source};
use mesos_api::v1::{CommandInfo, ContainerInfo, Resource, Volume, mount_propagation, value};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::parameters::{self, ClientOptions, ParameterError, push};
use crate::dns::DefaultDns;
use crate::environment::variables;
use crate::isolators::gpu::GpuGrant;
use crate::machine::scalar_amount;
use crate::{ResourceLimits, dns, terminal};

/// The label that holds the work directory of the agent that owns a container.
pub(super) const LABEL: &str = "mesos.work_dir";

const VISIBLE_GPUS: &str = "NVIDIA_VISIBLE_DEVICES";

const SHARES_PER_CPU: f64 = 1024.0;
/// The kernel's minimum for `cpu.shares`.
const SHARES_MIN: f64 = 2.0;
const PERIOD_MICROS: f64 = 100_000.0;
const QUOTA_MIN_MICROS: f64 = 1000.0;
const MEGABYTE: f64 = 1024.0 * 1024.0;
const MEGABYTES_MIN: f64 = 32.0;

/// The parts of a Docker container's configuration that the agent determines.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AgentConfig {
    /// `mesos-<container ID>`.
    pub(crate) name: String,
    pub(crate) work_dir: PathBuf,
    pub(crate) sandbox: PathBuf,
    /// The sandbox's path inside the container.
    pub(crate) sandbox_directory: PathBuf,
    /// `--cgroups_enable_cfs`
    pub(crate) limits_cpu: bool,
    /// The persistent volumes, as mounts.
    pub(crate) volumes: Vec<Value>,
    pub(crate) dns: DefaultDns,
    /// The container's GPUs. `None` on an agent without `gpu/nvidia`.
    pub(crate) gpus: Option<GpuGrant>,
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
    #[serde(default)]
    pub(crate) options: ClientOptions,
    /// The host paths of volumes, which are created if they are missing.
    #[serde(default)]
    pub(crate) bind_sources: Vec<String>,
    /// The terminal's initial size, as `[columns, rows]`.
    pub(crate) window_size: Option<[u16; 2]>,
}

/// A `ContainerInfo` cannot be translated into a request to the Docker engine.
#[derive(Debug, thiserror::Error)]
pub enum DescribeError {
    /// `ContainerInfo.docker` is not set.
    #[error("the container has no `docker`")]
    NoDockerInfo,
    /// A field is set that only the Mesos containerizer supports.
    #[error("a Docker container has no `{field}`, but `parameters`: {instead}")]
    UnsupportedField {
        /// The field of `ContainerInfo`.
        field: &'static str,
        /// The Docker parameters that replace the field.
        instead: &'static str,
    },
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
    /// The source is neither a host path nor a Docker volume.
    #[error("a Docker container has no volumes of the type {}", .0.as_str_name())]
    UnsupportedType(source::Type),
    /// This path is empty or contains `..`.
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
        // mesos-compose always sends an empty `linux_info`.
        let has_linux_info = container.linux_info.as_ref().is_some_and(|it| *it != Default::default());
        let refused = [
            (has_linux_info, "linux_info", "cap-add, cap-drop, ipc, pid and shm-size"),
            (container.rlimit_info.is_some(), "rlimit_info", "ulimit"),
        ];
        if let Some(&(_, field, instead)) = refused.iter().find(|(is_set, ..)| *is_set) {
            return Err(DescribeError::UnsupportedField { field, instead });
        }
        let mut variables = wanted.command.environment.iter().flat_map(|it| &it.variables);
        let is_reference = variables.find(|it| it.secret.as_ref().is_some_and(|it| it.value.is_none()));
        if let Some(variable) = is_reference {
            return Err(DescribeError::SecretReference(variable.name.clone()));
        }
        let network = network(container, docker)?;
        let mut mounts = self.volumes.clone();
        for volume in &container.volumes {
            let mount = self.mount(volume, docker.volume_driver.as_deref());
            mounts.push(mount.map_err(|error| DescribeError::Volume(volume.container_path.clone(), error))?);
        }
        mounts.push(bind(&self.sandbox, &self.sandbox_directory, false));
        let binds = mounts.iter().filter(|mount| mount["Type"] == "bind");
        let bind_sources = binds.filter_map(|mount| Some(mount["Source"].as_str()?.to_owned())).collect();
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
        // The agent finds its containers by this label.
        body["Labels"][LABEL] = json!(self.work_dir);
        Ok(CreateRequest {
            image: docker.image.clone(),
            pulls_always: docker.force_pull_image.unwrap_or(false),
            body,
            options,
            bind_sources,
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

    fn mount(&self, volume: &Volume, driver: Option<&str>) -> Result<Value, MountError> {
        let target = self.sandbox_directory.join(checked_path(&volume.container_path)?);
        let read_only = volume.mode() == Mode::Ro;
        let bound = |path: &str| -> Result<Value, MountError> {
            Ok(bind(&self.sandbox.join(checked_path(path)?), &target, read_only))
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

/// Returns a bind mount in the Engine API's format.
pub(super) fn bind(source: &Path, target: &Path, read_only: bool) -> Value {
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
