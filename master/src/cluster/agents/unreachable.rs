//! Marks agents unreachable one at a time, subject to `--agent_removal_rate_limit`.
//!
//! The limit covers agents that miss pings and agents that do not reregister in time. An agent that recovers
//! while it is queued stays registered.

use mesos_api::v1::AgentId;

use crate::cluster::Cluster;
use crate::cluster::effect::{Effect, Timeout};
use crate::cluster::tables::{MissingAgents, RemovalCause as Cause};

impl Cluster {
    /// Handles an agent that missed too many pings. This is repeated with each further miss.
    pub(crate) fn agent_pings_timed_out(&mut self, id: &AgentId) {
        if !self.holds_lease(id) {
            self.schedule_removal(id, Cause::Unhealthy);
        }
    }

    /// Handles an agent that responds to pings again.
    pub(crate) fn agent_answered(&mut self, id: &AgentId) {
        // A pong is not enough for a disconnected agent, which must reregister.
        if self.removals.cause_of(id) == Some(Cause::Unhealthy) {
            self.cancel_removal(id);
        }
    }

    /// A disconnected agent did not reregister in time.
    pub(crate) fn agent_reregistration_timed_out(&mut self, id: &AgentId, connection: u64) {
        self.schedule_removal(id, Cause::Disconnected { connection });
    }

    /// Handles the reregistration timeout after a failover by marking missing agents unreachable. If too many
    /// are missing, the fault more likely lies with this master, so it keeps waiting, and finally exits.
    pub(crate) fn recovery_timed_out(&mut self) {
        let missing: Vec<AgentId> = self.agents.recovered().keys().cloned().collect();
        match self.recovery.decide(missing.len(), &self.config) {
            MissingAgents::Remove => missing.iter().for_each(|id| self.schedule_removal(id, Cause::Missing)),
            MissingAgents::Wait(after) => self.push(Effect::Delay { after, then: Timeout::Recovery }),
            MissingAgents::Exit(why) => self.fatal = Some(why),
        }
    }

    /// Uses the reserved permit, which is now due.
    pub(crate) fn removal_permitted(&mut self) {
        self.use_permit();
        self.take_permits();
    }

    fn schedule_removal(&mut self, id: &AgentId, cause: Cause) {
        if self.agents.has_pending_write(id) || !self.still_applies(id, cause) {
            return;
        }
        if self.removals.push(id, cause) {
            self.count("master/slave_shutdowns_scheduled");
            self.count("master/slave_unreachable_scheduled");
            self.take_permits();
        }
    }

    fn take_permits(&mut self) {
        while let Some(after) = self.removals.reserve_permit(self.now) {
            if after.is_zero() {
                self.use_permit();
            } else {
                self.push(Effect::Delay { after, then: Timeout::Removal });
            }
        }
    }

    /// Marks unreachable the first queued agent whose cause still applies.
    fn use_permit(&mut self) {
        self.removals.spend_permit();
        while let Some((id, cause)) = self.removals.pop() {
            let text = match cause {
                Cause::Unhealthy => "health check timed out",
                Cause::Disconnected { .. } => "the agent did not reregister in time",
                Cause::Missing => "the agent did not reregister after a failover of the master",
            };
            if self.still_applies(&id, cause) && self.mark_unreachable(&id, text) {
                self.count("master/slave_shutdowns_completed");
                return self.count("master/slave_unreachable_completed");
            }
            self.count("master/slave_shutdowns_canceled");
            self.count("master/slave_unreachable_canceled");
        }
    }

    fn still_applies(&self, id: &AgentId, cause: Cause) -> bool {
        match cause {
            Cause::Unhealthy => self.agents.get(id).is_some(),
            Cause::Disconnected { connection } => {
                self.agents.get(id).is_some_and(|agent| !agent.connected && agent.connection == connection)
            }
            Cause::Missing => self.agents.recovered().contains_key(id),
        }
    }
}
