//! `--default_container_dns`: DNS configuration for containers that have their own network namespace.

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
pub(super) enum Mode {
    Cni,
    Bridge,
    User,
}

/// Has the shape of the `dns` object in a CNI plugin result.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Dns {
    pub(super) nameservers: Vec<IpAddr>,
    domain: Option<String>,
    pub(super) search: Vec<String>,
    pub(super) options: Vec<String>,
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

    pub(super) fn of(&self, mode: Mode, network: &str) -> Option<&Dns> {
        let named =
            |name| self.entries().find(|it| it.network_mode == mode && it.network_name.as_deref() == name);
        named(Some(network)).or_else(|| named(None)).map(|entry| &entry.dns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
