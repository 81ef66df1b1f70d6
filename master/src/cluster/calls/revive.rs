//! REVIVE and SUPPRESS: resume and pause offers for a framework's roles.

use libprocess::quoted;
use mesos_api::v1::FrameworkId;

use crate::cluster::Cluster;
use crate::cluster::effect::AllocatorCall;

impl Cluster {
    pub(crate) fn revive(&mut self, framework_id: &FrameworkId, roles: Vec<String>) {
        self.count("master/messages_revive_offers");
        if self.has_roles(framework_id, &roles) {
            self.set_suppressed(framework_id, &roles, false);
            self.allocator(AllocatorCall::Revive { id: framework_id.clone(), roles });
        }
    }

    pub(crate) fn suppress(&mut self, framework_id: &FrameworkId, roles: Vec<String>) {
        self.count("master/messages_suppress_offers");
        if self.has_roles(framework_id, &roles) {
            self.set_suppressed(framework_id, &roles, true);
            self.allocator(AllocatorCall::Suppress { id: framework_id.clone(), roles });
        }
    }

    /// Returns true if the framework is subscribed to all of `roles`. Otherwise the whole call is ignored.
    fn has_roles(&self, framework_id: &FrameworkId, roles: &[String]) -> bool {
        let Some(framework) = self.frameworks.get(framework_id) else { return false };
        let own = framework.roles();
        let foreign = roles.iter().find(|role| !own.contains(role));
        if let Some(role) = foreign {
            tracing::warn!(framework = %framework_id, role = %quoted(role), "ignoring a call for a role the framework is not subscribed to");
        }
        foreign.is_none()
    }
}
