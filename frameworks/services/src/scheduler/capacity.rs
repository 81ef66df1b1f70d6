//! Asks the master who holds what of each agent.

use std::time::Duration;

use mesos_capacity::CapacityRequest;

use super::{Calls, ServiceScheduler, TICK};
use crate::core::{SEARCH_ROUND, Timestamp};

/// The age at which the report is renewed while no service waits for an offer. It then serves only `mesos status`.
const IDLE_INTERVAL: Duration = Duration::from_secs(3);

impl ServiceScheduler {
    /// Renews the report if it is due. Call this before offers are revived, so that the report arrives before them.
    pub(super) fn refresh_capacity(&mut self, calls: &mut Calls<'_>, now: Timestamp) {
        let age_max = if self.services.is_placing(now) { SEARCH_ROUND } else { IDLE_INTERVAL };
        if self.services.all.is_empty() || self.capacity_asked_at.is_some_and(|at| calls.now() - at < age_max)
        {
            return;
        }
        let Some(framework_id) = calls.framework_id().map(ToString::to_string) else { return };
        let request = CapacityRequest { framework_id, ..CapacityRequest::default() };
        let Some(reply) = calls.ask_master(mesos_api::MASTER_ID, request, TICK) else { return };
        self.capacity_asked_at = Some(calls.now());
        calls.then(reply.outcome(), |scheduler, capacity, calls| {
            if let Ok(capacity) = capacity {
                scheduler.services.set_capacity(capacity);
                scheduler.update_offer_demand(calls);
            }
        });
    }
}
