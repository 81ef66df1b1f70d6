//! Agents and drivers whose connection is open but silent: they are stalled, cut off or dead.
//!
//! No new offers are made for them. Everything else stays, including the offers that were made: an ACCEPT may be on its way. An
//! agent is given up when it has missed its pings (`health.rs`), a driver after [`DRIVER_TIMEOUT`].

use std::time::Duration;

use api::v1::{AgentId, FrameworkId};
use libprocess::{Time, Upid};

use crate::cluster::Cluster;
use crate::cluster::effect::{AllocatorCall, Effect, Timeout};

/// After this time an unresponsive driver counts as disconnected, and the failover timeout of its framework starts. The same
/// time as an agent has by default.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(75);

impl Cluster {
    /// The agent or driver `pid` has become silent, or answers again.
    pub(crate) fn set_responsive(&mut self, pid: &Upid, is_responsive: bool) {
        if let Some(id) = self.agents.at(pid).cloned() {
            self.set_agent_responsive(&id, is_responsive);
        }
        if let Some(id) = self.frameworks.of_driver(pid).cloned() {
            self.set_driver_responsive(id, is_responsive);
        }
    }

    fn set_agent_responsive(&mut self, id: &AgentId, is_responsive: bool) {
        if self.agents.get(id).is_some_and(|agent| agent.connected && agent.unresponsive == is_responsive) {
            self.agents.change(id, |agent| agent.unresponsive = !is_responsive);
            self.update_activity(id);
        }
    }

    /// Starts or stops offering an agent's resources, according to its connection and the operator's orders.
    pub(crate) fn update_activity(&mut self, id: &AgentId) {
        let Some(agent) = self.agents.get(id) else { return };
        let active = agent.connected && !agent.unresponsive && !self.agents.orders(id).deactivated;
        if agent.active != active {
            self.agents.change(id, |agent| agent.active = active);
            let call = if active { AllocatorCall::ActivateAgent } else { AllocatorCall::DeactivateAgent };
            self.allocator(call(id.clone()));
        }
    }

    fn set_driver_responsive(&mut self, id: FrameworkId, is_responsive: bool) {
        let since = self.now;
        let Some(framework) = self.frameworks.get_mut(&id) else { return };
        if framework.unresponsive_since.is_none() == is_responsive {
            return;
        }
        framework.unresponsive_since = (!is_responsive).then_some(since);
        if framework.active {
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

    /// Disconnects a driver if it has not answered since then.
    pub(crate) fn unresponsive_driver_timed_out(&mut self, id: &FrameworkId, since: Time) {
        let framework = self.frameworks.get(id).filter(|it| it.unresponsive_since == Some(since));
        if let Some(pid) = framework.and_then(|it| it.pid()).cloned() {
            tracing::warn!(framework = %id, %pid, timeout = ?DRIVER_TIMEOUT, "the driver does not answer");
            self.driver_exited(&pid);
        }
    }
}
