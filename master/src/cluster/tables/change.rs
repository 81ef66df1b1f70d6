//! Reports the changes of the tables to the log and to operator API subscribers.

use std::sync::Arc;

use mesos_api::v1::FrameworkId;

use crate::cluster::Cluster;
use crate::cluster::change::ClusterChange;
use crate::cluster::effect::Effect;
use crate::cluster::records::framework::Framework;

/// Which [`ClusterChange`]s are recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChangeFeed {
    Off,
    /// Omits the tasks of reregistering agents: a failover brings a million of them, and their states have not changed.
    WithoutRecoveredTasks,
    All,
}

impl Cluster {
    /// Reports a change to subscribers and to the event history. `change` is called only if either exists.
    pub(super) fn changed(&mut self, change: impl FnOnce(&Cluster) -> Option<ClusterChange>) {
        if self.change_feed != ChangeFeed::Off
            && let Some(change) = change(self)
        {
            self.push(Effect::Changed(Box::new(change)));
        }
    }

    /// Returns the user of the framework that a change concerns.
    pub(crate) fn user_of(&self, change: &ClusterChange) -> Option<String> {
        let user = |id: &FrameworkId| self.frameworks.get(id).map(|it| it.info.user.clone());
        match change {
            ClusterChange::AgentAdded(_) | ClusterChange::AgentRemoved(_) | ClusterChange::AgentLost(_) => {
                None
            }
            ClusterChange::FrameworkAdded(it)
            | ClusterChange::FrameworkUpdated(it)
            | ClusterChange::FrameworkDisconnected(it)
            | ClusterChange::FrameworkRemoved(it) => Some(it.info.user.clone()),
            ClusterChange::TaskAdded(task) | ClusterChange::TaskUpdated { task, .. } => {
                user(&task.framework_id)
            }
        }
    }

    pub(crate) fn framework_changed(
        &mut self,
        id: &FrameworkId,
        change: fn(Arc<Framework>) -> ClusterChange,
    ) {
        self.changed(|cluster| cluster.frameworks.registered().get(id).cloned().map(change));
    }
}
