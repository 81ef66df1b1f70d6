//! A change of the tables, as the log and the subscribers of the operator API see it.

use std::fmt;
use std::sync::Arc;

use mesos_api::v1::TaskStatus;

use crate::cluster::records::agent::Agent;
use crate::cluster::records::framework::Framework;
use crate::cluster::records::task::TaskRecord;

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
