//! Grants [leases](mesos_api::lease) to agents.
//!
//! A lease is no longer than any timeout after which an agent is marked unreachable. The timeouts for a disconnected agent
//! and for a failover start after the last grant, so only missed pings and newcomers have to wait for a lease.

use std::time::Duration;

use libprocess::Upid;
use mesos_api::internal::{LeaseRenewedMessage, RenewLeaseMessage};
use mesos_api::v1::AgentId;

use crate::cluster::Cluster;
use crate::cluster::effect::AgentMessage;
use crate::cluster::records::agent::Agent;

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

    /// Returns whether the agent `id` at `from` has the address or the keys of another agent whose leased tasks may still run.
    /// Admitting it would let those tasks be replaced, so it has to try again.
    pub(super) fn displaces_leased_tasks(&self, from: &Upid, id: Option<&AgentId>) -> bool {
        let at_address = self.agents.at(from).and_then(|it| self.agents.get(it));
        let of_node = self.node_of(from).into_iter().flat_map(|it| self.agents_of_node(it));
        let mut others = at_address.into_iter().chain(of_node).filter(|it| Some(&it.id) != id);
        let has_leased_task = |agent: &Agent| {
            let mut tasks = agent.tasks.iter().filter_map(|(framework, task)| self.task(framework, task));
            tasks.any(|it| {
                !it.state().is_terminal() && mesos_api::lease::is_requested(it.to_task().labels.as_ref())
            })
        };
        let other = others.find(|it| self.holds_lease(&it.id) && has_leased_task(it));
        other
            .inspect(|it| tracing::info!(%from, other = %it.id, "an agent waits for its predecessor's lease"))
            .is_some()
    }

    pub(super) fn holds_lease(&self, id: &AgentId) -> bool {
        self.leases.get(id).is_some_and(|expiry| self.now < *expiry)
    }
}
