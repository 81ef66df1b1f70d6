//! Decides what one machine needs of the service table. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::ops::RangeInclusive;

use mesos_discovery::{Instance, Protocol, PublishedPort, Service, ServiceTable, Subnet, TunnelVersion};

/// What the plan depends on besides the table.
pub(super) struct Machine {
    /// The address that the agent advertises.
    pub(super) agent_ip: Ipv4Addr,
    /// The addresses of the machine's interfaces.
    pub(super) addresses: BTreeSet<Ipv4Addr>,
    /// Where the host ports of bridged containers lead. The kernel translates a destination only once.
    pub(super) host_ports: BTreeMap<(Protocol, u16), SocketAddrV4>,
    /// The UIDs of each team's tasks, without root.
    pub(super) team_uids: BTreeMap<String, Vec<RangeInclusive<u32>>>,
}

impl Machine {
    pub(super) fn is_local(&self, ip: Ipv4Addr) -> bool {
        ip == self.agent_ip || ip.is_loopback() || self.addresses.contains(&ip)
    }

    /// Returns the address of the instance's agent, unless this machine cannot reach that agent.
    fn agent_of(&self, instance: &Instance) -> Option<Ipv4Addr> {
        ipv4(instance.agent_ip?).filter(|ip| !ip.is_loopback() || self.agent_ip.is_loopback())
    }

    fn backend(&self, instance: &Instance, port: PublishedPort, has_overlay: bool) -> Option<SocketAddrV4> {
        let (target, agent) = (instance.target(port)?, self.agent_of(instance)?);
        if port.local_only && !self.is_local(agent) {
            return None;
        }
        let bridged = target.host_port.and_then(|it| self.host_ports.get(&(port.protocol, it)).copied());
        let bridged = bridged.filter(|_| self.is_local(agent));
        match instance.overlay_ip {
            // A UDP server replies to an outside client from its bridge address.
            Some(_) if port.local_only && port.protocol == Protocol::Udp && bridged.is_some() => bridged,
            // Not its host port, which may have passed to another task since the table was written.
            Some(ip) => has_overlay.then(|| SocketAddrV4::new(ip, target.container_port)),
            None => bridged.or(target.host_port.map(|it| SocketAddrV4::new(agent, it))),
        }
    }
}

pub(super) fn ipv4(ip: IpAddr) -> Option<Ipv4Addr> {
    match ip.to_canonical() {
        IpAddr::V4(ip) => Some(ip),
        IpAddr::V6(_) => None,
    }
}

/// Returns the source address of the connections that an agent forwards through the tunnel, so that replies return
/// through the tunnel. It is the agent's address moved into the reserved 240.0.0.0/4, which needs no allocation.
pub(super) fn tunnel_address(agent: Ipv4Addr) -> Ipv4Addr {
    agent | Ipv4Addr::new(240, 0, 0, 0)
}

/// The instances on this machine that reach the same services.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Clients {
    /// Their overlay IPs.
    pub(super) local: BTreeSet<Ipv4Addr>,
    /// Whether one of them runs in this machine's own network namespace.
    pub(super) includes_host: bool,
    pub(super) team: Option<String>,
    /// The virtual IPs and overlay IPs that they reach.
    pub(super) addresses: BTreeSet<Ipv4Addr>,
}

/// The rules and routes of one machine. All agents of a machine compute the same plan.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Plan {
    /// The backends of each published port.
    pub(super) ports: BTreeMap<PublishedPort, Vec<SocketAddrV4>>,
    /// The team of each port on the loopback address.
    pub(super) private_ports: BTreeMap<PublishedPort, Option<String>>,
    /// See [`Machine::team_uids`].
    pub(super) team_uids: BTreeMap<String, Vec<RangeInclusive<u32>>>,
    pub(super) tunnel_key: [u8; 6],
    /// Whether all peers understand a SYN whose source is its client's address.
    pub(super) sends_client_addresses: bool,
    /// The overlay's range. If it is `None`, the remaining fields are empty.
    pub(super) subnet: Option<Subnet>,
    pub(super) clients: Vec<Clients>,
    /// The overlay IPs on this machine that have no way out.
    pub(super) internal: BTreeSet<Ipv4Addr>,
    /// The backends of each virtual IP that `clients` reach.
    pub(super) virtual_ips: BTreeMap<Ipv4Addr, Vec<Ipv4Addr>>,
    /// The agents on other machines.
    pub(super) peers: BTreeSet<Ipv4Addr>,
    /// The peer behind each address that is routed through the tunnel.
    pub(super) routes: BTreeMap<Ipv4Addr, Ipv4Addr>,
}

impl Plan {
    pub(super) fn new(table: &ServiceTable, machine: &Machine, has_overlay: bool) -> Plan {
        let mut plan = Plan {
            tunnel_key: table.tunnel_key,
            sends_client_addresses: table.tunnel_version >= Some(TunnelVersion::CLIENT_ADDRESSES),
            team_uids: machine.team_uids.clone(),
            ..Plan::default()
        };
        for service in table.services.values() {
            for port in &service.published {
                let backends =
                    service.published_instances().filter_map(|it| machine.backend(it, *port, has_overlay));
                plan.ports.insert(*port, backends.collect());
                plan.private_ports.extend(port.loopback_only.then(|| (*port, service.team.clone())));
            }
        }
        if has_overlay {
            plan.add_overlay(table, machine);
        }
        plan
    }

    fn add_overlay(&mut self, table: &ServiceTable, machine: &Machine) {
        self.subnet = Some(table.subnet);
        self.peers.extend(table.agents.iter().copied().filter_map(ipv4).filter(|ip| !machine.is_local(*ip)));
        let members =
            || table.services.values().filter_map(|service| Some((service, service.stack.as_ref()?)));
        // One service stands for all that have its networks and its routes.
        let mut groups: BTreeMap<_, (&Service, Clients)> = BTreeMap::new();
        for (service, member) in members() {
            for instance in service.instances.values() {
                match machine.agent_of(instance) {
                    Some(agent) if machine.is_local(agent) => {
                        let key = (
                            Vec::from_iter(member.networks.keys()),
                            member.is_ingress,
                            service.routes.is_some(),
                        );
                        let new = || (service, Clients { team: service.team.clone(), ..Clients::default() });
                        let (_, clients) = groups.entry(key).or_insert_with(new);
                        clients.local.extend(instance.overlay_ip);
                        clients.includes_host |= instance.overlay_ip.is_none();
                        self.internal.extend(instance.overlay_ip.filter(|_| instance.is_internal));
                    }
                    // After a master failover, `agents` may lack the agents that have not reregistered yet.
                    agent => self.peers.extend(agent),
                }
            }
        }
        for (service, member) in members() {
            let instances = || service.instances.values();
            for (_, clients) in groups.values_mut().filter(|(client, _)| client.reaches(service)) {
                clients
                    .addresses
                    .extend(instances().filter_map(|it| it.overlay_ip).chain([member.virtual_ip]));
                let backends =
                    service.published_instances().filter_map(|it| it.overlay_ip.or(machine.agent_of(it)));
                self.virtual_ips.entry(member.virtual_ip).or_insert_with(|| backends.collect());
            }
            let is_client = || groups.values().any(|(local, _)| service.reaches(local));
            if !self.virtual_ips.contains_key(&member.virtual_ip)
                && service.published.is_empty()
                && !is_client()
            {
                continue;
            }
            // A withdrawn instance keeps its route, because it finishes its open connections.
            let routes = instances().filter_map(|it| it.overlay_ip.zip(machine.agent_of(it)));
            self.routes.extend(routes.filter(|(_, agent)| !machine.is_local(*agent)));
        }
        self.clients.extend(groups.into_values().map(|(_, clients)| clients));
        self.routes.extend(self.peers.iter().map(|peer| (tunnel_address(*peer), *peer)));
    }

    /// Returns where a new UDP flow to `destination` may lead, or `None` if that is not the address of a service.
    pub(super) fn udp_backends(
        &self,
        machine: &Machine,
        destination: SocketAddrV4,
    ) -> Option<Vec<SocketAddrV4>> {
        let (ip, port) = (*destination.ip(), destination.port());
        if !machine.is_local(ip) {
            return Some(self.virtual_ips.get(&ip)?.iter().map(|ip| SocketAddrV4::new(*ip, port)).collect());
        }
        let answers = |it: &PublishedPort| {
            (it.port, it.protocol) == (port, Protocol::Udp) && (ip.is_loopback() || !it.loopback_only)
        };
        self.ports.iter().find(|(it, _)| answers(it)).map(|(_, backends)| backends.clone())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use mesos_discovery::{StackMember, Target};

    use super::*;

    /// `/shop/web` is on machine 1 and, withdrawn, on machine 2. `/shop/db` and `/blog/db` are on machine 2. `/plain`
    /// has host ports on machines 1 and 2.
    pub(crate) fn table() -> ServiceTable {
        let target = |published, protocol| Target {
            published,
            protocol,
            loopback_only: false,
            host_port: Some(31000),
            container_port: 8000,
        };
        let instance = |id: &str, machine: u8, overlay: Option<u8>, is_published: bool| {
            let instance = Instance {
                agent_ip: Some([10, 0, 0, machine].into()),
                overlay_ip: overlay.map(overlay_ip),
                is_published,
                targets: vec![target(80, Protocol::Tcp), target(53, Protocol::Udp)],
                ..Instance::default()
            };
            (id.to_owned(), instance)
        };
        let member = |stack: &str, name: &str, n| StackMember {
            stack: stack.to_owned(),
            names: vec![name.to_owned()],
            virtual_ip: overlay_ip(n),
            networks: [(stack.to_owned(), BTreeSet::new())].into(),
            is_ingress: false,
        };
        let port = |port, protocol| PublishedPort { port, protocol, loopback_only: false, local_only: false };
        let web = Service {
            stack: Some(member("/shop", "web", 10)),
            published: vec![port(80, Protocol::Tcp)],
            instances: [instance("a", 1, Some(11), true), instance("b", 2, Some(12), false)].into(),
            ..Service::default()
        };
        let db = |stack: &str, n: u8| Service {
            stack: Some(member(stack, "db", n)),
            instances: [instance("a", 2, Some(n + 1), true)].into(),
            ..Service::default()
        };
        let plain = Service {
            published: vec![port(53, Protocol::Udp)],
            instances: [instance("a", 1, None, true), instance("b", 2, None, true)].into(),
            ..Service::default()
        };
        let services = [
            ("/shop/web", web),
            ("/shop/db", db("/shop", 20)),
            ("/blog/db", db("/blog", 30)),
            ("/plain", plain),
        ];
        ServiceTable {
            agents: [[10, 0, 0, 1].into(), [10, 0, 0, 3].into()].into(),
            services: services.map(|(id, service)| (id.to_owned(), service)).into(),
            ..ServiceTable::default()
        }
    }

    fn overlay_ip(n: u8) -> Ipv4Addr {
        Ipv4Addr::new(198, 19, 0, n)
    }

    fn machine(n: u8) -> Machine {
        let host_ports = [((Protocol::Udp, 31000), "172.29.0.2:8000".parse().unwrap())].into();
        Machine {
            agent_ip: Ipv4Addr::new(10, 0, 0, n),
            addresses: BTreeSet::new(),
            host_ports,
            team_uids: BTreeMap::new(),
        }
    }

    #[test]
    fn a_withdrawn_instance_keeps_its_route_but_gets_no_connections() {
        let plan = Plan::new(&table(), &machine(1), true);
        assert_eq!(plan.virtual_ips[&overlay_ip(10)], [overlay_ip(11)]);
        assert_eq!(plan.ports.values().nth(1).unwrap(), &[SocketAddrV4::new(overlay_ip(11), 8000)]);
        assert_eq!(plan.routes[&overlay_ip(12)], Ipv4Addr::new(10, 0, 0, 2));
    }

    #[test]
    fn a_machine_knows_only_its_own_stacks_and_the_published_services() {
        let plan = Plan::new(&table(), &machine(1), true);
        assert_eq!(plan.clients.len(), 1);
        assert_eq!(plan.clients[0].addresses, BTreeSet::from([10, 11, 12, 20, 21].map(overlay_ip)));
        let idle = Plan::new(&table(), &machine(3), true);
        let routes: Vec<_> = idle.routes.keys().map(Ipv4Addr::to_string).collect();
        assert_eq!(routes, ["198.19.0.11", "198.19.0.12", "250.0.0.1", "250.0.0.2"]);
        assert!(idle.virtual_ips.is_empty());
    }

    #[test]
    fn an_ingress_reaches_the_services_with_routes_and_they_can_only_reply() {
        let mut table = table();
        let web = table.services.get_mut("/shop/web").unwrap();
        (web.stack.as_mut().unwrap().is_ingress, web.published) = (true, Vec::new());
        table.services.get_mut("/blog/db").unwrap().routes = Some(Default::default());
        assert!(Plan::new(&table, &machine(1), true).clients[0].addresses.contains(&overlay_ip(31)));
        table.services.remove("/shop/db");
        table.services.get_mut("/shop/web").unwrap().instances.remove("b");
        let backend = Plan::new(&table, &machine(2), true);
        assert_eq!(backend.clients[0].addresses, BTreeSet::from([30, 31].map(overlay_ip)));
        assert!(backend.routes.contains_key(&overlay_ip(11)));
    }

    #[test]
    fn a_machine_without_the_overlay_does_not_fall_back_to_host_ports() {
        assert_eq!(Plan::new(&table(), &machine(3), false).ports.values().nth(1).unwrap(), &[]);
    }

    #[test]
    fn only_a_local_host_port_is_resolved_to_its_container() {
        let plan = Plan::new(&table(), &machine(1), false);
        let backends = |to: &str| format!("{:?}", plan.udp_backends(&machine(1), to.parse().unwrap()));
        assert_eq!(backends("127.0.0.1:53"), "Some([172.29.0.2:8000, 10.0.0.2:31000])");
        assert_eq!(backends("10.0.0.9:53"), "None");
    }
}
