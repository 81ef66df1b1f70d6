//! Finds the machines that this agent cannot reach, although the master can.
//!
//! 1. An agent probes each machine that it routes to, with a TCP connection on the path that the traffic takes. A refusal is an
//!    answer too, so the probe needs neither a listener nor the peer's agent.
//! 2. A path is broken after [`FAILURES_MAX`] probes in a row without an answer. One answer repairs it.
//! 3. Instances behind a broken path get no new connections from this machine, and their services report why.
//! 4. If that would leave a service without instances, they all stay. A wrong probe therefore cannot cause an outage.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use mesos_discovery::{Instance, Protocol, RouteFailure, Service, ServiceTable};

/// The pause between two rounds of probes.
pub(super) const INTERVAL: Duration = Duration::from_secs(2);
/// Covers one retransmission of the SYN. See RFC 6298, §2.1.
const TIMEOUT: Duration = Duration::from_millis(1300);
const FAILURES_MAX: u8 = 3;
const THREADS: usize = 16;
/// Further paths are taken to work.
const PATHS_MAX: usize = 1024;

/// How traffic gets to the instances on another machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Path {
    peer: IpAddr,
    /// See [`mesos_discovery::Backend::tunnel_probe`]. Without it, traffic goes to the peer's task ports.
    tunnel_probe: Option<SocketAddr>,
}

impl Path {
    pub(super) fn to(instance: &Instance, tunnel_probe: Option<SocketAddr>) -> Option<Path> {
        Some(Path { peer: instance.agent_ip?, tunnel_probe })
    }

    fn is_local(self) -> bool {
        UdpSocket::bind((self.peer, 0)).is_ok()
    }

    fn failure(self, service: &str) -> RouteFailure {
        let what = if self.tunnel_probe.is_some() { "UDP port 4799" } else { "the task ports" };
        let reason = format!(
            "cannot reach the agent at {}; check the network, and allow {what} between agents",
            self.peer
        );
        RouteFailure { service: service.to_owned(), reason }
    }
}

/// For each path, the addresses to try until one answers.
pub(super) type Probes = BTreeMap<Path, Vec<SocketAddr>>;

/// Returns the services to which the agent `agent_id` sends connections.
fn routed<'a>(table: &'a ServiceTable, agent_id: &str) -> impl Iterator<Item = &'a Service> {
    let is_local = |it: &&Service| it.instances.values().any(|it| it.agent_id == agent_id);
    let local: Vec<_> = table.services.values().filter(is_local).collect();
    let is_forwarded = |it: &Service| it.published.iter().any(|port| !port.local_only);
    table
        .services
        .values()
        .filter(move |it| is_forwarded(it) || local.iter().any(|client| client.reaches(it)))
}

/// Rule 1. `spare_port` is a task port that is rarely used, so that services do not log the probes. Only if a firewall drops that
/// is an instance asked.
pub(super) fn probes(
    table: &ServiceTable,
    agent_id: &str,
    spare_port: Option<u16>,
    path_to: impl Fn(&Instance) -> Option<Path>,
) -> Probes {
    let mut probes = Probes::new();
    for instance in routed(table, agent_id).flat_map(Service::published_instances) {
        let Some(path) = path_to(instance).filter(|_| instance.agent_id != agent_id) else { continue };
        let mut targets = instance.targets.iter().filter(|it| it.protocol == Protocol::Tcp);
        let ports = spare_port.into_iter().chain(targets.find_map(|it| it.host_port));
        let addresses = match path.tunnel_probe {
            Some(address) => vec![address],
            None => ports.map(|port| SocketAddr::new(path.peer, port)).collect(),
        };
        let known = probes.entry(path).or_default();
        if addresses.len() > known.len() {
            *known = addresses;
        }
    }
    probes.into_iter().filter(|(_, addresses)| !addresses.is_empty()).take(PATHS_MAX).collect()
}

/// Returns the paths that have not answered. Blocks.
pub(super) fn probe(probes: Probes) -> Vec<Path> {
    let answers = |address| {
        let error = TcpStream::connect_timeout(address, TIMEOUT).err().map(|it| it.kind());
        // Any other error is this machine's own, such as a lack of file descriptors.
        !matches!(
            error,
            Some(ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable)
        )
    };
    let probes = Vec::from_iter(probes.into_iter().filter(|(path, _)| !path.is_local()));
    let shares = probes.chunks(probes.len().div_ceil(THREADS).max(1));
    std::thread::scope(|scope| {
        let threads = shares.filter_map(|share| {
            let silent = share.iter().filter(|(_, addresses)| !addresses.iter().any(answers));
            std::thread::Builder::new().spawn_scoped(scope, || Vec::from_iter(silent.map(|it| it.0))).ok()
        });
        Vec::from_iter(threads).into_iter().filter_map(|it| it.join().ok()).flatten().collect()
    })
}

/// How many probes in a row have failed, for each path whose last probe has.
#[derive(Debug, Clone, Default)]
pub(super) struct Reachability(BTreeMap<Path, u8>);

impl Reachability {
    /// Rule 2.
    pub(super) fn record(&mut self, silent: Vec<Path>) {
        let count = |path| (path, self.0.get(&path).map_or(1, |n| n.saturating_add(1)));
        self.0 = silent.into_iter().map(count).collect();
    }

    /// Rules 3 and 4.
    pub(super) fn withdraw(
        &self,
        table: &mut ServiceTable,
        path_to: impl Fn(&Instance) -> Option<Path>,
    ) -> Vec<RouteFailure> {
        let broken = |it: &Instance| path_to(it).filter(|path| self.0.get(path) >= Some(&FAILURES_MAX));
        let mut failures = Vec::new();
        for (id, service) in table.services.iter_mut().filter(|_| !self.0.is_empty()) {
            failures.extend(service.published_instances().find_map(broken).map(|path| path.failure(id)));
            if service.published_instances().any(|it| broken(it).is_none()) {
                service.instances.values_mut().for_each(|it| it.is_published &= broken(it).is_none());
            }
        }
        failures
    }
}

#[cfg(test)]
mod tests {
    use mesos_discovery::{PublishedPort, StackMember, Target};

    use super::*;

    /// `/web` is published, on the agents 1 to 3. `/db` is on agent 2, in a stack that has no instance elsewhere.
    fn table() -> ServiceTable {
        let target = Target {
            published: 80,
            protocol: Protocol::Tcp,
            loopback_only: false,
            host_port: Some(31000),
            container_port: 80,
        };
        let on = |n: u8| {
            let instance = Instance {
                agent_id: n.to_string(),
                agent_ip: Some([10, 0, 0, n].into()),
                is_published: true,
                targets: vec![target],
                ..Instance::default()
            };
            (n.to_string(), instance)
        };
        let port =
            PublishedPort { port: 80, protocol: Protocol::Tcp, loopback_only: false, local_only: false };
        let stack = StackMember {
            stack: "/s".to_owned(),
            names: Vec::new(),
            virtual_ip: [198, 19, 0, 2].into(),
            networks: [("/s".to_owned(), Default::default())].into(),
            is_ingress: false,
        };
        let web =
            Service { published: vec![port], instances: [on(1), on(2), on(3)].into(), ..Service::default() };
        let db = Service { stack: Some(stack), instances: [on(2)].into(), ..Service::default() };
        ServiceTable {
            services: [("/web".to_owned(), web), ("/db".to_owned(), db)].into(),
            ..ServiceTable::default()
        }
    }

    fn direct(instance: &Instance) -> Option<Path> {
        Path::to(instance, None)
    }

    #[test]
    fn an_agent_probes_only_the_machines_that_it_routes_to() {
        let mut table = table();
        let addresses =
            |table: &ServiceTable| format!("{:?}", probes(table, "1", Some(32000), direct).values());
        assert_eq!(addresses(&table), "[[10.0.0.2:32000, 10.0.0.2:31000], [10.0.0.3:32000, 10.0.0.3:31000]]");
        table.services.remove("/web");
        assert_eq!(addresses(&table), "[]");
    }

    #[test]
    fn a_broken_path_is_avoided_unless_it_is_the_only_one() {
        let (path, mut reachability) =
            (direct(&table().services["/db"].instances["2"]).unwrap(), Reachability::default());
        let mut after = |silent: &[Path]| {
            let mut table = table();
            reachability.record(silent.to_vec());
            let n_failures = reachability.withdraw(&mut table, direct).len();
            (["/web", "/db"].map(|id| table.services[id].published_instances().count()), n_failures)
        };
        assert_eq!([after(&[path]), after(&[path])], [([3, 1], 0); 2]);
        assert_eq!(after(&[path]), ([2, 1], 2));
        assert_eq!([after(&[]), after(&[path])], [([3, 1], 0); 2]);
    }
}
