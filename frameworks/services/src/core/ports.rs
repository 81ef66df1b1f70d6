//! Maps an instance's declared ports to its assigned host ports.

use super::Instance;
use crate::spec::{Network, NetworkMode, Port, PortRef};

/// A declared port and its assigned host port, if any.
#[derive(Clone, Copy)]
pub(crate) struct AssignedPort<'a> {
    pub(crate) port: &'a Port,
    pub(crate) host: Option<u16>,
}

impl AssignedPort<'_> {
    /// Returns the port as seen inside the container.
    pub(crate) fn internal_port(&self) -> Option<u16> {
        Some(self.port.target).filter(|port| *port > 0).or(self.host)
    }

    /// Returns the host port, container port and protocol of each port mapping that a container with its own network needs.
    pub(crate) fn mappings(&self) -> impl Iterator<Item = (u32, u32, String)> {
        let (mapped, protocols) = (self.host.zip(self.internal_port()), self.port.protocol);
        mapped.into_iter().flat_map(move |(host, inside)| {
            protocols.iter().map(move |it| (host.into(), inside.into(), it.to_string()))
        })
    }
}

/// Pairs declared ports with the host ports in `taken`, in order.
pub(crate) fn assigned_ports<'a>(network: &'a Network, taken: &[u16]) -> Vec<AssignedPort<'a>> {
    let mut taken = taken.iter().copied();
    network
        .ports
        .iter()
        .map(|port| AssignedPort { port, host: port.host_port().and_then(|_| taken.next()) })
        .collect()
}

/// Returns the port in the container that an agent's check probes.
pub(super) fn check_port(port: PortRef, ports: &[AssignedPort<'_>]) -> u32 {
    match port {
        PortRef::Number(number) => number.into(),
        PortRef::Index(n) => ports.get(n).and_then(AssignedPort::internal_port).unwrap_or(0).into(),
    }
}

/// Returns the address that the scheduler's check probes: the host's if the port is there, otherwise the container's.
pub(crate) fn check_address(port: PortRef, network: &Network, instance: &Instance) -> Option<(String, u16)> {
    let task = instance.task.as_ref()?;
    let inside = |port| Some((task.addresses.first()?.ip.clone(), port));
    match port {
        PortRef::Number(port) if network.mode == NetworkMode::Named => inside(port),
        PortRef::Number(port) => Some((instance.machine(), port)),
        PortRef::Index(n) => match assigned_ports(network, &task.ports).get(n)? {
            AssignedPort { host: Some(host), .. } => Some((instance.machine(), *host)),
            port => inside(port.internal_port()?),
        },
    }
}
