//! Table change events, for the log and for operator API subscribers.

use std::fmt;
use std::sync::Arc;

use mesos_api::v1::{FrameworkId, TaskStatus};

use crate::cluster::Cluster;
use crate::cluster::agents::Agent;
use crate::cluster::effect::Effect;
use crate::cluster::frameworks::Framework;
use crate::cluster::tasks::TaskRecord;

/// A change to the tables, with the data that subscribers receive.
#[derive(Debug, Clone)]
#[allow(missing_docs, reason = "the names describe the variants")]
pub enum ClusterChange {
    TaskAdded(Arc<TaskRecord>),
    /// The task's state or a check result changed.
    TaskUpdated {
        /// Holds the latest state known to the agent. The state in `status` may be older.
        task: Arc<TaskRecord>,
        status: Box<TaskStatus>,
    },
    AgentAdded(Arc<Agent>),
    AgentRemoved(Arc<Agent>),
    /// The agent is unreachable or gone. As in Apache Mesos, subscribers see only the resulting task updates.
    AgentLost(Arc<Agent>),
    FrameworkAdded(Arc<Framework>),
    /// The framework resubscribed or changed its info.
    FrameworkUpdated(Arc<Framework>),
    /// For the web UI only. Apache Mesos sends subscribers no such event.
    FrameworkDisconnected(Arc<Framework>),
    FrameworkRemoved(Arc<Framework>),
}

impl fmt::Display for ClusterChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClusterChange::TaskAdded(task) => {
                write!(f, "task {} of framework {} added", task.task_id, task.framework_id)
            }
            ClusterChange::TaskUpdated { task, .. } => {
                let state = task.state().as_str_name();
                write!(f, "task {} of framework {} is {state}", task.task_id, task.framework_id)
            }
            ClusterChange::AgentAdded(agent) => write!(f, "agent {} added", agent.id),
            ClusterChange::AgentRemoved(agent) => write!(f, "agent {} removed", agent.id),
            ClusterChange::AgentLost(agent) => write!(f, "agent {} lost", agent.id),
            ClusterChange::FrameworkAdded(framework) => write!(f, "framework {} added", framework.id),
            ClusterChange::FrameworkUpdated(framework) => write!(f, "framework {} updated", framework.id),
            ClusterChange::FrameworkDisconnected(framework) => {
                write!(f, "framework {} disconnected", framework.id)
            }
            ClusterChange::FrameworkRemoved(framework) => write!(f, "framework {} removed", framework.id),
        }
    }
}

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
