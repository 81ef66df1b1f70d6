//! Divides a job's request among nodes.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use mesos_api::Timestamp;
use mesos_api::resources::{Limits, Name, Quantities, Scalar};
use mesos_batch_api::{Gpus, JobSpec, Memory, NodeState, Request};
use mesos_constraints::{Constraint, are_satisfied};

use super::node::Node;

/// The run time that is assumed without a time limit: ten years.
pub(super) const UNLIMITED_SECS: u64 = 10 * 365 * 86_400;
const DEFAULT_MIB_PER_CPU: u64 = 128;
/// The least memory that Mesos gives a container.
const DEFAULT_MIB_MIN: u64 = 32;

/// A request with its defaults filled in, and a time limit. Jobs of one shape fit in the same places.
#[derive(Debug)]
pub(super) struct Shape {
    pub(super) request: Request,
    pub(super) nodes_min: u32,
    pub(super) nodes_max: u32,
    /// The fewest ranks that a node of the job has.
    pub(super) node_tasks_min: u32,
    node_tasks_max: u32,
    secs: u64,
    millicpus_per_task: u64,
    other: Quantities,
    required: BTreeSet<String>,
    excluded: BTreeSet<String>,
    constraints: Vec<Constraint>,
}

/// Ranks and GPUs on one node: either the most that fit, or a job's part.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part<'a> {
    /// The node's position in the order of hostnames.
    pub(super) index: usize,
    pub(super) node: &'a Node,
    pub(super) tasks: u32,
    /// Only for [`Gpus::Total`], and otherwise 0.
    pub(super) gpus: u32,
}

pub(super) fn run_secs(spec: &JobSpec) -> u64 {
    spec.time_limit_secs.unwrap_or(UNLIMITED_SECS).clamp(1, UNLIMITED_SECS)
}

pub(super) fn whole(amount: Scalar) -> u32 {
    u32::try_from(amount.thousandths() / 1000).unwrap_or(u32::MAX)
}

impl Shape {
    pub(super) fn new(spec: &JobSpec) -> Shape {
        let request = spec.request.clone();
        let required: BTreeSet<String> = request.required_nodes.iter().cloned().collect();
        let node_tasks_max = request.tasks_per_node.or(request.tasks).unwrap_or(1).max(1);
        let for_tasks = request.tasks.unwrap_or(1).div_ceil(node_tasks_max);
        let gpus = if let Some(Gpus::Total(n @ 1..)) = request.gpus { Some(n) } else { None };
        let bounds = [request.nodes_max.or(request.nodes), request.tasks, gpus];
        let constraint = |(field_name, operator, value)| Constraint { field_name, operator, value };
        Shape {
            nodes_min: request.nodes.unwrap_or(1).max(required.len() as u32).max(for_tasks).max(1),
            nodes_max: bounds.into_iter().flatten().min().unwrap_or(u32::MAX),
            node_tasks_min: if request.tasks.is_some() { 1 } else { node_tasks_max },
            node_tasks_max,
            secs: run_secs(spec),
            millicpus_per_task: ((request.cpus_per_task.unwrap_or(1.0) * 1000.0).round() as u64).max(1),
            other: mesos_capacity::quantities(&request.other),
            required,
            excluded: request.excluded_nodes.iter().cloned().collect(),
            constraints: request.constraints.iter().cloned().map(constraint).collect(),
            request,
        }
    }

    /// Returns the period that a job occupies at most.
    pub(super) fn period(&self, start: Timestamp) -> Range<Timestamp> {
        start..start.after_secs(self.secs)
    }

    /// Returns the ranks and GPUs that the nodes must have in total, where the request states a total.
    pub(super) fn totals(&self) -> (u32, u32) {
        let gpus = if let Some(Gpus::Total(n)) = self.request.gpus { n } else { 0 };
        (self.request.tasks.unwrap_or(0), gpus)
    }

    /// Returns whether the job would take CPUs that jobs with GPUs need.
    pub(super) fn strands_gpus(&self, node: &Node) -> bool {
        !node.total.get(&Name::GPUS).is_zero()
            && !matches!(
                self.request.gpus,
                Some(Gpus::Total(1..) | Gpus::PerNode(1..) | Gpus::PerTask(1..) | Gpus::Share(_))
            )
    }

    /// Returns the `gpus` that a job with a share takes on `node`, or `None` if the share is not possible there.
    fn gpus_of_share(&self, node: &Node) -> Option<Scalar> {
        let Some(Gpus::Share(share)) = self.request.gpus else { return None };
        // An agent that is down has not told this master about its GPUs.
        let gpu_mib = node.gpu_mib.or((node.state == NodeState::Down).then_some(u64::MAX));
        share.of_gpu(gpu_mib?)
    }

    /// Returns the job's fraction of a GPU of `node`. An amount of memory can also come to a whole GPU, which is not shared.
    pub(super) fn gpu_share_on(&self, node: &Node) -> Option<Scalar> {
        self.gpus_of_share(node).filter(|gpus| !gpus.is_whole())
    }

    /// Returns whether the job needs no share of a GPU, or could have its share on `node`.
    pub(super) fn can_share_on(&self, node: &Node) -> bool {
        !matches!(self.request.gpus, Some(Gpus::Share(_))) || self.gpus_of_share(node).is_some()
    }

    /// Returns whether the node's name, partitions and attributes suit the job.
    pub(super) fn admits(&self, node: &Node) -> bool {
        let Request { features, partitions, .. } = &self.request;
        let takes_any_host = self.required.len() < self.nodes_max as usize;
        let is_eligible = takes_any_host || self.required.contains(node.host());
        if !is_eligible || self.excluded.contains(node.host()) {
            return false;
        }
        let has_partition = partitions.is_empty() || partitions.iter().any(|it| node.partitions.contains(it));
        let has_features =
            features.is_empty() || features.iter().any(|all| all.iter().all(|it| node.has_feature(it)));
        has_partition
            && has_features
            && self.can_share_on(node)
            && are_satisfied(&self.constraints, &node.description, std::iter::empty(), None)
    }

    /// Returns the resources of a part.
    pub(super) fn needs(&self, part: &Part<'_>, role: &str) -> Quantities {
        let all = |name: Name| part.node.usable(role).get(&name).thousandths();
        let mut cpus = self.millicpus_per_task.saturating_mul(part.tasks.into());
        let mut gpus = match self.request.gpus {
            Some(Gpus::PerNode(n)) => 1000 * u64::from(n),
            Some(Gpus::PerTask(n)) => (1000 * u64::from(n)).saturating_mul(part.tasks.into()),
            Some(Gpus::Share(_)) => self.gpus_of_share(part.node).unwrap_or_default().thousandths(),
            Some(Gpus::Total(_)) | None => 1000 * u64::from(part.gpus),
        };
        let all_mib = || (all(Name::MEM) / 1000).min(self.memory_max_mib()).max(1);
        let mib = match self.request.memory {
            Some(Memory::PerNode(0) | Memory::PerCpu(0)) => all_mib(),
            Some(Memory::PerNode(mib)) => mib,
            Some(Memory::PerCpu(mib)) => mib.saturating_mul(cpus).div_ceil(1000),
            None if self.request.is_exclusive => all_mib(),
            None => DEFAULT_MIB_PER_CPU.saturating_mul(cpus).div_ceil(1000).max(DEFAULT_MIB_MIN),
        };
        if self.request.is_exclusive {
            (cpus, gpus) = (cpus.max(all(Name::CPUS)), gpus.max(all(Name::GPUS)));
        }
        let mut needs = self.other.clone();
        for (name, amount) in [(Name::CPUS, cpus), (Name::GPUS, gpus), (Name::MEM, mib.saturating_mul(1000))]
        {
            needs.set(name, Scalar::from_thousandths(amount));
        }
        needs
    }

    fn memory_max_mib(&self) -> u64 {
        self.request.memory_max_mib.unwrap_or(u64::MAX)
    }

    /// Returns the smallest part that a node of the job can have.
    pub(super) fn smallest_part<'a>(&self, index: usize, node: &'a Node) -> Part<'a> {
        Part { index, node, tasks: self.node_tasks_min, gpus: self.totals().1.min(1) }
    }

    /// Returns the largest part that fits in `free`.
    pub(super) fn largest_part<'a>(
        &self,
        index: usize,
        node: &'a Node,
        free: &Quantities,
        role: &str,
    ) -> Option<Part<'a>> {
        let smallest = self.smallest_part(index, node);
        let fits = |tasks| {
            let needs = self.needs(&Part { tasks, ..smallest }, role);
            free.contains(&needs) && needs.get(&Name::MEM) <= Scalar::from_units(self.memory_max_mib())
        };
        let by_cpus = free.get(&Name::CPUS).thousandths() / self.millicpus_per_task;
        let (low, high) = (smallest.tasks, by_cpus.min(self.node_tasks_max.into()) as u32);
        if high < low || !fits(low) {
            return None;
        }
        Some(Part {
            tasks: largest(low, high, fits),
            gpus: whole(free.get(&Name::GPUS)).min(self.totals().1),
            ..smallest
        })
    }

    /// Returns the largest parts that fit on `nodes` when they are empty.
    pub(super) fn largest_parts<'a>(
        &self,
        nodes: impl Iterator<Item = &'a Node>,
        role: &str,
    ) -> Vec<Part<'a>> {
        nodes.filter_map(|node| self.largest_part(0, node, &node.usable(role), role)).collect()
    }

    /// Drops the optional nodes of a job with a range of nodes until it is within `limits`. Returns whether it is.
    pub(super) fn shrink_to(&self, parts: &mut Vec<Part<'_>>, limits: &Limits, role: &str) -> bool {
        let mut total = parts.iter().fold(Quantities::new(), |sum, part| sum + &self.needs(part, role));
        while limits.iter().any(|(name, limit)| total.get(name) > limit) {
            let can_shrink = self.totals() == (0, 0) && parts.len() > self.nodes_min as usize;
            let optional = parts.iter().rposition(|it| !self.required.contains(it.node.host()));
            let Some(index) = optional.filter(|_| can_shrink) else { return false };
            total -= &self.needs(&parts.remove(index), role);
        }
        true
    }

    /// Selects the job's nodes from the largest parts, which are in order of preference, and divides the job among them.
    pub(super) fn divide<'a>(&self, candidates: Vec<Part<'a>>) -> Option<Vec<Part<'a>>> {
        if self.request.partitions.len() <= 1 {
            return self.divide_among(candidates);
        }
        self.request.partitions.iter().find_map(|name| {
            self.divide_among(
                candidates.iter().filter(|it| it.node.partitions.contains(name)).copied().collect(),
            )
        })
    }

    /// Returns the first of the job's partitions that has all these nodes.
    pub(super) fn partition_of(&self, parts: &[Part<'_>]) -> String {
        let has_all = |name: &&String| parts.iter().all(|it| it.node.partitions.contains(name));
        self.request.partitions.iter().find(has_all).cloned().unwrap_or_default()
    }

    fn divide_among<'a>(&self, mut candidates: Vec<Part<'a>>) -> Option<Vec<Part<'a>>> {
        let (tasks, gpus) = self.totals();
        let mut required = Vec::new();
        for host in &self.required {
            required.push(candidates.remove(candidates.iter().position(|it| it.node.host() == host)?));
        }
        // Nodes that hold an even part are equally good. If there are too few of them, only size counts.
        let mut parts = [(self.nodes_min, self.nodes_min), (1, 1), (u32::MAX, 1)].into_iter().find_map(
            |(gpu_divisor, task_divisor)| {
                let enough = (gpus.div_ceil(gpu_divisor.max(1)), tasks.div_ceil(task_divisor.max(1)));
                candidates.sort_by_key(|it| Reverse((it.gpus.min(enough.0), it.tasks.min(enough.1))));
                self.shortest_prefix(required.iter().chain(&candidates).copied())
            },
        )?;
        parts.sort_by_key(|it| it.index);
        if tasks > 0 {
            let divide = if self.spreads_ranks() { level } else { pack };
            divide(parts.iter_mut().map(|it| &mut it.tasks).collect(), tasks);
        }
        level(parts.iter_mut().map(|it| &mut it.gpus).collect(), gpus);
        Some(parts)
    }

    /// Ranks fill node after node, as in Slurm, unless the request suggests that all nodes do equal work.
    fn spreads_ranks(&self) -> bool {
        self.request.is_exclusive || self.request.tasks_per_node.is_some() || self.request.gpus.is_some()
    }

    /// Takes candidates until they hold the job. A job with a range of nodes takes as many as it may.
    fn shortest_prefix<'a>(&self, candidates: impl Iterator<Item = Part<'a>>) -> Option<Vec<Part<'a>>> {
        let (mut missing, mut parts, mut is_enough) = (self.totals(), Vec::new(), false);
        for part in candidates.take(self.nodes_max as usize) {
            missing = (missing.0.saturating_sub(part.tasks), missing.1.saturating_sub(part.gpus));
            parts.push(part);
            is_enough = missing == (0, 0) && parts.len() >= self.nodes_min as usize;
            if is_enough && self.request.nodes_max.is_none() {
                break;
            }
        }
        is_enough.then_some(parts)
    }
}

/// Lowers the last counts first, but none below 1, until they add up to `total`.
fn pack(counts: Vec<&mut u32>, total: u32) {
    let mut spare = total.saturating_sub(counts.len() as u32);
    for count in counts {
        let extra = spare.min(count.saturating_sub(1));
        (*count, spare) = (1 + extra, spare - extra);
    }
}

/// Lowers the counts until they add up to `total`, and leaves them as equal as possible. The first get the remainder.
fn level(counts: Vec<&mut u32>, total: u32) {
    let sum_up_to = |level: u32| counts.iter().map(|count| u64::from(level.min(**count))).sum::<u64>();
    let level = largest(0, total, |level| sum_up_to(level) <= total.into());
    let mut remainder = u64::from(total) - sum_up_to(level);
    for count in counts.into_iter().filter(|count| **count > level) {
        *count = level + u32::from(remainder > 0);
        remainder = remainder.saturating_sub(1);
    }
}

/// Returns the largest number in `low..=high` that fits, by binary search. `low` must fit.
fn largest(mut low: u32, mut high: u32, fits: impl Fn(u32) -> bool) -> u32 {
    while low < high {
        let middle = high - (high - low) / 2;
        (low, high) = if fits(middle) { (middle, high) } else { (low, middle - 1) };
    }
    low
}
