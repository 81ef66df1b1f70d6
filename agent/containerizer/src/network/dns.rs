//! DNS configuration for containers that have their own network namespace: `--default_container_dns`, or the host's.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The DNS configuration per containerizer and network.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DefaultDns {
    mesos: Vec<Entry>,
    docker: Vec<Entry>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    network_mode: Mode,
    /// `None` makes this the default for networks that have no entry.
    network_name: Option<String>,
    dns: Dns,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Mode {
    Cni,
    Bridge,
    User,
}

/// Has the shape of the `dns` object in a CNI plugin result.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Dns {
    pub(crate) nameservers: Vec<IpAddr>,
    domain: Option<String>,
    pub(crate) search: Vec<String>,
    pub(crate) options: Vec<String>,
}

/// `--default_container_dns` is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DnsConfigError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("`network_mode` is CNI for `mesos`, and BRIDGE or USER for `docker`")]
    WrongNetworkMode,
    #[error("a network can have only one entry")]
    DuplicateNetwork,
}

impl DefaultDns {
    pub(crate) fn parse(json: &str) -> Result<DefaultDns, DnsConfigError> {
        let all: DefaultDns = serde_json::from_str(json)?;
        let is_cni = |entry: &Entry| entry.network_mode == Mode::Cni;
        if !all.mesos.iter().all(is_cni) || all.docker.iter().any(is_cni) {
            return Err(DnsConfigError::WrongNetworkMode);
        }
        let mut seen = BTreeSet::new();
        if !all.entries().all(|it| seen.insert((it.network_mode, it.network_name.clone()))) {
            return Err(DnsConfigError::DuplicateNetwork);
        }
        Ok(all)
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.mesos.iter().chain(&self.docker)
    }

    pub(crate) fn of(&self, mode: Mode, network: &str) -> Option<&Dns> {
        let named =
            |name| self.entries().find(|it| it.network_mode == mode && it.network_name.as_deref() == name);
        named(Some(network)).or_else(|| named(None)).map(|entry| &entry.dns)
    }
}

/// The host's resolv.conf(5), then the files in which local stub resolvers list their upstream servers.
const RESOLV_CONFS: [&str; 4] = [
    "/etc/resolv.conf",
    "/run/systemd/resolve/resolv.conf",
    "/run/NetworkManager/no-stub-resolv.conf",
    "/run/dnsmasq/resolv.conf",
];

/// Returns the host's `resolv.conf` with the name servers that another network namespace can reach.
pub(crate) fn host_resolv_conf(has_ipv6: bool) -> String {
    let mut files = RESOLV_CONFS.iter().filter_map(|path| std::fs::read_to_string(path).ok());
    files.find_map(|text| with_reachable_servers(&text, has_ipv6)).unwrap_or_else(|| {
        let problem = "containers can reach none of the host's name servers; start the agent with --default_container_dns";
        tracing::warn!("{problem}");
        format!("# {problem}\n")
    })
}

/// Parses a `nameserver` line.
pub(crate) fn name_server(line: &str) -> Option<IpAddr> {
    line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok()
}

/// Removes the unreachable name servers from a `resolv.conf`. Returns `None` if no server is left.
fn with_reachable_servers(text: &str, has_ipv6: bool) -> Option<String> {
    let is_reachable = |line: &str| {
        let Some(server) = name_server(line) else { return false };
        let is_local = server.is_loopback() || server.is_unspecified();
        let has_route = has_ipv6 || server.is_ipv4();
        has_route && !is_local
    };
    let kept = text.lines().filter(|line| !line.starts_with("nameserver") || is_reachable(line));
    text.lines().any(is_reachable).then(|| kept.flat_map(|line| [line, "\n"]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreachable_name_servers_are_removed() {
        let stub = "nameserver 127.0.0.53\nnameserver ::1\nnameserver fe80::1%2\nsearch lan\n";
        assert_eq!(with_reachable_servers(stub, true), None);
        let mixed = format!("{stub}nameserver\t192.0.2.1\nnameserver 2001:db8::1");
        assert_eq!(with_reachable_servers(&mixed, false).unwrap(), "search lan\nnameserver\t192.0.2.1\n");
        assert!(with_reachable_servers(&mixed, true).unwrap().ends_with("2001:db8::1\n"));
    }

    #[test]
    fn the_entry_of_a_network_wins_over_the_default() {
        let text = r#"{"mesos": [{"network_mode": "CNI", "dns": {"search": ["all"]}},
            {"network_mode": "CNI", "network_name": "a", "dns": {"search": ["own"]}}]}"#;
        let all = DefaultDns::parse(text).unwrap();
        assert_eq!(["a", "b"].map(|name| &all.of(Mode::Cni, name).unwrap().search[0]), ["own", "all"]);
        assert!(all.of(Mode::User, "a").is_none());
        for (right, wrong) in [("CNI", "HOST"), ("mesos", "docker"), (r#""a""#, "null")] {
            assert!(DefaultDns::parse(&text.replace(right, wrong)).is_err(), "{wrong}");
        }
    }
}
