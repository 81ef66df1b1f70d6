//! The networks, ports and names of a service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use mesos_discovery::{Protocol, PublishedPort};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Labels, ServiceSpec, is_default};

/// How instances are connected, and how clients reach them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Network {
    /// Whether an instance has a network namespace of its own.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: NetworkMode,
    /// The networks to join in the mode `named`. In the mode `bridge`, one can replace the agent's default bridge.
    #[serde(skip_serializing_if = "is_default")]
    pub attachments: Vec<Attachment>,
    /// The ports on which an instance listens. `$PORT0` and so on have their host ports. On a stack's network, or with a
    /// published port on the bridge, a command without an image gets their targets instead.
    #[serde(skip_serializing_if = "is_default")]
    pub ports: Vec<Port>,
    /// Whether the service joins the network of its stack, where services reach each other by the last segment of their IDs.
    #[serde(skip_serializing_if = "is_default")]
    pub stack: bool,
    /// With `stack`, the networks on which it reaches other services, by name. Without any, it is on `default`.
    #[serde(skip_serializing_if = "is_default")]
    pub networks: BTreeMap<String, Membership>,
    /// Whether it is a proxy that serves the Traefik labels of all teams' services. Only a cluster admin can set it.
    #[serde(skip_serializing_if = "is_default")]
    pub ingress: bool,
    /// Additional names on all its `networks`.
    #[serde(skip_serializing_if = "is_default")]
    pub aliases: Vec<String>,
    /// Additional entries for `/etc/hosts`.
    #[serde(skip_serializing_if = "is_default")]
    pub extra_hosts: BTreeMap<String, IpAddr>,
    /// With `stack`, the DNS servers for names other than those of services. By default, they are the machine's.
    #[serde(skip_serializing_if = "is_default")]
    pub name_servers: Vec<Ipv4Addr>,
    /// The container's hostname. It can have [placeholders](super::placeholders).
    #[serde(skip_serializing_if = "is_default")]
    pub hostname: Option<String>,
}

/// How a service joins one of its `networks`. A network exists as long as it has a member.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Membership {
    /// Whether the name is the same in all stacks of the team. Otherwise they know the network as `STACK-NAME`.
    pub shared: bool,
    /// Whether the network has no way out. A service with only such networks reaches nothing else.
    pub internal: bool,
    /// Additional names on this network.
    pub aliases: BTreeSet<String>,
}

/// The network namespace of an instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NetworkMode {
    /// The agent's.
    #[default]
    Host,
    /// Its own, behind a bridge on the agent.
    Bridge,
    /// Its own, with an address in each of the `attachments`.
    Named,
}

/// A CNI or Docker network that instances join.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Attachment {
    /// The network's name on the agents.
    pub name: String,
    /// Passed to the CNI plugin.
    #[serde(default, skip_serializing_if = "is_default")]
    pub labels: Labels,
}

impl Attachment {
    /// Returns the agent's default bridge.
    pub fn bridge() -> Attachment {
        Attachment { name: "mesos-bridge".to_owned(), labels: Labels::new() }
    }
}

/// A port on which an instance listens.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Port {
    /// Names its SRV record, and the variable `PORT_<NAME>`.
    #[serde(skip_serializing_if = "is_default")]
    pub name: Option<String>,
    /// TCP, UDP or both.
    #[serde(skip_serializing_if = "is_default")]
    pub protocol: Protocols,
    /// The port inside the container. 0 is the same number as the host port, and the only choice on the host network.
    #[serde(skip_serializing_if = "is_default")]
    pub target: u16,
    /// The port on the instance's agent.
    #[serde(skip_serializing_if = "is_default")]
    pub host: HostPort,
    /// The ports that answer on every agent, and reach this port of a ready instance. In a team, they need the mode `bridge`.
    #[serde(skip_serializing_if = "is_default")]
    pub published: Vec<Published>,
    /// The number by which external load balancers know the port. The server replaces 0 with a free number.
    pub service: u16,
    /// The attachments on which the port is exposed. Empty means all.
    #[serde(skip_serializing_if = "is_default")]
    pub networks: Vec<String>,
    /// Metadata for load balancers.
    #[serde(skip_serializing_if = "is_default")]
    pub labels: Labels,
}

/// The transport protocols of a port.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the names say it all")]
pub enum Protocols {
    #[default]
    Tcp,
    Udp,
    Both,
}

impl Protocols {
    /// Returns each of them.
    pub fn iter(self) -> impl Iterator<Item = Protocol> {
        let (udp, tcp) = (self != Protocols::Tcp, self != Protocols::Udp);
        udp.then_some(Protocol::Udp).into_iter().chain(tcp.then_some(Protocol::Tcp))
    }

    /// Returns `tcp`, `udp` or `udp,tcp`.
    pub fn joined(self) -> String {
        self.iter().map(|it| it.to_string()).collect::<Vec<_>>().join(",")
    }
}

/// The port of an instance on its agent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum HostPort {
    /// Any port that the agent offers.
    #[default]
    Dynamic,
    /// No port. Only on named networks, where clients connect to the instance's own address.
    None,
    /// This port, which the agent must offer. Not on the host network.
    Offered(u16),
    /// The service port, which the agent must offer. Only on the host network, and for all ports or none.
    Service,
    /// This port, even if the agent does not offer it. Only on the host network. A machine runs one instance with that port.
    Unmanaged(u16),
}

/// A port that answers on every agent.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Published {
    /// The port that clients connect to.
    pub port: u16,
    /// Whether it answers only on each agent's loopback address.
    #[serde(default, skip_serializing_if = "is_default")]
    pub loopback_only: bool,
    /// Whether it answers only on agents with an instance, which then sees the client's address.
    #[serde(default, skip_serializing_if = "is_default")]
    pub local_only: bool,
}

impl Port {
    /// Returns the host port to ask for, where 0 is any.
    pub fn host_port(&self) -> Option<u16> {
        match self.host {
            HostPort::Dynamic => Some(0),
            HostPort::None => None,
            HostPort::Service => Some(self.service),
            HostPort::Offered(port) | HostPort::Unmanaged(port) => Some(port),
        }
    }
}

impl ServiceSpec {
    /// Returns whether each instance has an overlay IP. Published ports then lead to that address, which no other task can take.
    pub fn has_overlay(&self) -> bool {
        let network = &self.template.network;
        let publishes = network.ports.iter().any(|it| !it.published.is_empty());
        let is_default_bridge = network.attachments.is_empty() && !self.runs_in_docker();
        network.mode == NetworkMode::Bridge && (network.stack || publishes && is_default_bridge)
    }

    /// Returns whether agents close the host port of `network.ports[n]`, because it would expose a loopback-only port.
    pub fn is_private_port(&self, n: usize) -> bool {
        let published = self.template.network.ports.get(n).map_or(&[][..], |it| &it.published);
        self.has_overlay() && !published.is_empty() && published.iter().all(|it| it.loopback_only)
    }

    /// Returns whether the service has a virtual IP. Without `stack`, no other service reaches it.
    pub fn has_virtual_ip(&self) -> bool {
        self.template.network.stack || self.has_overlay()
    }
}

impl Network {
    /// Returns whether instances share the network of their machine.
    pub fn is_host(&self) -> bool {
        self.mode == NetworkMode::Host
    }

    /// Returns whether all its `networks` are internal.
    pub fn is_internal(&self) -> bool {
        !self.networks.is_empty() && self.networks.values().all(|it| it.internal)
    }

    /// Returns the networks that instances join.
    pub fn joined(&self) -> Vec<Attachment> {
        match (self.mode, &self.attachments[..]) {
            (NetworkMode::Bridge, []) => vec![Attachment::bridge()],
            _ => self.attachments.clone(),
        }
    }

    /// Returns each published port once per protocol, with the index of its target in `ports`.
    pub fn published_ports(&self) -> Vec<(PublishedPort, usize)> {
        let mut all = Vec::new();
        for (index, target) in self.ports.iter().enumerate() {
            for &Published { port, loopback_only, local_only } in &target.published {
                all.extend(
                    target
                        .protocol
                        .iter()
                        .map(|protocol| (PublishedPort { port, protocol, loopback_only, local_only }, index)),
                );
            }
        }
        all
    }

    /// Returns the host ports that need not be among an agent's resources.
    pub fn unmanaged_ports(&self) -> Vec<u16> {
        let number = |it: &Port| if let HostPort::Unmanaged(port) = it.host { Some(port) } else { None };
        self.ports.iter().filter_map(number).collect()
    }

    /// Returns Marathon's `servicePort` of each port.
    pub fn service_ports(&self) -> Vec<u16> {
        self.ports.iter().map(|it| it.service).collect()
    }
}
