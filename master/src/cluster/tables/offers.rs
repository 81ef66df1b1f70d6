//! Removes offers and inverse offers from the tables.

use std::sync::Arc;

use mesos_api::internal::{RescindInverseOfferMessage, RescindResourceOfferMessage};
use mesos_api::v1::allocator::InverseOfferStatus;
use mesos_api::v1::{AgentId, Filters, FrameworkId, OfferId};

use crate::cluster::Cluster;
use crate::cluster::effect::{AllocatorCall, FrameworkEvent};
use crate::cluster::records::offer::{InverseOfferRecord, OfferRecord};

impl Cluster {
    /// Removes an offer. The caller decides what happens to its resources.
    pub(crate) fn take_offer(&mut self, id: &OfferId) -> Option<Arc<OfferRecord>> {
        let offer = self.offers.take(id)?;
        self.frameworks.remove_offer(&offer);
        self.agents.remove_offer(offer.agent_id(), id);
        Some(offer)
    }

    /// Removes an offer and recovers its resources without notifying the framework.
    pub(crate) fn discard_offer(&mut self, id: &OfferId, filters: Option<Filters>) {
        if let Some(offer) = self.take_offer(id) {
            self.recover_offer(offer, filters);
        }
    }

    fn recover_offer(&mut self, offer: Arc<OfferRecord>, filters: Option<Filters>) {
        let (framework_id, agent_id) = (offer.framework_id().clone(), offer.agent_id().clone());
        self.recover_offered(&framework_id, &agent_id, Arc::unwrap_or_clone(offer).resources, filters);
    }

    /// Discards an offer that its framework did not want, and passes the agent on to other frameworks.
    pub(crate) fn decline_offer(&mut self, id: &OfferId, filters: Option<Filters>) {
        let Some(offer) = self.take_offer(id) else { return };
        let pass_on = AllocatorCall::pass_on(&offer);
        self.recover_offer(offer, filters);
        self.allocator(pass_on);
    }

    /// Removes an offer, recovers its resources and notifies the framework.
    pub(crate) fn rescind_offer(&mut self, id: &OfferId) {
        self.rescind_offer_for(id, None);
    }

    /// Rescinds an offer and sets an offer filter, so that the framework is not offered the resources again
    /// until the filter expires.
    pub(crate) fn rescind_offer_for(&mut self, id: &OfferId, filters: Option<Filters>) {
        let Some(offer) = self.offers.get(id).cloned() else { return };
        self.send_to_framework(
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

    /// Removes all of a framework's offers and inverse offers. Sends rescind events if `notify` is true.
    pub(crate) fn withdraw_offers_of_framework(&mut self, framework_id: &FrameworkId, notify: bool) {
        let Some(framework) = self.frameworks.get(framework_id) else { return };
        let (offers, inverse_offers) = (framework.offers.clone(), framework.inverse_offers.clone());
        for id in &inverse_offers {
            if notify {
                self.rescind_inverse_offer(id);
            } else {
                self.discard_inverse_offer(id);
            }
        }
        for id in &offers {
            if notify {
                self.rescind_offer(id);
            } else {
                self.discard_offer(id, None);
            }
        }
    }

    /// Removes an inverse offer and notifies the framework. The allocator may issue a new one.
    pub(crate) fn rescind_inverse_offer(&mut self, id: &OfferId) {
        let Some(offer) = self.offers.inverse().get(id).cloned() else { return };
        let message = RescindInverseOfferMessage { inverse_offer_id: id.clone() };
        self.send_to_framework(&offer.framework_id, FrameworkEvent::RescindInverse(message));
        self.discard_inverse_offer(id);
    }

    /// Removes an inverse offer without notifying the framework. The allocator may issue a new one.
    pub(crate) fn discard_inverse_offer(&mut self, id: &OfferId) {
        self.remove_inverse_offer(id, None, None);
    }

    pub(crate) fn remove_inverse_offer(
        &mut self,
        id: &OfferId,
        status: Option<InverseOfferStatus>,
        filters: Option<Filters>,
    ) {
        let Some(offer) = self.offers.take_inverse(id) else { return };
        let InverseOfferRecord { framework_id, agent_id, .. } = Arc::unwrap_or_clone(offer);
        self.frameworks.remove_inverse_offer(&framework_id, id);
        self.agents.remove_inverse_offer(&agent_id, id);
        self.allocator(AllocatorCall::UpdateInverseOffer { framework_id, agent_id, status, filters });
    }

    /// Adds an offer, and lists it with its framework and its agent.
    pub(crate) fn add_offer(&mut self, offer: OfferRecord) {
        self.frameworks.add_offer(&offer, self.now);
        self.agents.add_offer(offer.agent_id(), offer.id());
        self.offers.add(offer);
    }

    /// Adds an inverse offer, and lists it with its framework and its agent.
    pub(crate) fn add_inverse_offer(&mut self, id: OfferId, offer: InverseOfferRecord) {
        self.frameworks.add_inverse_offer(&offer.framework_id, &id);
        self.agents.add_inverse_offer(&offer.agent_id, &id);
        self.offers.add_inverse(id, offer);
    }
}
