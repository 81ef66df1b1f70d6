//! Which port of the machine an instance got for each of its ports.

use super::{Instance, Task};
use crate::services::definition::{App, HealthCheck, Port, ReadinessCheck, Service};

/// A port with its number on the machine, if it has one there.
#[derive(Clone, Copy)]
pub(crate) struct Numbered<'a> {
    pub(crate) port: Port<'a>,
    pub(crate) host: Option<u16>,
}

impl Numbered<'_> {
    /// The port inside: on a network of its own that of the container, else that of the machine.
    pub(crate) fn inside(&self) -> Option<u16> {
        self.port.container.filter(|port| *port > 0).or(self.host)
    }

    /// The port and the protocol of each mapping from the machine into the container.
    pub(crate) fn mappings(&self) -> impl Iterator<Item = (u32, u32, String)> {
        let mapped = self.host.zip(self.port.container.and(self.inside()));
        let protocols = self.port.protocol.split(',').map(str::to_owned).collect::<Vec<_>>();
        mapped.into_iter().flat_map(move |(host, inside)| {
            protocols.clone().into_iter().map(move |protocol| (host.into(), inside.into(), protocol))
        })
    }
}

/// `taken` has the ports of the machine, in order.
pub(crate) fn numbered<'a>(ports: Vec<Port<'a>>, taken: &[u16]) -> Vec<Numbered<'a>> {
    let mut taken = taken.iter().copied();
    ports.into_iter().map(|port| Numbered { port, host: port.host.and_then(|_| taken.next()) }).collect()
}

/// The port in the container that a check on the agent asks.
pub(super) fn check_port(check: &HealthCheck, ports: &[Numbered<'_>]) -> Option<u16> {
    check.port.or_else(|| ports.get(check.port_index.unwrap_or(0))?.inside())
}

/// Where the scheduler asks for the health of an instance.
pub(crate) fn check_address(
    check: &HealthCheck,
    service: &Service,
    instance: &Instance,
) -> Option<(String, u16)> {
    let (app, task) = (service.as_app()?, instance.tasks.first()?);
    match check.port {
        Some(port) if has_own_address(app) => Some((address_of(task)?, port)),
        Some(port) => Some((instance.host.clone(), port)),
        None => reached(&numbered(app.ports(), &task.ports), check.port_index.unwrap_or(0), instance, task),
    }
}

/// Where the scheduler asks whether an instance is ready. The port without a name of its own is the first one.
pub(crate) fn readiness_address(
    check: &ReadinessCheck,
    service: &Service,
    instance: &Instance,
) -> Option<(String, u16)> {
    let (app, task) = (service.as_app()?, instance.tasks.first()?);
    let ports = numbered(app.ports(), &task.ports);
    let at = ports.iter().position(|it| it.port.name == Some(&check.port_name)).unwrap_or(0);
    reached(&ports, at, instance, task)
}

/// On the machine if the port is there, else in the network of the container.
fn reached(ports: &[Numbered<'_>], at: usize, instance: &Instance, task: &Task) -> Option<(String, u16)> {
    let port = ports.get(at)?;
    match port.host {
        Some(host) => Some((instance.host.clone(), host)),
        None => Some((address_of(task)?, port.inside()?)),
    }
}

fn has_own_address(app: &App) -> bool {
    !app.networks.iter().any(|it| it.is_host() || it.is_bridge())
}

fn address_of(task: &Task) -> Option<String> {
    task.addresses.first().map(|it| it.ip.clone())
}
