//! Gives schedulers time to move their tasks before a drain or maintenance. See [`mesos_api::vacate`].

use std::collections::BTreeMap;
use std::time::Duration;

use mesos_api::v1::{AgentId, DrainConfig, DrainState, DurationInfo, Unavailability};
use mesos_api::vacate::{self, VacateReason};

use crate::cluster::records::agent::Agent;
use crate::cluster::{Cluster, time_info};

/// How long a drain without a `max_grace_period` waits for schedulers.
const DEFAULT_HOLD: Duration = Duration::from_mins(10);
/// How long before its maintenance window an agent is vacated. Marathon's `--draining_seconds` has the same default.
const MAINTENANCE_LEAD_NANOS: i64 = 300 * 1_000_000_000;

/// Returns how long a drain may wait. The other half of the grace period is for the tasks that must be killed.
fn hold_limit(config: DrainConfig) -> Duration {
    let half = |grace: DurationInfo| Duration::from_nanos(grace.nanoseconds.max(0).unsigned_abs() / 2);
    config.max_grace_period.map_or(DEFAULT_HOLD, half)
}

fn is_due(window: Unavailability, now_nanos: i64) -> bool {
    let elapsed = now_nanos.saturating_sub(window.start.nanoseconds);
    elapsed >= -MAINTENANCE_LEAD_NANOS && window.duration.is_none_or(|it| elapsed < it.nanoseconds)
}

impl Cluster {
    fn draining_agents(&self) -> impl Iterator<Item = &AgentId> {
        let states = self.agents.admin_states().iter();
        states
            .filter(|(_, it)| it.drain.is_some_and(|it| it.state() == DrainState::Draining))
            .map(|(id, _)| id)
    }

    /// Returns the agents that schedulers should vacate, by ID.
    pub(crate) fn vacating_agents(&self, wall_time: libprocess::Time) -> BTreeMap<String, VacateReason> {
        let now = time_info(wall_time).nanoseconds;
        let agents = self.agents.registered().values().take_while(|_| self.policy.has_machines());
        let due = agents.filter(|agent| agent.unavailability.is_some_and(|it| is_due(it, now)));
        due.map(|agent| (agent.id.to_string(), VacateReason::Maintenance))
            .chain(self.draining_agents().map(|id| (id.to_string(), VacateReason::Drain)))
            .collect()
    }

    /// Returns the connected agents whose drain waits for a scheduler.
    pub(crate) fn held_drains(&self) -> Vec<AgentId> {
        let is_held =
            |id: &&AgentId| self.agents.get(id).is_some_and(|it| it.connected && it.drain_sent.is_none());
        self.draining_agents().filter(is_held).cloned().collect()
    }

    /// Returns the configuration to send to a draining agent, or `None` while its drain waits for a scheduler.
    pub(super) fn due_drain(&self, agent: &Agent, mut config: DrainConfig) -> Option<DrainConfig> {
        let limit = hold_limit(config);
        let held = agent.drain_held_since.map_or(Duration::ZERO, |since| self.now - since);
        if agent.drain_sent.is_none() && held < limit && self.has_movable_tasks(agent) {
            return None;
        }
        if let Some(grace) = &mut config.max_grace_period {
            grace.nanoseconds -= i64::try_from(held.min(limit).as_nanos()).unwrap_or(0);
        }
        Some(config)
    }

    fn has_movable_tasks(&self, agent: &Agent) -> bool {
        let mut frameworks = agent.used.keys().filter_map(|id| self.frameworks.get(id));
        let mut agents = self.agents.registered().keys().chain(self.agents.recovered().keys());
        frameworks.any(|it| vacate::is_supported(&it.info))
            && agents.any(|id| !self.agents.admin_state(id).deactivated)
    }
}

#[cfg(test)]
mod tests {
    use mesos_api::v1::TimeInfo;

    use super::*;

    #[test]
    fn maintenance_is_due_from_five_minutes_before_its_window_until_the_window_closes() {
        let nanos = |secs: i64| secs * 1_000_000_000;
        let window = Unavailability {
            start: TimeInfo { nanoseconds: nanos(1000) },
            duration: Some(DurationInfo { nanoseconds: nanos(10) }),
        };
        assert_eq!(
            [699, 700, 1009, 1010].map(|secs| is_due(window, nanos(secs))),
            [false, true, true, false]
        );
    }
}
