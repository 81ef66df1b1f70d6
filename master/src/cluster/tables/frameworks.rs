//! Adds and updates frameworks in the tables, and propagates the updates to agents.

use std::collections::BTreeSet;
use std::sync::Arc;

use libprocess::Upid;
use mesos_api::internal::UpdateFrameworkMessage;
use mesos_api::v1::{FrameworkId, FrameworkInfo};

use crate::cluster::Cluster;
use crate::cluster::change::ClusterChange;
use crate::cluster::effect::{AgentMessage, AllocatorCall, Effect};
use crate::cluster::records::framework::{Connection, Framework, OfferOptions};

/// Up to this cluster size, framework updates go to every agent, as in Apache Mesos. Above it, they go only
/// to agents that run the framework's tasks or executors.
const BROADCAST_MAX: usize = 1_000;

impl Cluster {
    /// Returns the agents to notify when a framework is updated or removed.
    pub(crate) fn agents_to_notify(&self, id: &FrameworkId) -> Vec<Upid> {
        let Some(framework) =
            self.frameworks.get(id).filter(|_| self.agents.registered().len() > BROADCAST_MAX)
        else {
            return self.agents.registered().values().map(|agent| agent.pid.clone()).collect();
        };
        let with_tasks = framework.tasks.values().map(|task| &task.agent_id);
        let agents: BTreeSet<_> =
            with_tasks.chain(framework.executors.keys().map(|(agent, _)| agent)).collect();
        agents.into_iter().filter_map(|id| Some(self.agents.get(id)?.pid.clone())).collect()
    }

    /// Adds a framework that did not register with this master: an agent reported its tasks, or it subscribed
    /// with its own ID.
    pub(crate) fn recover_framework(&mut self, id: &FrameworkId, info: FrameworkInfo) {
        let mut framework =
            Framework::new(id.clone(), info, OfferOptions::default(), self.now, self.wall_time);
        framework.recovered = true;
        let info = Box::new((*framework.info).clone());
        self.frameworks.insert(framework);
        self.framework_changed(id, ClusterChange::FrameworkAdded);
        self.push(Effect::UpdateRoleMetrics(id.clone()));
        self.allocator(AllocatorCall::AddFramework {
            id: id.clone(),
            info,
            used: Vec::new(),
            active: false,
            options: OfferOptions::default(),
        });
    }

    /// Replaces a framework's info and options. Returns true if the info changed.
    pub(crate) fn change_framework(
        &mut self,
        id: &FrameworkId,
        mut info: FrameworkInfo,
        options: OfferOptions,
    ) -> bool {
        info.id = Some(id.clone());
        // Update the allocator first, so that it does not reoffer the resources recovered below to the old
        // roles.
        self.allocator(AllocatorCall::UpdateFramework {
            id: id.clone(),
            info: Box::new(info.clone()),
            options: options.clone(),
        });
        let changed = self.frameworks.set_info(id, info, options);
        let Some(framework) = self.frameworks.get(id) else { return false };
        let roles = framework.roles();
        let offers = framework.offers.clone();
        self.push(Effect::UpdateRoleMetrics(id.clone()));
        for offer_id in &offers {
            if self.offers.get(offer_id).is_some_and(|offer| !roles.contains(&offer.role)) {
                self.rescind_offer(offer_id);
            }
        }
        changed
    }

    /// Replaces a framework's connection and updates its `subscribed` gauge.
    pub(crate) fn set_connection(&mut self, id: &FrameworkId, connection: Option<Connection>) {
        let was_connected = self.frameworks.get(id).is_some_and(Framework::is_connected);
        let change = f64::from(u8::from(connection.is_some())) - f64::from(u8::from(was_connected));
        if change != 0.0 {
            self.push(Effect::AddToGauge(id.clone(), "subscribed".into(), change));
        }
        self.frameworks.set_unresponsive_since(id, None);
        self.frameworks.connect(id, connection);
    }

    /// Sends a framework's info and driver PID to the agents that need them.
    pub(crate) fn broadcast_framework(&mut self, id: &FrameworkId) {
        let agents = self.agents_to_notify(id);
        self.send_framework(id, &agents);
    }

    pub(crate) fn send_framework(&mut self, id: &FrameworkId, agents: &[Upid]) {
        let Some(framework) = self.frameworks.get(id) else { return };
        let message = Arc::new(UpdateFrameworkMessage {
            framework_id: id.clone(),
            pid: framework.pid_for_agents(&self.info),
            framework_info: Some((*framework.info).clone()),
        });
        for agent in agents {
            self.send(agent, AgentMessage::UpdateFramework(message.clone()));
        }
    }

    pub(crate) fn set_suppressed(&mut self, framework_id: &FrameworkId, roles: &[String], suppressed: bool) {
        if self.frameworks.set_suppressed(framework_id, roles, suppressed) {
            self.push(Effect::UpdateRoleMetrics(framework_id.clone()));
        }
    }

    /// Moves a framework to the completed list, and drops the metrics of the frameworks that this evicts.
    pub(crate) fn complete_framework(&mut self, id: &FrameworkId) {
        for evicted in self.frameworks.complete(id, self.config.max_completed_frameworks) {
            self.push(Effect::RemoveFrameworkMetrics(evicted));
        }
    }
}
