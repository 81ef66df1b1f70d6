//! Handles agents and drivers whose connection is open but silent, because they are stalled, partitioned or
//! dead.
//!
//! They get no new offers. All other state is kept, including outstanding offers, because an ACCEPT may be in
//! flight. An agent is marked unreachable after it misses its pings (`health.rs`), and a driver is
//! disconnected after [`DRIVER_TIMEOUT`].

use std::time::Duration;

use libprocess::{Time, Upid};
use mesos_api::v1::{AgentId, FrameworkId};

use crate::cluster::Cluster;
use crate::cluster::effect::{AllocatorCall, Effect, Timeout};

/// How long a driver may be unresponsive before it is disconnected and its framework's failover timeout
/// starts. Equals the default total ping timeout of agents.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(75);

impl Cluster {
    /// Records that the agent or driver at `pid` became unresponsive or responsive again.
    pub(crate) fn set_responsive(&mut self, pid: &Upid, is_responsive: bool) {
        if !is_responsive {
            self.agents.remove_duplicate(pid);
        }
        if let Some(id) = self.agents.at(pid).cloned() {
            self.set_agent_responsive(&id, is_responsive);
        }
        if let Some(id) = self.frameworks.of_driver(pid).cloned() {
            self.set_driver_responsive(id, is_responsive);
        }
    }

    fn set_agent_responsive(&mut self, id: &AgentId, is_responsive: bool) {
        if self.agents.get(id).is_some_and(|agent| agent.connected && agent.unresponsive == is_responsive) {
            self.agents.set_unresponsive(id, !is_responsive);
            self.update_activity(id);
        }
    }

    /// Activates or deactivates an agent in the allocator, based on its connection, its health and operator
    /// deactivation.
    pub(crate) fn update_activity(&mut self, id: &AgentId) {
        let Some(agent) = self.agents.get(id) else { return };
        let active = agent.connected
            && !agent.unresponsive
            && agent.is_healthy()
            && !self.agents.admin_state(id).deactivated;
        if agent.active != active {
            self.agents.set_active(id, active);
            let call = if active { AllocatorCall::ActivateAgent } else { AllocatorCall::DeactivateAgent };
            self.allocator(call(id.clone()));
        }
    }

    fn set_driver_responsive(&mut self, id: FrameworkId, is_responsive: bool) {
        let since = self.now;
        let Some(framework) = self.frameworks.get(&id) else { return };
        if framework.unresponsive_since.is_none() == is_responsive {
            return;
        }
        let active = framework.active;
        self.frameworks.set_unresponsive_since(&id, (!is_responsive).then_some(since));
        if active {
            let call = if is_responsive {
                AllocatorCall::ActivateFramework
            } else {
                AllocatorCall::DeactivateFramework
            };
            self.allocator(call(id.clone()));
        }
        if !is_responsive {
            self.push(Effect::Delay {
                after: DRIVER_TIMEOUT,
                then: Timeout::UnresponsiveDriver { id, since },
            });
        }
    }

    /// Disconnects a driver that has been continuously unresponsive since `since`.
    pub(crate) fn unresponsive_driver_timed_out(&mut self, id: &FrameworkId, since: Time) {
        let framework = self.frameworks.get(id).filter(|it| it.unresponsive_since == Some(since));
        if let Some(pid) = framework.and_then(|it| it.pid()).cloned() {
            tracing::warn!(framework = %id, %pid, timeout = ?DRIVER_TIMEOUT, "the driver is unresponsive");
            self.driver_exited(&pid);
        }
    }
}
