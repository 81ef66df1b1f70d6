//! Finds this master's own entry in `--masters`.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use mesos_detector::HostPort;
use mesos_registry::InitialGroup;

use crate::flags::{Flags, InvalidFlag};

/// Why this master cannot identify itself in `--masters`.
#[derive(Debug, thiserror::Error)]
enum OwnAddressError {
    #[error("it names {master} twice; name each master once")]
    Duplicate { master: HostPort },
    #[error("{one} and {other} are both this master; name each master once")]
    Ambiguous { one: HostPort, other: HostPort },
    #[error(
        "none of these is this master, which is at {address}{name}{unknown}; add it to the list on every master, or \
         identify it with --port, --ip, --advertise_ip or --hostname"
    )]
    NotListed { address: SocketAddr, name: String, unknown: String },
    #[error(
        "{own} is this master, but {other} cannot reach it at {address}; set --ip or --advertise_ip to an address \
             that the other masters can reach"
    )]
    Loopback { own: HostPort, other: HostPort, address: SocketAddr },
}

impl Flags {
    /// Checks `--masters` as the start of a master at `address` does. May block on DNS.
    ///
    /// # Errors
    ///
    /// Fails unless the list has exactly one entry for that master, at which the others can reach it.
    pub fn check_masters(&self, address: SocketAddr) -> Result<(), InvalidFlag> {
        self.initial_group(address).map(drop)
    }

    /// The initial Raft group from the flags, and this master's entry in it. May block on DNS.
    pub(crate) fn initial_group(&self, address: SocketAddr) -> Result<InitialGroup, InvalidFlag> {
        if self.masters.is_empty() {
            return Ok(InitialGroup::Alone);
        }
        let resolve = |master: &HostPort| match master.address() {
            Some(address) => Ok(vec![address.ip()]),
            None => Ok(master.resolve()?.into_iter().map(|address| address.ip()).collect()),
        };
        let own = own(&self.masters, address, self.hostname.as_deref(), resolve, is_local)
            .and_then(|own| reachable(&self.masters, own, address, resolve))
            .map_err(|error| InvalidFlag {
                flag: "masters",
                value: listed(&self.masters),
                expected: error.to_string(),
            })?;
        Ok(InitialGroup::Masters { own, masters: self.masters.clone() })
    }
}

fn listed(masters: &[HostPort]) -> String {
    masters.iter().map(HostPort::to_string).collect::<Vec<_>>().join(",")
}

/// Finds the entry for the master at `address`. The port must match; then the hostname, the IP address and
/// any local IP address are tried in that order.
fn own(
    masters: &[HostPort],
    address: SocketAddr,
    hostname: Option<&str>,
    resolve: impl Fn(&HostPort) -> std::io::Result<Vec<IpAddr>>,
    is_local: impl Fn(IpAddr) -> bool,
) -> Result<HostPort, OwnAddressError> {
    for (n, master) in masters.iter().enumerate() {
        if masters[..n].contains(master) {
            return Err(OwnAddressError::Duplicate { master: master.clone() });
        }
    }
    let mut unknown = Vec::new();
    let mut at_port = Vec::new();
    for master in masters.iter().filter(|master| master.port() == address.port()) {
        let named = hostname.is_some_and(|hostname| master.host().eq_ignore_ascii_case(hostname));
        let ips = resolve(master).unwrap_or_else(|error| {
            unknown.push(format!("{}: {error}", master.host()));
            Vec::new()
        });
        at_port.push((master, named, ips));
    }
    let tiers: [Vec<&HostPort>; 3] = [
        at_port.iter().filter(|(_, named, _)| *named).map(|(master, ..)| *master).collect(),
        at_port.iter().filter(|(.., ips)| ips.contains(&address.ip())).map(|(master, ..)| *master).collect(),
        at_port
            .iter()
            .filter(|(.., ips)| ips.iter().any(|ip| is_local(*ip)))
            .map(|(master, ..)| *master)
            .collect(),
    ];
    for found in tiers {
        match found[..] {
            [] => {}
            [own] => return Ok(own.clone()),
            [one, other, ..] => {
                return Err(OwnAddressError::Ambiguous { one: one.clone(), other: other.clone() });
            }
        }
    }
    let name = hostname.map(|name| format!(", called {name}")).unwrap_or_default();
    let unknown = match &unknown[..] {
        [] => String::new(),
        unknown => format!(" (could not look up {})", unknown.join("; ")),
    };
    Err(OwnAddressError::NotListed { address, name, unknown })
}

/// Rejects a loopback address if another master is remote and could not reach it. On some systems the
/// hostname resolves to a loopback address.
fn reachable(
    masters: &[HostPort],
    own: HostPort,
    address: SocketAddr,
    resolve: impl Fn(&HostPort) -> std::io::Result<Vec<IpAddr>>,
) -> Result<HostPort, OwnAddressError> {
    let elsewhere = |master: &&HostPort| {
        address.ip().is_loopback()
            && **master != own
            && resolve(master).is_ok_and(|ips| ips.iter().any(|ip| !ip.is_loopback()))
    };
    match masters.iter().find(elsewhere) {
        Some(other) => Err(OwnAddressError::Loopback { own, other: other.clone(), address }),
        None => Ok(own),
    }
}

/// Whether `ip` is a local address, tested by binding a socket to it.
fn is_local(ip: IpAddr) -> bool {
    !ip.is_unspecified() && UdpSocket::bind((ip, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(masters: &str, address: &str, hostname: Option<&str>) -> Result<String, OwnAddressError> {
        let masters: Vec<HostPort> = masters.split(',').map(|it| it.parse().unwrap()).collect();
        let resolve = |master: &HostPort| match (master.address(), master.host()) {
            (Some(address), _) => Ok(vec![address.ip()]),
            (None, "h1") => Ok(vec!["10.0.0.1".parse().unwrap()]),
            (None, "h2") => Ok(vec!["127.0.1.1".parse().unwrap()]),
            _ => Err(std::io::Error::other("no such name")),
        };
        let own = own(&masters, address.parse().unwrap(), hostname, resolve, |ip| ip.is_loopback());
        own.map(|own| own.to_string())
    }

    #[test]
    fn matches_by_port_then_hostname_then_address() {
        for (masters, address, hostname, own) in [
            ("127.0.0.1:5050,127.0.0.1:5060", "127.0.0.1:5060", None, "127.0.0.1:5060"),
            ("h1:5050,h3:5050", "10.0.0.1:5050", None, "h1:5050"),
            ("h1:5050,h3:5050", "10.0.0.9:5050", Some("H3"), "h3:5050"),
            // The advertised address differs from what the hostname resolves to locally.
            ("h1:5050,h2:5050", "10.0.0.2:5050", None, "h2:5050"),
            ("10.0.0.1:5050,10.0.0.2:5050", "10.0.0.2:5050", None, "10.0.0.2:5050"),
        ] {
            assert_eq!(found(masters, address, hostname).unwrap(), own, "{masters} {address}");
        }
    }

    #[test]
    fn the_error_for_an_unlisted_master_names_the_flags() {
        let error = found("h1:5050,h3:5050", "10.0.0.7:5050", Some("h7")).unwrap_err().to_string();
        assert!(error.contains("10.0.0.7:5050, called h7"), "{error}");
        assert!(error.contains("h3: no such name"), "{error}");
        assert!(error.contains("--hostname"), "{error}");
        let error = found("h1:5050", "10.0.0.1:5051", None).unwrap_err().to_string();
        assert!(error.contains("--port"), "{error}");
    }

    #[test]
    fn a_loopback_address_is_refused_if_other_masters_are_remote() {
        let masters: Vec<HostPort> = ["m1", "m2", "m3"].map(|it| it.parse().unwrap()).to_vec();
        let check = |address: &str, others: [u8; 4]| {
            let resolve = |master: &HostPort| match master.host() {
                "m1" => Ok(vec![[127, 0, 1, 1].into()]),
                "m2" => Ok(vec![others.into()]),
                _ => Err(std::io::Error::other("no such name")),
            };
            reachable(&masters, masters[0].clone(), address.parse().unwrap(), resolve)
        };
        let error = check("127.0.1.1:5050", [10, 0, 0, 2]).unwrap_err().to_string();
        assert!(error.contains("m2:5050 cannot reach it at 127.0.1.1:5050"), "{error}");
        assert!(error.contains("--ip"), "{error}");
        assert!(check("10.0.0.1:5050", [10, 0, 0, 2]).is_ok());
        assert!(check("127.0.0.1:5050", [127, 0, 0, 1]).is_ok(), "all of them on one machine");
    }

    #[test]
    fn each_master_is_named_once() {
        for masters in ["h1:5050,h1:5050", "h1:5050,10.0.0.1:5050"] {
            let error = found(masters, "10.0.0.1:5050", None).unwrap_err().to_string();
            assert!(error.contains("name each master once"), "{error}");
        }
    }
}
