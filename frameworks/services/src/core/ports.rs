//! Maps an instance's declared ports to its assigned host ports.

use super::{Instance, Task};
use crate::definition::{App, HealthCheck, Port, ReadinessCheck};

/// A declared port and its assigned host port, if any.
#[derive(Clone, Copy)]
pub(crate) struct AssignedPort<'a> {
    pub(crate) port: Port<'a>,
    pub(crate) host: Option<u16>,
}

impl AssignedPort<'_> {
    /// Returns the port as seen inside the container: the container port on a container network, otherwise
    /// the host port.
    pub(crate) fn internal_port(&self) -> Option<u16> {
        self.port.container.filter(|port| *port > 0).or(self.host)
    }

    /// Returns the host port, container port and protocol of each port mapping.
    pub(crate) fn mappings(&self) -> impl Iterator<Item = (u32, u32, String)> {
        let mapped = self.host.zip(self.port.container.and(self.internal_port()));
        let protocols = self.port.protocol.split(',').map(str::to_owned).collect::<Vec<_>>();
        mapped.into_iter().flat_map(move |(host, inside)| {
            protocols.clone().into_iter().map(move |protocol| (host.into(), inside.into(), protocol))
        })
    }
}

/// Pairs declared ports with the host ports in `taken`, in order.
pub(crate) fn assigned_ports<'a>(ports: Vec<Port<'a>>, taken: &[u16]) -> Vec<AssignedPort<'a>> {
    let mut taken = taken.iter().copied();
    ports.into_iter().map(|port| AssignedPort { port, host: port.host.and_then(|_| taken.next()) }).collect()
}

/// Returns the in-container port that an agent-side health check probes.
pub(super) fn check_port(check: &HealthCheck, ports: &[AssignedPort<'_>]) -> Option<u16> {
    check.port.or_else(|| ports.get(check.port_index.unwrap_or(0))?.internal_port())
}

/// Returns the address that a scheduler-side health check probes.
pub(crate) fn check_address(
    check: &HealthCheck,
    service: &App,
    instance: &Instance,
) -> Option<(String, u16)> {
    let (app, task) = (service, instance.task.as_ref()?);
    match check.port {
        Some(port) if has_own_address(app) => Some((address_of(task)?, port)),
        Some(port) => Some((instance.machine(), port)),
        None => reachable_address(
            &assigned_ports(app.ports(), &task.ports),
            check.port_index.unwrap_or(0),
            instance,
            task,
        ),
    }
}

/// Returns the address that a readiness check probes. Falls back to the first port if none has the check's
/// `portName`.
pub(crate) fn readiness_address(
    check: &ReadinessCheck,
    service: &App,
    instance: &Instance,
) -> Option<(String, u16)> {
    let (app, task) = (service, instance.task.as_ref()?);
    let ports = assigned_ports(app.ports(), &task.ports);
    let at = ports.iter().position(|it| it.port.name == Some(&check.port_name)).unwrap_or(0);
    reachable_address(&ports, at, instance, task)
}

/// Returns the host address if the port has a host port, otherwise the container's address.
fn reachable_address(
    ports: &[AssignedPort<'_>],
    at: usize,
    instance: &Instance,
    task: &Task,
) -> Option<(String, u16)> {
    let port = ports.get(at)?;
    match port.host {
        Some(host) => Some((instance.machine(), host)),
        None => Some((address_of(task)?, port.internal_port()?)),
    }
}

fn has_own_address(app: &App) -> bool {
    !app.networks.iter().any(|it| it.is_host() || it.is_bridge())
}

fn address_of(task: &Task) -> Option<String> {
    task.addresses.first().map(|it| it.ip.clone())
}
