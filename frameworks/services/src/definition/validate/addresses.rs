//! Validation rules for `extensions.network`.

use std::collections::BTreeSet;

use super::Validator;
use crate::definition::extensions::network::Addresses;
use crate::definition::{App, LONG_LIST_MAX, PathId, Port, SHORT_LIST_MAX};

const PATH: &str = "/extensions/network";
/// SSH, the overlay's VXLAN port, and the default ports of masters and agents.
const RESERVED_PORTS: [u16; 4] = [22, 4799, 5050, 5051];
/// The limit on published ports times instances, which is the service's size in every agent's rules.
const TARGETS_MAX: usize = 20_000;

impl Validator {
    pub(super) fn app_addresses(&mut self, id: &PathId, app: &App) {
        let network @ Addresses { stack, aliases, extra_hosts, .. } = &app.extensions.network;
        self.published_ports(network, &app.ports(), app.instances);
        self.reject_if(
            *stack && id.parent() == PathId::root(),
            format_args!("{PATH}/stack"),
            "needs an id in a group, such as /shop/web",
        );
        self.reject_if(!stack && !aliases.is_empty(), format_args!("{PATH}/aliases"), "need `stack`");
        let is_supported = app.container.as_ref().is_none_or(|it| it.kind == "MESOS" || it.docker.is_none())
            && app.networks.iter().all(|it| it.is_host() || it.is_bridge());
        self.reject_if(
            (*stack || !extra_hosts.is_empty()) && !is_supported,
            PATH,
            "`stack` and `extraHosts` need the container type MESOS, on the network `host` or `container/bridge`",
        );
        let (fixed, path) = (&network.fixed_ports, format!("{PATH}/fixedPorts"));
        let are_defined = app.networks.iter().all(|it| it.is_host())
            && !app.require_ports
            && fixed.len() == app.ports().len();
        self.reject_if(
            !fixed.is_empty() && !are_defined,
            &path,
            "needs the host network without `requirePorts`, and a number for each of `portDefinitions`",
        );
        self.reject_if(
            fixed.iter().any(|it| RESERVED_PORTS.contains(it)),
            &path,
            "must not have a port of SSH or Mesos",
        );
        self.reject_if(
            are_defined && network.ports.iter().take(LONG_LIST_MAX).any(|it| fixed.contains(&it.published)),
            &path,
            "a port on which the program listens cannot also be published",
        );
        self.host_names(aliases.iter(), "aliases");
        self.host_names(extra_hosts.keys(), "extraHosts");
    }

    fn host_names<'a>(&mut self, names: impl ExactSizeIterator<Item = &'a String>, field: &str) {
        let path = format!("{PATH}/{field}");
        self.reject_if(
            names.len() > SHORT_LIST_MAX,
            &path,
            format_args!("must have at most {SHORT_LIST_MAX} names"),
        );
        for name in names.take(SHORT_LIST_MAX) {
            let is_valid = (1..=253).contains(&name.len())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
            self.reject_if(
                !is_valid,
                &path,
                format_args!(
                    "{} is not a host name of letters, digits, `.`, `_` and `-`",
                    libprocess::quoted(name)
                ),
            );
        }
    }

    fn published_ports(&mut self, network: &Addresses, targets: &[Port<'_>], n_instances: usize) {
        self.reject_if(
            network.ports.len() > LONG_LIST_MAX || network.ports.len().saturating_mul(n_instances) > TARGETS_MAX,
            format_args!("{PATH}/ports"),
            format_args!("must have at most {LONG_LIST_MAX} ports, and at most {TARGETS_MAX} for all instances together"),
        );
        let mut seen = BTreeSet::new();
        for (n, port) in network.ports.iter().take(LONG_LIST_MAX).enumerate() {
            let (path, number) = (format!("{PATH}/ports({n})"), port.published);
            self.reject_if(number == 0, &path, "`published` must be from 1 to 65535");
            self.reject_if(
                RESERVED_PORTS.contains(&number),
                &path,
                format_args!("port {number} is reserved for SSH or Mesos; publish another port"),
            );
            let target = targets.get(port.port_index).filter(|it| it.host.is_some());
            self.reject_if(
                target.is_none(),
                &path,
                "`portIndex` must be the index of a port that has a host port",
            );
            for protocol in target.iter().flat_map(|it| it.protocols()) {
                self.reject_if(
                    !seen.insert((number, protocol)),
                    &path,
                    format_args!("port {number}/{protocol} is published twice"),
                );
            }
        }
    }
}
