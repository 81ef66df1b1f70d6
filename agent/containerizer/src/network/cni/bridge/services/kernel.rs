//! Installs a service table in the kernel, and removes it.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::RangeInclusive;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;

use mesos_discovery::{Protocol, ServiceTable, Subnet, TeamUsers};
use rustix::net::{AddressFamily, SocketFlags, SocketType};

use super::devices::{ClusterId, Tunnel};
use super::plan::{Machine, Plan};
use super::resolver::Resolver;
use super::{devices, iptables, ruleset};
use crate::host::users::look_up;
use crate::network::cni::bridge::firewall::{nft, run};
use crate::network::cni::bridge::{BridgeError, conntrack, firewall, is_new, links, step};
use crate::network::dns::DefaultDns;

/// Which services a failure affects.
pub(super) enum Failure {
    All(BridgeError),
    Stacks(BridgeError),
}

impl From<BridgeError> for Failure {
    fn from(error: BridgeError) -> Failure {
        Failure::All(error)
    }
}

/// What an agent has installed for its cluster. Dropping it leaves the rules and routes in place.
pub(super) struct Installation {
    pub(super) cluster: ClusterId,
    _mark: UnixDatagram,
    tunnel: Tunnel,
    resolver: Option<Resolver>,
    /// The plan of the last transaction.
    plan: Option<Plan>,
    reserved_ports: Vec<OwnedFd>,
}

impl Installation {
    pub(super) fn new(cluster: ClusterId) -> Result<Installation, BridgeError> {
        firewall::require_nftables()?;
        let mark = cluster.mark_used().map_err(step("bind a Unix socket"))?;
        // A killed `mesos local` never returns, and its rules would keep its ports and its address range.
        ClusterId::installed().into_iter().for_each(remove_if_unused);
        Ok(Installation {
            cluster,
            _mark: mark,
            tunnel: Tunnel::default(),
            resolver: None,
            plan: None,
            reserved_ports: Vec::new(),
        })
    }

    /// Applies `table`, and restores whatever has been deleted since the last call.
    pub(super) fn sync(
        &mut self,
        table: &ServiceTable,
        agent_ip: Ipv4Addr,
        dns: &DefaultDns,
    ) -> Result<(), Failure> {
        let cluster = self.cluster;
        firewall::enable_forwarding()?;
        let range = table.services.values().any(|it| it.stack.is_some()).then_some(table.subnet);
        let gateway = devices::add_gateway(cluster)?;
        let claimed = devices::claim(cluster, gateway, range)
            .and_then(|()| self.serve_names(table, range, gateway, dns));
        let interfaces = devices::addresses()?;
        let host_ports = firewall::host_ports(interfaces.values());
        let machine = Machine {
            agent_ip,
            addresses: interfaces.into_keys().collect(),
            host_ports,
            team_uids: team_uids(table),
        };
        let has_overlay = range.is_some() && !matches!(claimed, Err(BridgeError::RangeInUse(..)));
        let plan = Plan::new(table, &machine, has_overlay);
        // A backend needs its route before its first connection.
        let routed = self.tunnel.sync(cluster, agent_ip, &plan.routes);
        if self.plan.as_ref() != Some(&plan) || !self.has_rules() {
            nft(&ruleset::render(cluster, agent_ip, &plan))?;
            self.forget_stale_flows(&plan, &machine);
            let tcp = plan.ports.keys().filter(|it| it.protocol == Protocol::Tcp);
            self.reserved_ports = tcp.filter_map(|it| reserve(it.port).ok()).collect();
        }
        iptables::sync(cluster, self.plan.insert(plan))?;
        claimed.and(routed).map_err(Failure::Stacks)
    }

    /// Runs the resolver on the first address of `range`, which no service has. `gateway` is the index of its device.
    fn serve_names(
        &mut self,
        table: &ServiceTable,
        range: Option<Subnet>,
        gateway: u32,
        dns: &DefaultDns,
    ) -> Result<(), BridgeError> {
        let address = range.map(Subnet::network);
        self.resolver.take_if(|it| Some(it.address) != address);
        let Some(address) = address else { return Ok(()) };
        is_new(links()?.add_address(gateway, address, 32)).map_err(step("add the resolver's address"))?;
        match &self.resolver {
            Some(resolver) => resolver.update(table),
            None => {
                self.resolver =
                    Some(Resolver::start(address, table, dns).map_err(step("start the resolver"))?)
            }
        }
        Ok(())
    }

    fn has_rules(&self) -> bool {
        run("nft", &format!("list chain inet {} refuse", self.cluster), "")
            .is_ok_and(|it| it.contains("reject"))
    }

    fn forget_stale_flows(&self, plan: &Plan, machine: &Machine) {
        let forgotten = conntrack::forget_udp_flows_if(|destination, backend| {
            match plan.udp_backends(machine, destination) {
                Some(backends) => !backends.contains(&backend),
                None => {
                    self.plan.as_ref().is_some_and(|old| old.udp_backends(machine, destination).is_some())
                }
            }
        });
        if let Err(error) = forgotten {
            tracing::warn!(%error, "cannot delete conntrack entries; existing UDP flows keep their destination");
        }
    }
}

/// Returns [`Machine::team_uids`]. A user who does not exist here runs no task here.
fn team_uids(table: &ServiceTable) -> BTreeMap<String, Vec<RangeInclusive<u32>>> {
    let uid = |name: &String| name.parse().ok().or_else(|| Some(look_up(name).ok()?.uid.as_raw()));
    let ranges = |team: &TeamUsers| {
        let users = team.users.iter().filter_map(uid).filter(|it| *it != 0);
        users.map(|it| it..=it).chain(team.image_ids.clone()).collect()
    };
    table.teams.iter().map(|(name, team)| (name.clone(), ranges(team))).collect()
}

/// Keeps the kernel from choosing a published port as the source port of a loopback connection, whose replies the
/// rules would rewrite. The socket does not listen, so the other agents of this machine can bind the port too.
fn reserve(port: u16) -> io::Result<OwnedFd> {
    let socket =
        rustix::net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    rustix::net::sockopt::set_socket_reuseaddr(&socket, true)?;
    rustix::net::bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, port))?;
    Ok(socket)
}

/// Removes the rules and devices of a cluster, unless a running agent uses them. Failures are logged.
pub(super) fn remove_if_unused(cluster: ClusterId) {
    let remove = || {
        if cluster.is_used().map_err(step("list the Unix sockets"))? {
            return Ok(());
        }
        devices::delete(&cluster.tunnel())?;
        iptables::sync(cluster, &Plan::default())?;
        nft(&format!("add table inet {cluster}\ndelete table inet {cluster}\n"))?;
        // Last, because a later agent finds the rest through this device.
        devices::delete(&cluster.to_string())
    };
    if let Err(error) = remove() {
        tracing::warn!(%error, "cannot remove the rules of services");
    }
}
