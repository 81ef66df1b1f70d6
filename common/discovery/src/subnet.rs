//! The range from which services and their instances get addresses.

use std::fmt;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

const PREFIXES: RangeInclusive<u8> = 10..=24;

/// An IPv4 network in CIDR notation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Subnet {
    network: Ipv4Addr,
    prefix: u8,
}

/// A text that is not a [`Subnet`].
#[derive(Debug, thiserror::Error)]
#[error("`{0}` is not a unicast IPv4 network with a prefix length from 10 to 24, such as 198.19.0.0/16")]
pub struct SubnetError(String);

impl Subnet {
    /// Returns the first address, which is never assigned.
    pub fn network(self) -> Ipv4Addr {
        self.network
    }

    /// Returns the prefix length in bits.
    pub fn prefix(self) -> u8 {
        self.prefix
    }

    /// Returns the addresses that may be assigned. The first two are left for the network and a gateway, and the last for broadcasts.
    pub fn hosts(self) -> RangeInclusive<Ipv4Addr> {
        let first = self.network.to_bits();
        Ipv4Addr::from_bits(first + 2)..=Ipv4Addr::from_bits(first + (u32::MAX >> self.prefix) - 1)
    }
}

/// Part of the benchmarking range of RFC 2544, which neither the internet nor ordinary LANs use.
impl Default for Subnet {
    fn default() -> Subnet {
        Subnet { network: Ipv4Addr::new(198, 19, 0, 0), prefix: 16 }
    }
}

impl FromStr for Subnet {
    type Err = SubnetError;

    fn from_str(text: &str) -> Result<Subnet, SubnetError> {
        text.split_once('/')
            .and_then(|(network, prefix)| {
                Some(Subnet { network: network.parse().ok()?, prefix: prefix.parse().ok()? })
            })
            .filter(|it| PREFIXES.contains(&it.prefix) && it.network.to_bits() << it.prefix == 0)
            .filter(|it| matches!(it.network.octets()[0], 1..=126 | 128..=223))
            .ok_or_else(|| SubnetError(text.to_owned()))
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.network, self.prefix)
    }
}

impl TryFrom<String> for Subnet {
    type Error = SubnetError;

    fn try_from(text: String) -> Result<Subnet, SubnetError> {
        text.parse()
    }
}

impl From<Subnet> for String {
    fn from(subnet: Subnet) -> String {
        subnet.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unicast_networks_are_accepted() {
        let subnet: Subnet = "10.9.8.0/24".parse().unwrap();
        assert_eq!(subnet.hosts(), Ipv4Addr::new(10, 9, 8, 2)..=Ipv4Addr::new(10, 9, 8, 254));
        for text in ["10.9.8.1/24", "10.9.8.0", "10.9.8.0/32", "0.0.0.0/0", "127.1.0.0/16", "224.0.0.0/16"] {
            assert!(text.parse::<Subnet>().is_err(), "{text}");
        }
    }
}
