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

/// An agent sends this after each registration. An agent that does not is assumed to have all features.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentFeatures {
    /// What the agent cannot do.
    pub missing: BTreeSet<Feature>,
}

/// The response of the master's `GET /features`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterFeatures {
    /// The number of admitted agents.
    pub agents: usize,
    /// The number of their distinct addresses.
    pub machines: usize,
    /// The number of agents that have just registered, and are about to report their features.
    #[serde(default)]
    pub pending: usize,
    /// The number of agents that lack each feature, unless it is 0.
    pub missing: BTreeMap<Feature, usize>,
}

impl ClusterFeatures {
    /// Returns whether there are agents, and none of them has `feature`.
    pub fn lacks(&self, feature: Feature) -> bool {
        self.missing.get(&feature) == Some(&self.agents)
    }
}
