//! Where apps are reached. Load balancers get each change, and the name server answers from it.

mod dns;
mod names;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use libprocess::http::BodyWriter;
use serde::Serialize;
use serde_json::json;
use tokio::sync::watch;

use super::core::{Instance, Managed, Numbered, Services, numbered};
use super::definition::{self, Network, PathId, Service};

pub use dns::NameServer;
pub(super) use names::Names;

/// An app with the addresses of its instances.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct AppEndpoints {
    app: PathId,
    labels: BTreeMap<String, String>,
    ports: Vec<Port>,
    /// Those that run, and were not told to end.
    instances: Vec<Endpoints>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Port {
    name: Option<String>,
    protocol: String,
    /// The port of load balancers.
    service_port: u16,
    labels: BTreeMap<String, String>,
}

/// The addresses of an instance.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Endpoints {
    task_id: String,
    host: String,
    /// That of its machine.
    #[serde(skip)]
    agent: Option<IpAddr>,
    /// That of its container, if it has one, or that of its machine.
    address: Option<IpAddr>,
    healthy: bool,
    /// One for each of the ports.
    endpoints: Vec<Option<SocketAddr>>,
}

impl AppEndpoints {
    fn of(id: &PathId, managed: &Managed) -> AppEndpoints {
        let port = |port: definition::Port<'_>| Port {
            name: port.name.map(str::to_owned),
            protocol: port.protocol.to_owned(),
            service_port: port.service,
            labels: port.labels.clone(),
        };
        let instances = managed.instances.values().filter(|it| it.is_running());
        AppEndpoints {
            app: id.clone(),
            labels: managed.service().labels().clone(),
            ports: managed.service().tasks().into_iter().flat_map(|task| task.ports).map(port).collect(),
            instances: instances.map(|it| endpoints(it, managed.of(it))).collect(),
        }
    }

    fn ended(id: PathId) -> AppEndpoints {
        AppEndpoints { app: id, labels: BTreeMap::new(), ports: Vec::new(), instances: Vec::new() }
    }
}

/// `service` is the definition that the instance was launched with.
fn endpoints(instance: &Instance, service: &Service) -> Endpoints {
    let mut addresses = instance.tasks.iter().flat_map(|task| &task.addresses);
    let own = addresses.find_map(|address| address.ip.parse().ok());
    // A bridge has addresses that no other machine reaches.
    let is_container = service.networks().iter().any(|network| network.mode == "container");
    let is_host = service.networks().iter().all(Network::is_host);
    let agent = instance.agent_address.or_else(|| instance.host.parse().ok()).or(own.filter(|_| is_host));
    let endpoint = |port: Numbered<'_>| match port.host {
        Some(host) => Some(SocketAddr::new(agent?, host)),
        None => Some(SocketAddr::new(own?, port.inside()?)),
    };
    let tasks = service.tasks().into_iter().zip(&instance.tasks);
    Endpoints {
        task_id: instance.tasks.first().map(|task| instance.task_id(task)).unwrap_or_default(),
        host: instance.host.clone(),
        agent,
        address: own.filter(|_| is_container).or(agent),
        // After a restart of the scheduler an instance counts as it did, until its next check.
        healthy: instance.awaits_check || instance.is_healthy(),
        endpoints: tasks.flat_map(|(needs, task)| numbered(needs.ports, &task.ports)).map(endpoint).collect(),
    }
}

/// The endpoints of all apps, and those who follow them.
pub(super) struct Directory {
    apps: BTreeMap<PathId, Arc<AppEndpoints>>,
    /// Apps that may differ from what was published.
    changed: BTreeSet<PathId>,
    listeners: Vec<BodyWriter>,
    names: watch::Sender<Names>,
}

impl Directory {
    pub(super) fn new(services: &Services) -> Directory {
        let mut directory = Directory {
            apps: BTreeMap::new(),
            changed: services.all.keys().cloned().collect(),
            listeners: Vec::new(),
            names: watch::Sender::default(),
        };
        directory.publish(services);
        directory
    }

    /// For the name server.
    pub(super) fn names(&self) -> watch::Receiver<Names> {
        self.names.subscribe()
    }

    /// Apps have changed. True if that should be published soon, and nobody was told so yet.
    pub(super) fn note(&mut self, changed: BTreeSet<PathId>) -> bool {
        let is_first = self.changed.is_empty() && !changed.is_empty();
        self.changed.extend(changed);
        is_first
    }

    /// Tells those who follow what has changed.
    pub(super) fn publish(&mut self, services: &Services) {
        let mut news = Vec::new();
        for id in std::mem::take(&mut self.changed) {
            let managed = services.all.get(&id).filter(|managed| !managed.is_leaving);
            let now = managed.map(|managed| Arc::new(AppEndpoints::of(&id, managed)));
            if self.apps.get(&id) == now.as_ref() {
                continue;
            }
            match now {
                Some(now) => {
                    news.push(now.clone());
                    self.apps.insert(id, now);
                }
                None => {
                    self.apps.remove(&id);
                    news.push(Arc::new(AppEndpoints::ended(id)));
                }
            }
        }
        if !news.is_empty() {
            let event = event(&news);
            self.listeners.retain(|listener| listener.write(event.clone()).is_ok());
            self.names.send_replace(Names::of(self.apps.values()));
        }
    }

    /// Sends all endpoints, and then each change. A client that reads too slowly is cut off.
    pub(super) fn listen(&mut self, listener: BodyWriter) {
        self.listeners.retain(|listener| !listener.is_closed());
        if listener.write(event(&self.apps.values().cloned().collect::<Vec<_>>())).is_ok() {
            self.listeners.push(listener);
        }
    }

    /// Writes to all who follow, so that both ends notice a dead connection.
    pub(super) fn beat(&mut self) {
        self.listeners.retain(|listener| listener.write(":\n\n").is_ok());
    }

    /// All apps, for clients that only ask once.
    pub(super) fn document(&self) -> serde_json::Value {
        json!({"apps": self.apps.values().map(|app| &**app).collect::<Vec<_>>()})
    }
}

fn event(apps: &[Arc<AppEndpoints>]) -> String {
    let apps: Vec<_> = apps.iter().map(|app| &**app).collect();
    format!("event: endpoints\ndata: {}\n\n", serde_json::to_string(&apps).unwrap_or_default())
}
