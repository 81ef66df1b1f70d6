//! DECLINE: returns offers to the allocator, with a filter.

use mesos_api::v1::FrameworkId;
use mesos_api::v1::scheduler::call::Decline;

use crate::cluster::Cluster;

impl Cluster {
    pub(crate) fn decline(&mut self, framework_id: &FrameworkId, decline: Decline) {
        self.count("master/messages_decline_offers");
        let filters = decline.filters.unwrap_or_default();
        let mut n_declined = 0;
        for id in &decline.offer_ids {
            // Offers that were rescinded, or that belong to another framework, are ignored.
            if self.offers.get(id).is_some_and(|offer| offer.framework_id() == framework_id) {
                n_declined += 1;
                self.decline_offer(id, Some(filters));
            }
        }
        self.count_of(framework_id, "offers/declined", n_declined);
    }
}
