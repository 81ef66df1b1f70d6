//! The flags of an agent, with Mesos's names and defaults. `--port`, `--ip` and the flags of the log are in `src/`.

mod containerizers;
mod disk;
mod isolation;
mod oversubscription;
mod security;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use api::flag::{Bytes, Duration};
use api::hooks::Hooks;
use api::parts::Parts;
use api::v1::CapabilityInfo;
use clap::{ArgAction, Parser, ValueEnum};
use detector::{InvalidMasters, Masters};
use libprocess::access::{AccessPolicy, Senders};
use serde::{Serialize, Serializer};

use crate::checkpoint::Layout;
use crate::containers::docker;
use crate::containers::images::{ImageGcConfig, ImageSettings};
use crate::containers::isolators::rights::Allowed;
use crate::containers::isolators::secrets::Secrets;
use crate::containers::isolators::{self, Isolator, cgroups, cni, gpu, ports, seccomp};
use crate::containers::rotation::{self, Limit, LimitError, Limits};
use crate::error::with_causes;
use crate::resources::oversubscription::MakeEstimator;
use crate::resources::{self, Machine};

pub use containerizers::ContainerizerFlags;
pub use disk::DiskFlags;
pub use isolation::{Backend, IsolationFlags, LauncherKind};
pub use oversubscription::OversubscriptionFlags;
pub(crate) use security::Security;
pub use security::SecurityFlags;

/// An agent's configuration. Fields have the names of flags, and their comments are the help.
#[derive(Debug, Clone, Parser, Serialize)]
#[command(rename_all = "snake_case")]
pub struct Flags {
    /// The masters of the cluster: m1:5050,m2:5050,m3:5050. Or a file with such a list, read again every 5 s:
    /// file:///etc/mesos/masters.
    #[arg(long, value_name = "HOST:PORT,…", value_parser = masters)]
    pub master: String,
    /// The directory for sandboxes and checkpoints. No other program may delete files in it.
    #[arg(long, value_name = "DIR")]
    pub work_dir: PathBuf,
    /// The address from `--ip`. Executors listen on it, too.
    #[arg(skip)]
    pub ip: Option<IpAddr>,
    /// The `mesos` command, which starts containers; by default this program.
    #[arg(skip = std::env::current_exe().unwrap_or_else(|_| "mesos".into()))]
    #[serde(skip)]
    pub launcher: PathBuf,
    /// The resources to offer: `cpus:4;mem:1024;ports:[31000-32000]`, or a JSON array. Missing ones are detected.
    #[arg(long)]
    pub resources: Option<String>,
    /// Attributes of this agent, which frameworks see in offers: `rack:a1;os:linux`.
    #[arg(long, value_name = "KEY:VALUE;…")]
    pub attributes: Option<String>,
    /// The role of resources without a role.
    #[arg(long, default_value = "*")]
    pub default_role: String,
    /// Where this agent's log ends up, for `/files` as `/slave/log`. The log itself goes to stderr.
    #[arg(long, value_name = "FILE")]
    pub external_log_file: Option<PathBuf>,
    /// The host name to announce; by default the name of this machine.
    #[arg(long, value_name = "NAME")]
    pub hostname: Option<String>,
    /// Announce this machine's name rather than its IP address.
    #[arg(long, default_value_t = true, action = ArgAction::Set)]
    pub hostname_lookup: bool,
    /// A fault domain: {"fault_domain":{"region":{"name":"r"},"zone":{"name":"z"}}}.
    #[arg(long, value_name = "JSON")]
    pub domain: Option<String>,
    /// The agent waits a random time before it registers, at most this long. The leading master may set a shorter
    /// limit. The limit doubles with each attempt, up to 1mins. This flag is at most 1mins.
    #[arg(long, default_value = "1secs")]
    pub registration_backoff_factor: Duration,
    /// How long an executor may take from launch to registration, including the download of its URIs and its image.
    #[arg(long, default_value = "1mins")]
    pub executor_registration_timeout: Duration,
    /// The longest time that an executor waits between two attempts to reconnect to its agent.
    #[arg(long, default_value = "2secs")]
    pub executor_reregistration_timeout: Duration,
    /// How often a restarted agent asks executors with a driver to reconnect. By default it asks once.
    #[arg(long)]
    pub executor_reregistration_retry_interval: Option<Duration>,
    /// How long an executor may take to shut down, unless it sets its own grace period.
    #[arg(long, default_value = "5secs")]
    pub executor_shutdown_grace_period: Duration,
    /// How long executors of checkpointing frameworks wait for their agent to restart.
    #[arg(long, default_value = "15mins")]
    pub recovery_timeout: Duration,
    /// Variables for every executor: a JSON object of strings.
    #[arg(long, value_name = "JSON", default_value = "{}", hide_default_value = true, value_parser = variables)]
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub executor_environment_variables: BTreeMap<String, String>,
    /// Run each task as its own user. Needs root.
    #[arg(long, default_value_t = nix::unistd::geteuid().is_root(), action = ArgAction::Set)]
    pub switch_user: bool,
    /// The directory that relative URIs start from.
    #[arg(long, value_name = "DIR")]
    pub frameworks_home: Option<PathBuf>,
    /// The directory of Hadoop. Its client fetches URIs such as hdfs:// and s3a://. Without this, it is looked for in the
    /// PATH.
    #[arg(long, value_name = "DIR")]
    pub hadoop_home: Option<PathBuf>,
    /// Keep the cache of fetched files in DIR/mesos-fetch, which the agent deletes when it starts. By default, in `fetch` in the work
    /// directory.
    #[arg(long, value_name = "DIR")]
    pub fetcher_cache_dir: Option<PathBuf>,
    /// How much is kept there.
    #[arg(long, value_name = "SIZE", default_value = "2GB")]
    pub fetcher_cache_size: Bytes,
    /// How long a server may send nothing before a download is given up.
    #[arg(long, default_value = "1mins")]
    pub fetcher_stall_timeout: Duration,
    /// How long to keep the directories of finished executors.
    #[arg(long, default_value = "1weeks")]
    pub gc_delay: Duration,
    /// The part of the disk to keep free, 0 to 1. The fuller the disk is, the earlier directories are deleted.
    #[arg(long, default_value_t = 0.1)]
    pub gc_disk_headroom: f64,
    /// Delete the sandbox of a nested container --gc_delay after its own end, even if its executor still runs.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub gc_non_executor_container_sandboxes: bool,
    /// How often to check the disk usage.
    #[arg(long, default_value = "1mins")]
    pub disk_watch_interval: Duration,
    /// How many finished executors to remember per framework.
    #[arg(long, default_value_t = 150)]
    pub max_completed_executors_per_framework: usize,
    /// Who runs containers, and how to use a Docker engine.
    #[command(flatten)]
    #[serde(flatten)]
    pub containerizers: ContainerizerFlags,
    /// The isolators, separated by commas. --help lists them.
    #[arg(long, default_value = "posix/cpu,posix/mem", long_help = isolators::needs::help())]
    pub isolation: String,
    /// What containers get by default, and what they may ask for.
    #[command(flatten)]
    #[serde(flatten)]
    pub containers: IsolationFlags,
    /// How much disk containers may use.
    #[command(flatten)]
    #[serde(flatten)]
    pub disk: DiskFlags,
    /// Profiles for system calls in Docker's format. `linux/seccomp` needs it.
    #[arg(long, value_name = "DIR")]
    pub seccomp_config_dir: Option<PathBuf>,
    /// The file there for containers that do not name another one. Without this, they may make all system calls.
    #[arg(long, value_name = "NAME")]
    pub seccomp_profile_name: Option<String>,
    /// Files with secrets that tasks name, as `NAME` or `NAME/KEY`. Every framework can use all of them.
    #[arg(long, value_name = "DIR")]
    pub secret_dir: Option<PathBuf>,
    /// With network/ports: end containers that listen on ports which they do not have.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub enforce_container_ports: bool,
    /// With network/ports: containers may listen on ports that this agent does not offer.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub check_agent_port_range_only: bool,
    /// How often `network/ports` looks at all containers.
    #[arg(long, default_value = "30secs")]
    pub container_ports_watch_interval: Duration,
    /// Where the plugins of `network/cni` are; several directories have colons between them.
    #[arg(long, value_name = "DIR", default_value = "/usr/lib/cni:/opt/cni/bin")]
    pub network_cni_plugins_dir: String,
    /// Where the networks of `network/cni` are configured.
    #[arg(long, value_name = "DIR", default_value = "/etc/cni/net.d")]
    pub network_cni_config_dir: PathBuf,
    /// With network/cni: the statistics of a container have what it received and sent.
    #[arg(long, default_value_t = true, action = ArgAction::Set)]
    pub network_cni_metrics: bool,
    /// The control group that those of containers are in. Several agents on one machine need one each.
    #[arg(long, value_name = "NAME", default_value = "mesos")]
    pub cgroups_root: String,
    /// With cgroups/cpu: no container uses more processor time than it has, even if others are idle.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub cgroups_enable_cfs: bool,
    /// With cgroups/mem: the limit counts swap, too.
    #[arg(long, default_value_t = false, action = ArgAction::Set)]
    pub cgroups_limit_swap: bool,
    /// Where containers with an image have their sandbox.
    #[arg(long, value_name = "DIR", default_value = "/mnt/mesos/sandbox")]
    pub sandbox_directory: PathBuf,
    /// Where images come from: the address of a registry, or a directory with archives such as `alpine:3.tar`.
    #[arg(long, value_name = "URL", default_value = "https://registry-1.docker.io")]
    pub docker_registry: String,
    /// Where images are kept, for this agent alone. By default `store/docker` in the work directory.
    #[arg(long, value_name = "DIR")]
    pub docker_store_dir: Option<PathBuf>,
    /// Accounts at registries, as `docker login` writes them: a file, or its text.
    #[arg(long, value_name = "FILE", value_parser = accounts)]
    #[serde(serialize_with = "hidden")]
    pub docker_config: Option<String>,
    /// Remove images that no container uses while the disk is fuller than this allows: {"image_disk_headroom":0.1,
    /// "image_disk_watch_interval":{"nanoseconds":3600000000000},"excluded_images":[{"docker":{"name":"alpine:3"}}]}.
    #[arg(long, value_name = "JSON", value_parser = ImageGcConfig::parse)]
    pub image_gc_config: Option<ImageGcConfig>,
    /// The formats of images. Only DOCKER, which includes OCI.
    #[arg(long, value_name = "NAMES", ignore_case = true, value_parser = ["DOCKER"])]
    pub image_providers: Option<String>,
    /// With linux/capabilities: what containers of any user have, unless they ask for less: {"capabilities":["NET_RAW"]}.
    #[arg(long, alias = "allowed_capabilities", value_name = "JSON", value_parser = capabilities)]
    pub effective_capabilities: Option<CapabilityInfo>,
    /// With linux/capabilities: what containers can have at most. It grants nothing to users other than root.
    #[arg(long, value_name = "JSON", value_parser = capabilities)]
    pub bounding_capabilities: Option<CapabilityInfo>,
    /// The largest `stdout` of a container, such as 10MB. A full file becomes `stdout.1`. Without this, it may grow.
    /// Tasks set their own limit with the variable CONTAINER_LOGGER_MAX_STDOUT_SIZE.
    #[arg(long, value_name = "SIZE", value_parser = log_size)]
    pub max_stdout_size: Option<Bytes>,
    /// The same for `stderr`.
    #[arg(long, value_name = "SIZE", value_parser = log_size)]
    pub max_stderr_size: Option<Bytes>,
    /// How many full files of `stdout` are kept.
    #[arg(long, value_name = "OPTIONS", default_value = "rotate 1", value_parser = rotation::kept)]
    #[serde(serialize_with = "rotate")]
    pub logrotate_stdout_options: u32,
    /// The same for `stderr`.
    #[arg(long, value_name = "OPTIONS", default_value = "rotate 1", value_parser = rotation::kept)]
    #[serde(serialize_with = "rotate")]
    pub logrotate_stderr_options: u32,
    /// What to do with executors that an earlier agent left running. `reconnect` goes on with them; `cleanup` kills them
    /// and exits. After that the agent may start with any configuration.
    #[arg(long, default_value = "reconnect")]
    pub recover: Recover,
    /// Refuse to start if a checkpoint is damaged. With `false`, the agent goes on without it.
    #[arg(long, default_value_t = true, action = ArgAction::Set)]
    pub strict: bool,
    /// How the agent may differ from the earlier one whose tasks it takes over: not at all, or by more resources and
    /// attributes.
    #[arg(long, default_value = "equal")]
    pub reconfiguration_policy: ReconfigurationPolicy,
    /// What is offered a second time.
    #[command(flatten)]
    #[serde(flatten)]
    pub oversubscription: OversubscriptionFlags,
    /// With gpu/nvidia: the GPUs to offer, by the numbers that `nvidia-smi` shows, such as 0,2. `gpus` in --resources has to
    /// be their count. Without both, all are offered.
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',')]
    pub nvidia_gpu_devices: Option<Vec<u32>>,
    /// Who has to prove who it is, and who may do what.
    #[command(flatten)]
    #[serde(flatten)]
    pub security: SecurityFlags,
    /// Other flags of this program, which `/flags` shows, too.
    #[arg(skip)]
    #[serde(flatten)]
    pub others: BTreeMap<String, String>,
    /// Code of the operator that the agent calls.
    #[arg(skip)]
    #[serde(skip)]
    pub hooks: Hooks,
    /// Isolators of the program around the agent. They are called after those of `--isolation`.
    #[arg(skip)]
    #[serde(skip)]
    pub own_isolators: Parts<dyn Isolator>,
    /// The last one takes the place of `--resource_estimator`.
    #[arg(skip)]
    #[serde(skip)]
    pub own_estimators: Parts<MakeEstimator>,
}

/// The values of `--recover`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Recover {
    /// Go on with the executors.
    Reconnect,
    /// Kill them and exit.
    Cleanup,
}

/// The values of `--reconfiguration_policy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ReconfigurationPolicy {
    /// The configuration has to be the same.
    Equal,
    /// There may be more than before.
    Additive,
}

impl Flags {
    /// The access policy for this agent's node. The agent obeys only its master and authenticates its executors, so it accepts
    /// messages from every address if it has an account, or if its executors may run in networks of their own.
    pub fn access_policy(&self) -> AccessPolicy {
        let has_networks =
            self.docker().is_some() || self.isolation.split(',').any(|it| it.trim() == "network/cni");
        let is_open = has_networks || self.security.credential.is_some();
        let senders = if is_open { Senders::Anyone } else { Senders::Related };
        self.security.http.access.policy(senders, self.hostname.clone())
    }

    /// What isolators need to know.
    pub(crate) fn isolators(&self) -> isolators::Settings {
        isolators::Settings {
            cgroups: cgroups::Settings {
                root: self.cgroups_root.clone(),
                limits_cpu: self.cgroups_enable_cfs,
                limits_swap: self.cgroups_limit_swap,
                revocable_is_low: self.oversubscription.revocable_cpu_low_priority,
                pids_max: self.containers.cgroups_pids_max,
            },
            gpus: gpu::Settings {
                devices: self.nvidia_gpu_devices.clone(),
                named: crate::resources::named_gpus(self.resources.as_deref(), &self.default_role),
            },
            capabilities: Allowed {
                effective: self.effective_capabilities.clone(),
                bounding: self.bounding_capabilities.clone(),
            },
            layout: Layout::new(&self.work_dir),
            sandbox_directory: self.sandbox_directory.clone(),
            cni: cni::Settings {
                plugins: self.network_cni_plugins_dir.split(':').map(PathBuf::from).collect(),
                configurations: self.network_cni_config_dir.clone(),
                state: self.work_dir.join("networks"),
                has_metrics: self.network_cni_metrics,
                dns: self.containers.default_container_dns.clone().unwrap_or_default(),
            },
            store: self.images().store,
            enforces_disk: self.disk.enforce_container_disk_quota,
            disk_interval: *self.disk.container_disk_watch_interval,
            xfs: self.disk.xfs(),
            seccomp: seccomp::Settings {
                directory: self.seccomp_config_dir.clone(),
                default: self.seccomp_profile_name.clone(),
            },
            ports: ports::Settings {
                interval: *self.container_ports_watch_interval,
                enforces: self.enforce_container_ports,
                // Invalid resources are refused later.
                only: resources::of_agent(self.resources.as_deref(), &self.default_role, Machine::default())
                    .ok()
                    .filter(|_| self.check_agent_port_range_only)
                    .map(|resources| resources.ports()),
            },
            secrets: self.secret_dir.clone(),
            flags: self.containers.clone(),
        }
    }

    pub(crate) fn images(&self) -> ImageSettings {
        ImageSettings {
            store: self.docker_store_dir.clone().unwrap_or_else(|| self.work_dir.join("store/docker")),
            registry: self.docker_registry.clone(),
            mirrors: self.containers.docker_registry_mirrors.clone().unwrap_or_default(),
            accounts: self.docker_config.clone(),
            secrets: Secrets(self.secret_dir.clone()),
            stall: *self.fetcher_stall_timeout,
            provisioned: Layout::new(&self.work_dir).all_provisioned(),
            gc: self.image_gc_config.clone(),
        }
    }

    /// The settings for a Docker engine; `None` without one.
    pub(crate) fn docker(&self) -> Option<docker::Settings> {
        let flags = &self.containerizers;
        flags.names("docker").then(|| docker::Settings {
            socket: flags.docker_socket.clone(),
            accounts: self.docker_config.clone(),
            launcher: self.launcher.clone(),
            layout: Layout::new(&self.work_dir),
            sandbox_directory: self.sandbox_directory.clone(),
            limits_cpu: self.cgroups_enable_cfs,
            stop_timeout: *flags.docker_stop_timeout,
            remove_delay: *flags.docker_remove_delay,
            kills_orphans: flags.docker_kill_orphans,
            dns: self.containers.default_container_dns.clone().unwrap_or_default(),
        })
    }

    /// The limits of the output files.
    pub(crate) fn log_limits(&self) -> Limits {
        let limit = |size: Option<Bytes>, kept| size.map(|size| Limit { bytes: *size, kept });
        [
            limit(self.max_stdout_size, self.logrotate_stdout_options),
            limit(self.max_stderr_size, self.logrotate_stderr_options),
        ]
    }

    /// The defaults, for an agent of `master` that keeps its files in `work_dir`.
    pub fn new(master: impl Into<String>, work_dir: impl Into<PathBuf>) -> Flags {
        let flags = Flags::try_parse_from(["agent", "--master=m", "--work_dir=/"]);
        let mut flags = flags.expect("only these two flags are required, and all defaults are valid");
        flags.master = master.into();
        flags.work_dir = work_dir.into();
        flags
    }
}

/// Parses and normalizes `--master`. A file must be valid at startup, too; it is read again later.
fn masters(text: &str) -> Result<String, String> {
    let masters: Masters = text.parse().map_err(|error: InvalidMasters| error.to_string())?;
    masters.read().map_err(|error| with_causes(&error))?;
    Ok(masters.to_string())
}

fn variables(json: &str) -> Result<BTreeMap<String, String>, String> {
    serde_json::from_str(json).map_err(|error| format!("it is not a JSON object of strings: {error}"))
}

/// The text of a file with accounts, or the accounts themselves.
fn accounts(text: &str) -> Result<String, String> {
    if text.trim_start().starts_with('{') {
        return Ok(text.to_owned());
    }
    let path = text.strip_prefix("file://").unwrap_or(text);
    std::fs::read_to_string(path).map_err(|error| format!("cannot read `{path}`: {error}"))
}

/// Nobody reads passwords in `/flags`.
fn hidden<S: Serializer>(value: &Option<String>, serializer: S) -> Result<S::Ok, S::Error> {
    value.as_ref().map(|_| "(hidden)").serialize(serializer)
}

fn capabilities(json: &str) -> Result<CapabilityInfo, String> {
    api::json::from_slice(json.as_bytes()).map_err(|error| error.to_string())
}

fn log_size(text: &str) -> Result<Bytes, LimitError> {
    rotation::size(text).map(Bytes)
}

/// Shows a number of files as an option of logrotate.
fn rotate<S: Serializer>(kept: &u32, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("rotate {kept}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_have_the_defaults_of_mesos_and_unset_ones_are_not_shown() {
        let mut flags = Flags::new("10.0.0.1:5050", "/var/lib/mesos");
        let shown = api::flag::shown(&flags);
        assert_eq!((shown["gc_delay"].as_str(), shown["launcher"].as_str()), ("1weeks", "posix"));
        assert!(!shown.contains_key("resources") && !shown.contains_key("executor_environment_variables"));
        flags.resources = Some("cpus:4".into());
        flags.executor_environment_variables = [("A".to_owned(), "1".to_owned())].into();
        let shown = api::flag::shown(&flags);
        assert_eq!(shown["resources"], "cpus:4");
        assert_eq!(shown["executor_environment_variables"], r#"{"A":"1"}"#);
    }

    #[test]
    fn a_wrong_value_is_refused_with_the_reason() {
        let parse = |flag: &str| {
            let parsed = Flags::try_parse_from(["agent", "--master=m1,m2:99", "--work_dir=/w", flag]);
            parsed.map_err(|error| error.to_string())
        };
        assert_eq!(parse("--recover=cleanup").unwrap().master, "m1:5050,m2:99");
        assert!(parse("--gc_delay=soon").unwrap_err().contains("--gc_delay"));
        let error = parse("--executor_environment_variables=[1]").unwrap_err();
        assert!(error.contains("not a JSON object of strings"), "{error}");
    }
}
