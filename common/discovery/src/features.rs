//! What agents can do for a service. Offers do not tell, so each agent reports it to the master, and clients ask there.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The key of a task's label. An agent that cannot enforce the task's limits then runs the task without them.
pub const OPTIONAL_LIMITS_LABEL: &str = "mesos.optional-limits";

/// A variable of a command without an image. Missing mount points are then created in its mount namespace. An agent
/// without mount namespaces puts copies and symlinks into the sandbox instead of refusing the volumes.
pub const PORTABLE_MOUNTS_VARIABLE: &str = "MESOS_PORTABLE_MOUNTS";

/// An ability that depends on an agent's isolators.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Feature {
    /// The network `mesos-bridge`, and the names of a stack.
    Bridge,
    /// A bridge on which stacks work. Unlike a missing bridge, a broken one moves no stack to the host's network.
    WorkingBridge,
    /// Images in the Mesos containerizer.
    Images,
    /// A mount namespace for each container.
    Mounts,
    /// Mounts of secrets and shipped files.
    FileMounts,
    /// Enforced CPU limits.
    CpuLimits,
    /// Enforced memory limits.
    MemoryLimits,
    /// See setrlimit(2).
    Rlimits,
    /// A private `/dev/shm`.
    SharedMemory,
    /// A feature of a later release.
    #[serde(other)]
    Unknown,
}

/// Something that an agent has tried on its machine, and that does not work. The agent still runs all other work.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Defect {
    /// Completes "This machine …", as in `cannot run images`.
    pub what: String,
    /// The cause and the remedy.
    pub why: String,
    /// The features that the agent lacks for this reason.
    pub disables: BTreeSet<Feature>,
}

impl Defect {
    /// Returns a defect that disables no feature.
    pub fn new(what: impl Into<String>, why: impl Into<String>) -> Defect {
        Defect { what: what.into(), why: why.into(), disables: BTreeSet::new() }
    }
}

/// An agent sends this after each registration, and when it changes. An agent that does not is assumed to have all features.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentFeatures {
    /// What the agent cannot do.
    pub missing: BTreeSet<Feature>,
    /// What does not work on its machine. A feature can also be missing because `--isolation` does not ask for it.
    #[serde(default)]
    pub defects: Vec<Defect>,
    /// The memory of its smallest GPU in MiB, or 0 if the driver does not say. `None` if it cannot share GPUs.
    #[serde(default)]
    pub gpu_mib: Option<u64>,
    /// How many of the GPUs in its resources have stopped working.
    #[serde(default)]
    pub n_broken_gpus: u32,
}

/// The response of the master's `GET /features`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterFeatures {
    /// The number of admitted agents.
    pub agents: usize,
    /// The number of their distinct addresses.
    pub machines: usize,
    /// The number of agents that have just registered, and are about to report their features.
    pub pending: usize,
    /// The number of agents that lack each feature, unless it is 0.
    pub missing: BTreeMap<Feature, usize>,
    /// For each feature that a [`Defect`] disables, the cause and the remedy on one such agent.
    #[serde(default)]
    pub causes: BTreeMap<Feature, String>,
}

impl ClusterFeatures {
    /// Returns whether there are agents, and none of them has `feature`.
    pub fn lacks(&self, feature: Feature) -> bool {
        self.missing.get(&feature) == Some(&self.agents)
    }
}
