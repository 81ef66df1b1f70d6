//! The IP addresses of this machine, and the choice of the address to advertise.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs, UdpSocket};

use nix::net::if_::InterfaceFlags;

use super::Address;

/// A documentation address (RFC 5737), which normally matches only the default route.
const ELSEWHERE: Address = Address::new(IpAddr::V4(Ipv4Addr::new(203, 0, 113, 1)), 9);

/// Returns the local address that routes to `peer`. Sends no packets.
///
/// # Errors
///
/// Fails if there is no route to `peer`.
pub fn source_ip(peer: Address) -> io::Result<IpAddr> {
    let any: IpAddr =
        if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(peer)?;
    Ok(socket.local_addr()?.ip())
}

/// Returns the IPv4 addresses of this machine's hostname. Debian and Ubuntu map it to `127.0.1.1`. Blocks on DNS.
pub fn hostname_ips() -> Vec<IpAddr> {
    let resolved =
        nix::unistd::gethostname().ok().and_then(|name| (name.to_str()?, 0).to_socket_addrs().ok());
    resolved.into_iter().flatten().map(|address| address.ip()).filter(IpAddr::is_ipv4).collect()
}

/// Returns the IPv4 addresses at which other machines may reach this machine, the most likely first: the hostname's
/// addresses, the source address of the default route, then the addresses of all interfaces. Blocks on DNS.
pub fn external_ips() -> Vec<IpAddr> {
    let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let mut interfaces: Vec<_> = interfaces.filter(|it| it.flags.contains(InterfaceFlags::IFF_UP)).collect();
    interfaces.sort_by_key(|it| !it.flags.contains(InterfaceFlags::IFF_RUNNING));
    let assigned = interfaces.iter().filter_map(|it| Some(IpAddr::V4(it.address?.as_sockaddr_in()?.ip())));
    let mut ips = Vec::new();
    for ip in hostname_ips().into_iter().chain(source_ip(ELSEWHERE)).chain(assigned) {
        if !ip.is_loopback() && !ip.is_unspecified() && !ips.contains(&ip) {
            ips.push(ip);
        }
    }
    ips
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_is_reached_through_loopback() {
        assert_eq!(source_ip(([127, 0, 0, 1], 5051).into()).unwrap(), IpAddr::from([127, 0, 0, 1]));
    }
}
