//! Chooses the nodes, CPUs and GPUs of a step within its job, as srun(1) describes.

use std::cmp::Reverse;

use mesos_batch_api::{Gpus, NodeShare};
use serde::{Deserialize, Serialize};

/// Bounds the processes that one request starts.
const TASKS_PER_NODE_MAX: u32 = 1024;

/// What a step asks for.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StepRequest {
    /// For `sacct`.
    pub name: String,
    /// By default, the required nodes, or else all nodes of the job. Never more than there are ranks.
    pub nodes: Option<u32>,
    /// Makes `nodes` a minimum.
    pub nodes_max: Option<u32>,
    /// By default, as many ranks as the job has on the step's nodes, or as many as fit with `cpus_per_task`.
    pub tasks: Option<u32>,
    /// Ignored if it contradicts `tasks`.
    pub tasks_per_node: Option<u32>,
    /// Defaults to 1.
    pub cpus_per_task: Option<f64>,
    /// Without it, the ranks see all of the job's GPUs, and hold none.
    pub gpus: Option<Gpus>,
    /// Hostnames.
    pub required_nodes: Vec<String>,
    /// Hostnames.
    pub excluded_nodes: Vec<String>,
    /// Whether the step holds only the CPUs of its ranks, instead of all of the job's CPUs on its nodes.
    pub is_exact: bool,
    /// Whether the step neither waits for resources nor holds any.
    pub overlaps: bool,
}

/// What a step has on one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StepNode {
    /// The node's place among the job's nodes.
    pub index: usize,
    /// The number of ranks.
    pub tasks: u32,
    /// In thousandths of a CPU.
    pub millicpus: u64,
    /// Places among the job's GPUs on the node.
    pub gpus: Vec<u32>,
}

/// A step would not fit into its job even if no other step ran.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[allow(missing_docs)] // The messages describe the variants.
pub enum PlacementError {
    #[error(
        "Requested node configuration is not available: {0} is excluded, or is not one of the job's nodes"
    )]
    UnknownNode(String),
    #[error("Only allocated {available} nodes asked for {wanted}")]
    TooManyNodes { wanted: u32, available: u32 },
    #[error(
        "More processors requested than permitted: the job has {cpus} CPUs and {gpus} GPUs on {nodes} node(s)"
    )]
    TooLarge { cpus: f64, gpus: u32, nodes: usize },
}

/// The resources of a node that no step holds.
#[derive(Clone, Debug)]
pub(super) struct Free {
    pub(super) millicpus: u64,
    pub(super) gpus: Vec<u32>,
}

impl Free {
    pub(super) fn all_of(share: &NodeShare) -> Free {
        Free { millicpus: millicpus(share.cpus), gpus: (0..share.gpus).collect() }
    }
}

fn millicpus(cpus: f64) -> u64 {
    ((cpus * 1000.0).round() as u64).max(1)
}

/// A node that has room for at least one rank.
#[derive(Clone, Copy)]
struct Candidate<'a> {
    index: usize,
    share: &'a NodeShare,
    free: &'a Free,
    tasks_max: u32,
}

impl StepRequest {
    /// Returns `None` if the step has to wait for other steps. `free` has an entry for each node of `job`.
    pub(super) fn place(
        &self,
        job: &[NodeShare],
        free: &[Free],
    ) -> Result<Option<Vec<StepNode>>, PlacementError> {
        let n_nodes = self.node_count(job)?;
        let idle: Vec<Free> = job.iter().map(Free::all_of).collect();
        let alone = self.fit(n_nodes, job, &idle).ok_or_else(|| PlacementError::TooLarge {
            cpus: job.iter().map(|share| share.cpus).sum(),
            gpus: job.iter().map(|share| share.gpus).sum(),
            nodes: job.len(),
        })?;
        Ok(if self.overlaps { Some(alone) } else { self.fit(n_nodes, job, free) })
    }

    fn node_count(&self, job: &[NodeShare]) -> Result<usize, PlacementError> {
        let usable =
            || job.iter().map(|share| &share.host).filter(|host| !self.excluded_nodes.contains(host));
        if let Some(host) = self.required_nodes.iter().find(|&host| !usable().any(|it| it == host)) {
            return Err(PlacementError::UnknownNode(host.clone()));
        }
        let available = usable().count() as u32;
        let required = usable().filter(|host| self.required_nodes.contains(host)).count() as u32;
        let wanted = match (self.nodes, self.tasks.zip(self.tasks_per_node)) {
            (Some(nodes), _) => nodes.max(self.nodes_max.unwrap_or(0).min(available)),
            _ if required > 0 => required,
            (_, Some((tasks, per_node))) => tasks.div_ceil(per_node.max(1)).min(available),
            _ => available.max(1),
        };
        if wanted > available {
            return Err(PlacementError::TooManyNodes { wanted, available });
        }
        Ok(wanted.min(self.tasks.unwrap_or(wanted)).max(1) as usize)
    }

    /// Tries the first nodes that have room, and then the nodes with the most room.
    fn fit(&self, n_nodes: usize, job: &[NodeShare], free: &[Free]) -> Option<Vec<StepNode>> {
        let is_required = |share: &NodeShare| self.required_nodes.contains(&share.host);
        let n_required = job.iter().filter(|share| is_required(share)).count().min(n_nodes);
        let mut candidates: Vec<Candidate> = (job.iter().zip(free).enumerate())
            .map(|(index, (share, free))| Candidate {
                index,
                share,
                free,
                tasks_max: self.tasks_max(share, free),
            })
            .filter(|node| node.tasks_max > 0 && !self.excluded_nodes.contains(&node.share.host))
            .collect();
        if candidates.iter().filter(|node| is_required(node.share)).count() < n_required {
            return None;
        }
        candidates.sort_by_key(|node| !is_required(node.share));
        self.fill(candidates.get(..n_nodes)?.to_vec()).or_else(|| {
            candidates.sort_by_key(|node| {
                (!is_required(node.share), Reverse((node.tasks_max, node.free.gpus.len())))
            });
            self.fill(candidates[..n_nodes].to_vec())
        })
    }

    /// A job from `mesos submit` can have less than one CPU for each rank.
    fn task_millicpus(&self, share: &NodeShare) -> u64 {
        let of_job = millicpus(share.cpus) / u64::from(share.tasks.max(1));
        self.cpus_per_task.map_or(of_job.clamp(1, 1000), millicpus)
    }

    fn tasks_max(&self, share: &NodeShare, free: &Free) -> u32 {
        let by_cpus = match free.millicpus / self.task_millicpus(share) {
            _ if !self.is_exact && free.millicpus < millicpus(share.cpus) => 0,
            tasks => tasks.min(TASKS_PER_NODE_MAX.into()) as u32,
        };
        let gpus = free.gpus.len() as u32;
        match self.gpus {
            Some(Gpus::PerTask(each @ 1..)) => by_cpus.min(gpus / each),
            Some(Gpus::PerNode(wanted)) if gpus < wanted => 0,
            Some(Gpus::Total(1..)) if gpus == 0 => 0,
            _ => by_cpus,
        }
    }

    fn fill(&self, mut nodes: Vec<Candidate>) -> Option<Vec<StepNode>> {
        nodes.sort_by_key(|node| node.index);
        let tasks = self.task_counts(&nodes)?;
        let gpus = self.gpu_counts(&nodes, &tasks)?;
        let placed = nodes.iter().zip(tasks).zip(gpus).map(|((node, tasks), gpus)| {
            let own = self.task_millicpus(node.share) * u64::from(tasks);
            StepNode {
                index: node.index,
                tasks,
                millicpus: if self.is_exact { own } else { node.free.millicpus },
                gpus: match self.gpus {
                    Some(_) => node.free.gpus.iter().copied().take(gpus as usize).collect(),
                    None => (0..gpus).collect(),
                },
            }
        });
        Some(placed.collect())
    }

    fn task_counts(&self, nodes: &[Candidate]) -> Option<Vec<u32>> {
        let usual = |node: &Candidate| {
            let by_cpus = self
                .cpus_per_task
                .filter(|_| self.tasks.is_none())
                .map(|each| (node.share.cpus / each) as u32);
            self.tasks_per_node.or(by_cpus).unwrap_or(node.share.tasks).max(1)
        };
        let Some(total) = self.tasks else {
            return nodes.iter().map(|node| Some(usual(node)).filter(|&it| it <= node.tasks_max)).collect();
        };
        // The job's own layout is filled before any node gets more ranks than that.
        let preferred: Vec<u32> = nodes.iter().map(|node| usual(node).min(node.tasks_max)).collect();
        let n_preferred = total.min(preferred.iter().sum());
        let counts = spread(vec![0; nodes.len()], n_preferred, |at| preferred[at])?;
        spread(counts, total - n_preferred, |at| nodes[at].tasks_max)
    }

    fn gpu_counts(&self, nodes: &[Candidate], tasks: &[u32]) -> Option<Vec<u32>> {
        match self.gpus {
            None | Some(Gpus::Share(_)) => Some(nodes.iter().map(|node| node.share.gpus).collect()),
            Some(Gpus::PerNode(each)) => Some(vec![each; nodes.len()]),
            Some(Gpus::PerTask(each)) => Some(tasks.iter().map(|tasks| tasks * each).collect()),
            Some(Gpus::Total(total)) => {
                spread(vec![0; nodes.len()], total, |at| nodes[at].free.gpus.len() as u32)
            }
        }
    }
}

/// Adds `left` to `counts` round-robin. Returns `None` if the limits leave too little room.
fn spread(mut counts: Vec<u32>, mut left: u32, limit: impl Fn(usize) -> u32) -> Option<Vec<u32>> {
    while left > 0 {
        let before = left;
        for (at, count) in counts.iter_mut().enumerate() {
            if left > 0 && *count < limit(at) {
                *count += 1;
                left -= 1;
            }
        }
        if left == before {
            return None;
        }
    }
    Some(counts)
}
