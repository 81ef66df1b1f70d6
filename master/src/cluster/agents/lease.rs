//! Grants [leases](mesos_api::lease) to agents.
//!
//! A lease is no longer than any timeout after which an agent is marked unreachable. The timeouts for a disconnected agent
//! and for a failover start after the last grant, so only missed pings have to wait for a lease.

use std::time::Duration;

use libprocess::Upid;
use mesos_api::internal::{LeaseRenewedMessage, RenewLeaseMessage};
use mesos_api::v1::AgentId;

use crate::cluster::Cluster;
use crate::cluster::effect::AgentMessage;

impl Cluster {
    pub(super) fn lease_duration(&self) -> Duration {
        self.config
            .total_ping_timeout
            .min(self.config.agent_reregister_timeout)
            .min(self.config.recovery_timeout)
    }

    /// Handles `RenewLeaseMessage`.
    pub(crate) fn renew_lease(
        &mut self,
        from: &Upid,
        RenewLeaseMessage { agent_id, nonce }: RenewLeaseMessage,
    ) {
        let is_leaving =
            self.agents.has_pending_write(&agent_id) || self.removals.cause_of(&agent_id).is_some();
        if !is_leaving && self.agent_of(&agent_id, from).is_some_and(|agent| agent.connected) {
            self.leases.insert(agent_id, self.now + self.lease_duration());
            self.send(from, AgentMessage::LeaseRenewed(LeaseRenewedMessage { nonce }));
        }
    }

    pub(super) fn holds_lease(&self, id: &AgentId) -> bool {
        self.leases.get(id).is_some_and(|expiry| self.now < *expiry)
    }
}
