//! Masters and agents in this process, for `mesos local`, `mesos pi` and `mesos particles`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use auth::access::AccessFlags;
use detector::{HostPort, Masters};
use libprocess::access::AccessPolicy;
use libprocess::{Future, Node, Promise, Tls};
use tempfile::TempDir;

use super::{SHUTDOWN_TIMEOUT, agent::EXECUTORS_TIMEOUT, services, start_node};
use crate::Mesos;
use crate::keys::{self, Keys};

/// The TLS and accounts of a cluster.
pub(super) enum Security {
    None,
    /// Makes keys in the directory of the cluster, if there are none.
    NewKeys,
    /// Those in this directory.
    Keys(PathBuf),
}

/// The options of a cluster.
pub(super) struct Plan {
    pub(super) ip: IpAddr,
    /// The port of the first master; 0 for free ports.
    pub(super) port: u16,
    pub(super) masters: u16,
    pub(super) agents: u16,
    /// By default, a temporary directory.
    pub(super) work_dir: Option<PathBuf>,
    /// The resources of each agent. By default, those of this machine.
    pub(super) resources: Option<String>,
    pub(super) attributes: Option<String>,
    /// Masters will be killed and restarted, so that even a single one keeps its registry on disk.
    pub(super) restarts: bool,
    /// Whether services are kept running, and at which port of the first master; 0 for free ports.
    pub(super) services: Option<u16>,
    /// The port of their name server at the first master.
    pub(super) dns_port: Option<u16>,
    /// With the parts that the program adds.
    pub(super) mesos: Mesos,
    pub(super) security: Security,
    pub(super) access: AccessFlags,
}

/// How long the system may take to free the port of a node that has ended.
const PORT_TIMEOUT: Duration = Duration::from_secs(5);

/// A master or an agent, by its number. The first is 0.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DaemonId {
    Master(usize),
    Agent(usize),
}

struct Daemon<F, H> {
    address: SocketAddr,
    flags: F,
    tls: Option<Tls>,
    /// `None` while the daemon is killed.
    running: Option<(Node, H)>,
}

/// A cluster in this process. Dropping it ends its tasks, agents and masters.
pub(super) struct Cluster {
    masters: Vec<Daemon<master::Flags, master::Handle>>,
    agents: Vec<Daemon<agent::Flags, agent::Handle>>,
    /// The promise of `fatal`, until a master fails.
    failed: Arc<Mutex<Option<Promise<String>>>>,
    fatal: Option<Future<String>>,
    temp_dir: Option<TempDir>,
    keys: Option<Keys>,
    mesos: Mesos,
    /// The URL of the services, or why there is none.
    services: Option<anyhow::Result<String>>,
}

impl Cluster {
    pub(super) fn start(plan: Plan) -> anyhow::Result<Cluster> {
        let (work_dir, temp_dir) = match plan.work_dir {
            Some(path) => (path, None),
            None => {
                let dir = tempfile::Builder::new().prefix("mesos-").tempdir();
                let dir = dir.context("could not create a directory for the cluster")?;
                (dir.path().to_owned(), Some(dir))
            }
        };
        let mut agent_ips = agent_ips(plan.ip, plan.agents);
        let hosts: Vec<_> = agent_ips.iter().map(IpAddr::to_string).collect();
        let keys = match &plan.security {
            Security::None => None,
            Security::Keys(dir) => Some(Keys::open(dir)?),
            Security::NewKeys => {
                let dir = work_dir.join("keys");
                let is_new = !dir.join("authority.key").exists();
                if is_new {
                    keys::init(&dir, &hosts)?
                } else {
                    keys::renew(&dir, &hosts)?
                };
                Some(Keys::open(&dir)?)
            }
        };
        if keys.as_ref().is_some_and(|keys| !keys.name(&hosts)) {
            agent_ips.fill(plan.ip);
        }
        let tls = keys.as_ref().map(Keys::of_master).transpose()?;
        let mut template =
            master::Flags { hostname: Some("localhost".to_owned()), ..master::Flags::default() };
        template.security.http.access = plan.access.clone();
        if let Some(keys) = &keys {
            keys.protect_master(&mut template);
        }
        let access = template.access_policy();
        // Masters need the addresses of all masters, so all nodes start first.
        let mut nodes = Vec::new();
        for n in 0..plan.masters {
            let port = match plan.port {
                0 => 0,
                first => first.checked_add(n).context("--port is too high for this number of masters")?,
            };
            nodes.push(listen(SocketAddr::new(plan.ip, port), master::PROCESS_ID, tls.clone(), &access)?);
        }
        let single = nodes.len() == 1;
        let all: Vec<HostPort> = nodes.iter().map(|node| node.address().into()).collect();
        let (promise, fatal) = Promise::new();
        let failed = Arc::new(Mutex::new(Some(promise)));
        let (masters, agents) = (Vec::new(), Vec::new());
        let (fatal, mesos) = (Some(fatal), plan.mesos);
        let mut cluster = Cluster { masters, agents, failed, fatal, temp_dir, keys, mesos, services: None };
        for (n, node) in nodes.into_iter().enumerate() {
            let dir = if single { "master".to_owned() } else { format!("master-{}", n + 1) };
            let flags = master::Flags {
                work_dir: Some(work_dir.join(dir)),
                masters: if single { Vec::new() } else { all.clone() },
                // Nobody can read the registry later if its only master and its directory end with the cluster.
                registry: match single && cluster.temp_dir.is_some() && !plan.restarts {
                    true => master::RegistryKind::InMemory,
                    false => master::RegistryKind::ReplicatedLog,
                },
                ..template.clone()
            };
            let master = cluster.start_master_on(&node, flags.clone())?;
            if let Some(first) = plan.services {
                let port = if first == 0 { Some(0) } else { first.checked_add(u16::try_from(n)?) };
                let port = port.context("--services_port is too high for this number of masters")?;
                let names_at = plan.dns_port.and_then(|port| port.checked_add(u16::try_from(n).ok()?));
                let names_at = names_at.map(|port| SocketAddr::new(plan.ip, port));
                let at = SocketAddr::new(plan.ip, port);
                let url = serve_services(&node, &master, at, names_at, tls.clone(), &access)?;
                cluster.services.get_or_insert(url);
            }
            let address = node.address();
            cluster.masters.push(Daemon { address, flags, tls: tls.clone(), running: Some((node, master)) });
        }
        let all = all.iter().map(HostPort::to_string).collect::<Vec<_>>().join(",");
        let tls = cluster.keys.as_ref().map(Keys::of_agent).transpose()?;
        let is_own = |ip: &IpAddr| agent_ips.iter().filter(|other| *other == ip).count() == 1;
        for (n, ip) in (1..).zip(&agent_ips) {
            let mut flags = agent::Flags::new(all.clone(), agent_dir(&work_dir, n));
            flags.resources = plan.resources.clone();
            flags.attributes = plan.attributes.clone();
            // A name that clients can look up, and that tells agents apart.
            let has_name = plan.agents > 1 && is_own(ip);
            flags.hostname = Some(if has_name { ip.to_string() } else { "localhost".to_owned() });
            flags.security.http.access = plan.access.clone();
            // A few agents need not spread their registrations.
            flags.registration_backoff_factor = Duration::from_millis(10).into();
            if let Some(keys) = &cluster.keys {
                keys.protect_agent(&mut flags);
            }
            let node = listen(SocketAddr::new(*ip, 0), "slave(1)", tls.clone(), &flags.access_policy())?;
            let agent = cluster.mesos.start_agent(&node, flags.clone())?;
            let address = node.address();
            cluster.agents.push(Daemon { address, flags, tls: tls.clone(), running: Some((node, agent)) });
        }
        Ok(cluster)
    }

    fn start_master_on(&self, node: &Node, flags: master::Flags) -> anyhow::Result<master::Handle> {
        let mut master = self.mesos.start_master(node, flags)?;
        let (_, abandoned) = Promise::new();
        let failed = self.failed.clone();
        std::mem::replace(&mut master.fatal, abandoned).settled(move |why| {
            // The future is abandoned when the cluster ends this master.
            if let Ok(why) = why
                && let Some(promise) = failed.lock().ok().and_then(|mut promise| promise.take())
            {
                promise.set(why);
            }
        });
        Ok(master)
    }

    /// The masters, for agents and drivers.
    pub(super) fn masters(&self) -> anyhow::Result<Masters> {
        match &self.masters[..] {
            [Daemon { running: Some((_, only)), .. }] => Ok(only.pid.upid().clone().into()),
            all => {
                let all = all.iter().map(|master| master.address.into()).collect::<Vec<HostPort>>();
                anyhow::ensure!(!all.is_empty(), "the cluster has no master");
                Ok(Masters::Listed(all))
            }
        }
    }

    /// The cluster's keys, if it is secure.
    pub(super) fn keys(&self) -> Option<&Keys> {
        self.keys.as_ref()
    }

    /// The URL of the services, or why they have no port of their own. `None` without services.
    pub(super) fn services(&self) -> Option<&anyhow::Result<String>> {
        self.services.as_ref()
    }

    /// The addresses of all masters, running or not.
    pub(super) fn master_addresses(&self) -> Vec<SocketAddr> {
        self.masters.iter().map(|master| master.address).collect()
    }

    /// The masters and the agents that run.
    pub(super) fn running(&self) -> (Vec<DaemonId>, Vec<DaemonId>) {
        let masters = self.masters.iter().enumerate().filter(|(_, master)| master.running.is_some());
        let agents = self.agents.iter().enumerate().filter(|(_, agent)| agent.running.is_some());
        (
            masters.map(|(n, _)| DaemonId::Master(n)).collect(),
            agents.map(|(n, _)| DaemonId::Agent(n)).collect(),
        )
    }

    /// Settled with the reason when a master fails. `None` after the first call.
    pub(super) fn fatal(&mut self) -> Option<Future<String>> {
        self.fatal.take()
    }

    /// The master that leads.
    pub(super) fn leader(&self) -> Option<DaemonId> {
        let leader = self.masters.iter().position(|master| {
            let Some((_, master)) = &master.running else { return false };
            let leads = master.contender.dispatch(|contender, _| contender.leads());
            leads.wait(SHUTDOWN_TIMEOUT).unwrap_or(false)
        });
        leader.map(DaemonId::Master)
    }

    /// A name for messages.
    pub(super) fn describe(&self, daemon: DaemonId) -> String {
        match daemon {
            DaemonId::Master(n) => format!("the master at {}", self.masters[n].address),
            DaemonId::Agent(n) => format!("agent {} at {}", n + 1, self.agents[n].address),
        }
    }

    /// Ends a daemon without notice to the others. The tasks of an agent end, too.
    pub(super) fn kill(&mut self, daemon: DaemonId) {
        match daemon {
            DaemonId::Master(n) => shut_down(self.masters[n].running.take()),
            DaemonId::Agent(n) => shut_down(self.agents[n].running.take()),
        }
    }

    /// Starts a killed daemon at its old address.
    pub(super) fn restart(&mut self, daemon: DaemonId) -> anyhow::Result<()> {
        match daemon {
            DaemonId::Master(n) => {
                let Daemon { address, flags, tls, .. } = &self.masters[n];
                let node = listen_again(*address, master::PROCESS_ID, tls, &flags.access_policy())?;
                let master = self.start_master_on(&node, flags.clone())?;
                self.masters[n].running = Some((node, master));
            }
            DaemonId::Agent(n) => {
                let agent = &mut self.agents[n];
                let node = listen_again(agent.address, "slave(1)", &agent.tls, &agent.flags.access_policy())?;
                let handle = self.mesos.start_agent(&node, agent.flags.clone())?;
                agent.running = Some((node, handle));
            }
        }
        Ok(())
    }

    /// Ends the executors and agents, then the masters.
    fn stop(&mut self) {
        for (_, agent) in self.agents.iter().filter_map(|agent| agent.running.as_ref()) {
            agent.shut_down("the cluster ends");
        }
        for (node, agent) in self.agents.drain(..).filter_map(|agent| agent.running) {
            let _ = agent.ended().wait(EXECUTORS_TIMEOUT);
            shut_down(Some((node, agent)));
        }
        self.masters.drain(..).for_each(|master| shut_down(master.running));
    }
}

fn shut_down<H>(running: Option<(Node, H)>) {
    if let Some((node, _handle)) = running {
        let _ = node.shutdown().wait(SHUTDOWN_TIMEOUT);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.stop();
        if let Some(dir) = self.temp_dir.take()
            && let Err(error) = dir.close()
        {
            tracing::warn!(%error, "could not remove the cluster's directory");
        }
    }
}

/// Starts the scheduler of services beside a master. Returns the URL of its own port, or why it has none.
fn serve_services(
    node: &Node,
    master: &master::Handle,
    at: SocketAddr,
    names_at: Option<SocketAddr>,
    tls: Option<Tls>,
    access: &AccessPolicy,
) -> anyhow::Result<anyhow::Result<String>> {
    let url = match listen(at, frameworks::services::ID, tls.clone(), access) {
        Ok(port) => {
            let url = services::url(&port, &tls);
            services::start(node, master, Some((port, url.clone())), names_at, None)?;
            Ok(url)
        }
        Err(error) => {
            services::start(node, master, None, names_at, None)?;
            Err(error)
        }
    };
    Ok(url)
}

/// Starts a node. Tasks run with the privileges of this process, so of this machine's users it trusts only its own and root.
fn listen(
    address: SocketAddr,
    delegate: &str,
    tls: Option<Tls>,
    access: &AccessPolicy,
) -> anyhow::Result<Node> {
    let access = AccessPolicy { only_uid: Some(nix::unistd::geteuid().as_raw()), ..access.clone() };
    start_node(Node::builder().listen(address.to_string()).delegate(delegate).tls(tls), &access)
}

/// Tries again while the system still holds the port of the old node.
fn listen_again(
    address: SocketAddr,
    delegate: &str,
    tls: &Option<Tls>,
    access: &AccessPolicy,
) -> anyhow::Result<Node> {
    super::when_port_is_free(PORT_TIMEOUT, || listen(address, delegate, tls.clone(), access))
}

/// The addresses of agents. On loopback each has its own, as if it were a machine of its own: 127.0.0.1, 127.0.0.2 and so on.
fn agent_ips(first: IpAddr, n: u16) -> Vec<IpAddr> {
    let nth = |n: u16| match first {
        IpAddr::V4(first) if first.is_loopback() => {
            let own = Ipv4Addr::from(u32::from(first).saturating_add(n.into()));
            IpAddr::V4(if own.is_loopback() { own } else { first })
        }
        other => other,
    };
    (0..n).map(nth).collect()
}

fn agent_dir(work_dir: &Path, n: u16) -> PathBuf {
    work_dir.join(format!("agent-{n}"))
}
