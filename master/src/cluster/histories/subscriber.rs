//! A simulated subscriber that mirrors the tables from change events.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::v1::{AgentId, FrameworkId, TaskId, TaskState};

use crate::cluster::{Cluster, ClusterChange};

#[derive(Default)]
pub(super) struct Subscriber {
    agents: BTreeSet<AgentId>,
    /// Whether each framework is connected.
    frameworks: BTreeMap<FrameworkId, bool>,
    tasks: BTreeMap<(FrameworkId, TaskId), TaskState>,
}

impl Subscriber {
    pub(super) fn receive(&mut self, change: ClusterChange) {
        match change {
            ClusterChange::AgentAdded(agent) => assert!(self.agents.insert(agent.id.clone())),
            ClusterChange::AgentRemoved(it) | ClusterChange::AgentLost(it) => {
                assert!(self.agents.remove(&it.id))
            }
            ClusterChange::FrameworkAdded(it) => {
                assert_eq!(self.frameworks.insert(it.id.clone(), it.is_connected()), None);
            }
            ClusterChange::FrameworkUpdated(it) | ClusterChange::FrameworkDisconnected(it) => {
                assert!(self.frameworks.insert(it.id.clone(), it.is_connected()).is_some());
            }
            ClusterChange::FrameworkRemoved(it) => assert!(self.frameworks.remove(&it.id).is_some()),
            ClusterChange::TaskAdded(task) => {
                self.tasks.insert((task.framework_id.clone(), task.task_id.clone()), task.state());
            }
            ClusterChange::TaskUpdated { task, .. } => {
                let key = (task.framework_id.clone(), task.task_id.clone());
                assert!(self.tasks.insert(key, task.state()).is_some());
            }
        }
    }

    /// Compares the subscriber's view with the tables.
    pub(super) fn check(&self, cluster: &Cluster) {
        assert!(cluster.agents.registered().keys().eq(&self.agents));
        let frameworks = cluster.frameworks.registered().iter();
        assert!(
            frameworks
                .map(|(id, it)| (id, it.is_connected()))
                .eq(self.frameworks.iter().map(|(id, it)| (id, *it)))
        );
        for (id, framework) in cluster.frameworks.registered() {
            for task in framework.tasks.values() {
                let told = self.tasks.get(&(id.clone(), task.task_id.clone()));
                assert_eq!(told, Some(&task.state()), "task {} of {id}", task.task_id);
            }
        }
    }
}
