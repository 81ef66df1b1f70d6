//! Removes offers and inverse offers from the tables.

use std::sync::Arc;

use api::internal::{RescindInverseOfferMessage, RescindResourceOfferMessage};
use api::v1::allocator::InverseOfferStatus;
use api::v1::{AgentId, Filters, FrameworkId, OfferId};

use crate::cluster::Cluster;
use crate::cluster::effect::{AllocatorCall, FrameworkEvent};
use crate::cluster::offers::{InverseOfferRecord, OfferRecord};

impl Cluster {
    /// Removes an offer. The caller decides what happens to its resources.
    pub(crate) fn take_offer(&mut self, id: &OfferId) -> Option<Arc<OfferRecord>> {
        let offer = self.offers.remove(id)?;
        if let Some(framework) = self.frameworks.get_mut(offer.framework_id()) {
            framework.offers.remove(id);
        }
        if let Some(agent) = self.agents.get_mut(offer.agent_id()) {
            agent.offers.remove(id);
        }
        Some(offer)
    }

    /// Removes an offer and recovers its resources. The framework is not told.
    pub(crate) fn discard_offer(&mut self, id: &OfferId, filters: Option<Filters>) {
        if let Some(offer) = self.take_offer(id) {
            let (framework_id, agent_id) = (offer.framework_id().clone(), offer.agent_id().clone());
            self.recover_offered(&framework_id, &agent_id, Arc::unwrap_or_clone(offer).resources, filters);
        }
    }

    /// Removes an offer, recovers its resources and tells the framework.
    pub(crate) fn rescind_offer(&mut self, id: &OfferId) {
        self.rescind_offer_for(id, None);
    }

    /// Likewise. The framework is not offered the resources again while the filter holds.
    pub(crate) fn rescind_offer_for(&mut self, id: &OfferId, filters: Option<Filters>) {
        let Some(offer) = self.offers.get(id).cloned() else { return };
        self.tell(
            offer.framework_id(),
            FrameworkEvent::Rescind(RescindResourceOfferMessage { offer_id: id.clone() }),
        );
        self.count_of(offer.framework_id(), "offers/rescinded", 1);
        self.discard_offer(id, filters);
    }

    /// Rescinds all offers and inverse offers of an agent.
    pub(crate) fn rescind_offers_of_agent(&mut self, agent_id: &AgentId) {
        let Some(agent) = self.agents.get(agent_id) else { return };
        let (offers, inverse_offers) = (agent.offers.clone(), agent.inverse_offers.clone());
        for id in &offers {
            self.rescind_offer(id);
        }
        for id in &inverse_offers {
            self.rescind_inverse_offer(id);
        }
    }

    /// Removes all offers and inverse offers of a framework. `tell` says whether it is told.
    pub(crate) fn withdraw_offers_of_framework(&mut self, framework_id: &FrameworkId, tell: bool) {
        let Some(framework) = self.frameworks.get(framework_id) else { return };
        let (offers, inverse_offers) = (framework.offers.clone(), framework.inverse_offers.clone());
        for id in &inverse_offers {
            if tell {
                self.rescind_inverse_offer(id);
            } else {
                self.discard_inverse_offer(id);
            }
        }
        for id in &offers {
            if tell {
                self.rescind_offer(id);
            } else {
                self.discard_offer(id, None);
            }
        }
    }

    /// Removes an inverse offer and tells the framework. The allocator may make a new one.
    pub(crate) fn rescind_inverse_offer(&mut self, id: &OfferId) {
        let Some(offer) = self.inverse_offers.get(id).cloned() else { return };
        let message = RescindInverseOfferMessage { inverse_offer_id: id.clone() };
        self.tell(&offer.framework_id, FrameworkEvent::RescindInverse(message));
        self.discard_inverse_offer(id);
    }

    /// Removes an inverse offer without telling the framework. The allocator may make a new one.
    pub(crate) fn discard_inverse_offer(&mut self, id: &OfferId) {
        self.end_inverse_offer(id, None, None);
    }

    pub(crate) fn end_inverse_offer(
        &mut self,
        id: &OfferId,
        status: Option<InverseOfferStatus>,
        filters: Option<Filters>,
    ) {
        let Some(offer) = self.inverse_offers.remove(id) else { return };
        let InverseOfferRecord { framework_id, agent_id, .. } = Arc::unwrap_or_clone(offer);
        if let Some(framework) = self.frameworks.get_mut(&framework_id) {
            framework.inverse_offers.remove(id);
        }
        if let Some(agent) = self.agents.get_mut(&agent_id) {
            agent.inverse_offers.remove(id);
        }
        self.allocator(AllocatorCall::UpdateInverseOffer { framework_id, agent_id, status, filters });
    }
}
