//! Chooses a subnet that the machine does not use yet.

use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;
use std::{fmt, io};

/// The prefix length of one agent's subnet, which has room for 2,045 containers.
pub(super) const PREFIX_LEN: u8 = 21;
/// A route with a shorter prefix stands for the default route. VPN clients add `0.0.0.0/1` and `128.0.0.0/1`.
pub(super) const ROUTE_PREFIX_MIN: u8 = 8;

/// An IPv4 network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Subnet {
    first: u32,
    prefix_len: u8,
}

impl Subnet {
    pub(super) fn around(address: Ipv4Addr, prefix_len: u8) -> Subnet {
        let host_bits = u32::MAX.checked_shr(prefix_len.into()).unwrap_or(0);
        Subnet { first: u32::from(address) & !host_bits, prefix_len }
    }

    fn last(self) -> u32 {
        self.first | u32::MAX.checked_shr(self.prefix_len.into()).unwrap_or(0)
    }

    pub(super) fn overlaps(self, other: Subnet) -> bool {
        self.first <= other.last() && other.first <= self.last()
    }

    pub(super) fn gateway(self) -> Ipv4Addr {
        (self.first + 1).into()
    }

    /// Returns all addresses for containers, starting after `previous`, so that an address is reused late.
    pub(super) fn addresses_after(self, previous: Ipv4Addr) -> impl Iterator<Item = Ipv4Addr> {
        let next = u32::from(previous) + 1;
        (next..self.last()).chain(self.first + 2..next).map(Ipv4Addr::from)
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", Ipv4Addr::from(self.first), self.prefix_len)
    }
}

/// `--network_bridge_pool`: the networks from which each agent of a machine takes a subnet.
#[derive(Debug, Clone, Default)]
pub struct AddressPool(Vec<Subnet>);

/// An entry of an [`AddressPool`] is invalid.
#[derive(Debug, thiserror::Error)]
#[error("`{0}` is not a unicast IPv4 network with a prefix length from 8 to 21, such as 172.29.0.0/16")]
pub struct InvalidPool(String);

impl AddressPool {
    /// Returns the subnets that overlap none of `used`.
    pub(super) fn free(&self, used: &[Subnet]) -> impl Iterator<Item = Subnet> {
        let firsts = self.0.iter().flat_map(|it| (it.first..it.last()).step_by(1 << (32 - PREFIX_LEN)));
        let subnets = firsts.map(|first| Subnet { first, prefix_len: PREFIX_LEN });
        subnets.filter(move |subnet| !used.iter().any(|it| it.overlaps(*subnet)))
    }
}

impl FromStr for AddressPool {
    type Err = InvalidPool;

    fn from_str(text: &str) -> Result<AddressPool, InvalidPool> {
        let parse = |text: &str| {
            let (address, prefix_len) = text.trim().split_once('/')?;
            let (address, prefix_len): (Ipv4Addr, u8) = (address.parse().ok()?, prefix_len.parse().ok()?);
            let is_unicast = matches!(address.octets()[0], 1..=126 | 128..=223);
            (is_unicast && (8..=PREFIX_LEN).contains(&prefix_len))
                .then(|| Subnet::around(address, prefix_len))
        };
        let subnets = text.split(',').map(|it| parse(it).ok_or_else(|| InvalidPool(it.to_owned())));
        subnets.collect::<Result<_, _>>().map(AddressPool)
    }
}

impl fmt::Display for AddressPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(Subnet::to_string).collect::<Vec<_>>().join(","))
    }
}

impl serde::Serialize for AddressPool {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Returns the machine's routes and addresses, and the addresses that it is known to need behind its default route:
/// name servers and connected peers, such as the master.
pub(super) fn in_use() -> io::Result<Vec<Subnet>> {
    let routes = procfs::net::route().map_err(io::Error::other)?;
    let routes = routes.iter().map(|it| Subnet::around(it.destination, it.mask.to_bits().count_ones() as u8));
    let own =
        nix::ifaddrs::getifaddrs()?.filter_map(|it| Some(IpAddr::V4(it.address?.as_sockaddr_in()?.ip())));
    let sockets = procfs::net::tcp().map_err(io::Error::other)?;
    let connected = sockets.iter().filter(|it| it.state == procfs::net::TcpState::Established);
    let resolv_conf = crate::network::dns::host_resolv_conf(false);
    let servers = resolv_conf.lines().filter_map(crate::network::dns::name_server);
    let addresses =
        own.chain(connected.map(|it| it.remote_address.ip())).chain(servers).filter_map(|ip| match ip {
            IpAddr::V4(ip) => Some(Subnet::around(ip, 32)),
            IpAddr::V6(_) => None,
        });
    Ok(routes.filter(|it| it.prefix_len >= ROUTE_PREFIX_MIN).chain(addresses).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subnets_that_overlap_a_route_or_an_address_are_skipped() {
        let pool: AddressPool = "10.1.0.0/16,172.29.0.0/19".parse().unwrap();
        let used = [Subnet::around([10, 0, 0, 0].into(), 8), Subnet::around([172, 29, 15, 255].into(), 32)];
        let free: Vec<_> = pool.free(&used).map(|it| it.to_string()).collect();
        assert_eq!(free, ["172.29.0.0/21", "172.29.16.0/21", "172.29.24.0/21"]);
        for invalid in ["", "10.0.0.0", "10.0.0.0/24", "127.0.0.0/8", "0.0.0.0/0", "fd00::/16"] {
            assert!(invalid.parse::<AddressPool>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn addresses_wrap_around_without_the_gateway_and_the_broadcast_address() {
        let subnet = Subnet::around([10, 0, 0, 0].into(), 29);
        let after =
            |n| subnet.addresses_after([10, 0, 0, n].into()).map(|it| it.octets()[3]).collect::<Vec<_>>();
        assert_eq!([after(1), after(4), after(6)], [[2, 3, 4, 5, 6], [5, 6, 2, 3, 4], [2, 3, 4, 5, 6]]);
    }
}
