//! The rules for a template's networks, ports and names.

use std::collections::BTreeSet;

use libprocess::quoted;
use mesos_discovery::{NAME_SERVERS_MAX, is_remote_address};

use super::{NAME_RULE, Validator, is_name};
use crate::spec::{HostPort, LONG_LIST_MAX, Network, NetworkMode, PathId, Port, placeholders};

const PATH: &str = "/template/network";
/// SSH, the overlay's VXLAN port, and the default ports of masters and agents.
const RESERVED_PORTS: [u16; 4] = [22, 4799, 5050, 5051];
/// The limit on published ports times instances, which is the service's size in every agent's rules.
const TARGETS_MAX: usize = 20_000;

impl Validator<'_> {
    pub(super) fn network(&mut self) {
        let network = &self.spec.template.network;
        self.attachments(network);
        let (mut names, mut numbers) = (BTreeSet::new(), BTreeSet::new());
        for (n, port) in network.ports.iter().enumerate() {
            let path = format!("{PATH}/ports/{n}");
            let is_duplicate = port.name.as_ref().is_some_and(|name| !names.insert(name));
            self.reject_if(is_duplicate, format_args!("{path}/name"), "must be unique");
            let is_duplicate =
                port.host_port().is_some_and(|host| host > 0 && !numbers.insert((host, port.protocol)));
            self.reject_if(is_duplicate, &path, "requests the same host port as another port");
            self.port(network, port, &path);
        }
        self.published_ports(network);
        self.names(network);
        self.memberships(network);
        if let Err(error) = self.spec.ingress_routes(self.id) {
            self.reject_if(true, "/template/labels", error);
        }
    }

    fn attachments(&mut self, Network { mode, attachments, .. }: &Network) {
        let path = format!("{PATH}/attachments");
        let (is_allowed, rule) = match (mode, attachments.len()) {
            (NetworkMode::Host, n) => (n == 0, "must be empty on the host network"),
            (NetworkMode::Bridge, n) => (n <= 1, "can name only one bridge"),
            (NetworkMode::Named, 0) => (false, "must name a network"),
            (NetworkMode::Named, n) => {
                (n == 1 || !self.spec.runs_in_docker(), "can name only one network in Docker Engine")
            }
        };
        self.reject_if(!is_allowed, &path, rule);
        for (n, network) in attachments.iter().enumerate() {
            self.reject_if(network.name.is_empty(), format_args!("{path}/{n}/name"), "must not be empty");
            let is_duplicate = attachments[..n].iter().any(|it| it.name == network.name);
            self.reject_if(is_duplicate, format_args!("{path}/{n}"), "is listed twice");
        }
    }

    fn port(&mut self, network: &Network, port: &Port, path: &str) {
        let is_host = network.is_host();
        self.reject_if(
            is_host && port.target > 0,
            format_args!("{path}/target"),
            "must be 0 on the host network",
        );
        let (is_allowed, rule) = match port.host {
            HostPort::Dynamic => (true, ""),
            HostPort::None => (network.mode == NetworkMode::Named, "can be absent only on named networks"),
            HostPort::Offered(n) => (!is_host && n > 0, "must be above 0, and not on the host network"),
            HostPort::Service => (
                is_host && network.ports.iter().all(|it| it.host == HostPort::Service),
                "can be the service port only on the host network, and for all ports",
            ),
            HostPort::Unmanaged(n) => (
                is_host && n > 0 && !RESERVED_PORTS.contains(&n),
                "needs the host network, and must not be 0, or a port of SSH or Mesos",
            ),
        };
        self.reject_if(!is_allowed, format_args!("{path}/host"), rule);
        let path = format!("{path}/networks");
        for name in &port.networks {
            let is_known = network.attachments.iter().any(|it| it.name == *name);
            self.reject_if(!is_known, &path, format_args!("`{name}` is not among the service's networks"));
        }
        self.reject_if(
            port.host != HostPort::None && network.attachments.len() > 1 && port.networks.len() != 1,
            &path,
            "must name one network, because there are several",
        );
    }

    fn published_ports(&mut self, network: &Network) {
        let n_ports: usize = network.ports.iter().map(|it| it.published.len()).sum();
        if n_ports > LONG_LIST_MAX || n_ports.saturating_mul(self.spec.instances) > TARGETS_MAX {
            let why = format!(
                "must have at most {LONG_LIST_MAX} ports, and at most {TARGETS_MAX} for all instances together"
            );
            return self.reject_if(true, format_args!("{PATH}/ports/*/published"), why);
        }
        let (mut seen, unmanaged) = (BTreeSet::new(), network.unmanaged_ports());
        for (published, n) in network.published_ports() {
            let (path, number) = (format!("{PATH}/ports/{n}/published"), published.port);
            self.reject_if(number == 0, &path, "must be from 1 to 65535");
            self.reject_if(
                RESERVED_PORTS.contains(&number),
                &path,
                format_args!("port {number} is reserved for SSH or Mesos; publish another port"),
            );
            self.reject_if(
                network.ports[n].host == HostPort::None,
                &path,
                "needs a port that has a host port",
            );
            self.reject_if(
                unmanaged.contains(&number),
                &path,
                "a port on which the program listens cannot also be published",
            );
            let is_duplicate = !seen.insert((number, published.protocol));
            self.reject_if(is_duplicate, &path, format_args!("port {published} is published twice"));
        }
    }

    fn memberships(&mut self, network: &Network) {
        let (networks, path) = (&network.networks, format!("{PATH}/networks"));
        let is_on_stack_bridge = network.stack && network.mode == NetworkMode::Bridge;
        self.reject_if(
            !is_on_stack_bridge && !networks.is_empty(),
            &path,
            "need `stack`, and the mode `bridge`",
        );
        self.reject_if(
            !is_on_stack_bridge && network.ingress,
            format_args!("{PATH}/ingress"),
            "needs `stack`, and the mode `bridge`",
        );
        // Otherwise a label could have the ingress connect to any port of a machine.
        self.reject_if(
            !is_on_stack_bridge && self.spec.has_ingress_routes(),
            "/template/labels",
            "Traefik's routes need the mode `bridge`",
        );
        let n_names: usize = networks.values().map(|it| 1 + it.aliases.len()).sum();
        self.reject_if(
            n_names > LONG_LIST_MAX,
            &path,
            format_args!("can have {LONG_LIST_MAX} names and aliases"),
        );
        self.reject_if(!networks.keys().all(|it| is_name(it)), &path, NAME_RULE);
        let is_open = network.is_internal() && !network.ports.is_empty();
        self.reject_if(is_open, &path, "are all internal, so the service can have no `ports`");
    }

    fn name_servers(&mut self, network: &Network) {
        let path = format!("{PATH}/name_servers");
        let is_on_stack = network.stack && network.mode == NetworkMode::Bridge;
        self.reject_if(
            !is_on_stack && !network.name_servers.is_empty(),
            &path,
            "need the network of a stack",
        );
        self.reject_if(
            network.name_servers.len() > NAME_SERVERS_MAX,
            &path,
            format_args!("must not have more than {NAME_SERVERS_MAX} elements"),
        );
        for server in &network.name_servers {
            self.reject_if(
                !is_remote_address(*server),
                &path,
                format_args!("{server} is not the address of another machine"),
            );
        }
    }

    fn names(&mut self, network: &Network) {
        self.name_servers(network);
        let Network { stack, aliases, extra_hosts, hostname, .. } = network;
        self.reject_if(
            *stack && self.id.parent() == PathId::root(),
            format_args!("{PATH}/stack"),
            "needs an id in a group, such as /shop/web",
        );
        self.reject_if(!stack && !aliases.is_empty(), format_args!("{PATH}/aliases"), "need `stack`");
        self.reject_if(
            (*stack || !extra_hosts.is_empty())
                && (self.spec.runs_in_docker() || network.mode == NetworkMode::Named),
            PATH,
            "a stack's network and extra hosts are not available in Docker Engine, or on named networks",
        );
        let of_networks = network.networks.values().flat_map(|it| &it.aliases);
        let aliases = aliases.iter().chain(of_networks).map(|it| ("aliases", it));
        for (field, name) in aliases.chain(extra_hosts.keys().map(|it| ("extra_hosts", it))) {
            let is_valid = (1..=253).contains(&name.len())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
            self.reject_if(
                !is_valid,
                format_args!("{PATH}/{field}"),
                format_args!("{} is not a host name of letters, digits, `.`, `_` and `-`", quoted(name)),
            );
        }
        if let Some(hostname) = hostname {
            match placeholders::expand(hostname, |_| "1".to_owned()) {
                Ok(sample) => self.reject_if(!is_name(&sample), format_args!("{PATH}/hostname"), NAME_RULE),
                Err(unknown) => self.reject_if(true, format_args!("{PATH}/hostname"), unknown),
            }
            self.reject_if(
                network.is_host(),
                format_args!("{PATH}/hostname"),
                "cannot be set on the host network",
            );
        }
    }
}
