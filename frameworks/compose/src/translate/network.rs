//! A service's network, names and ports.

use std::collections::{BTreeMap, BTreeSet};

use mesos_services_api::spec::{HostPort, Membership, NetworkMode, Port, Published, placeholders};

use super::{Service, ports};
use crate::diagnostic::Result;
use crate::id::id_segment;
use crate::node::Node;

impl Service<'_> {
    pub(super) fn network(&mut self) -> Result<()> {
        let is_host = self.node.optional("network_mode", |node| match node.text()? {
            "host" => Ok(true),
            "bridge" | "default" | "" => Ok(false),
            _ => Err(node.diagnostic("only `bridge` and `host` are supported")),
        })? == Some(true);
        let is_fallback = !is_host && self.falls_back_to_host();
        if is_fallback {
            self.announce_fallback();
        }
        let is_host = is_host || is_fallback;
        self.spec.template.network.mode = if is_host { NetworkMode::Host } else { NetworkMode::Bridge };
        // Without the bridge there are no names, as under Docker. Such a project runs on agents that cannot isolate tasks.
        let is_on_host =
            |service: &Node| service.peek("network_mode").is_some_and(|it| it.text() == Ok("host"));
        self.spec.template.network.stack =
            !self.falls_back_to_host() && !self.active.iter().all(|(_, service)| is_on_host(service));
        if !is_host {
            self.spec.template.network.hostname =
                self.node.optional("hostname", Node::string)?.filter(|it| !it.is_empty());
        }
        // Every port is open within the stack.
        self.node.get("expose");
        self.node.get("deploy").inspect(|it| it.accept("endpoint_mode", &["vip"]));
        if self.spec.template.network.stack {
            self.aliases()?;
        }
        if self.spec.template.network.stack && !is_host {
            self.name_servers()?;
        }
        if !is_fallback {
            self.extra_hosts()?;
        }
        self.spec.template.network.ingress = self.node.flag("x-mesos.ingress")?;
        self.networks(is_host)?;
        self.ports(is_host, is_fallback)
    }

    fn aliases(&mut self) -> Result<()> {
        let mut names = BTreeSet::from([self.name]);
        names.extend(self.node.optional("container_name", Node::text)?);
        let hostname = self.spec.template.network.hostname.as_deref();
        names.extend(hostname.filter(|name| placeholders::are_in(name) == Ok(false)));
        for link in self.active.iter().flat_map(|(_, it)| it.list("links")) {
            let (service, alias) = split_link(link)?;
            names.extend((service == self.name).then_some(alias));
        }
        let id = self.target.id(self.name);
        names.retain(|name| !matches!(*name, "" | "localhost") && id.rsplit('/').next() != Some(name));
        self.spec.template.network.aliases = names.into_iter().map(str::to_owned).collect();
        Ok(())
    }

    fn name_servers(&mut self) -> Result<()> {
        for node in self.node.list("dns") {
            let server = node.parse("an IPv4 address", |text| text.parse().ok())?;
            if !self.spec.template.network.name_servers.contains(&server) {
                self.spec.template.network.name_servers.push(server);
            }
        }
        Ok(())
    }

    fn extra_hosts(&mut self) -> Result<()> {
        for (name, node) in self.node.entries("extra_hosts")? {
            let addresses = node.children();
            let node = if let [only] = addresses[..] { only } else { node };
            if node.text() == Ok("host-gateway") {
                return Err(node.diagnostic("`host-gateway` is not supported; use the address of a machine"));
            }
            let ip = node.parse("one IP address", |text| text.trim_matches(['[', ']', ' ']).parse().ok())?;
            self.spec.template.network.extra_hosts.insert(name.to_owned(), ip);
        }
        Ok(())
    }

    fn networks(&mut self, is_host: bool) -> Result<()> {
        let mut joined = BTreeMap::new();
        for (key, node) in networks_of(self.node)? {
            let (name, mut membership) = self.network_of(key, node)?;
            for alias in node.list("aliases") {
                membership.aliases.insert(alias.string()?);
            }
            if joined.insert(id_segment(name), membership).is_some() {
                return Err(node.diagnostic(format!(
                    "another network of the service is also named {}",
                    id_segment(name)
                )));
            }
        }
        if joined == [("default".to_owned(), Membership::default())].into() {
            return Ok(());
        }
        match self.node.peek("networks") {
            Some(networks) if is_host => self.warn(networks, "ignored on the host network"),
            None if is_host => {}
            _ => self.spec.template.network.networks = joined,
        }
        Ok(())
    }

    /// Returns the name and the settings of the network `key`, to which `reference` refers.
    fn network_of<'k>(&'k self, key: &'k str, reference: &Node) -> Result<(&'k str, Membership)> {
        if key == "default" && self.project.root.get("networks").and_then(|it| it.peek(key)).is_none() {
            return Ok((key, Membership::default()));
        }
        let network = self.declaration("networks", key, reference)?;
        // Every network spans the cluster, and other stacks of the team can join it.
        network.accept("driver", &["bridge", "overlay"]);
        network.accept("attachable", &["true", "false"]);
        network.accept("enable_ipv6", &["false"]);
        let name = network.optional("name", Node::text)?.or(network.optional("external.name", Node::text)?);
        let shared = network.optional("external", |it| Ok(it.is_map() || it.boolean()?))? == Some(true)
            || name.is_some();
        let membership = Membership { shared, internal: network.flag("internal")?, ..Membership::default() };
        self.check_unread(network)?;
        Ok((name.unwrap_or(key), membership))
    }

    fn ports(&mut self, is_host: bool, is_fallback: bool) -> Result<()> {
        let (mut seen, mut fixed_ports) = (Vec::new(), BTreeSet::new());
        for node in self.node.list("ports") {
            for port in ports::parse(node)? {
                if self.spec.template.network.is_internal() {
                    self.warn(
                        node,
                        "ignored, as under Docker, because all networks of the service are internal",
                    );
                    continue;
                }
                if is_host && !is_fallback && port.target != 0 {
                    self.warn(
                        node,
                        "ignored on the host network, as under Docker; the target 0 publishes $PORT0",
                    );
                    continue;
                }
                if !is_host && port.target == 0 && self.has_image() {
                    return Err(node.diagnostic("the target 0 needs `network_mode: host`"));
                }
                if seen.contains(&port) {
                    continue;
                }
                let fixed = if is_fallback { self.fixed_port(node, port, seen.len()) } else { 0 };
                let published = port.published.filter(|it| *it != fixed);
                self.spec.template.network.ports.push(Port {
                    name: port.name.map(id_segment),
                    protocol: port.protocol,
                    target: if is_host { 0 } else { port.target },
                    host: if fixed > 0 { HostPort::Unmanaged(fixed) } else { HostPort::Dynamic },
                    published: published
                        .map(|it| Published {
                            port: it,
                            loopback_only: port.loopback_only,
                            local_only: port.local_only,
                        })
                        .into_iter()
                        .collect(),
                    ..Port::default()
                });
                fixed_ports.insert(fixed);
                seen.push(port);
            }
        }
        self.count_listeners(&fixed_ports);
        Ok(())
    }
}

fn networks_of(service: &Node) -> Result<Vec<(&str, &Node)>> {
    let networks = service.entries("networks")?;
    Ok(if networks.is_empty() { vec![("default", service)] } else { networks })
}

/// Splits `SERVICE[:ALIAS]`.
pub(super) fn split_link(link: &Node) -> Result<(&str, &str)> {
    link.text().map(|text| text.split_once(':').unwrap_or((text, text)))
}
