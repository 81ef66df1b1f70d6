//! A simulated subscriber, which follows the tables through their changes.

use std::collections::{BTreeMap, BTreeSet};

use api::v1::{AgentId, FrameworkId, TaskId, TaskState};

use crate::cluster::{Change, Cluster};

#[derive(Default)]
pub(super) struct Subscriber {
    agents: BTreeSet<AgentId>,
    /// Whether each is connected.
    frameworks: BTreeMap<FrameworkId, bool>,
    tasks: BTreeMap<(FrameworkId, TaskId), TaskState>,
}

impl Subscriber {
    pub(super) fn receive(&mut self, change: Change) {
        match change {
            Change::AgentAdded(agent) => assert!(self.agents.insert(agent.id.clone())),
            Change::AgentRemoved(it) | Change::AgentLost(it) => assert!(self.agents.remove(&it.id)),
            Change::FrameworkAdded(it) => {
                assert_eq!(self.frameworks.insert(it.id.clone(), it.is_connected()), None);
            }
            Change::FrameworkUpdated(it) | Change::FrameworkDisconnected(it) => {
                assert!(self.frameworks.insert(it.id.clone(), it.is_connected()).is_some());
            }
            Change::FrameworkRemoved(it) => assert!(self.frameworks.remove(&it.id).is_some()),
            Change::TaskAdded(task) => {
                self.tasks.insert((task.framework_id.clone(), task.task_id.clone()), task.state());
            }
            Change::TaskUpdated { task, .. } => {
                let key = (task.framework_id.clone(), task.task_id.clone());
                assert!(self.tasks.insert(key, task.state()).is_some());
            }
        }
    }

    /// Compares what the subscriber knows with the tables.
    pub(super) fn check(&self, cluster: &Cluster) {
        assert!(cluster.agents.registered.keys().eq(&self.agents));
        let frameworks = cluster.frameworks.registered.iter();
        assert!(
            frameworks
                .map(|(id, it)| (id, it.is_connected()))
                .eq(self.frameworks.iter().map(|(id, it)| (id, *it)))
        );
        for (id, framework) in &cluster.frameworks.registered {
            for task in framework.tasks.values() {
                let told = self.tasks.get(&(id.clone(), task.task_id.clone()));
                assert_eq!(told, Some(&task.state()), "task {} of {id}", task.task_id);
            }
        }
    }
}
