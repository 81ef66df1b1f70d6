//! Per-agent backoff after failed tasks. See [`Scheduler::LAUNCH_BACKOFF`](super::Scheduler::LAUNCH_BACKOFF).

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::{Backoff, Time};
use mesos_api::v1::{AgentId, TaskState};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// For each agent with failures, its backoff and the end of the current delay.
#[derive(Default)]
pub(super) struct LaunchBackoff(BTreeMap<AgentId, (Backoff, Time)>);

impl LaunchBackoff {
    /// Records the new state of a task on `agent`.
    pub(super) fn record(&mut self, agent: &AgentId, state: TaskState, now: Time) {
        if state == TaskState::TaskFinished {
            self.reset(agent);
        } else if state.is_terminal() && state != TaskState::TaskKilled {
            let (backoff, until) = self.0.entry(agent.clone()).or_insert((BACKOFF, now));
            // Tasks that fail together count as one attempt.
            if *until <= now {
                *until = now + backoff.next_delay();
            }
        }
    }

    pub(super) fn reset(&mut self, agent: &AgentId) {
        self.0.remove(agent);
    }

    /// Returns how long `agent` must still be avoided.
    pub(super) fn remaining(&self, agent: &AgentId, now: Time) -> Option<Duration> {
        self.0.get(agent).filter(|(_, until)| now < *until).map(|(_, until)| *until - now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_of_an_agent_doubles_until_a_task_finishes_there() {
        let (mut backoff, agent, mut now) = (LaunchBackoff::default(), AgentId::from("a"), Time::EPOCH);
        for delay in [100, 200, 400, 800, 1600, 2000].map(Duration::from_millis) {
            assert_eq!(backoff.remaining(&agent, now), None);
            backoff.record(&agent, TaskState::TaskDropped, now);
            backoff.record(&agent, TaskState::TaskFailed, now);
            assert_eq!(backoff.remaining(&agent, now), Some(delay));
            assert_eq!(backoff.remaining(&"b".into(), now), None);
            now = backoff.0[&agent].1;
        }
        backoff.record(&agent, TaskState::TaskFinished, now);
        backoff.record(&agent, TaskState::TaskLost, now);
        assert_eq!(backoff.remaining(&agent, now), Some(BACKOFF.delay()));
    }
}
