//! Refuses requests that the cluster could never satisfy.

use mesos_api::Timestamp;
use mesos_api::gpus::GpuShare;
use mesos_api::resources::{Name, Scalar};
use mesos_batch_api::{Gpus, JobSpec, Request};

use super::Planner;
use super::node::Node;
use super::shape::{Part, Shape};

const HOSTS_MAX: usize = 10_000;
/// The bound on features, on constraints, and on further resources.
const TERMS_MAX: usize = 100;

/// Why a job could not start even in an empty cluster.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum Infeasible {
    #[error("the number of {0} must be at least 1")]
    Zero(&'static str),
    #[error("{amount} is not a valid amount of {name}; expected a number of at least 0.001")]
    Amount { name: String, amount: f64 },
    #[error("`{0}` has its own field in a request, and cannot be among the other resources")]
    Duplicate(String),
    #[error("a request can have at most {max} {what}")]
    TooLong { what: &'static str, max: usize },
    #[error(
        "the request needs at least {min} nodes, but its numbers of nodes, tasks and GPUs allow at most {max}"
    )]
    Contradiction { min: u32, max: u32 },
    #[error("no agent has the hostname `{0}`; `mesos agents` lists them")]
    UnknownNode(String),
    #[error(
        "the required node `{0}` is excluded, is not in the partition, lacks a requested feature, or is too small"
    )]
    UnsuitableNode(String),
    #[error(
        "no node of the partition has the requested features and is not excluded; `mesos agents` lists the nodes"
    )]
    NoMatchingNode,
    #[error("the job needs {requested} {unit} on one node, but the largest that would fit is {largest}")]
    NodeSize { unit: String, requested: Scalar, largest: Scalar },
    #[error("the job needs {requested} {unit}, but the largest number that would fit is {largest}")]
    ClusterSize { unit: &'static str, requested: u32, largest: u64 },
    #[error("no set of nodes has both the CPUs and the GPUs that the job needs; allow more nodes")]
    Combination,
    #[error(
        "no agent can provide {0} of a GPU; a share needs an NVIDIA GPU with that much memory, which its agent has detected itself"
    )]
    NoGpuToShare(GpuShare),
    #[error("a job with whole nodes cannot have a share of a GPU")]
    ExclusiveShare,
    #[error("the job needs more than your limit of {0}")]
    UserLimit(String),
}

impl Planner {
    /// Checks that a request is valid and, if the master knows all its agents, that it fits the empty cluster. Agents
    /// that are down count.
    ///
    /// # Errors
    /// The first problem, with the largest request that would fit.
    pub fn check(&self, spec: &JobSpec) -> Result<(), Infeasible> {
        validate(&spec.request)?;
        let shape = Shape::new(spec);
        if shape.nodes_min > shape.nodes_max {
            return Err(Infeasible::Contradiction { min: shape.nodes_min, max: shape.nodes_max });
        }
        if !self.has_unknown_agents && self.nodes.values().any(|node| node.is_reported) {
            self.check_fit(&shape, &spec.role)
        } else {
            Ok(())
        }
    }

    /// Returns whether the job fits on the nodes that are available now, if they were empty.
    pub fn fits_available_nodes(&self, spec: &JobSpec, now: Timestamp) -> bool {
        let shape = Shape::new(spec);
        self.fits_on(&shape, &spec.role, &|node| node.is_available(&shape.period(now)))
    }

    pub(super) fn fits_on(&self, shape: &Shape, role: &str, is_usable: &dyn Fn(&Node) -> bool) -> bool {
        let nodes = self.nodes.values().filter(|it| shape.admits(it) && is_usable(it));
        shape.divide(shape.largest_parts(nodes, role)).is_some()
    }

    pub(super) fn check_fit(&self, shape: &Shape, role: &str) -> Result<(), Infeasible> {
        let nodes: Vec<&Node> = self.nodes.values().filter(|node| shape.admits(node)).collect();
        let parts = shape.largest_parts(nodes.iter().copied(), role);
        if shape.divide(parts.clone()).is_some() {
            return Ok(());
        }
        if let Some(Gpus::Share(share)) = shape.request.gpus
            && !self.nodes.values().any(|node| shape.can_share_on(node))
        {
            return Err(Infeasible::NoGpuToShare(share));
        }
        let required = || shape.request.required_nodes.iter().cloned();
        if let Some(host) = required().find(|host| !self.nodes.values().any(|it| it.host() == host)) {
            return Err(Infeasible::UnknownNode(host));
        }
        if let Some(host) = required().find(|host| !nodes.iter().any(|it| it.host() == host)) {
            return Err(Infeasible::UnsuitableNode(host));
        }
        if parts.is_empty() {
            return Err(node_shortage(shape, role, nodes));
        }
        let unsuitable = required().find(|host| !parts.iter().any(|it| it.node.host() == host));
        Err(unsuitable.map_or_else(|| cluster_shortage(shape, &parts), Infeasible::UnsuitableNode))
    }
}

fn validate(request: &Request) -> Result<(), Infeasible> {
    let counts =
        [("nodes", request.nodes), ("tasks", request.tasks), ("tasks per node", request.tasks_per_node)];
    if let Some((what, _)) = counts.into_iter().find(|(_, count)| *count == Some(0)) {
        return Err(Infeasible::Zero(what));
    }
    if request.is_exclusive && matches!(request.gpus, Some(Gpus::Share(_))) {
        return Err(Infeasible::ExclusiveShare);
    }
    let lengths = [
        ("hostnames", request.required_nodes.len() + request.excluded_nodes.len(), HOSTS_MAX),
        ("features", request.features.iter().map(|all| all.len().max(1)).sum(), TERMS_MAX),
        ("constraints", request.constraints.len(), TERMS_MAX),
        ("kinds of resources", request.other.len(), TERMS_MAX),
    ];
    if let Some((what, _, max)) = lengths.into_iter().find(|(_, length, max)| length > max) {
        return Err(Infeasible::TooLong { what, max });
    }
    if let Some(name) = ["cpus", "gpus", "mem"].into_iter().find(|name| request.other.contains_key(*name)) {
        return Err(Infeasible::Duplicate(name.to_owned()));
    }
    let other = request.other.iter().map(|(name, amount)| (name.as_str(), *amount)).filter(|it| it.1 != 0.0);
    let mut amounts = other.chain(request.cpus_per_task.map(|cpus| ("cpus", cpus)));
    match amounts.find(|(_, amount)| Scalar::from_f64(*amount).ok().is_none_or(Scalar::is_zero)) {
        Some((name, amount)) => Err(Infeasible::Amount { name: name.to_owned(), amount }),
        None => Ok(()),
    }
}

/// Narrows the nodes by one resource after another, and names the resource that leaves none.
fn node_shortage(shape: &Shape, role: &str, mut nodes: Vec<&Node>) -> Infeasible {
    let other = shape.request.other.keys().map(|name| (Name::from(name), format!("of `{name}`")));
    let named = [(Name::GPUS, "GPUs"), (Name::CPUS, "CPUs"), (Name::MEM, "MiB of memory")];
    for (name, unit) in named.map(|(name, unit)| (name, unit.to_owned())).into_iter().chain(other) {
        let has = |node: &Node| node.usable(role).get(&name);
        let needs = |node: &Node| shape.needs(&shape.smallest_part(0, node), role).get(&name);
        let Some(largest) = nodes.iter().copied().max_by_key(|node| has(node)) else { break };
        nodes.retain(|node| has(node) >= needs(node));
        if nodes.is_empty() {
            return Infeasible::NodeSize { unit, requested: needs(largest), largest: has(largest) };
        }
    }
    Infeasible::NoMatchingNode
}

fn cluster_shortage(shape: &Shape, parts: &[Part<'_>]) -> Infeasible {
    let most = |count: fn(&Part<'_>) -> u32| {
        let mut counts: Vec<u64> = parts.iter().map(|part| count(part).into()).collect();
        counts.sort_unstable();
        counts.iter().rev().take(shape.nodes_max as usize).sum::<u64>()
    };
    let (tasks, gpus) = shape.totals();
    [
        ("nodes", shape.nodes_min, most(|_| 1)),
        ("tasks", tasks, most(|it| it.tasks)),
        ("GPUs", gpus, most(|it| it.gpus)),
    ]
    .into_iter()
    .find(|(_, requested, largest)| u64::from(*requested) > *largest)
    .map_or(Infeasible::Combination, |(unit, requested, largest)| Infeasible::ClusterSize {
        unit,
        requested,
        largest,
    })
}
