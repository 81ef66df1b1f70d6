//! What the instances of stacks find at 127.0.0.11: their names in DNS (RFC 1035), and for an ingress its routes over HTTP.
//!
//! No socket is in a container, so a container can use port 53 itself, and a restarted agent has nothing to recover. A route
//! leads out of the container, and nftables to this server. The source address identifies the instance, since the kernel
//! drops forged ones. The ports are privileged, so that no task can take them while the agent is down.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream, UdpSocket};
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use mesos_discovery::{
    Instance, NAME_SERVERS_MAX, Service, ServiceTable, is_remote_address, traefik_configuration,
};
use rustix::net::{AddressFamily, Shutdown, SocketFlags, SocketType, sockopt};
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Packet, PacketFlag, QTYPE, RCODE, ResourceRecord, TYPE};

use super::hosts;
use crate::network::cni::bridge::firewall::DNS_PORT;
use crate::network::cni::bridge::{NAME, is_on_bridge};
use crate::network::cni::lock;
use crate::network::dns::{DefaultDns, Mode, name_server};

/// The address of Docker's resolver, which configuration files name.
pub(super) const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
pub(in crate::network::cni::bridge) const PROVIDER_PORT: u16 = 302;

const TTL_SECS: u32 = 5;
/// See RFC 1035, section 4.2.1. A client asks again over TCP if a reply is truncated.
const UDP_REPLY_BYTES_MAX: usize = 512;
/// The size of a compressed record with an IPv6 address.
const AAAA_BYTES: usize = 28;
/// The size of a compressed record with an IPv4 address.
const A_BYTES: usize = 16;
/// The prefix of the name that has an address for each instance of a service.
const TASKS_PREFIX: &str = "tasks.";
const MESSAGE_BYTES_MAX: usize = 4096;
/// The limits on connections and forwarded queries in progress. Each has a thread.
const REQUESTS_PER_TEAM_MAX: usize = 256;
const REQUESTS_PER_INSTANCE_MAX: usize = 32;
const TIMEOUT: Duration = Duration::from_secs(2);

/// The server. Dropping it ends its threads.
pub(super) struct Resolver {
    pub(super) address: Ipv4Addr,
    shared: Arc<Shared>,
    sockets: [OwnedFd; 3],
}

#[derive(Default)]
struct Shared {
    table: Mutex<Arc<ServiceTable>>,
    /// From `--default_container_dns`. If it is empty, the host's apply.
    upstreams: Vec<IpAddr>,
    /// The number of requests in progress by team and client.
    requests: Mutex<BTreeMap<(Option<String>, IpAddr), usize>>,
    is_stopped: AtomicBool,
}

impl Resolver {
    pub(super) fn start(address: Ipv4Addr, table: &ServiceTable, dns: &DefaultDns) -> io::Result<Resolver> {
        let upstreams = dns.of(Mode::Cni, NAME).map(|it| it.nameservers.clone()).unwrap_or_default();
        let shared =
            Arc::new(Shared { table: Arc::new(table.clone()).into(), upstreams, ..Shared::default() });
        let sockets = [
            bind(SocketType::DGRAM, address, DNS_PORT)?,
            bind(SocketType::STREAM, address, DNS_PORT)?,
            bind(SocketType::STREAM, address, PROVIDER_PORT)?,
        ];
        let resolver = Resolver { address, shared, sockets };
        let servers: [fn(&Arc<Shared>, OwnedFd); 3] = [
            |shared, socket| shared.serve_udp(&Arc::new(socket.into())),
            |shared, socket| shared.accept(&socket.into(), Shared::serve_tcp),
            |shared, socket| shared.accept(&socket.into(), Shared::serve_routes),
        ];
        for (serve, socket) in servers.into_iter().zip(&resolver.sockets) {
            let (shared, socket) = (resolver.shared.clone(), socket.try_clone()?);
            thread::Builder::new().name("resolver".to_owned()).spawn(move || serve(&shared, socket))?;
        }
        Ok(resolver)
    }

    pub(super) fn update(&self, table: &ServiceTable) {
        *lock(&self.shared.table) = Arc::new(table.clone());
    }
}

impl Drop for Resolver {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::Release);
        // This wakes the thread that waits on a socket, even if it reports that the socket is not connected.
        self.sockets.iter().for_each(|socket| _ = rustix::net::shutdown(socket, Shutdown::Both));
    }
}

/// The agents of a cluster that share a machine share the ports too.
fn bind(kind: SocketType, address: Ipv4Addr, port: u16) -> io::Result<OwnedFd> {
    let socket = rustix::net::socket_with(AddressFamily::INET, kind, SocketFlags::CLOEXEC, None)?;
    sockopt::set_socket_reuseport(&socket, true)?;
    rustix::net::bind(&socket, &SocketAddrV4::new(address, port))?;
    if kind == SocketType::STREAM {
        rustix::net::listen(&socket, 128)?;
    }
    Ok(socket)
}

fn client_at(table: &ServiceTable, ip: IpAddr) -> Option<(&Service, &Instance)> {
    let mut all =
        table.services.values().flat_map(|service| service.instances.values().map(move |it| (service, it)));
    all.find(|(_, instance)| instance.overlay_ip.map(IpAddr::V4) == Some(ip))
}

#[derive(Debug, PartialEq)]
enum Answer {
    Reply(Vec<u8>),
    /// The name is not a service's. The message is the reply if no upstream server answers.
    Forward(Vec<u8>),
}

/// Returns the addresses of `name` for an instance, unless it is no name of a service.
fn addresses_of(
    table: &ServiceTable,
    service: &Service,
    instance: &Instance,
    name: &str,
) -> Option<BTreeSet<IpAddr>> {
    let mut names = hosts::names(table, service, instance).into_iter();
    match names.find(|(known, _)| known.eq_ignore_ascii_case(name)) {
        Some((_, addresses)) => Some(addresses),
        None => hosts::instances_named(table, service, name.to_ascii_lowercase().strip_prefix(TASKS_PREFIX)?),
    }
}

/// Returns `None` for a message that is not one question. A reply has at most `bytes_max` bytes.
fn answer(table: &ServiceTable, client: IpAddr, message: &[u8], bytes_max: usize) -> Option<Answer> {
    let query = Packet::parse(message).ok().filter(|it| !it.has_flags(PacketFlag::RESPONSE))?;
    let [question] = &query.questions[..] else { return None };
    let mut reply = Packet::new_reply(query.id());
    reply.set_flags(PacketFlag::RECURSION_DESIRED | PacketFlag::RECURSION_AVAILABLE);
    reply.questions.push(question.clone());
    let Some((service, instance)) = client_at(table, client) else {
        *reply.rcode_mut() = RCODE::Refused;
        return reply.build_bytes_vec().ok().map(Answer::Reply);
    };
    let Some(addresses) = addresses_of(table, service, instance, &question.qname.to_string()) else {
        // Queries would be a way out of an internal network.
        *reply.rcode_mut() = if instance.is_internal { RCODE::NameError } else { RCODE::ServerFailure };
        return reply.build_bytes_vec().ok().map(if instance.is_internal {
            Answer::Reply
        } else {
            Answer::Forward
        });
    };
    let mut n_bytes = reply.build_bytes_vec().ok()?.len();
    for address in addresses {
        let (data, size) = match (address, question.qtype) {
            (IpAddr::V4(ip), QTYPE::TYPE(TYPE::A) | QTYPE::ANY) => (RData::A(ip.into()), A_BYTES),
            (IpAddr::V6(ip), QTYPE::TYPE(TYPE::AAAA) | QTYPE::ANY) => (RData::AAAA(ip.into()), AAAA_BYTES),
            _ => continue,
        };
        n_bytes += size;
        if n_bytes > bytes_max {
            reply.set_flags(PacketFlag::TRUNCATION);
            break;
        }
        reply.answers.push(ResourceRecord::new(question.qname.clone(), CLASS::IN, TTL_SECS, data));
    }
    reply.build_bytes_vec_compressed().ok().map(Answer::Reply)
}

impl Shared {
    fn table(&self) -> Arc<ServiceTable> {
        lock(&self.table).clone()
    }

    /// Runs `work` on a thread, unless too many requests are in progress. The client then tries again.
    fn spawn(self: &Arc<Self>, client: IpAddr, work: impl FnOnce(&Shared) + Send + 'static) {
        let key = (client_at(&self.table(), client).and_then(|(service, _)| service.team.clone()), client);
        let mut requests = lock(&self.requests);
        let of_team: usize = requests.iter().filter(|((team, _), _)| *team == key.0).map(|(_, n)| n).sum();
        if of_team >= REQUESTS_PER_TEAM_MAX || requests.get(&key) >= Some(&REQUESTS_PER_INSTANCE_MAX) {
            return;
        }
        let (shared, own) = (self.clone(), key.clone());
        let spawned = thread::Builder::new().name("resolver".to_owned()).spawn(move || {
            work(&shared);
            let mut requests = lock(&shared.requests);
            requests.entry(own).and_modify(|n| *n -= 1);
            requests.retain(|_, n| *n > 0);
        });
        if spawned.is_ok() {
            *requests.entry(key).or_default() += 1;
        }
    }

    fn serve_udp(self: &Arc<Self>, socket: &Arc<UdpSocket>) {
        let mut buffer = [0; MESSAGE_BYTES_MAX];
        while !self.is_stopped.load(Ordering::Acquire) {
            // The standard library would panic on the missing address after a shutdown.
            let Ok((length, _, Some(client))) =
                rustix::net::recvfrom(socket, &mut buffer, rustix::net::RecvFlags::empty())
            else {
                continue;
            };
            let Ok(client) = SocketAddr::try_from(client) else { continue };
            match answer(&self.table(), client.ip(), &buffer[..length], UDP_REPLY_BYTES_MAX) {
                Some(Answer::Reply(reply)) => _ = socket.send_to(&reply, client),
                Some(Answer::Forward(failure)) => {
                    let (socket, query) = (socket.clone(), buffer[..length].to_vec());
                    self.spawn(client.ip(), move |shared| {
                        _ = socket.send_to(
                            &shared.forward(client.ip(), &query, ask_over_udp).unwrap_or(failure),
                            client,
                        );
                    });
                }
                None => {}
            }
        }
    }

    #[expect(clippy::disallowed_methods, reason = "it runs on its own thread")]
    fn accept(
        self: &Arc<Self>,
        listener: &TcpListener,
        serve: fn(&Shared, TcpStream, IpAddr) -> io::Result<()>,
    ) {
        while !self.is_stopped.load(Ordering::Acquire) {
            match listener.accept() {
                Ok((stream, client)) if set_timeouts(&stream).is_ok() => {
                    self.spawn(client.ip(), move |shared| _ = serve(shared, stream, client.ip()));
                }
                // The process may be out of file descriptors.
                _ => thread::sleep(Duration::from_millis(50)),
            }
        }
    }

    fn serve_tcp(&self, mut stream: TcpStream, client: IpAddr) -> io::Result<()> {
        loop {
            let query = read_message(&mut stream)?;
            let reply = match answer(&self.table(), client, &query, u16::MAX.into())
                .ok_or(io::ErrorKind::InvalidData)?
            {
                Answer::Reply(reply) => reply,
                Answer::Forward(failure) => self.forward(client, &query, ask_over_tcp).unwrap_or(failure),
            };
            write_message(&mut stream, &reply)?;
        }
    }

    /// Answers one HTTP request, whatever its path.
    fn serve_routes(&self, mut stream: TcpStream, client: IpAddr) -> io::Result<()> {
        for line in BufReader::new((&stream).take(MESSAGE_BYTES_MAX as u64)).lines() {
            if line?.is_empty() {
                break;
            }
        }
        let table = self.table();
        let (status, body) = match client_at(&table, client).and_then(|(service, _)| service.stack.as_ref()) {
            Some(member) if member.is_ingress => ("200 OK", traefik_configuration(&table).to_string()),
            _ => (
                "403 Forbidden",
                "only a service with `x-mesos: {ingress: true}` gets the routes\n".to_owned(),
            ),
        };
        let length = body.len();
        stream.write_all(
            format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}")
                .as_bytes(),
        )
    }

    /// Returns the reply of the first upstream server that has one.
    fn forward(
        &self,
        client: IpAddr,
        query: &[u8],
        ask: fn(SocketAddr, &[u8]) -> io::Result<Vec<u8>>,
    ) -> Option<Vec<u8>> {
        let servers = self.upstreams_of(client)?;
        servers.into_iter().take(NAME_SERVERS_MAX).find_map(|server| ask((server, 53).into(), query).ok())
    }

    fn upstreams_of(&self, client: IpAddr) -> Option<Vec<IpAddr>> {
        let table = self.table();
        let (service, _) = client_at(&table, client)?;
        if !service.name_servers.is_empty() {
            let allowed = service.name_servers.iter().filter(|server| may_be_chosen(&table, **server));
            return Some(allowed.map(|server| IpAddr::V4(*server)).collect());
        }
        if !self.upstreams.is_empty() {
            return Some(self.upstreams.clone());
        }
        Some(std::fs::read_to_string("/etc/resolv.conf").ok()?.lines().filter_map(name_server).collect())
    }
}

/// Returns whether a tenant may send queries to `server`. They come from the machine, which no rule keeps from its own loopback
/// address, or from the containers of other teams.
fn may_be_chosen(table: &ServiceTable, server: Ipv4Addr) -> bool {
    is_remote_address(server) && !table.subnet.hosts().contains(&server) && !is_on_bridge(server.into())
}

fn ask_over_udp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let socket = UdpSocket::bind(if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.connect(server)?;
    socket.send(query)?;
    let mut reply = [0; MESSAGE_BYTES_MAX];
    let length = socket.recv(&mut reply)?;
    Ok(reply[..length].to_vec())
}

fn ask_over_tcp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect_timeout(&server, TIMEOUT)?;
    set_timeouts(&stream)?;
    write_message(&mut stream, query)?;
    read_message(&mut stream)
}

fn set_timeouts(stream: &TcpStream) -> io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))
}

/// See RFC 1035, section 4.2.2.
fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut message = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut message)?;
    Ok(message)
}

fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat())
}

#[cfg(test)]
mod tests {
    use simple_dns::{Name, Question};

    use super::super::plan::tests::table;
    use super::*;

    /// Returns whether the query is forwarded, the code of the reply, and its number of addresses.
    fn ask(table: &ServiceTable, client: u8, name: &str, kind: TYPE) -> (bool, RCODE, usize) {
        let mut query = Packet::new_query(7);
        query.questions.push(Question::new(Name::new(name).unwrap(), kind.into(), CLASS::IN.into(), false));
        let answer = answer(
            table,
            [198, 19, 0, client].into(),
            &query.build_bytes_vec().unwrap(),
            UDP_REPLY_BYTES_MAX,
        )
        .unwrap();
        let (Answer::Reply(bytes) | Answer::Forward(bytes)) = &answer;
        let reply = Packet::parse(bytes).unwrap();
        (matches!(answer, Answer::Forward(_)), reply.rcode(), reply.answers.len())
    }

    #[test]
    fn the_tasks_of_a_service_are_its_published_instances_on_a_common_network() {
        let mut table = table();
        let web = table.services.get_mut("/shop/web").unwrap();
        let instance = Instance { is_published: true, ..web.instances["a"].clone() };
        web.instances.values_mut().for_each(|instance| instance.is_published = true);
        assert_eq!(ask(&table, 21, "Tasks.web", TYPE::A), (false, RCODE::NoError, 2));
        assert_eq!(ask(&table, 31, "tasks.web", TYPE::A), (true, RCODE::ServerFailure, 0));

        let web = table.services.get_mut("/shop/web").unwrap();
        for n in 100..200 {
            web.instances.insert(
                n.to_string(),
                Instance { overlay_ip: Some([198, 19, 0, n].into()), ..instance.clone() },
            );
        }
        assert_eq!(ask(&table, 21, "tasks.web", TYPE::A), (false, RCODE::NoError, 30));
    }

    #[test]
    fn a_tenant_cannot_choose_the_machine_or_a_container_as_its_name_server() {
        for (server, is_allowed) in
            [("10.1.2.3", true), ("127.0.0.53", false), ("169.254.169.254", false), ("198.19.0.31", false)]
        {
            assert_eq!(may_be_chosen(&table(), server.parse().unwrap()), is_allowed, "{server}");
        }
    }

    #[test]
    fn an_instance_resolves_the_names_on_its_networks_and_others_go_upstream() {
        let mut table = table();
        assert_eq!(ask(&table, 11, "DB", TYPE::A), (false, RCODE::NoError, 1));
        assert_eq!(ask(&table, 11, "db", TYPE::AAAA), (false, RCODE::NoError, 0));
        assert_eq!(ask(&table, 31, "web", TYPE::A), (true, RCODE::ServerFailure, 0));
        assert_eq!(ask(&table, 99, "db", TYPE::A), (false, RCODE::Refused, 0));
        table.services.get_mut("/blog/db").unwrap().instances.get_mut("a").unwrap().is_internal = true;
        assert_eq!(ask(&table, 31, "secret.example", TYPE::A), (false, RCODE::NameError, 0));
    }
}
