//! `network/cni`: attaches containers to networks with Container Network Interface plugins. See the CNI
//! specification.
//!
//! Each container that names networks gets its own network namespace, which a bind mount keeps alive. The
//! same directory holds the state that the agent needs to detach the container, even after a crash:
//!
//! ```text
//! WORK_DIR/networks/CONTAINER/ns        the bind-mounted namespace
//!                             joined    the networks, each with the configuration used for ADD
//!                             request   the stdin of the latest plugin
//!                             hosts …   mounted into the container
//! ```

mod counters;
mod plugins;
mod result;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use mesos_api::resources::Resources;
use mesos_api::v1::network_info::{IpAddress, Protocol};
use mesos_api::v1::{ContainerId, ContainerStatus, NetworkInfo, ResourceStatistics};
use mesos_checkpoint::Write;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::statfs::{NSFS_MAGIC, statfs};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::plugins::{CniCommand, Network, Plugins};
use super::{Isolator, IsolatorError, SetupError};
use crate::dns::DefaultDns;
use crate::launch::{IsolationFeature, Mount, Namespace, Preparation};
use crate::tracker::Stat;
use crate::{ContainerConfig, dns};

/// The CNI settings from the agent's flags.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// The directories in `--network_cni_plugins_dir`.
    pub plugins: Vec<PathBuf>,
    /// `--network_cni_config_dir`
    pub configurations: PathBuf,
    /// The directory for per-container state.
    pub state: PathBuf,
    /// Whether to report network statistics (`--network_cni_metrics`).
    pub has_metrics: bool,
    /// `--default_container_dns`: name servers for networks that configure none.
    pub dns: DefaultDns,
}

/// A network that a container is attached to, or was being attached to when the agent stopped.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Attachment {
    network: Network,
    interface: String,
    /// The CNI result. Null until ADD has succeeded.
    result: Value,
}

pub(super) struct Cni {
    settings: Settings,
    plugins: Plugins,
    containers: Mutex<BTreeMap<ContainerId, Vec<Attachment>>>,
}

fn failed(what: impl Into<String>) -> impl FnOnce(io::Error) -> IsolatorError {
    let what = what.into();
    move |source| IsolatorError { isolator: "network/cni", what, source }
}

/// A container's `network_infos` cannot be satisfied.
#[derive(Debug, thiserror::Error)]
enum NetworkError {
    #[error("a container in the network `none` has no other networks, and no port mappings")]
    NoneIsExclusive,
    #[error("an executor cannot reach its agent from the network `none`; launch the task in a task group")]
    ExecutorWithoutNetwork,
    #[error(
        "its executor could not reach this agent, which listens on 127.0.0.1 only; start it with another --ip"
    )]
    AgentOnLoopback,
    #[error("host port {0} is not in the container's `ports` resource")]
    PortNotAllocated(u32),
    #[error("it names the network `{0}` twice")]
    Duplicate(String),
    #[error("there is no network `{name}` in {directory}; there are: {}", .known.join(", "))]
    Unknown { name: String, directory: PathBuf, known: Vec<String> },
}

impl Cni {
    pub(super) fn new(settings: Settings) -> Result<Cni, SetupError> {
        let plugins = Plugins { directories: settings.plugins.clone() };
        if plugins.find("loopback").is_none() {
            return Err(SetupError::NoCniPlugins(settings.plugins));
        }
        Ok(Cni { settings, plugins, containers: Mutex::default() })
    }

    fn containers(&self) -> MutexGuard<'_, BTreeMap<ContainerId, Vec<Attachment>>> {
        self.containers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn directory(&self, container: &ContainerId) -> PathBuf {
        self.settings.state.join(container.to_string())
    }

    /// Checkpoints the attachments before they are made, so that they can be undone. The write is atomic, and
    /// it is fsynced because plugins keep their address allocations across a power loss.
    fn checkpoint(&self, container: &ContainerId, joined: &[Attachment]) -> io::Result<()> {
        let path = self.directory(container).join("joined");
        Write::Replace { path, bytes: serde_json::to_vec(joined)? }
            .durable()
            .perform()
            .map_err(io::Error::other)
    }

    fn join(&self, id: &ContainerId, wanted: &[&NetworkInfo]) -> io::Result<Vec<Attachment>> {
        let directory = self.directory(id);
        fs::create_dir_all(&directory)?;
        let ns = directory.join("ns");
        make_namespace(&ns)?;
        let networks = plugins::read(&self.settings.configurations)?;
        let loopback = Network::one(json!({ "cniVersion": "0.3.1", "name": "lo", "type": "loopback" }));
        self.plugins.run(CniCommand::Add, &loopback, id, &ns, "lo", Value::Null).map_err(io::Error::other)?;
        let mut joined: Vec<Attachment> = Vec::new();
        for (n, info) in wanted.iter().enumerate() {
            if joined.iter().any(|it| it.network.name == info.name()) {
                return Err(io::Error::other(NetworkError::Duplicate(info.name().to_owned())));
            }
            let Some(network) = networks.get(info.name()) else {
                return Err(io::Error::other(NetworkError::Unknown {
                    name: info.name().to_owned(),
                    directory: self.settings.configurations.clone(),
                    known: networks.into_keys().collect(),
                }));
            };
            let (network, interface) = (network.clone().for_container(info), format!("eth{n}"));
            joined.push(Attachment { network, interface, result: Value::Null });
            self.checkpoint(id, &joined)?;
            if let Some(last) = joined.last_mut() {
                let added =
                    self.plugins.run(CniCommand::Add, &last.network, id, &ns, &last.interface, Value::Null);
                last.result = added.map_err(io::Error::other)?;
            }
            self.checkpoint(id, &joined)?;
        }
        Ok(joined)
    }

    fn leave(&self, id: &ContainerId) -> io::Result<()> {
        let directory = self.directory(id);
        if !directory.exists() {
            return Ok(());
        }
        let ns = directory.join("ns");
        plugins::wait_for_orphaned_plugin(id, &ns);
        // After a reboot, `ns` is a regular file. Plugins reject that, but release the address if the file is
        // missing.
        if statfs(&ns).is_ok_and(|it| it.filesystem_type() != NSFS_MAGIC) {
            fs::remove_file(&ns)?;
        }
        let joined = fs::read(directory.join("joined")).unwrap_or_default();
        let joined: Vec<Attachment> = serde_json::from_slice(&joined).unwrap_or_default();
        for it in joined.into_iter().rev() {
            let left = self.plugins.run(CniCommand::Delete, &it.network, id, &ns, &it.interface, it.result);
            // On failure, keep the state for a retry at the next agent start.
            left.map_err(io::Error::other)?;
        }
        match umount2(&ns, MntFlags::MNT_DETACH) {
            // EINVAL and ENOENT mean that it was not mounted yet.
            Ok(()) | Err(nix::Error::EINVAL | nix::Error::ENOENT) => {}
            Err(error) => return Err(error.into()),
        }
        fs::remove_dir_all(&directory)
    }
}

/// Creates a network namespace and pins it with a bind mount on `file`.
fn make_namespace(file: &Path) -> io::Result<()> {
    File::create(file)?;
    let file = file.to_owned();
    // Unshare on a short-lived thread, so that all other threads keep their namespace.
    let made = std::thread::spawn(move || -> io::Result<()> {
        unshare(CloneFlags::CLONE_NEWNET)?;
        let own = "/proc/thread-self/ns/net";
        Ok(mount(Some(own), &file, None::<&str>, MsFlags::MS_BIND, None::<&str>)?)
    });
    made.join().map_err(|_| io::Error::other("the namespace thread panicked"))?
}

/// Prepares the network `none`, which has only a loopback interface.
fn without_network(config: &ContainerConfig, wanted: &[&NetworkInfo]) -> Result<Preparation, NetworkError> {
    if !matches!(wanted, [only] if only.port_mappings.is_empty()) {
        return Err(NetworkError::NoneIsExclusive);
    }
    if config.id.parent.is_none() && config.environment.contains_key("MESOS_AGENT_ENDPOINT") {
        return Err(NetworkError::ExecutorWithoutNetwork);
    }
    let hostname = config.container.as_ref().and_then(|it| it.hostname.clone());
    let namespaces = vec![Namespace::Network, Namespace::Hostname];
    Ok(Preparation {
        grants: vec![IsolationFeature::Network],
        namespaces,
        hostname,
        ..Preparation::default()
    })
}

impl Isolator for Cni {
    fn name(&self) -> &'static str {
        "network/cni"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        let grants = vec![IsolationFeature::Network];
        let infos = config.container.iter().flat_map(|container| &container.network_infos);
        let wanted: Vec<&NetworkInfo> = infos.filter(|info| info.name.is_some()).collect();
        if wanted.is_empty() {
            return Ok(Preparation { joins: config.id.parent.is_some(), grants, ..Preparation::default() });
        }
        let what = "join the networks of the container";
        if wanted.iter().any(|info| info.name() == "none") {
            return without_network(config, &wanted).map_err(|why| failed(what)(io::Error::other(why)));
        }
        if config.environment.get("MESOS_AGENT_ENDPOINT").is_some_and(|it| it.starts_with("127.")) {
            return Err(failed(what)(io::Error::other(NetworkError::AgentOnLoopback)));
        }
        let own = Resources::from_checked(&config.resources).ports();
        let has = |port: u32| own.iter().any(|it| (it.begin..=it.end).contains(&u64::from(port)));
        let mut opened = wanted.iter().flat_map(|info| &info.port_mappings).map(|it| it.host_port);
        if let Some(port) = opened.find(|port| !has(*port)) {
            // Mapping it could hijack the traffic of a service on the host.
            return Err(failed(what)(io::Error::other(NetworkError::PortNotAllocated(port))));
        }
        let joined = self.join(&config.id, &wanted).map_err(failed(what))?;
        let directory = self.directory(&config.id);
        let hostname = config.container.as_ref().and_then(|it| it.hostname.clone());
        let hostname = hostname.unwrap_or_else(|| config.id.value.clone());
        let lack_servers = joined.iter().filter(|it| it.result["dns"]["nameservers"][0].is_null());
        let defaults = lack_servers.filter_map(|it| self.settings.dns.of(dns::Mode::Cni, &it.network.name));
        let defaults: Vec<Value> = defaults.map(|dns| json!({ "dns": dns })).collect();
        let results: Vec<&Value> = joined.iter().map(|it| &it.result).chain(&defaults).collect();
        let files = result::files(&results, &hostname);
        let mut mounts = Vec::new();
        for (name, text) in files {
            let (source, target) = (directory.join(name), Path::new("/etc").join(name));
            fs::write(&source, text).map_err(failed(format!("write {name}")))?;
            // Never create a mount point on the host's filesystem.
            if config.image.is_some() || target.exists() {
                mounts.push(Mount { source, target, read_only: true, ..Mount::default() });
            }
        }
        let mut environment = BTreeMap::new();
        if let Some(address) = results.iter().flat_map(|it| result::addresses(it)).find(|it| it.is_ipv4()) {
            environment.insert("LIBPROCESS_IP".to_owned(), address.to_string());
        }
        self.containers().insert(config.id.clone(), joined);
        Ok(Preparation {
            grants,
            network: Some(directory.join("ns")),
            hostname: Some(hostname),
            namespaces: vec![Namespace::Mount, Namespace::Hostname],
            mounts,
            environment,
            ..Preparation::default()
        })
    }

    fn usage(&self, container: &ContainerId, _processes: &[Stat], usage: &mut ResourceStatistics) {
        let interfaces =
            |joined: &Vec<Attachment>| joined.iter().map(|it| it.interface.clone()).collect::<Vec<_>>();
        let Some(interfaces) = self.containers().get(container).map(interfaces) else { return };
        if !self.settings.has_metrics || interfaces.is_empty() {
            return;
        }
        match counters::read(&self.directory(container).join("ns")) {
            Ok(counters) => counters::sum(&counters, &interfaces, usage),
            Err(error) => tracing::debug!(%container, %error, "cannot read the network statistics"),
        }
    }

    fn status(&self, container: &ContainerId, status: &mut ContainerStatus) {
        let containers = self.containers();
        for joined in containers.get(container).into_iter().flatten() {
            let address = |ip: std::net::IpAddr| IpAddress {
                protocol: Some(if ip.is_ipv4() { Protocol::IPv4 } else { Protocol::IPv6 } as i32),
                ip_address: Some(ip.to_string()),
            };
            status.network_infos.push(NetworkInfo {
                name: Some(joined.network.name.clone()),
                ip_addresses: result::addresses(&joined.result).into_iter().map(address).collect(),
                ..NetworkInfo::default()
            });
        }
    }

    fn recover(&self, running: &[ContainerId]) -> Result<(), IsolatorError> {
        for entry in fs::read_dir(&self.settings.state).into_iter().flatten().flatten() {
            let id = ContainerId::from(entry.file_name().to_string_lossy().into_owned());
            match running.iter().find(|it| it.to_string() == id.value) {
                Some(container) => {
                    let joined = fs::read(entry.path().join("joined")).unwrap_or_default();
                    let joined = serde_json::from_slice(&joined).unwrap_or_default();
                    self.containers().insert(container.clone(), joined);
                }
                None => {
                    if let Err(error) = self.leave(&id) {
                        tracing::warn!(container = %id, %error, "cannot detach an orphaned container from its networks");
                    }
                }
            }
        }
        Ok(())
    }

    fn cleanup(&self, container: &ContainerId) -> Result<(), IsolatorError> {
        self.containers().remove(container);
        self.leave(container).map_err(failed("leave the networks of the container"))
    }
}
