//! Chooses the IP address that a daemon advertises if no flag sets it, and notices when it is replaced.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use libprocess::access::{AccessPolicy, Network, Senders};
use libprocess::interfaces::{external_ips, hostname_ips, source_ip};
use libprocess::{Future, Promise};
use mesos_detector::{HostPort, Masters};

/// How often [`replaced`] checks the advertised address.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the address by which this machine reaches `masters`. Blocks on DNS.
///
/// # Errors
///
/// Fails if a master is remote and this machine has no network yet, so that the service manager retries.
pub(crate) fn default_ip(masters: &[HostPort], access: &AccessPolicy) -> anyhow::Result<IpAddr> {
    let localhost = IpAddr::from(Ipv4Addr::LOCALHOST);
    let serves_others = !access.networks.is_empty() || access.senders == Senders::Anyone;
    if !serves_others && masters.iter().all(is_localhost) {
        // A cluster on one machine must not depend on the network that the machine is currently in.
        return Ok(hostname_ips().first().copied().unwrap_or(localhost));
    }
    let resolved: Vec<_> = masters.iter().flat_map(|master| master.resolve().unwrap_or_default()).collect();
    let is_remote = resolved.iter().any(|master| !master.ip().is_loopback());
    match choose(&resolved, &external_ips(), &access.networks, |master| source_ip(master).ok()) {
        Some(ip) => Ok(ip),
        None if is_remote || (resolved.is_empty() && !masters.is_empty()) => {
            anyhow::bail!(
                "this machine has no IPv4 address that the masters can reach; connect it, or set --ip"
            )
        }
        None => {
            tracing::warn!(
                "this machine has no network address; other machines can join after a restart of this daemon"
            );
            Ok(localhost)
        }
    }
}

/// Resolves to the new default address once this machine has lost `advertised`, as happens with DHCP.
///
/// A master must accept a connection from the new address. Otherwise an outage of the cluster's network would
/// move a multi-homed machine to its other network.
#[expect(clippy::disallowed_methods, reason = "a thread of its own, not an actor")]
pub(crate) fn replaced(advertised: IpAddr, masters: Masters) -> io::Result<Future<IpAddr>> {
    let (promise, future) = Promise::new();
    std::thread::Builder::new().name("address".to_owned()).spawn(move || {
        loop {
            std::thread::sleep(WATCH_INTERVAL);
            if is_lost(advertised)
                && let Some(ip) = working_ip(&masters).filter(|ip| *ip != advertised)
            {
                promise.set(ip);
                return;
            }
        }
    })?;
    Ok(future)
}

fn is_lost(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

/// Returns the source address of a connection to any master that is not at a loopback address. Blocks.
fn working_ip(masters: &Masters) -> Option<IpAddr> {
    let resolved = masters.hosts().ok()?.into_iter().flat_map(|master| master.resolve().unwrap_or_default());
    let mut remote = resolved.filter(|master| master.is_ipv4() && !master.ip().is_loopback());
    let stream = remote.find_map(|master| TcpStream::connect_timeout(&master, CONNECT_TIMEOUT).ok())?;
    Some(stream.local_addr().ok()?.ip())
}

/// Whether `master` means this machine on every machine.
pub(crate) fn is_localhost(master: &HostPort) -> bool {
    master.host() == "localhost" || master.address().is_some_and(|address| address.ip().is_loopback())
}

/// Prefers an own address that is listed as a master, then the route to a master, then an own address in a trusted network.
/// A master at a loopback address is on this machine, and says nothing about the cluster's network.
fn choose(
    masters: &[SocketAddr],
    own: &[IpAddr],
    trusted: &[Network],
    route: impl Fn(SocketAddr) -> Option<IpAddr>,
) -> Option<IpAddr> {
    let masters = || masters.iter().copied().filter(|master| master.is_ipv4() && !master.ip().is_loopback());
    let listed = masters().map(|master| master.ip()).find(|ip| own.contains(ip));
    listed
        .or_else(|| masters().find_map(route))
        .or_else(|| own.iter().copied().find(|ip| trusted.iter().any(|network| network.contains(*ip))))
        .or(own.first().copied())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_multi_homed_machine_advertises_its_address_in_the_network_of_the_cluster() {
        let own = ["192.168.0.5", "10.0.0.5", "10.0.0.6"].map(|ip| ip.parse::<IpAddr>().unwrap());
        let route = |to: SocketAddr| to.to_string().starts_with("10.").then_some(own[1]);
        for (masters, trusted, expected) in [
            ("10.0.0.1", "0.0.0.0/0", own[1]),
            ("127.0.1.1 172.16.0.1 10.0.0.2", "0.0.0.0/0", own[1]),
            ("10.0.0.1 10.0.0.6", "0.0.0.0/0", own[2]),
            ("127.0.1.1", "10.0.0.0/24", own[1]),
            ("127.0.1.1", "172.16.0.0/24", own[0]),
            ("", "0.0.0.0/0", own[0]),
        ] {
            let masters: Vec<_> =
                masters.split_whitespace().map(|ip| SocketAddr::new(ip.parse().unwrap(), 5050)).collect();
            assert_eq!(
                choose(&masters, &own, &[trusted.parse().unwrap()], route),
                Some(expected),
                "{masters:?} {trusted}"
            );
        }
    }
}
