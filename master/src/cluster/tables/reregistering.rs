//! The agents whose reregistration waits for the registry, and the load that they cause.

use std::collections::BTreeMap;
use std::ops::{Add, Sub};

use mesos_api::v1::AgentId;

/// Agents whose reregistration waits for the registry.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reregistering {
    /// The size in bytes of each agent's message.
    sizes: BTreeMap<AgentId, usize>,
    n_bytes: usize,
}

impl Reregistering {
    pub(crate) fn insert(&mut self, id: AgentId, n_bytes: usize) {
        self.remove(&id);
        self.sizes.insert(id, n_bytes);
        self.n_bytes += n_bytes;
    }

    pub(crate) fn remove(&mut self, id: &AgentId) {
        self.n_bytes -= self.sizes.remove(id).unwrap_or_default();
    }

    pub(crate) fn contains(&self, id: &AgentId) -> bool {
        self.sizes.contains_key(id)
    }

    pub(crate) fn load(&self) -> Load {
        Load { n_agents: self.sizes.len(), n_bytes: self.n_bytes }
    }
}

/// A number of agents, and the size of their reregistration messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) n_agents: usize,
    pub(crate) n_bytes: usize,
}

impl Add for Load {
    type Output = Load;

    fn add(self, other: Load) -> Load {
        Load { n_agents: self.n_agents + other.n_agents, n_bytes: self.n_bytes + other.n_bytes }
    }
}

impl Sub for Load {
    type Output = Load;

    fn sub(self, other: Load) -> Load {
        Load { n_agents: self.n_agents - other.n_agents, n_bytes: self.n_bytes - other.n_bytes }
    }
}
