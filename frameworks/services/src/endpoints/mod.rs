//! Service discovery. Streams endpoint changes to load balancers and feeds the service table and the DNS server.

mod dns;
mod names;
mod replica;
mod table;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

pub use dns::NameServer;
use libprocess::http::BodyWriter;
use mesos_auth::Permissions;
pub(super) use names::{Names, dns_label};
pub use replica::NameReplica;
use serde::Serialize;
use serde_json::json;
pub(super) use table::{Publication, RouteState};
use tokio::sync::watch;

use super::access::Audience;
use super::core::{AssignedPort, Instance, ManagedService, Services, assigned_ports};
use super::spec::{self, NetworkMode, PathId, ServiceSpec};

/// A service with the addresses of its instances.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ServiceEndpoints {
    app: PathId,
    #[serde(skip)]
    audience: Audience,
    labels: BTreeMap<String, String>,
    ports: Vec<Port>,
    /// The published instances.
    instances: Box<[Endpoints]>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Port {
    name: Option<String>,
    protocol: String,
    /// The port that load balancers expose.
    service_port: u16,
    labels: BTreeMap<String, String>,
}

/// The addresses of an instance.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Endpoints {
    task_id: String,
    host: String,
    /// The agent's IP address.
    #[serde(skip)]
    agent: Option<IpAddr>,
    /// The container's IP address if it has its own, otherwise the agent's.
    address: Option<IpAddr>,
    /// One socket address per port of the service.
    endpoints: Box<[Option<SocketAddr>]>,
}

impl ServiceEndpoints {
    fn of(id: &PathId, managed: &ManagedService) -> ServiceEndpoints {
        let port = |port: &spec::Port| Port {
            name: port.name.clone(),
            protocol: port.protocol.joined(),
            service_port: port.service,
            labels: port.labels.clone(),
        };
        let instances = managed.instances.values().filter(|it| managed.is_published(it));
        ServiceEndpoints {
            app: id.clone(),
            audience: Audience::of([&**managed.latest_spec()]),
            labels: managed.latest_spec().template.labels.clone(),
            ports: managed.latest_spec().template.network.ports.iter().map(port).collect(),
            instances: instances.map(|it| endpoints(it, managed.spec_of(it))).collect(),
        }
    }

    fn deleted(&self) -> ServiceEndpoints {
        ServiceEndpoints {
            app: self.app.clone(),
            audience: self.audience.clone(),
            labels: BTreeMap::new(),
            ports: Vec::new(),
            instances: Box::default(),
        }
    }
}

/// `service` is the spec that the instance was launched with.
fn endpoints(instance: &Instance, service: &ServiceSpec) -> Endpoints {
    let mut addresses = instance.task.iter().flat_map(|task| &task.addresses);
    let own = addresses.find_map(|address| address.ip.parse().ok());
    // Addresses on a bridge network are not reachable from other hosts.
    let is_container = service.template.network.mode == NetworkMode::Named;
    let is_host = service.template.network.is_host();
    let agent = instance.agent_address.or_else(|| instance.host.parse().ok()).or(own.filter(|_| is_host));
    let endpoint = |port: AssignedPort<'_>| match port.host {
        Some(host) => Some(SocketAddr::new(agent?, host)),
        None => Some(SocketAddr::new(own?, port.internal_port()?)),
    };
    let tasks = instance.task.iter();
    Endpoints {
        task_id: instance.task_id(),
        host: instance.host.clone(),
        agent,
        address: own.filter(|_| is_container).or(agent),
        endpoints: tasks
            .flat_map(|task| assigned_ports(&service.template.network, &task.ports))
            .map(endpoint)
            .collect(),
    }
}

/// The endpoints of all services, and the subscribers to their changes.
pub(super) struct EndpointDirectory {
    apps: BTreeMap<PathId, Arc<ServiceEndpoints>>,
    /// Services whose endpoints may have changed since the last publication.
    changed: BTreeSet<PathId>,
    listeners: Vec<(BodyWriter, Permissions)>,
    /// A copy of the table, which is maintained only for a DNS server.
    names: Option<watch::Sender<Names>>,
    pub(super) table: Publication,
}

impl EndpointDirectory {
    pub(super) fn new(services: &Services) -> EndpointDirectory {
        let mut directory = EndpointDirectory {
            apps: BTreeMap::new(),
            changed: services.all.keys().cloned().collect(),
            listeners: Vec::new(),
            names: None,
            table: Publication::default(),
        };
        directory.publish(services);
        directory
    }

    /// Returns a watch on the names, for the DNS server.
    pub(super) fn watch_names(&mut self) -> watch::Receiver<Names> {
        let table = self.table.versioned.table();
        let all = || {
            let mut names = Names::default();
            names.refresh(table, table.services.keys());
            watch::Sender::new(names)
        };
        self.names.get_or_insert_with(all).subscribe()
    }

    /// Marks services as changed. Returns true if the caller must schedule a `publish`, because none is pending.
    pub(super) fn mark_changed(&mut self, changed: BTreeSet<PathId>) -> bool {
        let is_first = self.changed.is_empty() && !changed.is_empty();
        self.changed.extend(changed);
        is_first
    }

    /// Sends the pending changes to subscribers, the service table and the DNS server.
    pub(super) fn publish(&mut self, services: &Services) {
        let differing = self.table.update(services, &self.changed);
        if let Some(names) = &self.names {
            names.send_modify(|names| names.refresh(self.table.versioned.table(), &differing));
        }
        let mut updates = Vec::new();
        for id in std::mem::take(&mut self.changed) {
            let managed = services.all.get(&id).filter(|managed| !managed.is_being_deleted);
            let now = managed.map(|managed| Arc::new(ServiceEndpoints::of(&id, managed)));
            if self.apps.get(&id) == now.as_ref() {
                continue;
            }
            match now {
                Some(now) => {
                    updates.push(now.clone());
                    self.apps.insert(id, now);
                }
                None => updates.extend(self.apps.remove(&id).map(|old| Arc::new(old.deleted()))),
            }
        }
        if !updates.is_empty() {
            let of_all = OnceCell::new();
            self.listeners.retain(|(listener, client)| match visible(&updates, client) {
                apps if apps.is_empty() => !listener.is_closed(),
                apps if apps.len() < updates.len() => listener.write(event(&apps)).is_ok(),
                apps => listener.write(of_all.get_or_init(|| event(&apps)).clone()).is_ok(),
            });
        }
    }

    /// Adds a subscriber, which gets all endpoints and then each change. A slow subscriber is disconnected.
    pub(super) fn listen(&mut self, listener: BodyWriter, client: Permissions) {
        self.listeners.retain(|(listener, _)| !listener.is_closed());
        if listener.write(event(&visible(self.apps.values(), &client))).is_ok() {
            self.listeners.push((listener, client));
        }
    }

    /// Sends a heartbeat to all subscribers, so that both sides detect a dead connection.
    pub(super) fn heartbeat(&mut self) {
        self.listeners.retain(|(listener, _)| listener.write(":\n\n").is_ok());
    }

    /// Returns a snapshot of all endpoints, for clients that do not stream.
    pub(super) fn document(&self, client: &Permissions) -> serde_json::Value {
        json!({"apps": visible(self.apps.values(), client)})
    }
}

fn visible<'a>(
    apps: impl IntoIterator<Item = &'a Arc<ServiceEndpoints>>,
    client: &Permissions,
) -> Vec<&'a ServiceEndpoints> {
    apps.into_iter().map(|app| &**app).filter(|app| app.audience.includes(client)).collect()
}

fn event(apps: &[&ServiceEndpoints]) -> String {
    format!("event: endpoints\ndata: {}\n\n", serde_json::to_string(apps).unwrap_or_default())
}
