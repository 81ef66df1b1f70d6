//! Turns allocations into offers, and rescinds offers that time out.

use std::time::Duration;

use mesos_allocator::AgentAllocation;
use mesos_api::internal::ResourceOffersMessage;
use mesos_api::resources::downgrade_all;
use mesos_api::v1::{FrameworkId, FrameworkInfo, Offer, OfferId};
use mesos_auth::directory::teams::SCHEDULERS;

use crate::cluster::Cluster;
use crate::cluster::capabilities::FrameworkCapabilities;
use crate::cluster::effect::{AllocatorCall, Effect, FrameworkEvent, Timeout};
use crate::cluster::records::offer::OfferRecord;

/// Maximum number of offers per message. A driver replies to all of them at once, and its connection drops
/// messages that overflow its buffer.
pub(crate) const OFFERS_MAX: usize = 2_000;
/// The pause between offer batches to one framework.
const PAUSE: Duration = Duration::from_millis(20);
/// How long a member's framework may hold an offer without `--offer_timeout`. Other teams wait meanwhile.
const MEMBER_OFFER_TIMEOUT: Duration = Duration::from_secs(10);

impl Cluster {
    /// Offers allocated resources to a framework: one offer for each agent and role.
    pub(crate) fn offer(&mut self, framework_id: &FrameworkId, allocations: Vec<AgentAllocation>) {
        let mut made = Vec::new();
        for allocation in allocations {
            let Some(unclaimed) = self.apply_claim(framework_id, allocation) else { continue };
            let Some(AgentAllocation { agent_id, role, resources }) =
                self.with_whole_gpus(framework_id, unclaimed)
            else {
                continue;
            };
            let framework = self.frameworks.get(framework_id).filter(|framework| framework.active);
            let agent = self.agents.get(&agent_id).filter(|agent| agent.active);
            // The framework or agent may have become inactive since the allocator decided.
            let (Some(framework), Some(_)) = (framework, agent) else {
                self.recover_offered(framework_id, &agent_id, resources, None);
                continue;
            };
            let (id, framework_id) = (self.ids.next_offer(), framework.id.clone());
            made.push(id.clone());
            self.add_offer(OfferRecord {
                id,
                framework_id,
                agent_id,
                resources,
                role,
                made: self.wall_time,
                outstanding_since: self.now,
            });
        }
        if !self.offers.queue(framework_id, made) {
            self.send_offers(framework_id, 0);
        }
    }

    /// Sends a framework its next batch of offers. For backpressure, it waits while the framework is still
    /// working through a large backlog. `n_unanswered` is the backlog at the previous attempt.
    pub(crate) fn send_offers(&mut self, id: &FrameworkId, n_unanswered: usize) {
        let mut unsent = self.offers.take_unsent(id);
        let Some(framework) = self.frameworks.get(id).filter(|_| !unsent.is_empty()) else { return };
        let n_offers = framework.offers.len();
        let is_busy = (OFFERS_MAX..n_unanswered).contains(&n_offers.saturating_sub(unsent.len()));
        let n_sent = if is_busy { 0 } else { unsent.len().min(OFFERS_MAX) };
        let mut shown =
            ResourceOffersMessage { offers: Vec::with_capacity(n_sent), pids: Vec::with_capacity(n_sent) };
        while shown.offers.len() < n_sent
            && let Some(offer) = unsent.pop_front()
        {
            // It may have been rescinded meanwhile.
            if let Some(offer) = self.offers.get(&offer)
                && let Some(agent) = self.agents.get(offer.agent_id())
            {
                shown.pids.push(agent.pid.to_string());
                shown.offers.push(for_framework(offer.to_offer(agent), framework.capabilities));
            }
        }
        let timeout = self.offer_timeout(&framework.info);
        self.count_of(id, "offers/sent", shown.offers.len());
        if let Some(after) = timeout {
            for offer in &shown.offers {
                self.push(Effect::Delay { after, then: Timeout::Offer(offer.id.clone()) });
            }
        }
        if !shown.offers.is_empty() {
            self.send_to_framework(id, FrameworkEvent::Offers(shown));
        }
        if !unsent.is_empty() {
            let then =
                Timeout::MoreOffers { id: id.clone(), n_unanswered: n_offers.saturating_sub(unsent.len()) };
            self.push(Effect::Delay { after: PAUSE, then });
            self.offers.queue(id, unsent);
        }
    }

    fn offer_timeout(&self, framework: &FrameworkInfo) -> Option<Duration> {
        let is_of_member = self.config.managed.is_some()
            && !SCHEDULERS.contains(&framework.principal())
            && !self.permissions_of(framework).is_administrator();
        self.config.offer_timeout.or(is_of_member.then_some(MEMBER_OFFER_TIMEOUT))
    }

    /// Rescinds an offer or inverse offer that timed out.
    pub(crate) fn offer_timed_out(&mut self, id: &OfferId) {
        self.rescind_inverse_offer(id);
        if let Some(pass_on) = self.offers.get(id).map(|offer| AllocatorCall::pass_on(offer)) {
            tracing::info!(offer = %id, "offer timed out");
            self.rescind_offer(id);
            self.allocator(pass_on);
        }
    }
}

/// Converts an offer to the format that the framework understands.
fn for_framework(mut shown: Offer, capabilities: FrameworkCapabilities) -> Offer {
    // Only agents use these ports.
    shown.resources.retain(|resource| resource.name != "ephemeral_ports");
    if !capabilities.multi_role {
        shown.allocation_info = None;
        for resource in &mut shown.resources {
            resource.allocation_info = None;
        }
    }
    if !capabilities.reservation_refinement
        && let Err(error) = downgrade_all(&mut shown.resources)
    {
        // This would be a bug: the allocator offers no refined reservations to such frameworks.
        tracing::error!(offer = %shown.id, %error, "an offer cannot be converted to the old format");
    }
    shown
}
