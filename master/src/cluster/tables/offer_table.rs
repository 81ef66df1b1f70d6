//! The table of outstanding offers and inverse offers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use mesos_api::v1::{FrameworkId, OfferId};

use crate::cluster::records::offer::{InverseOfferRecord, InverseOffers, OfferRecord, Offers};

/// Dereferences to the offers.
#[derive(Debug, Default)]
pub(crate) struct OfferTable {
    offers: Offers,
    inverse: InverseOffers,
    /// The offers that wait for a later batch to their framework, oldest first. Some may have been rescinded. No queue is empty.
    unsent: BTreeMap<FrameworkId, VecDeque<OfferId>>,
}

impl std::ops::Deref for OfferTable {
    type Target = Offers;

    fn deref(&self) -> &Offers {
        &self.offers
    }
}

impl OfferTable {
    pub(crate) fn inverse(&self) -> &InverseOffers {
        &self.inverse
    }

    pub(super) fn add(&mut self, offer: OfferRecord) {
        self.offers.insert(offer.id().clone(), Arc::new(offer));
    }

    pub(super) fn take(&mut self, id: &OfferId) -> Option<Arc<OfferRecord>> {
        self.offers.remove(id)
    }

    pub(super) fn add_inverse(&mut self, id: OfferId, offer: InverseOfferRecord) {
        self.inverse.insert(id, Arc::new(offer));
    }

    pub(super) fn take_inverse(&mut self, id: &OfferId) -> Option<Arc<InverseOfferRecord>> {
        self.inverse.remove(id)
    }

    /// Queues offers for their framework. Returns whether others were waiting already.
    pub(crate) fn queue(&mut self, framework_id: &FrameworkId, ids: impl Into<VecDeque<OfferId>>) -> bool {
        let mut ids = ids.into();
        if let Some(waiting) = self.unsent.get_mut(framework_id) {
            waiting.append(&mut ids);
            return true;
        }
        if !ids.is_empty() {
            self.unsent.insert(framework_id.clone(), ids);
        }
        false
    }

    pub(crate) fn take_unsent(&mut self, framework_id: &FrameworkId) -> VecDeque<OfferId> {
        self.unsent.remove(framework_id).unwrap_or_default()
    }
}
