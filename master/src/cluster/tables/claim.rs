//! What the batch queue's first waiting job needs. `offers/claim.rs` keeps it from other frameworks.

use std::time::Duration;

use imbl::OrdSet;
use libprocess::Time;
use mesos_api::v1::{AgentId, FrameworkId};
use mesos_capacity::CapacityRequest;

/// The queue renews its claim every second.
const LIFETIME: Duration = Duration::from_secs(3);

/// The queue's latest request. It has no effect once it has expired.
#[derive(Debug, Default)]
pub(crate) struct Claim {
    latest: Option<(FrameworkId, CapacityRequest)>,
    expires_at: Time,
    /// The claimed agents of which another framework was offered less than its allocation.
    contested: OrdSet<AgentId>,
}

impl Claim {
    pub(crate) fn renew(&mut self, queue: FrameworkId, request: CapacityRequest, now: Time) {
        let still_claimed = |id: &AgentId| request.claim.contains_key(id.as_str());
        self.contested = self.contested(now).into_iter().filter(still_claimed).collect();
        (self.latest, self.expires_at) = (Some((queue, request)), now + LIFETIME);
    }

    /// Returns the queue's framework and its request.
    pub(crate) fn get(&self, now: Time) -> Option<&(FrameworkId, CapacityRequest)> {
        self.latest.as_ref().filter(|_| now < self.expires_at)
    }

    /// Returns the agents on which the claim keeps another framework waiting.
    pub(crate) fn contested(&self, now: Time) -> OrdSet<AgentId> {
        self.get(now).map(|_| self.contested.clone()).unwrap_or_default()
    }

    /// Records that a framework was offered less of an agent than its allocation.
    pub(crate) fn record_withheld(&mut self, framework_id: &FrameworkId, agent_id: &AgentId) {
        if self.latest.as_ref().is_some_and(|(queue, _)| queue != framework_id) {
            self.contested.insert(agent_id.clone());
        }
    }
}
