//! The result of an allocation cycle: offers and inverse offers.
#![allow(missing_docs)] // Most fields are named for what they hold.

use mesos_api::resources::Resources;
use mesos_api::v1::{AgentId, FrameworkId, Unavailability};

/// The result of one allocation cycle.
///
/// The resources are already charged to the frameworks. They stay charged until
/// [`recover_resources`](crate::Allocator::recover_resources) is called.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Allocation {
    /// One entry per framework, in the order of each framework's first offer.
    pub frameworks: Vec<FrameworkAllocation>,
    pub inverse_offers: Vec<InverseAllocation>,
}

/// An inverse offer, which asks a framework to vacate an agent before maintenance.
#[derive(Clone, Debug, PartialEq)]
pub struct InverseAllocation {
    pub framework_id: FrameworkId,
    pub agent_id: AgentId,
    pub unavailability: Unavailability,
}

/// All offers to one framework.
#[derive(Clone, Debug, PartialEq)]
pub struct FrameworkAllocation {
    pub framework_id: FrameworkId,
    /// At most one offer per agent and role.
    pub offers: Vec<AgentAllocation>,
}

/// An offer of one agent's resources to a framework in one of its roles.
#[derive(Clone, Debug, PartialEq)]
pub struct AgentAllocation {
    pub agent_id: AgentId,
    pub role: String,
    /// Each entry is allocated to `role`.
    pub resources: Resources,
}

impl Allocation {
    /// Returns true if there are neither offers nor inverse offers.
    pub fn is_empty(&self) -> bool {
        self.frameworks.is_empty() && self.inverse_offers.is_empty()
    }

    /// Returns the total number of offers across all frameworks.
    pub fn n_offers(&self) -> usize {
        self.frameworks.iter().map(|framework| framework.offers.len()).sum()
    }
}
