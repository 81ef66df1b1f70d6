//! Runs a stack of plain commands on the host network if no agent has a bridge.

use std::collections::BTreeSet;

use mesos_discovery::Feature;
use mesos_services_api::spec::ServiceSpec;

use super::Service;
use super::ports::Port;
use crate::node::Node;

/// Marks a service that is on the host network although its file does not say so.
const FALLBACK_LABEL: &str = "mesos.network-fallback";

/// The network of the services without a `network_mode`. A deployed stack keeps it when agents come and go.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StackNetwork {
    /// Each instance has its own network.
    Bridge,
    /// The instances share the networks of their agents.
    Host,
}

impl StackNetwork {
    /// Returns the network of a stack with these specs. `None` if they all chose the host network themselves.
    pub fn of<'a>(specs: impl Iterator<Item = &'a ServiceSpec>) -> Option<StackNetwork> {
        let network = |spec: &ServiceSpec| match spec.template.network.stack {
            true => Some(StackNetwork::Bridge),
            false => spec.template.labels.get(FALLBACK_LABEL).map(|_| StackNetwork::Host),
        };
        specs.filter_map(network).min()
    }
}

impl Service<'_> {
    /// The result is the same for all services of a stack.
    pub(super) fn falls_back_to_host(&self) -> bool {
        let needs_bridge = |service: &Node| match service.peek("network_mode").map(Node::text) {
            Some(Ok("host")) => false,
            Some(Ok("bridge")) => true,
            _ => service.peek("image").or(service.peek("build")).is_some(),
        };
        self.target.network.map_or(self.target.features.lacks(Feature::Bridge), |it| it == StackNetwork::Host)
            && !self.active.iter().any(|(_, it)| needs_bridge(it))
    }

    pub(super) fn announce_fallback(&mut self) {
        self.spec.template.labels.insert(FALLBACK_LABEL.to_owned(), "host".to_owned());
        let advice = match self.target.features.lacks(Feature::Bridge) {
            true => format!("No agent has a bridge; {}", self.remedy(Feature::Bridge)),
            false => "The stack was first deployed there; `network_mode: bridge` moves it".to_owned(),
        };
        self.warn(
            self.project.root.peek("services").unwrap_or(self.node),
            format!("run on the host network, where their names do not resolve and their ports are not private. {advice}"),
        );
    }

    /// Returns the host port on which the program listens for its `index`th port, or 0 if it takes a dynamic port.
    pub(super) fn fixed_port(&self, node: &Node, port: Port<'_>, index: usize) -> u16 {
        let target = port.target;
        if target == 0 || self.reads_port_variable(index, target) {
            return 0;
        }
        let reach = if port.published == Some(target) { ", and answers only there" } else { "" };
        self.warn(node, format!(
            "the program takes port {target} of its machine{reach}. A machine runs one instance, and an upgrade without a \
             free machine stops it first. To avoid that, listen on $$PORT{index} and use the target 0"
        ));
        target
    }

    /// In doubt this is false, which always works: the variable then holds the target.
    fn reads_port_variable(&self, index: usize, target: u16) -> bool {
        let mut text = self.command_line();
        let mut scripts = String::new();
        for (mount_point, mount) in &self.spec.template.files {
            for (path, entry) in mount.decode().into_iter().flat_map(|it| it.entries) {
                if text.contains(format!("{mount_point}/{path}").trim_end_matches('/')) {
                    scripts += &String::from_utf8_lossy(&entry.data.unwrap_or_default());
                }
            }
        }
        let mut with_check = text.clone();
        with_check.extend(
            self.node
                .peek("healthcheck")
                .into_iter()
                .flat_map(|it| it.list("test"))
                .flat_map(|it| [" ", it.text().unwrap_or_default()]),
        );
        // `${PORT:-8000}` is only a default.
        if occurrences(&with_check, &target.to_string()).any(|(before, _)| !before.ends_with('-')) {
            return false;
        }
        text.extend(["\n", &scripts]);
        let mut names = [format!("PORT{index}")].into_iter().chain((index == 0).then(|| "PORT".to_owned()));
        names.any(|name| !self.spec.template.process.env.contains_key(&name) && reads_variable(&text, &name))
    }

    pub(super) fn command_line(&self) -> String {
        self.spec.template.process.command.as_ref().map(ToString::to_string).unwrap_or_default()
    }

    pub(super) fn count_listeners(&mut self, ports: &BTreeSet<u16>) {
        let features = &self.target.features;
        let factor = if self.spec.mode.is_global() { features.agents as u64 } else { 1 };
        for port in ports.iter().filter(|it| **it > 0) {
            let (n, machines) = (self.listeners.entry(*port).or_default(), features.machines as u64);
            *n += self.spec.instances as u64 * factor;
            if machines > 0 && *n > machines {
                self.unmet.push(self.node.diagnostic(format!(
                    "{n} instances on port {port} of the host network need {n} machines, and the cluster has {machines}; \
                     listen on $$PORT0 and use the target 0"
                )));
            }
        }
    }
}

/// Yields the text before and after each occurrence of a whole word.
fn occurrences<'a>(text: &'a str, word: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let is_in_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let all = text.match_indices(word).map(move |(at, _)| (&text[..at], &text[at + word.len()..]));
    all.filter(move |(before, after)| !before.ends_with(is_in_word) && !after.starts_with(is_in_word))
}

/// Recognizes `$NAME`, `${NAME}`, `environ["NAME"]`, `getenv("NAME")` and `env.NAME`, unless a shell assigns the variable.
fn reads_variable(text: &str, name: &str) -> bool {
    let prefixes = ["$", "${", "[\"", "['", "(\"", "('", "env."];
    occurrences(text, name).any(|(before, _)| prefixes.iter().any(|it| before.ends_with(it)))
        && !occurrences(text, name).any(|(_, after)| after.starts_with('='))
}
