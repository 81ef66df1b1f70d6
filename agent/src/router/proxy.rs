//! Serves published ports in user space, for an agent that cannot program the kernel. Connections close when the agent exits.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self as unix, UnixDatagram};
use std::sync::Arc;
use std::time::Duration;

use mesos_discovery::{Backend, Protocol, PublishedPort, RouteFailure, ServiceTable};
use nix::sys::resource::{Resource, getrlimit};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

/// How long an instance has to accept a connection before the next instance is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of instances that are tried for one connection.
const ATTEMPTS_MAX: usize = 3;
/// How long a silent UDP client keeps its instance. The same as `nf_conntrack_udp_timeout`.
const FLOW_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of connections and UDP flows, for all ports together.
const CONNECTIONS_MAX: u64 = 4096;
const DATAGRAM_MAX: usize = 1 << 16;

type Targets = watch::Receiver<Vec<SocketAddr>>;

/// A TCP and UDP proxy from published ports to the host ports of instances.
pub(super) struct Proxy {
    agent_ip: IpAddr,
    /// Starts with the first port.
    worker: Option<Worker>,
    listeners: BTreeMap<PublishedPort, Listener>,
}

/// The thread that serves all ports.
struct Worker {
    runtime: Handle,
    permits: Arc<Semaphore>,
    _stop: oneshot::Sender<()>,
}

struct Listener {
    targets: watch::Sender<Vec<SocketAddr>>,
    task: JoinHandle<()>,
    _claim: UnixDatagram,
}

impl Backend for Proxy {
    fn apply(&mut self, table: &ServiceTable, _: &str) -> Vec<RouteFailure> {
        let ports: BTreeMap<_, _> = (table.services.iter())
            .flat_map(|(id, service)| service.published.iter().map(move |port| (*port, (id, service))))
            .collect();
        self.listeners.retain(|port, listener| {
            if let (false, Some(worker)) = (ports.contains_key(port), &self.worker) {
                listener.task.abort();
                // Wait until the socket is closed, because its port may be bound again at another address.
                let _ = worker.runtime.block_on(&mut listener.task);
            }
            ports.contains_key(port)
        });
        let mut failures = Vec::new();
        for (port, (id, service)) in ports {
            let targets: Vec<_> = (service.published_instances())
                .filter_map(|it| Some(it.agent_ip.zip(it.target(port)?.host_port).map(SocketAddr::from)))
                .collect();
            let reason = match self.serve(
                port,
                &table.framework_id,
                targets.iter().flatten().copied().collect(),
            ) {
                Ok(()) if !targets.contains(&None) => continue,
                Ok(()) => format!(
                    "port {port} leads to a container without a host port; run the agent as root, with nftables"
                ),
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => super::ports::in_use(port),
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    format!("port {port} needs an agent that runs as root; publish a port above 1023")
                }
                Err(error) => format!("cannot listen on port {port}: {error}"),
            };
            failures.push(RouteFailure { service: id.clone(), reason });
        }
        failures
    }
}

impl Proxy {
    pub(super) fn new(agent_ip: IpAddr) -> Proxy {
        Proxy { agent_ip, worker: None, listeners: BTreeMap::new() }
    }

    fn serve(&mut self, port: PublishedPort, framework_id: &str, targets: Vec<SocketAddr>) -> io::Result<()> {
        let entry = match self.listeners.entry(port) {
            Entry::Vacant(entry) => entry,
            Entry::Occupied(entry) => {
                entry.get().targets.send_replace(targets);
                return Ok(());
            }
        };
        let ip = match self.agent_ip {
            // A cluster that only its own machine can reach must not open a port to the network.
            ip if ip.is_loopback() => ip,
            _ if port.loopback_only => Ipv4Addr::LOCALHOST.into(),
            ip => wildcard(ip),
        };
        // Several agents of a cluster may share an address. The first to claim a port serves it for all of them.
        let name = unix::SocketAddr::from_abstract_name(format!("mesos/{framework_id:.60}/{ip}/{port}"))?;
        let claim = match UnixDatagram::bind_addr(&name) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Ok(()),
            claim => claim?,
        };
        let Worker { runtime, permits, .. } = match &mut self.worker {
            Some(worker) => worker,
            none => none.insert(Worker::start()?),
        };
        let (address, permits) = (SocketAddr::new(ip, port.port), permits.clone());
        let (targets, current) = watch::channel(targets);
        let task = match port.protocol {
            Protocol::Tcp => {
                runtime.spawn(serve_tcp(runtime.block_on(TcpListener::bind(address))?, current, permits))
            }
            Protocol::Udp => {
                runtime.spawn(serve_udp(runtime.block_on(UdpSocket::bind(address))?, current, permits))
            }
        };
        entry.insert(Listener { targets, task, _claim: claim });
        Ok(())
    }
}

impl Worker {
    fn start() -> io::Result<Worker> {
        // A connection has two file descriptors. Clients must not use up those that the agent needs.
        let n_permits = (getrlimit(Resource::RLIMIT_NOFILE)?.0 / 4).min(CONNECTIONS_MAX) as usize;
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (handle, (stop, stopped)) = (runtime.handle().clone(), oneshot::channel());
        std::thread::Builder::new().name("proxy".to_owned()).spawn(move || runtime.block_on(stopped))?;
        Ok(Worker { runtime: handle, permits: Arc::new(Semaphore::new(n_permits)), _stop: stop })
    }
}

fn wildcard(family: IpAddr) -> IpAddr {
    if family.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

fn round_robin(targets: &Targets, turn: usize) -> Option<SocketAddr> {
    let targets = targets.borrow();
    targets.get(turn.checked_rem(targets.len())?).copied()
}

async fn serve_tcp(listener: TcpListener, targets: Targets, permits: Arc<Semaphore>) {
    for turn in (0..usize::MAX).cycle() {
        let Ok((client, _)) = listener.accept().await else {
            // If file descriptors are exhausted, `accept` would fail again immediately.
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let (permit, targets) = (permits.clone().acquire_owned().await, targets.clone());
        tokio::spawn(async move {
            let _ = relay_connection(client, targets, turn).await;
            drop(permit);
        });
    }
}

async fn relay_connection(mut client: TcpStream, targets: Targets, turn: usize) -> io::Result<()> {
    for attempt in 0..ATTEMPTS_MAX {
        let Some(target) = round_robin(&targets, turn + attempt) else { break };
        if let Ok(Ok(mut instance)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await {
            client.set_nodelay(true)?;
            instance.set_nodelay(true)?;
            return tokio::io::copy_bidirectional(&mut client, &mut instance).await.map(drop);
        }
    }
    Ok(())
}

async fn serve_udp(socket: UdpSocket, targets: Targets, permits: Arc<Semaphore>) {
    let socket = Arc::new(socket);
    let mut flows: HashMap<SocketAddr, (SocketAddr, mpsc::Sender<Vec<u8>>)> = HashMap::new();
    // Aborts the flows when the port is removed.
    let mut tasks = JoinSet::new();
    let (mut datagram, mut turn) = (vec![0; DATAGRAM_MAX], 0);
    loop {
        let Ok((length, client)) = socket.recv_from(&mut datagram).await else { continue };
        while let Some(Ok(expired)) = tasks.try_join_next() {
            if flows.get::<SocketAddr>(&expired).is_some_and(|(_, flow)| flow.is_closed()) {
                flows.remove(&expired);
            }
        }
        if !flows.get(&client).is_some_and(|(target, _)| targets.borrow().contains(target)) {
            turn += 1;
            let Some(target) = round_robin(&targets, turn) else { continue };
            let Ok(permit) = permits.clone().try_acquire_owned() else { continue };
            let ((flow, datagrams), socket) = (mpsc::channel(128), socket.clone());
            flows.insert(client, (target, flow));
            tasks.spawn(async move {
                let _ = relay_flow(&socket, client, target, datagrams).await;
                drop(permit);
                client
            });
        }
        if let Some((_, flow)) = flows.get(&client) {
            let _ = flow.try_send(datagram[..length].to_vec());
        }
    }
}

async fn relay_flow(
    published: &UdpSocket,
    client: SocketAddr,
    target: SocketAddr,
    mut datagrams: mpsc::Receiver<Vec<u8>>,
) -> io::Result<()> {
    let instance = UdpSocket::bind((wildcard(target.ip()), 0)).await?;
    instance.connect(target).await?;
    let mut reply = Vec::with_capacity(DATAGRAM_MAX);
    loop {
        reply.clear();
        tokio::select! {
            Some(datagram) = datagrams.recv() => instance.send(&datagram).await?,
            length = instance.recv_buf(&mut reply) => published.send_to(&reply[..length?], client).await?,
            () = sleep(FLOW_TIMEOUT) => return Ok(()),
        };
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream, UdpSocket};

    use mesos_discovery::{Instance, Service, Target};
    use mesos_testkit::{SOON, eventually, free_port};

    use super::*;

    const IP: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn table(port: u16, protocol: Protocol, host_ports: &[u16]) -> ServiceTable {
        let instance = |host_port: &u16| {
            let targets = vec![Target {
                published: port,
                protocol,
                host_port: Some(*host_port),
                container_port: 1,
                loopback_only: false,
            }];
            (
                host_port.to_string(),
                Instance { agent_ip: Some(IP), targets, is_published: true, ..Default::default() },
            )
        };
        let service = Service {
            published: vec![PublishedPort { port, protocol, loopback_only: false, local_only: false }],
            instances: host_ports.iter().map(instance).collect(),
            ..Default::default()
        };
        ServiceTable { services: [("/web".to_owned(), service)].into(), ..Default::default() }
    }

    #[test]
    fn a_connection_skips_a_dead_instance_and_outlives_its_port() {
        let (port, server, mut proxy) = (free_port(), TcpListener::bind((IP, 0)).unwrap(), Proxy::new(IP));
        assert_eq!(
            proxy.apply(&table(port, Protocol::Tcp, &[1, server.local_addr().unwrap().port()]), ""),
            []
        );
        let mut client = TcpStream::connect((IP, port)).unwrap();
        let (mut accepted, _) = server.accept().unwrap();
        proxy.apply(&ServiceTable::default(), "");
        eventually(SOON, "the port is closed", || TcpStream::connect((IP, port)).is_err());
        accepted.write_all(b"hi").unwrap();
        let mut received = [0; 2];
        client.read_exact(&mut received).unwrap();
        assert_eq!(&received, b"hi");
    }

    #[test]
    fn only_agents_of_one_cluster_share_a_port() {
        let (mut table, mut first) = (table(free_port(), Protocol::Tcp, &[]), Proxy::new(IP));
        assert_eq!(first.apply(&table, ""), []);
        assert_eq!(Proxy::new(IP).apply(&table, ""), []);
        table.framework_id = "other".to_owned();
        assert_eq!(Proxy::new(IP).apply(&table, "").len(), 1);
    }

    #[test]
    fn a_udp_client_moves_when_its_instance_is_withdrawn() {
        let (port, mut proxy) = (free_port(), Proxy::new(IP));
        let sockets = [(); 3].map(|()| UdpSocket::bind((IP, 0)).unwrap());
        sockets.iter().for_each(|it| it.set_read_timeout(Some(SOON)).unwrap());
        let [client, servers @ ..] = &sockets;
        for server in servers {
            assert_eq!(
                proxy.apply(&table(port, Protocol::Udp, &[server.local_addr().unwrap().port()]), ""),
                []
            );
            client.send_to(b"?", (IP, port)).unwrap();
            server.send_to(b"ok", server.recv_from(&mut [0; 8]).unwrap().1).unwrap();
            assert_eq!(client.recv_from(&mut [0; 8]).unwrap(), (2, SocketAddr::new(IP, port)));
        }
    }
}
