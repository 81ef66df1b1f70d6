//! Changes of the tables, for the log and for subscribers of the operator API.

use std::fmt;
use std::sync::Arc;

use api::v1::{FrameworkId, TaskStatus};

use crate::cluster::Cluster;
use crate::cluster::agents::Agent;
use crate::cluster::effect::Effect;
use crate::cluster::frameworks::Framework;
use crate::cluster::tasks::TaskRecord;

/// One change, with what subscribers see of it.
#[derive(Debug, Clone)]
pub(crate) enum Change {
    TaskAdded(Arc<TaskRecord>),
    /// Its state changed, or a check found something.
    TaskUpdated {
        /// With the latest state that the agent knows. That of `status` may be older.
        task: Arc<TaskRecord>,
        status: Box<TaskStatus>,
    },
    AgentAdded(Arc<Agent>),
    AgentRemoved(Arc<Agent>),
    /// It is unreachable or gone. Subscribers learn it from its tasks, as from Apache's masters.
    AgentLost(Arc<Agent>),
    FrameworkAdded(Arc<Framework>),
    /// It subscribed again, or its info changed.
    FrameworkUpdated(Arc<Framework>),
    /// Only for the web page: Apache's masters do not tell subscribers.
    FrameworkDisconnected(Arc<Framework>),
    FrameworkRemoved(Arc<Framework>),
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::TaskAdded(task) => {
                write!(f, "task {} of framework {} added", task.task_id, task.framework_id)
            }
            Change::TaskUpdated { task, .. } => {
                let state = task.state().as_str_name();
                write!(f, "task {} of framework {} is {state}", task.task_id, task.framework_id)
            }
            Change::AgentAdded(agent) => write!(f, "agent {} added", agent.id),
            Change::AgentRemoved(agent) => write!(f, "agent {} removed", agent.id),
            Change::AgentLost(agent) => write!(f, "agent {} lost", agent.id),
            Change::FrameworkAdded(framework) => write!(f, "framework {} added", framework.id),
            Change::FrameworkUpdated(framework) => write!(f, "framework {} updated", framework.id),
            Change::FrameworkDisconnected(framework) => write!(f, "framework {} disconnected", framework.id),
            Change::FrameworkRemoved(framework) => write!(f, "framework {} removed", framework.id),
        }
    }
}

impl Cluster {
    /// Reports a change to subscribers. Without subscribers `change` is not called: a failover brings a million
    /// changes.
    pub(super) fn changed(&mut self, change: impl FnOnce(&Cluster) -> Option<Change>) {
        if self.has_subscribers
            && let Some(change) = change(self)
        {
            self.push(Effect::Changed(Box::new(change)));
        }
    }

    /// The user of the framework that a change is about.
    pub(crate) fn user_of(&self, change: &Change) -> Option<String> {
        let user = |id: &FrameworkId| self.frameworks.get(id).map(|it| it.info.user.clone());
        match change {
            Change::AgentAdded(_) | Change::AgentRemoved(_) | Change::AgentLost(_) => None,
            Change::FrameworkAdded(it)
            | Change::FrameworkUpdated(it)
            | Change::FrameworkDisconnected(it)
            | Change::FrameworkRemoved(it) => Some(it.info.user.clone()),
            Change::TaskAdded(task) | Change::TaskUpdated { task, .. } => user(&task.framework_id),
        }
    }

    pub(crate) fn framework_changed(&mut self, id: &FrameworkId, change: fn(Arc<Framework>) -> Change) {
        self.changed(|cluster| cluster.frameworks.registered.get(id).cloned().map(change));
    }
}
