//! The stable addresses of a service.

use std::collections::BTreeMap;
use std::net::IpAddr;

use mesos_discovery::Protocol;
use serde::{Deserialize, Serialize};

use crate::definition::{App, Port};

/// The names and ports at which clients reach a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Addresses {
    /// Whether the app's parent group is a stack. The apps of a stack reach each other by the last segment of their IDs.
    pub stack: bool,
    /// Additional names within the stack.
    pub aliases: Vec<String>,
    /// Additional entries for `/etc/hosts`.
    pub extra_hosts: BTreeMap<String, IpAddr>,
    /// The ports that answer on every agent.
    pub ports: Vec<PublishedPort>,
    /// For each of `portDefinitions`, the host port on which the program listens, or 0 for a dynamic port. Unlike with
    /// `requirePorts`, agents need not offer it. A machine runs only one instance with that port.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fixed_ports: Vec<u16>,
}

/// A port that answers on every agent, and reaches a ready instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PublishedPort {
    /// The port that clients connect to.
    pub published: u16,
    /// The target's index in `portMappings` or `portDefinitions`. The target also gives the protocol.
    #[serde(default)]
    pub port_index: usize,
    /// Whether the port answers only on each agent's loopback address.
    #[serde(default)]
    pub loopback_only: bool,
}

impl Port<'_> {
    pub(crate) fn protocols(&self) -> impl Iterator<Item = Protocol> {
        self.protocol.split(',').map(|it| if it == "udp" { Protocol::Udp } else { Protocol::Tcp })
    }
}

impl App {
    /// Returns each published port once per protocol, with the index of its target among the app's ports.
    pub(crate) fn published_ports(&self) -> Vec<(mesos_discovery::PublishedPort, usize)> {
        let (ports, mut all) = (&self.extensions.network.ports, Vec::new());
        if ports.is_empty() {
            return all;
        }
        let targets: Vec<_> = self.ports();
        for &PublishedPort { published: port, port_index, loopback_only } in ports {
            for protocol in targets.get(port_index).into_iter().flat_map(|it| it.protocols()) {
                all.push((mesos_discovery::PublishedPort { port, protocol, loopback_only }, port_index));
            }
        }
        all
    }
}
