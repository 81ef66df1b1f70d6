//! Validates the offers in an ACCEPT.

use std::collections::BTreeSet;
use std::sync::Arc;

use libprocess::quoted;
use mesos_api::v1::{AgentId, FrameworkId, OfferId};

use crate::cluster::records::offer::{OfferRecord, Offers};

/// Why the offers in an ACCEPT call cannot be used.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum OfferError {
    #[error("No offers specified")]
    Empty,
    #[error("Duplicate offer {} in offer list", quoted(offer_id))]
    Duplicate { offer_id: OfferId },
    #[error("Offer {} is no longer valid", quoted(offer_id))]
    NotOutstanding { offer_id: OfferId },
    #[error("Offer {offer_id} has invalid framework {owner} while framework {framework_id} is expected")]
    WrongFramework { offer_id: OfferId, owner: FrameworkId, framework_id: FrameworkId },
    #[error(
        "Aggregated offers must be allocated to the same role. Offer {offer_id} uses role '{}' but another is using role '{}'",
        quoted(role),
        quoted(first_role)
    )]
    MultipleRoles { offer_id: OfferId, role: String, first_role: String },
    #[error(
        "Aggregated offers must belong to one single agent. Offer {offer_id} uses agent {agent_id} and agent {first_agent_id}"
    )]
    MultipleAgents { offer_id: OfferId, agent_id: AgentId, first_agent_id: AgentId },
}

/// Returns the offers if they are outstanding, belong to the framework, and have one role and one agent.
pub(crate) fn usable(
    ids: &[OfferId],
    framework_id: &FrameworkId,
    offers: &Offers,
) -> Result<Vec<Arc<OfferRecord>>, OfferError> {
    if ids.is_empty() {
        return Err(OfferError::Empty);
    }
    let mut seen = BTreeSet::new();
    if let Some(twice) = ids.iter().find(|id| !seen.insert(*id)) {
        return Err(OfferError::Duplicate { offer_id: twice.clone() });
    }
    let mut usable = Vec::with_capacity(ids.len());
    for id in ids {
        let offer = offers.get(id).ok_or_else(|| OfferError::NotOutstanding { offer_id: id.clone() })?;
        usable.push(offer.clone());
    }
    if let Some(foreign) = usable.iter().find(|offer| offer.framework_id() != framework_id) {
        return Err(OfferError::WrongFramework {
            offer_id: foreign.id().clone(),
            owner: foreign.framework_id().clone(),
            framework_id: framework_id.clone(),
        });
    }
    let first = &usable[0];
    if let Some(other) = usable.iter().find(|offer| offer.role != first.role) {
        return Err(OfferError::MultipleRoles {
            offer_id: other.id().clone(),
            role: other.role.clone(),
            first_role: first.role.clone(),
        });
    }
    if let Some(other) = usable.iter().find(|offer| offer.agent_id() != first.agent_id()) {
        return Err(OfferError::MultipleAgents {
            offer_id: other.id().clone(),
            agent_id: other.agent_id().clone(),
            first_agent_id: first.agent_id().clone(),
        });
    }
    Ok(usable)
}
