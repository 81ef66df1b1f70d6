//! Inverse offers, which ask frameworks to vacate agents before maintenance.

use std::collections::BTreeMap;

use libprocess::quoted;
use mesos_allocator::InverseAllocation;
use mesos_api::internal::InverseOffersMessage;
use mesos_api::v1::allocator::InverseOfferStatus;
use mesos_api::v1::allocator::inverse_offer_status::Status;
use mesos_api::v1::{Filters, FrameworkId, InverseOffer, OfferId};

use crate::cluster::effect::{Effect, FrameworkEvent, Timeout};
use crate::cluster::records::offer::InverseOfferRecord;
use crate::cluster::{Cluster, time_info};

impl Cluster {
    /// Sends the inverse offers that the allocator decided on.
    pub(crate) fn send_inverse_offers(&mut self, allocations: Vec<InverseAllocation>) {
        let mut messages: BTreeMap<FrameworkId, InverseOffersMessage> = BTreeMap::new();
        for InverseAllocation { framework_id, agent_id, unavailability } in allocations {
            // The framework or the schedule may have changed since the allocator decided. The allocator has
            // already been notified.
            let Some(framework) = self.frameworks.get(&framework_id).filter(|framework| framework.active)
            else {
                continue;
            };
            let outstanding = framework.inverse_offers.clone();
            let Some(agent) = self.agents.get(&agent_id) else { continue };
            // The allocator sends a duplicate if a schedule is changed and then changed back.
            if agent.unavailability != Some(unavailability)
                || !outstanding.intersection(agent.inverse_offers.clone()).is_empty()
            {
                continue;
            }
            let id = self.ids.next_offer();
            let message = messages.entry(framework_id.clone()).or_default();
            message.pids.push(agent.pid.to_string());
            message.inverse_offers.push(InverseOffer {
                id: id.clone(),
                url: Some(agent.url()),
                framework_id: framework_id.clone(),
                agent_id: Some(agent_id.clone()),
                unavailability,
                // An empty list means the whole agent.
                resources: Vec::new(),
            });
            let record = InverseOfferRecord { framework_id, agent_id, unavailability };
            self.add_inverse_offer(id.clone(), record);
            if let Some(after) = self.config.offer_timeout {
                self.push(Effect::Delay { after, then: Timeout::Offer(id) });
            }
        }
        for (framework_id, message) in messages {
            self.send_to_framework(&framework_id, FrameworkEvent::InverseOffers(message));
        }
    }

    /// Records a framework's response to an inverse offer. The response only informs the operator; tasks keep
    /// running.
    pub(crate) fn answer_inverse_offer(
        &mut self,
        framework_id: &FrameworkId,
        id: &OfferId,
        status: Status,
        filters: Filters,
    ) {
        if self.offers.inverse().get(id).is_none_or(|it| it.framework_id != *framework_id) {
            tracing::warn!(framework = %framework_id, inverse_offer = %quoted(id), "ignoring the answer to an unknown inverse offer");
            return;
        }
        let status = InverseOfferStatus {
            status: status.into(),
            framework_id: framework_id.clone(),
            timestamp: time_info(self.wall_time),
        };
        self.remove_inverse_offer(id, Some(status), Some(filters));
    }
}
