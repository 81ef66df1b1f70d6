//! An agent in Slurm's terms.

use mesos_batch_api::{ClusterView, NodeRow, NodeState};

use crate::layout::or_null;

/// Returns a sort key by which `n9` comes before `n10`.
pub(crate) fn host_order(host: &str) -> (&str, usize, &str) {
    (host.trim_end_matches(|it: char| it.is_ascii_digit()), host.len(), host)
}

#[derive(Clone, Copy)]
pub(crate) struct Node<'a>(pub &'a NodeRow);

impl<'a> Node<'a> {
    /// Returns the nodes in [`host_order`].
    pub(crate) fn all(cluster: &'a ClusterView) -> Vec<Node<'a>> {
        let mut nodes: Vec<_> = cluster.nodes.iter().map(Node).collect();
        nodes.sort_by_key(|it| host_order(it.host()));
        nodes
    }

    pub(crate) fn host(&self) -> &'a str {
        &self.0.host
    }

    /// Rounded down, because Slurm's commands request whole units.
    pub(crate) fn total(&self, resource: &str) -> u64 {
        self.0.total.get(resource).map_or(0, |it| *it as u64)
    }

    /// Rounded up.
    pub(crate) fn used(&self, resource: &str) -> u64 {
        self.0.used.get(resource).map_or(0, |it| it.ceil() as u64).min(self.total(resource))
    }

    /// Returns the long and the short name of the node's state.
    pub(crate) fn state_names(&self) -> [&'static str; 2] {
        match (self.0.state, self.used("cpus")) {
            (NodeState::Down, _) => ["down", "down"],
            (NodeState::Drain, 0) => ["drained", "drain"],
            (NodeState::Drain, _) => ["draining", "drng"],
            (NodeState::Up, _) => self.load_names(),
        }
    }

    /// Like [`Node::state_names`], as if the node were up.
    pub(crate) fn load_names(&self) -> [&'static str; 2] {
        match self.used("cpus") {
            0 => ["idle", "idle"],
            used if used < self.total("cpus") => ["mixed", "mix"],
            _ => ["allocated", "alloc"],
        }
    }

    pub(crate) fn gres(&self) -> String {
        let model = self.0.features.iter().find(|it| it.starts_with("gpu:")).map_or("gpu", String::as_str);
        match self.total("gpus") {
            0 => or_null(""),
            count => format!("{model}:{count}"),
        }
    }

    pub(crate) fn features(&self) -> String {
        or_null(&self.0.features.join(","))
    }
}
