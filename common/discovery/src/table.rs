//! The contents of the service table. It is sent and stored as JSON, so a new field needs a default.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Routes, Subnet};

/// The addresses of services. Masters have all of it, and agents have [a part](Service::for_agents).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ServiceTable {
    /// The framework that runs the services. Task IDs are unique only within it.
    pub framework_id: String,
    /// Contains every virtual IP and overlay IP.
    pub subnet: Subnet,
    /// A secret in the header of each tunnel packet, so that a forged source address is not enough to enter the tunnel.
    pub tunnel_key: [u8; 6],
    /// The newest format of tunnel packets that all agents understand, once that is known.
    pub tunnel_version: Option<TunnelVersion>,
    /// The host users of each team.
    pub teams: BTreeMap<String, TeamUsers>,
    /// The addresses of the cluster's agents, including agents without instances.
    pub agents: BTreeSet<IpAddr>,
    /// Services by their absolute IDs, such as `/shop/web`.
    pub services: BTreeMap<String, Service>,
}

/// A format of the packets between machines. An agent understands all formats up to its own, and sends the cluster's, so that
/// machines can be upgraded one at a time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TunnelVersion(u32);

impl TunnelVersion {
    /// The source of a SYN may be the address of an outside client.
    pub const CLIENT_ADDRESSES: TunnelVersion = TunnelVersion(1);
    /// The format of this build.
    pub const CURRENT: TunnelVersion = TunnelVersion::CLIENT_ADDRESSES;
}

/// The host users as which a team's tasks run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TeamUsers {
    /// Names or UIDs.
    pub users: Vec<String>,
    /// The UIDs of its images.
    pub image_ids: Option<RangeInclusive<u32>>,
}

/// The maximum number of [`Service::name_servers`], as in resolv.conf(5).
pub const NAME_SERVERS_MAX: usize = 3;

/// Returns whether `address` can belong to one other machine, as a name server must.
pub fn is_remote_address(address: Ipv4Addr) -> bool {
    let is_this_network = address.octets()[0] == 0;
    let is_special =
        address.is_loopback() || address.is_link_local() || address.is_multicast() || address.is_broadcast();
    !is_this_network && !is_special
}

/// The addresses of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Service {
    /// The team that owns it.
    pub team: Option<String>,
    /// Set if the service has a virtual IP. Outside a stack, it is on no network.
    pub stack: Option<StackMember>,
    /// The HTTP routes that an ingress serves for it.
    pub routes: Option<Routes>,
    /// Additional entries for the `/etc/hosts` of its instances.
    pub extra_hosts: BTreeMap<String, IpAddr>,
    /// The DNS servers of its instances, for names other than those of services. If it is empty, the machine's apply.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub name_servers: Vec<Ipv4Addr>,
    /// The ports of its spec, for SRV records.
    pub ports: Vec<Port>,
    /// The ports that answer on every agent.
    pub published: Vec<PublishedPort>,
    /// The digests of its images in the latest and the last good revision. Agents do not delete them.
    pub images: BTreeSet<String>,
    /// Its instances from before their launch until their termination, by instance ID.
    pub instances: BTreeMap<String, Instance>,
}

impl Service {
    /// Returns what agents need to know: all of a routed service, and the images of any other.
    pub fn for_agents(&self) -> Option<Cow<'_, Service>> {
        if self.is_routed() {
            return Some(Cow::Borrowed(self));
        }
        (!self.images.is_empty())
            .then(|| Cow::Owned(Service { images: self.images.clone(), ..Service::default() }))
    }

    /// Returns whether agents need the addresses of its instances.
    pub fn is_routed(&self) -> bool {
        self.stack.is_some() || !self.published.is_empty() || !self.extra_hosts.is_empty()
    }

    /// Returns whether this service may connect to `other` through the overlay.
    pub fn reaches(&self, other: &Service) -> bool {
        let (Some(own), Some(theirs)) = (&self.stack, &other.stack) else { return false };
        own.shares_network_with(theirs) || own.is_ingress && other.routes.is_some()
    }

    /// Returns the instances that may get new connections.
    pub fn published_instances(&self) -> impl Iterator<Item = &Instance> {
        self.instances.values().filter(|it| it.is_published)
    }
}

/// How the other services of a stack reach a service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StackMember {
    /// The ID of the stack's group, such as `/shop`.
    pub stack: String,
    /// The service's host names on all its networks: the last segment of its ID, then its aliases.
    pub names: Vec<String>,
    /// Reaches a published instance on every port. It is constant while the service exists.
    pub virtual_ip: Ipv4Addr,
    /// Its networks by their cluster-wide names, such as `eng/shop-default`, each with its further names there.
    pub networks: BTreeMap<String, BTreeSet<String>>,
    /// Whether it is a proxy that gets the routes of all services, and may connect to those services.
    pub is_ingress: bool,
}

impl StackMember {
    /// Returns whether the two have a network in common.
    pub fn shares_network_with(&self, other: &StackMember) -> bool {
        self.networks.keys().any(|name| other.networks.contains_key(name))
    }

    /// Returns the names by which `client` knows this service.
    pub fn names_for<'a>(&'a self, client: &'a StackMember) -> impl Iterator<Item = &'a String> {
        let shared = self.networks.iter().filter(|(name, _)| client.networks.contains_key(*name));
        shared.flat_map(|(_, aliases)| self.names.iter().chain(aliases))
    }
}

/// A port in a service's spec.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Port {
    /// The first label of its SRV record, without the underscore.
    pub name: Option<String>,
    /// One or both protocols.
    pub protocols: Vec<Protocol>,
}

/// A transport protocol. Displayed as `tcp` or `udp`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs)]
pub enum Protocol {
    Tcp,
    Udp,
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
        })
    }
}

/// A port that answers on every agent. Its number and protocol are unique in a table. Displayed as `80/tcp`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct PublishedPort {
    /// The port that clients connect to.
    pub port: u16,
    /// A port with both protocols is listed twice.
    pub protocol: Protocol,
    /// Whether the port answers only on each agent's loopback address.
    pub loopback_only: bool,
    /// Whether an agent forwards only to its own instances, which then see the client's address.
    pub local_only: bool,
}

impl fmt::Display for PublishedPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.port, self.protocol)
    }
}

/// The addresses of one running copy of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Instance {
    /// The ID of its first task. For a service, it is also the ID of the command executor.
    pub task_id: String,
    /// The agent that runs it.
    pub agent_id: String,
    /// That agent's address.
    pub agent_ip: Option<IpAddr>,
    /// Its cluster-wide address, if it is on the bridge network, and is in a stack or publishes a port.
    pub overlay_ip: Option<Ipv4Addr>,
    /// Its address in DNS: the container's on a container network, otherwise the agent's.
    pub address: Option<IpAddr>,
    /// For each of [`Service::ports`], its address in DNS.
    pub endpoints: Vec<Option<SocketAddr>>,
    /// Where the published ports lead. An instance of an older version may lack some.
    pub targets: Vec<Target>,
    /// For each of [`Routes::services`], the URL at which an ingress reaches this instance.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub upstreams: BTreeMap<String, String>,
    /// Whether it reaches nothing but the services on its networks.
    pub is_internal: bool,
    /// Whether it may get new connections.
    pub is_published: bool,
}

impl Instance {
    /// Returns the host ports that must stay closed, because they would expose a loopback-only port to the network. Agents
    /// reach these ports through the overlay.
    pub fn private_host_ports(&self) -> BTreeSet<u16> {
        let ports = |loopback_only: bool| -> BTreeSet<u16> {
            self.targets
                .iter()
                .filter(|it| it.loopback_only == loopback_only)
                .filter_map(|it| it.host_port)
                .collect()
        };
        self.overlay_ip.map(|_| &ports(true) - &ports(false)).unwrap_or_default()
    }

    /// Returns where `published` leads on this instance.
    pub fn target(&self, published: PublishedPort) -> Option<&Target> {
        self.targets.iter().find(|it| (it.published, it.protocol) == (published.port, published.protocol))
    }
}

/// The port of an instance to which a published port leads.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Target {
    /// See [`PublishedPort::port`].
    pub published: u16,
    /// See [`PublishedPort::protocol`].
    pub protocol: Protocol,
    /// See [`PublishedPort::loopback_only`].
    pub loopback_only: bool,
    /// The port at [`Instance::agent_ip`], if the instance has a host port.
    pub host_port: Option<u16>,
    /// The port on which the program listens, which is the port at [`Instance::overlay_ip`].
    pub container_port: u16,
}
