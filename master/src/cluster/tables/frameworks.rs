//! Adds and changes frameworks in the tables, and tells agents of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::internal::UpdateFrameworkMessage;
use api::v1::{FrameworkId, FrameworkInfo};
use libprocess::Upid;

use super::Change;
use crate::cluster::Cluster;
use crate::cluster::capabilities::FrameworkCapabilities;
use crate::cluster::effect::{AgentMessage, AllocatorCall, Connection, Effect, OfferOptions};
use crate::cluster::frameworks::Framework;

/// The most agents that all hear of a framework, as in Apache Mesos, whether they have anything of it or not.
const BROADCAST_MAX: usize = 1_000;

impl Cluster {
    /// The agents that have to know when a framework changes or ends.
    pub(crate) fn agents_to_tell_of(&self, id: &FrameworkId) -> Vec<Upid> {
        let Some(framework) =
            self.frameworks.get(id).filter(|_| self.agents.registered.len() > BROADCAST_MAX)
        else {
            return self.agents.registered.values().map(|agent| agent.pid.clone()).collect();
        };
        let with_tasks = framework.tasks.values().map(|task| &task.agent_id);
        let agents: BTreeSet<_> =
            with_tasks.chain(framework.executors.keys().map(|(agent, _)| agent)).collect();
        agents.into_iter().filter_map(|id| Some(self.agents.get(id)?.pid.clone())).collect()
    }

    /// Adds a framework that this master did not register: an agent runs its tasks, or it sent its own id.
    pub(crate) fn recover_framework(&mut self, id: &FrameworkId, info: FrameworkInfo) {
        let mut framework = Framework::new(id.clone(), info, OfferOptions::default(), self.now);
        framework.recovered = true;
        let info = Box::new((*framework.info).clone());
        self.frameworks.insert(framework);
        self.framework_changed(id, Change::FrameworkAdded);
        self.push(Effect::ShowRoles(id.clone()));
        self.allocator(AllocatorCall::AddFramework {
            id: id.clone(),
            info,
            used: Vec::new(),
            active: false,
            options: OfferOptions::default(),
        });
    }

    /// Replaces the info and options of a framework. Returns whether the info changed.
    pub(crate) fn change_framework(
        &mut self,
        id: &FrameworkId,
        mut info: FrameworkInfo,
        options: OfferOptions,
    ) -> bool {
        info.id = Some(id.clone());
        // The allocator first: it must not offer the resources that return below to the old roles again.
        self.allocator(AllocatorCall::UpdateFramework {
            id: id.clone(),
            info: Box::new(info.clone()),
            options: options.clone(),
        });
        let Some(framework) = self.frameworks.get_mut(id) else { return false };
        let changed = *framework.info != info;
        framework.capabilities = FrameworkCapabilities::of(&info.capabilities);
        framework.info = Arc::new(info);
        framework.options = Arc::new(options);
        let roles = framework.roles();
        let offers = framework.offers.clone();
        self.push(Effect::ShowRoles(id.clone()));
        for offer_id in &offers {
            if self.offers.get(offer_id).is_some_and(|offer| !roles.contains(&offer.role)) {
                self.rescind_offer(offer_id);
            }
        }
        changed
    }

    /// Replaces the connection of a framework.
    pub(crate) fn set_connection(&mut self, id: &FrameworkId, connection: Option<Connection>) {
        let was_connected = self.frameworks.get(id).is_some_and(Framework::is_connected);
        let change = f64::from(u8::from(connection.is_some())) - f64::from(u8::from(was_connected));
        if change != 0.0 {
            self.push(Effect::AddTo(id.clone(), "subscribed".into(), change));
        }
        if let Some(framework) = self.frameworks.get_mut(id) {
            framework.unresponsive_since = None;
        }
        self.frameworks.connect(id, connection);
    }

    /// Sends every agent a framework's info and the address of its driver.
    pub(crate) fn broadcast_framework(&mut self, id: &FrameworkId) {
        let agents = self.agents_to_tell_of(id);
        self.send_framework(id, &agents);
    }

    pub(crate) fn send_framework(&mut self, id: &FrameworkId, agents: &[Upid]) {
        let Some(framework) = self.frameworks.get(id) else { return };
        let message = Arc::new(UpdateFrameworkMessage {
            framework_id: id.clone(),
            pid: framework.pid().map(Upid::to_string),
            framework_info: Some((*framework.info).clone()),
        });
        for agent in agents {
            self.send(agent, AgentMessage::UpdateFramework(message.clone()));
        }
    }
}
