//! Outstanding offers and inverse offers.

use std::sync::Arc;

use imbl::OrdMap;
use libprocess::Time;
use mesos_api::resources::Resources;
use mesos_api::v1::resource::AllocationInfo;
use mesos_api::v1::{AgentId, FrameworkId, Offer, OfferId, Unavailability};

use crate::cluster::records::agent::Agent;

/// An outstanding offer.
#[derive(Debug, Clone)]
pub struct OfferRecord {
    pub(in crate::cluster) id: OfferId,
    pub(in crate::cluster) framework_id: FrameworkId,
    pub(in crate::cluster) agent_id: AgentId,
    /// What is offered.
    pub resources: Resources,
    /// The role to which the resources are allocated.
    pub role: String,
    /// When it was made, by the wall clock.
    pub made: Time,
    /// `made` by the monotonic clock.
    pub outstanding_since: Time,
}

impl OfferRecord {
    /// Returns the offer's ID.
    pub fn id(&self) -> &OfferId {
        &self.id
    }

    /// Returns the framework that holds the offer.
    pub fn framework_id(&self) -> &FrameworkId {
        &self.framework_id
    }

    /// Returns the agent that has the resources.
    pub fn agent_id(&self) -> &AgentId {
        &self.agent_id
    }

    pub(crate) fn allocation_info(&self) -> Option<AllocationInfo> {
        Some(AllocationInfo { role: Some(self.role.clone()) })
    }

    /// Builds the full `Offer` message. Fields that a framework does not understand are stripped later.
    pub(crate) fn to_offer(&self, agent: &Agent) -> Offer {
        let executors = agent.executors.get(&self.framework_id);
        Offer {
            id: self.id.clone(),
            framework_id: self.framework_id.clone(),
            agent_id: agent.id.clone(),
            hostname: agent.info.hostname.clone(),
            url: Some(agent.url()),
            domain: agent.info.domain.clone(),
            resources: self.resources.to_messages(),
            attributes: agent.info.attributes.clone(),
            executor_ids: executors.map(|executors| executors.keys().cloned().collect()).unwrap_or_default(),
            unavailability: agent.unavailability,
            allocation_info: self.allocation_info(),
        }
    }
}

pub(crate) type Offers = OrdMap<OfferId, Arc<OfferRecord>>;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct InverseOfferRecord {
    pub framework_id: FrameworkId,
    pub agent_id: AgentId,
    pub unavailability: Unavailability,
}

/// Offers and inverse offers share one sequence of ids.
pub(crate) type InverseOffers = OrdMap<OfferId, Arc<InverseOfferRecord>>;
