//! Networks in CIDR notation: `10.0.0.0/8`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// An IP network in CIDR notation. An address without a prefix length matches only itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network {
    ip: IpAddr,
    n_bits: u32,
}

/// An error from parsing a [`Network`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a network; write for example 10.1.0.0/16 or 10.1.2.3")]
pub struct InvalidNetwork(String);

/// Returns the address as an integer, and its width in bits.
fn bits(ip: IpAddr) -> (u128, u32) {
    match ip {
        IpAddr::V4(ip) => (u32::from(ip).into(), 32),
        IpAddr::V6(ip) => (u128::from(ip), 128),
    }
}

impl Network {
    /// Every IPv4 address, and every IPv6 address.
    pub const ALL: [Network; 2] = [
        Network { ip: IpAddr::V4(Ipv4Addr::UNSPECIFIED), n_bits: 0 },
        Network { ip: IpAddr::V6(Ipv6Addr::UNSPECIFIED), n_bits: 0 },
    ];

    /// Returns whether `ip` is in this network. IPv4-mapped IPv6 addresses are treated as IPv4.
    pub fn contains(&self, ip: IpAddr) -> bool {
        let ((own, n), (other, n_other)) = (bits(self.ip), bits(ip.to_canonical()));
        // `checked_shr` returns `None` for a shift by the full width: a `/0` prefix matches every address.
        n == n_other && (own ^ other).checked_shr(n - self.n_bits).unwrap_or(0) == 0
    }
}

impl FromStr for Network {
    type Err = InvalidNetwork;

    fn from_str(text: &str) -> Result<Network, InvalidNetwork> {
        let (ip, n_bits) = match text.trim().split_once('/') {
            Some((ip, n_bits)) => (ip, Some(n_bits)),
            None => (text.trim(), None),
        };
        let parsed = || {
            let ip: IpAddr = ip.parse().ok()?;
            let all = bits(ip).1;
            let n_bits = n_bits.map_or(Some(all), |n| n.parse().ok()).filter(|n| *n <= all)?;
            Some(Network { ip, n_bits })
        };
        parsed().ok_or_else(|| InvalidNetwork(text.to_owned()))
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.ip, self.n_bits)
    }
}

impl serde::Serialize for Network {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contains_matches_the_prefix() {
        for (network, inside, outside) in [
            ("10.1.0.0/16", "10.1.255.7", "10.2.0.1"),
            ("10.1.2.3", "10.1.2.3", "10.1.2.4"),
            ("10.1.2.3", "::ffff:10.1.2.3", "::1"),
            ("0.0.0.0/0", "192.0.2.1", "2001:db8::1"),
            ("2001:db8::/33", "2001:db8:7fff::1", "2001:db8:8000::1"),
            ("::/0", "2001:db8::1", "10.0.0.1"),
        ] {
            let network: Network = network.parse().unwrap();
            assert!(network.contains(inside.parse().unwrap()), "{inside} is in {network}");
            assert!(!network.contains(outside.parse().unwrap()), "{outside} is not in {network}");
        }
        for bad in ["", "m1", "10.0.0.0/33", "10.0.0.0/", "10.0.0.0/-1", "::/129", "10/8"] {
            assert!(bad.parse::<Network>().is_err(), "{bad}");
        }
        assert_eq!("10.0.0.0/8".parse::<Network>().unwrap().to_string(), "10.0.0.0/8");
    }
}
