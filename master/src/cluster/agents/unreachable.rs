//! Marks agents unreachable one at a time, subject to `--agent_removal_rate_limit`.
//!
//! The limit covers agents that miss pings and agents that do not reregister in time. An agent that recovers
//! while it is queued stays registered.

use std::time::Duration;

use libprocess::Limiter;
use mesos_api::v1::{AgentId, AgentInfo};
use mesos_registry::ByAge;

use crate::cluster::Cluster;
use crate::cluster::effect::{Effect, Timeout};

/// How long after a failover `--recovery_agent_removal_limit` may be exceeded before the master exits. After a
/// power failure, agents can boot minutes later than the masters.
const REMOVAL_LIMIT_TIMEOUT: Duration = Duration::from_secs(10 * 60);
const REMOVAL_LIMIT_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Why an agent is marked unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// The agent missed too many pings.
    Unhealthy,
    /// The agent did not reregister after connection number `connection` broke.
    Disconnected { connection: u64 },
    /// The agent was recovered from the registry at failover and did not reregister.
    Missing,
    /// The agent was recovered from the registry, but a new agent registered from its host and port.
    Replaced,
}

/// The rate-limited queue of agents to mark unreachable.
#[derive(Debug, Default)]
pub(crate) struct RemovalQueue {
    limiter: Option<Limiter>,
    waiting: ByAge<Cause>,
    /// The next permit is reserved. [`Timeout::Removal`] fires when it becomes usable.
    permit_due: bool,
}

impl RemovalQueue {
    /// `limit` is a number of agents per duration. `None` means unlimited.
    pub(crate) fn new(limit: Option<(u32, Duration)>) -> Self {
        let limiter = limit.map(|(agents, per)| Limiter::new(agents, per));
        RemovalQueue { limiter, ..RemovalQueue::default() }
    }

    /// Dequeues an agent. Returns true if it was queued.
    pub(crate) fn cancel(&mut self, id: &AgentId) -> bool {
        self.waiting.remove(id).is_some()
    }
}

impl Cluster {
    /// Handles an agent that missed too many pings.
    pub(crate) fn agent_pings_timed_out(&mut self, id: &AgentId) {
        self.schedule_removal(id, Cause::Unhealthy);
    }

    /// Handles an agent that responds to pings again.
    pub(crate) fn agent_answered(&mut self, id: &AgentId) {
        // A pong is not enough for a disconnected agent, which must reregister.
        if self.removals.waiting.get(id) == Some(&Cause::Unhealthy) {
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
        if missing.is_empty() {
            return;
        }
        let share = missing.len() as f64 / self.admitted_at_recovery.max(1) as f64;
        let limit = self.config.recovery_agent_removal_limit;
        if share > limit {
            if self.config.recovery_timeout + self.recovery_extension < REMOVAL_LIMIT_TIMEOUT {
                self.recovery_extension += REMOVAL_LIMIT_CHECK_INTERVAL;
                return self
                    .push(Effect::Delay { after: REMOVAL_LIMIT_CHECK_INTERVAL, then: Timeout::Recovery });
            }
            self.fatal = Some(format!(
                "{} of the {} agents in the registry did not reregister; --recovery_agent_removal_limit allows {:.0}%",
                missing.len(),
                self.admitted_at_recovery,
                limit * 100.0
            ));
            return;
        }
        for id in missing {
            self.schedule_removal(&id, Cause::Missing);
        }
    }

    /// Schedules the removal of recovered agents with the same host and port as `new`. An agent that
    /// restarted without its ID during a failover never reregisters, so its frameworks need not wait for the
    /// timeout.
    pub(super) fn replace_recovered(&mut self, new: &AgentInfo, from: &libprocess::Upid) {
        let same_address = |it: &AgentInfo| it.port == new.port && it.hostname == new.hostname;
        let recovered =
            self.agents.recovered().iter().filter(|(_, info)| new.port.is_some() && same_address(info));
        let replaced: Vec<_> =
            recovered.map(|(id, _)| id.clone()).filter(|id| self.may_use_id(from, id)).collect();
        for id in replaced {
            self.schedule_removal(&id, Cause::Replaced);
        }
    }

    /// Uses the reserved permit, which is now due.
    pub(crate) fn removal_permitted(&mut self) {
        self.removals.permit_due = false;
        self.use_permit();
        self.take_permits();
    }

    fn schedule_removal(&mut self, id: &AgentId, cause: Cause) {
        if self.agents.has_pending_write(id) || !self.still_applies(id, cause) {
            return;
        }
        if let Some(earlier) = self.removals.waiting.get_mut(id) {
            // Upgrade the cause, so that a pong no longer cancels the removal.
            if *earlier == Cause::Unhealthy {
                *earlier = cause;
            }
            return;
        }
        self.count("master/slave_shutdowns_scheduled");
        self.count("master/slave_unreachable_scheduled");
        self.removals.waiting.insert(id.clone(), cause);
        self.take_permits();
    }

    fn take_permits(&mut self) {
        while !self.removals.permit_due && !self.removals.waiting.is_empty() {
            let now = self.now;
            let limiter = self.removals.limiter.as_mut();
            let after = limiter.map_or(Duration::ZERO, |limiter| limiter.reserve(now));
            if after.is_zero() {
                self.use_permit();
            } else {
                self.removals.permit_due = true;
                self.push(Effect::Delay { after, then: Timeout::Removal });
            }
        }
    }

    /// Marks unreachable the first queued agent whose cause still applies.
    fn use_permit(&mut self) {
        while let Some((id, cause)) = self.removals.waiting.pop() {
            let text = match cause {
                Cause::Unhealthy => "health check timed out",
                Cause::Disconnected { .. } => "the agent did not reregister in time",
                Cause::Missing => "the agent did not reregister after a failover of the master",
                Cause::Replaced => "a new agent has its address",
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
            Cause::Missing | Cause::Replaced => self.agents.recovered().contains_key(id),
        }
    }
}
