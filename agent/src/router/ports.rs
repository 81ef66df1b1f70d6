//! Keeps published ports away from the ports that the machine needs: its ephemeral range, and the ports on which its
//! programs listen.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::ops::RangeInclusive;
use std::path::PathBuf;

use mesos_discovery::{Protocol, PublishedPort, ServiceTable};

/// Lower UIDs are system accounts. See `UID_MIN` in login.defs(5).
const UID_MIN: u32 = 1000;
/// The socket states of listeners in /proc/net. See proc_net(5).
const TCP_LISTEN: &str = "0A";
const UDP_UNCONNECTED: &str = "07";

type Port = (u16, Protocol);

/// A part of the embedding program that listens on TCP ports only until a service publishes them.
pub trait PortHolder: std::fmt::Debug + Send + Sync {
    /// Closes the listener on `port`, if there is one, and blocks until the port is free. The agent calls it on a
    /// blocking thread, each time before it routes the port.
    fn release(&self, port: u16);
}

pub(super) fn in_use(port: PublishedPort) -> String {
    // Many Compose files publish Marathon's port.
    let hint =
        if port.port == 8080 { " (if that is a master, move its API with --services_port=5080)" } else { "" };
    format!("port {port} is in use; stop the program that listens there{hint}, or publish another port")
}

/// The ports that the kernel gives to outgoing connections, and to listeners such as executors that ask for any port. See
/// `ip_local_port_range` and `ip_local_reserved_ports` in the kernel's ip-sysctl documentation.
pub(super) struct EphemeralPorts {
    range: RangeInclusive<u16>,
    reserved: Vec<RangeInclusive<u16>>,
}

impl EphemeralPorts {
    pub(super) fn read() -> EphemeralPorts {
        let sysctl =
            |name: &str| fs::read_to_string(format!("/proc/sys/net/ipv4/{name}")).unwrap_or_default();
        EphemeralPorts::parse(&sysctl("ip_local_port_range"), &sysctl("ip_local_reserved_ports"))
    }

    /// If the range is unknown, any unprivileged port may be in it.
    fn parse(range: &str, reserved: &str) -> EphemeralPorts {
        let parse = |text: &str| {
            let mut numbers = text.trim().split(['\t', '-']);
            let first = numbers.next()?;
            Some(first.parse().ok()?..=numbers.next().unwrap_or(first).parse().ok()?)
        };
        EphemeralPorts {
            range: parse(range).unwrap_or(1024..=u16::MAX),
            reserved: reserved.split(',').filter_map(parse).collect(),
        }
    }

    /// Returns why `port` cannot be published, if it is ephemeral.
    pub(super) fn refuse(&self, port: PublishedPort) -> Option<String> {
        let is_ephemeral =
            self.range.contains(&port.port) && !self.reserved.iter().any(|it| it.contains(&port.port));
        is_ephemeral.then(|| {
            format!(
                "the machine needs the ports {}-{} for its own connections; publish another port than {port}, or ask an admin \
                 to add it to the sysctl net.ipv4.ip_local_reserved_ports",
                self.range.start(),
                self.range.end()
            )
        })
    }
}

/// Decides between a service and a program of the host that want the same port.
///
/// The first of them keeps the port, so that no task can take it from a service. A system account always wins, so that no
/// service keeps the port of a daemon that was restarting.
pub(super) struct HostListeners {
    granted: BTreeSet<Port>,
    /// Holds `granted`, so that a task cannot listen on a port and wait for the agent to restart.
    file: PathBuf,
}

impl HostListeners {
    /// Loads the ports that the previous agent granted. Without a valid `file`, every listener keeps its port.
    pub(super) fn load(file: PathBuf) -> HostListeners {
        let granted = fs::read(&file).ok().and_then(|it| serde_json::from_slice(&it).ok());
        HostListeners { granted: granted.unwrap_or_default(), file }
    }

    fn save(&self) -> io::Result<()> {
        let temporary = self.file.with_extension("tmp");
        fs::write(&temporary, serde_json::to_vec(&self.granted)?)?;
        fs::rename(temporary, &self.file)
    }

    /// Returns the published ports that must not be routed.
    pub(super) fn conflicts(&mut self, table: &ServiceTable) -> BTreeSet<Port> {
        let wanted: BTreeSet<_> =
            table.services.values().flat_map(|it| &it.published).map(|it| (it.port, it.protocol)).collect();
        match listeners(&wanted) {
            Ok(listeners) => self.grant(&wanted, &listeners),
            Err(error) => {
                tracing::warn!(%error, "cannot list the host's sockets; publishing no new port");
                &wanted - &self.granted
            }
        }
    }

    fn grant(&mut self, wanted: &BTreeSet<Port>, listeners: &[(Port, u32)]) -> BTreeSet<Port> {
        let winners = listeners.iter().filter(|(port, uid)| *uid < UID_MIN || !self.granted.contains(port));
        let conflicts: BTreeSet<_> = winners.map(|(port, _)| *port).collect();
        let previous = std::mem::replace(&mut self.granted, wanted - &conflicts);
        if previous != self.granted
            && let Err(error) = self.save()
        {
            tracing::warn!(%error, file = %self.file.display(), "cannot save the published ports");
        }
        conflicts
    }
}

/// Returns the port and the owner's UID of each socket that listens on one of `ports`.
fn listeners(ports: &BTreeSet<Port>) -> io::Result<Vec<(Port, u32)>> {
    let mut found = Vec::new();
    let protocols: BTreeSet<_> = ports.iter().map(|(_, protocol)| *protocol).collect();
    for (protocol, version) in protocols.into_iter().flat_map(|it| [(it, ""), (it, "6")]) {
        let file = match File::open(format!("/proc/thread-self/net/{protocol}{version}")) {
            Err(error) if version == "6" && error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        for line in BufReader::new(file).lines().skip(1) {
            let line = line?;
            let (port, state, uid) = parse_socket(&line).ok_or(io::ErrorKind::InvalidData)?;
            match (protocol, state) {
                (Protocol::Tcp, TCP_LISTEN) | (Protocol::Udp, UDP_UNCONNECTED) => {
                    found.push(((port, protocol), uid))
                }
                // The kernel lists all listeners before the connections, of which there may be very many.
                (Protocol::Tcp, _) => break,
                (Protocol::Udp, _) => {}
            }
        }
    }
    found.retain(|(port, _)| ports.contains(port));
    Ok(found)
}

/// Returns the local port, the state and the UID.
fn parse_socket(line: &str) -> Option<(u16, &str, u32)> {
    let mut fields = line.split_whitespace();
    let port = u16::from_str_radix(fields.nth(1)?.split_once(':')?.1, 16).ok()?;
    Some((port, fields.nth(1)?, fields.nth(3)?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;

    #[test]
    fn only_a_system_account_takes_a_port_from_a_service() {
        let (port, dir) = ((80, Protocol::Tcp), tempfile::tempdir().unwrap());
        for (uid, is_routed) in [(Some(1000), false), (None, true), (Some(1000), true), (Some(0), false)] {
            // The agent restarts before each step.
            let mut host = HostListeners::load(dir.path().join("ports"));
            let listeners = Vec::from_iter(uid.map(|uid| (port, uid)));
            assert_eq!(host.grant(&[port].into(), &listeners).is_empty(), is_routed, "{uid:?}");
        }
    }

    #[test]
    fn listeners_of_both_protocols_are_found() {
        let (tcp, udp) = (TcpListener::bind("127.0.0.1:0").unwrap(), UdpSocket::bind("127.0.0.1:0").unwrap());
        let uid = nix::unistd::geteuid().as_raw();
        for port in [
            (tcp.local_addr().unwrap().port(), Protocol::Tcp),
            (udp.local_addr().unwrap().port(), Protocol::Udp),
        ] {
            // A read of /proc/net can skip a socket while other sockets are closed.
            assert!((0..10).any(|_| listeners(&[port].into()).unwrap().contains(&(port, uid))), "{port:?}");
        }
    }

    #[test]
    fn an_ephemeral_port_can_be_published_only_if_it_is_reserved() {
        let refused = |range: &str| {
            let ports = EphemeralPorts::parse(range, "40000-40002,51820\n");
            let all = [80, 8000, 32768, 40001, 40003, 51820, 61000].into_iter();
            let published = |port| PublishedPort {
                port,
                protocol: Protocol::Udp,
                loopback_only: false,
                local_only: false,
            };
            all.filter(|port| ports.refuse(published(*port)).is_some()).collect::<Vec<_>>()
        };
        assert_eq!(refused("32768\t60999\n"), [32768, 40003]);
        assert_eq!(refused(""), [8000, 32768, 40003, 61000]);
    }
}
