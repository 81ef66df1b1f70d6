//! Applies the service table on an agent without root, whose containers route for themselves. See
//! [`crate::network::stack`].

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use mesos_checkpoint::Write;
use mesos_discovery::{Backend, Instance, RouteFailure, Service, ServiceTable};

use super::{Applied, ServiceNetwork, TASK_FILE};
use crate::network::cni::{Settings, directories, lock};
use crate::network::stack::{ROUTES_FILE, Routes};
use crate::plan::{ContainerConfig, StackPlan};

/// The names and routes of the stacks on an agent without root.
#[derive(Clone)]
pub(crate) struct RootlessStacks(Arc<ServiceNetwork>);

/// Returns the services that `service` reaches, with their virtual IPs.
fn members<'a>(
    table: &'a ServiceTable,
    service: &'a Service,
) -> impl Iterator<Item = (Ipv4Addr, &'a Service)> {
    table
        .services
        .values()
        .filter_map(|other| service.reaches(other).then_some((other.stack.as_ref()?.virtual_ip, other)))
}

fn write_routes(table: &ServiceTable, service: &Service, directory: &Path) -> io::Result<()> {
    let published = |it: &Service| it.published_instances().filter_map(|it| it.overlay_ip).collect();
    let routes: Routes = members(table, service).map(|(ip, it)| (ip, published(it))).collect();
    let (path, bytes) = (directory.join(ROUTES_FILE), serde_json::to_vec(&routes)?);
    if fs::read(&path).is_ok_and(|old| old == bytes) {
        return Ok(());
    }
    Write::Replace { path, bytes }.perform().map_err(io::Error::other)
}

impl RootlessStacks {
    pub(crate) fn new(settings: &Settings) -> RootlessStacks {
        RootlessStacks(Arc::new(ServiceNetwork::new(settings)))
    }

    /// Waits for a table that lists the container, and returns its overlay IP.
    pub(crate) fn admit(&self, config: &ContainerConfig) -> io::Result<Option<Ipv4Addr>> {
        Ok(self.0.admit(config).map_err(io::Error::other)?.overlay_ip)
    }

    /// Writes the names and routes to a container's directory. Returns `None` if the container is in no stack.
    pub(crate) fn join(&self, config: &ContainerConfig, directory: &Path) -> io::Result<Option<StackPlan>> {
        let member = self.0.admit(config).map_err(io::Error::other)?;
        self.0.add_names(&member, directory).map_err(io::Error::other)?;
        let applied = lock(&self.0.applied);
        let framework = &applied.table.framework_id;
        let (service, _) = applied.find(framework, &member.task_id).map_err(io::Error::other)?;
        let (Some(own), Some(ip)) = (&service.stack, member.overlay_ip) else { return Ok(None) };
        write_routes(&applied.table, service, directory)?;
        StackPlan::new(&format!("{framework}{}", own.stack), ip, member.subnet.prefix(), directory).map(Some)
    }

    /// Removes a container's directory, while no update writes to it.
    pub(crate) fn leave(&self, directory: &Path) -> io::Result<()> {
        let _applied = lock(&self.0.applied);
        fs::remove_dir_all(directory)
    }
}

impl Backend for RootlessStacks {
    fn apply(&mut self, table: &ServiceTable, agent_id: &str) -> Vec<RouteFailure> {
        let mut applied = lock(&self.0.applied);
        *applied = Applied { table: table.clone(), agent_id: agent_id.to_owned(), failures: Vec::new() };
        self.0.changed.notify_all();
        let instances = applied.instances();
        let update = |directory: &Path| {
            let (id, service, own) =
                instances.get(fs::read_to_string(directory.join(TASK_FILE)).ok()?.as_str())?;
            let mut peers = members(table, service).flat_map(|(_, it)| it.instances.values());
            // Each agent of `mesos local` has a loopback address of its own.
            let is_local =
                |it: &Instance| it.agent_ip == own.agent_ip || it.agent_ip.is_some_and(|ip| ip.is_loopback());
            let stack = |it: &Service| it.stack.as_ref().map(|it| it.stack.clone());
            let reason = match write_routes(table, service, directory) {
                Err(error) => format!("cannot update the routes of task {}: {error}", own.task_id),
                Ok(()) if members(table, service).any(|(_, it)| stack(it) != stack(service)) => {
                    "it shares a network with another stack, which needs agents that run as root".to_owned()
                }
                Ok(()) if peers.all(is_local) => return None,
                Ok(()) => "its stack spans several machines, which needs agents that run as root".to_owned(),
            };
            Some(RouteFailure { service: (*id).to_owned(), reason })
        };
        let mut failures: Vec<_> = directories(&self.0.settings).filter_map(|(_, it)| update(&it)).collect();
        failures.extend(self.0.update_names(&applied));
        failures
    }
}
