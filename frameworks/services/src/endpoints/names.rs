//! DNS names of services, following Mesos-DNS: `/shop/web` is `web-shop.marathon.mesos`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use mesos_discovery::{Instance, Port, ServiceTable};

/// The ID and the addresses of a service.
type NamedService = (String, Arc<mesos_discovery::Service>);

/// Services by DNS name. Different paths can map to the same name.
#[derive(Clone, Default)]
pub(crate) struct Names(Arc<BTreeMap<String, Vec<NamedService>>>);

/// The records that a name resolves to.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Records {
    Addresses(Vec<IpAddr>),
    /// SRV records: ports, each with the name and address of its host or container.
    Services(Vec<Service>),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Service {
    pub(super) target: String,
    pub(super) address: IpAddr,
    pub(super) port: u16,
}

/// The number of hex digits of an instance's UUID that are used in its name.
const ID: usize = 12;

/// Returns the first label of a service's DNS name.
pub(crate) fn dns_label(id: &str) -> String {
    id.trim_start_matches('/').rsplit('/').collect::<Vec<_>>().join("-").replace('.', "-")
}

impl Names {
    /// Copies the `changed` services from `table`, and removes those that it lacks.
    pub(super) fn refresh<'a>(
        &mut self,
        table: &ServiceTable,
        changed: impl IntoIterator<Item = &'a String>,
    ) {
        for id in changed {
            let (names, label) = (Arc::make_mut(&mut self.0), dns_label(id));
            let mut services = names.remove(&label).unwrap_or_default();
            services.retain(|(other, _)| other != id);
            services.extend(table.services.get(id).map(|it| (id.clone(), Arc::new(it.clone()))));
            if !services.is_empty() {
                names.insert(label, services);
            }
        }
    }

    /// Looks up a lowercase name without a trailing dot. Returns `None` if the name does not exist.
    pub(super) fn find(&self, name: &str) -> Option<Records> {
        let labels: Vec<&str> = name.split('.').collect();
        let (labels, is_agent) = match &labels[..] {
            // Empty non-terminals: these names have no records, but names below them do.
            ["mesos"] | ["marathon" | "slave", "mesos"] | ["marathon", "slave", "mesos"] => {
                return Some(Records::Addresses(Vec::new()));
            }
            [labels @ .., "marathon", "slave", "mesos"] => (labels, true),
            [labels @ .., "marathon", "mesos"] => (labels, false),
            _ => return None,
        };
        match labels {
            [port, service, protocol @ ("_tcp" | "_udp")] => {
                self.services(service, protocol, Some(port.strip_prefix('_')?), is_agent)
            }
            [service, protocol @ ("_tcp" | "_udp")] => self.services(service, protocol, None, is_agent),
            _ => self.addresses(labels, is_agent),
        }
    }

    fn addresses(&self, labels: &[&str], is_agent: bool) -> Option<Records> {
        let address = |it: &Instance| if is_agent { it.agent_ip } else { it.address };
        if let [id, service @ ..] = labels
            && let Some(services) = self.0.get(&service.join("-"))
            && let Some(instance) = services
                .iter()
                .flat_map(|(_, service)| service.instances.values())
                .find(|it| short_id(it) == *id)
        {
            return Some(Records::Addresses(address(instance).into_iter().collect()));
        }
        let services = self.0.get(&labels.join("-"))?;
        let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
        for instance in services.iter().flat_map(|(_, service)| service.published_instances()) {
            found.extend(address(instance).filter(|address| seen.insert(*address)));
        }
        Some(Records::Addresses(found))
    }

    fn services(&self, service: &str, protocol: &str, port: Option<&str>, is_agent: bool) -> Option<Records> {
        let name = service.strip_prefix('_')?;
        let mut found = Vec::new();
        for (_, service) in self.0.get(name)? {
            let is_wanted = |it: &Port| {
                it.protocols.iter().any(|it| it.to_string() == protocol[1..])
                    && port
                        .is_none_or(|port| it.name.as_deref().is_some_and(|it| it.eq_ignore_ascii_case(port)))
            };
            for instance in service.published_instances() {
                let ports = service.ports.iter().zip(&instance.endpoints).filter(|(port, _)| is_wanted(port));
                for at in ports.filter_map(|(_, at)| *at) {
                    let is_on_agent = Some(at.ip()) == instance.agent_ip;
                    if is_agent && !is_on_agent {
                        continue;
                    }
                    let is_own = Some(at.ip()) == instance.address && !is_agent;
                    let zone = if is_own { "marathon.mesos" } else { "marathon.slave.mesos" };
                    let target = format!("{}.{name}.{zone}", short_id(instance));
                    found.push(Service { target, address: at.ip(), port: at.port() });
                }
            }
        }
        Some(Records::Services(found))
    }
}

/// Returns the first hex digits of the UUID in `web.instance-1f3c9ab2-77de-…._app.1`.
fn short_id(instance: &Instance) -> String {
    let id = instance.task_id.split_once(".instance-").map_or("", |(_, id)| id);
    id.chars().filter(char::is_ascii_hexdigit).take(ID).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use mesos_discovery::Protocol::{self, Tcp, Udp};

    use super::*;

    /// Returns the names of `/50/cluster` with `n_healthy` healthy instances and one unhealthy instance.
    pub(in super::super) fn cluster(n_healthy: u8) -> Names {
        let instance = |n: u8, is_published| Instance {
            task_id: format!("50_cluster.instance-{n:02x}3c9ab2-77de-4d61-9e0f-000000000000._app.1"),
            agent_ip: Some(IpAddr::from([10, 0, 0, n])),
            address: Some(IpAddr::from([10, 0, 0, n])),
            is_published,
            endpoints: vec![Some(([10, 0, 0, n], 31000).into()), Some(([10, 0, 0, n], 31001).into())],
            ..Instance::default()
        };
        let port = |name: &str, protocols: &[Protocol]| Port {
            name: Some(name.to_owned()),
            protocols: protocols.to_vec(),
        };
        let service = mesos_discovery::Service {
            ports: vec![port("http", &[Tcp]), port("gossip", &[Udp, Tcp])],
            instances: (1..=n_healthy + 1).map(|n| (n.to_string(), instance(n, n <= n_healthy))).collect(),
            ..Default::default()
        };
        let table =
            ServiceTable { services: [("/50/cluster".to_owned(), service)].into(), ..Default::default() };
        let mut names = Names::default();
        names.refresh(&table, table.services.keys());
        names
    }

    fn names() -> Names {
        cluster(2)
    }

    #[test]
    fn an_app_has_the_addresses_of_its_healthy_instances() {
        let both = Records::Addresses(vec![[10, 0, 0, 1].into(), [10, 0, 0, 2].into()]);
        for name in
            ["cluster-50.marathon.mesos", "cluster.50.marathon.mesos", "cluster-50.marathon.slave.mesos"]
        {
            assert_eq!(names().find(name).as_ref(), Some(&both), "{name}");
        }
        let one = Records::Addresses(vec![[10, 0, 0, 2].into()]);
        assert_eq!(names().find("023c9ab277de.cluster-50.marathon.mesos"), Some(one));
        assert_eq!(names().find("other.marathon.mesos"), None);
        assert_eq!(names().find("example.org"), None);
    }

    #[test]
    fn services_have_their_ports() {
        let ports = |name: &str| match names().find(name) {
            Some(Records::Services(found)) => found.iter().map(|it| it.port).collect(),
            _ => Vec::new(),
        };
        assert_eq!(ports("_cluster-50._tcp.marathon.mesos"), [31000, 31001, 31000, 31001]);
        assert_eq!(ports("_cluster-50._udp.marathon.mesos"), [31001, 31001]);
        assert_eq!(ports("_http._cluster-50._tcp.marathon.mesos"), [31000, 31000]);
        assert_eq!(ports("_http._cluster-50._udp.marathon.mesos"), [0; 0]);
    }

    #[test]
    fn the_target_of_a_service_has_its_address() {
        let Some(Records::Services(found)) = names().find("_http._cluster-50._tcp.marathon.mesos") else {
            panic!("it exists");
        };
        for Service { target, address, .. } in found {
            assert_eq!(names().find(&target), Some(Records::Addresses(vec![address])), "{target}");
        }
    }
}
