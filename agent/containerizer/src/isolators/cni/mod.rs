//! `network/cni`: networks for containers, made by plugins of the Container Network Interface.
//!
//! Each container that names networks gets a network namespace of its own. A file keeps it alive, and below it is what an agent needs to
//! know to remove the container from its networks, also after a crash:
//!
//! ```text
//! WORK_DIR/networks/CONTAINER/ns          the namespace, mounted
//!                             joined      the networks, with the configuration that each was joined by
//!                             request     the input of the last plugin
//!                             hosts …     mounted in the container
//! ```

mod counters;
mod plugins;
mod result;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use api::resources::Resources;
use api::v1::network_info::{IpAddress, Protocol};
use api::v1::{ContainerId, ContainerStatus, NetworkInfo, ResourceStatistics};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::statfs::{NSFS_MAGIC, statfs};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::plugins::{Network, Plugins, Verb};
use super::{Isolator, IsolatorError};
use crate::checkpoint::Write;
use crate::containers::ContainerConfig;
use crate::containers::dns::{self, DefaultDns};
use crate::containers::launch::{Mount, Namespace, Preparation, Wish};
use crate::containers::tracker::Stat;

/// What the flags say.
#[derive(Debug, Clone, Default)]
pub(crate) struct Settings {
    /// `--network_cni_plugins_dir`, which may name several.
    pub(crate) plugins: Vec<PathBuf>,
    /// `--network_cni_config_dir`
    pub(crate) configurations: PathBuf,
    /// Where the state of containers is.
    pub(crate) state: PathBuf,
    /// `--network_cni_metrics`
    pub(crate) has_metrics: bool,
    pub(crate) dns: DefaultDns,
}

/// A network that a container has joined, or was about to when the agent ended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Joined {
    network: Network,
    interface: String,
    /// Null until the plugins have answered.
    result: Value,
}

pub(super) struct Cni {
    settings: Settings,
    plugins: Plugins,
    containers: Mutex<BTreeMap<ContainerId, Vec<Joined>>>,
}

fn failed(what: impl Into<String>) -> impl FnOnce(io::Error) -> IsolatorError {
    let what = what.into();
    move |source| IsolatorError { isolator: "network/cni", what, source }
}

impl Cni {
    pub(super) fn new(settings: Settings) -> Result<Cni, String> {
        let plugins = Plugins { directories: settings.plugins.clone() };
        if plugins.find("loopback").is_none() {
            let places: Vec<_> = settings.plugins.iter().map(|it| it.display().to_string()).collect();
            return Err(format!(
                "`network/cni` needs the plugins of CNI, and there are none in {}. Debian has them in the package containernetworking-plugins; --network_cni_plugins_dir says where they are",
                places.join(" and ")
            ));
        }
        Ok(Cni { settings, plugins, containers: Mutex::default() })
    }

    fn containers(&self) -> MutexGuard<'_, BTreeMap<ContainerId, Vec<Joined>>> {
        self.containers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn directory(&self, container: &ContainerId) -> PathBuf {
        self.settings.state.join(container.to_string())
    }

    /// Writes what has to be undone before it is done. A crash leaves the old list or the new one. It is synced, because
    /// plugins keep their addresses over a power cut.
    fn keep(&self, container: &ContainerId, joined: &[Joined]) -> io::Result<()> {
        let path = self.directory(container).join("joined");
        Write::Replace { path, bytes: serde_json::to_vec(joined)? }
            .durable()
            .perform()
            .map_err(io::Error::other)
    }

    fn join(&self, id: &ContainerId, wanted: &[&NetworkInfo]) -> io::Result<Vec<Joined>> {
        let directory = self.directory(id);
        fs::create_dir_all(&directory)?;
        let ns = directory.join("ns");
        make_namespace(&ns)?;
        let networks = plugins::read(&self.settings.configurations)?;
        let loopback = Network::one(json!({ "cniVersion": "0.3.1", "name": "lo", "type": "loopback" }));
        self.plugins.run(Verb::Add, &loopback, id, &ns, "lo", Value::Null).map_err(io::Error::other)?;
        let mut joined: Vec<Joined> = Vec::new();
        for (n, info) in wanted.iter().enumerate() {
            if joined.iter().any(|it| it.network.name == info.name()) {
                return Err(io::Error::other(format!("it names the network `{}` twice", info.name())));
            }
            let Some(network) = networks.get(info.name()) else {
                let names: Vec<_> = networks.keys().map(String::as_str).collect();
                let place = self.settings.configurations.display();
                return Err(io::Error::other(format!(
                    "there is no network `{}` in {place}; there are: {}",
                    info.name(),
                    names.join(", ")
                )));
            };
            let (network, interface) = (network.clone().for_container(info), format!("eth{n}"));
            joined.push(Joined { network, interface, result: Value::Null });
            self.keep(id, &joined)?;
            if let Some(last) = joined.last_mut() {
                let added = self.plugins.run(Verb::Add, &last.network, id, &ns, &last.interface, Value::Null);
                last.result = added.map_err(io::Error::other)?;
            }
            self.keep(id, &joined)?;
        }
        Ok(joined)
    }

    fn leave(&self, id: &ContainerId) -> io::Result<()> {
        let directory = self.directory(id);
        if !directory.exists() {
            return Ok(());
        }
        let ns = directory.join("ns");
        plugins::wait_for_earlier(id, &ns);
        // After a reboot it is a plain file. Plugins refuse that, but give back the address if there is none.
        if statfs(&ns).is_ok_and(|it| it.filesystem_type() != NSFS_MAGIC) {
            fs::remove_file(&ns)?;
        }
        let joined = fs::read(directory.join("joined")).unwrap_or_default();
        let joined: Vec<Joined> = serde_json::from_slice(&joined).unwrap_or_default();
        for it in joined.into_iter().rev() {
            let left = self.plugins.run(Verb::Delete, &it.network, id, &ns, &it.interface, it.result);
            // Kept for the next try, which is when the agent starts.
            left.map_err(io::Error::other)?;
        }
        match umount2(&ns, MntFlags::MNT_DETACH) {
            // It was not mounted yet.
            Ok(()) | Err(nix::Error::EINVAL | nix::Error::ENOENT) => {}
            Err(error) => return Err(error.into()),
        }
        fs::remove_dir_all(&directory)
    }
}

/// Makes a network namespace that exists as long as this file is mounted.
fn make_namespace(file: &Path) -> io::Result<()> {
    File::create(file)?;
    let file = file.to_owned();
    // A thread of its own gets the namespace, and ends. All others stay in theirs.
    let made = std::thread::spawn(move || -> io::Result<()> {
        unshare(CloneFlags::CLONE_NEWNET)?;
        let own = "/proc/thread-self/ns/net";
        Ok(mount(Some(own), &file, None::<&str>, MsFlags::MS_BIND, None::<&str>)?)
    });
    made.join().map_err(|_| io::Error::other("the thread for it has failed"))?
}

/// The network `none`: the container has the loopback interface, and no other.
fn without_network(config: &ContainerConfig, wanted: &[&NetworkInfo]) -> Result<Preparation, &'static str> {
    if !matches!(wanted, [only] if only.port_mappings.is_empty()) {
        return Err("a container in the network `none` has no other networks, and no port mappings");
    }
    if config.id.parent.is_none() && config.environment.contains_key("MESOS_AGENT_ENDPOINT") {
        return Err(
            "an executor cannot reach its agent from the network `none`; launch the task in a task group",
        );
    }
    let hostname = config.container.as_ref().and_then(|it| it.hostname.clone());
    let namespaces = vec![Namespace::Network, Namespace::Hostname];
    Ok(Preparation { grants: vec![Wish::Network], namespaces, hostname, ..Preparation::default() })
}

impl Isolator for Cni {
    fn name(&self) -> &'static str {
        "network/cni"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        let grants = vec![Wish::Network];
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
            let why = "its executor could not reach this agent, which listens on 127.0.0.1 only; start it with another --ip";
            return Err(failed(what)(io::Error::other(why)));
        }
        let own = Resources::from_checked(&config.resources).ports();
        let has = |port: u32| own.iter().any(|it| (it.begin..=it.end).contains(&u64::from(port)));
        let mut opened = wanted.iter().flat_map(|info| &info.port_mappings).map(|it| it.host_port);
        if let Some(port) = opened.find(|port| !has(*port)) {
            // It could be that of a service of the machine, which would not hear its clients any more.
            let why = format!("the port {port} of the host is not among the resources");
            return Err(failed(what)(io::Error::other(why)));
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
            // On the files of the host nothing new is made.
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
            |joined: &Vec<Joined>| joined.iter().map(|it| it.interface.clone()).collect::<Vec<_>>();
        let Some(interfaces) = self.containers().get(container).map(interfaces) else { return };
        if !self.settings.has_metrics || interfaces.is_empty() {
            return;
        }
        match counters::read(&self.directory(container).join("ns")) {
            Ok(counters) => counters::sum(&counters, &interfaces, usage),
            Err(error) => tracing::debug!(%container, %error, "cannot read the counters of its networks"),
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
                        tracing::warn!(container = %id, %error, "the networks of an ended container are not left yet");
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
