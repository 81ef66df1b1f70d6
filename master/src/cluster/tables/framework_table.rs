//! The table of frameworks. It keeps its indexes consistent with their connections.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, Vector};
use libprocess::{Time, Upid};
use mesos_api::v1::{AgentId, FrameworkId, TaskId};
use uuid::Uuid;

use crate::cluster::InvariantViolation;
use crate::cluster::effect::Connection;
use crate::cluster::frameworks::Framework;
use crate::cluster::tasks::TaskRecord;

/// All frameworks, and their connections.
#[derive(Debug, Clone, Default)]
pub(crate) struct Frameworks {
    /// Excludes completed frameworks.
    registered: OrdMap<FrameworkId, Arc<Framework>>,
    /// Oldest first.
    completed: Vector<Arc<Framework>>,
    by_driver: BTreeMap<Upid, FrameworkId>,
    by_stream: BTreeMap<Uuid, FrameworkId>,
}

impl Frameworks {
    pub(crate) fn registered(&self) -> &OrdMap<FrameworkId, Arc<Framework>> {
        &self.registered
    }

    pub(crate) fn completed(&self) -> &Vector<Arc<Framework>> {
        &self.completed
    }

    pub(crate) fn get(&self, id: &FrameworkId) -> Option<&Framework> {
        self.registered.get(id).map(Arc::as_ref)
    }

    /// Copy-on-write: readers that hold the framework keep the old version.
    pub(super) fn get_mut(&mut self, id: &FrameworkId) -> Option<&mut Framework> {
        self.registered.get_mut(id).map(Arc::make_mut)
    }

    pub(crate) fn of_driver(&self, pid: &Upid) -> Option<&FrameworkId> {
        self.by_driver.get(pid)
    }

    pub(crate) fn of_stream(&self, stream: &Uuid) -> Option<&FrameworkId> {
        self.by_stream.get(stream)
    }

    /// Returns the principal of the framework whose driver is `pid`.
    pub(crate) fn principal_at(&self, pid: &Upid) -> Option<&str> {
        self.get(self.of_driver(pid)?)?.info.principal.as_deref()
    }

    /// Returns true if the framework is in the bounded list of completed frameworks.
    pub(crate) fn is_completed(&self, id: &FrameworkId) -> bool {
        self.completed.iter().any(|framework| framework.id == *id)
    }

    pub(in crate::cluster) fn insert(&mut self, framework: Framework) {
        self.registered.insert(framework.id.clone(), Arc::new(framework));
    }

    /// Replaces a framework's connection and updates the indexes.
    pub(super) fn connect(&mut self, id: &FrameworkId, connection: Option<Connection>) {
        let Some(framework) = self.registered.get_mut(id).map(Arc::make_mut) else { return };
        match std::mem::replace(&mut framework.connection, connection.clone()) {
            Some(Connection::Driver(pid)) => drop(self.by_driver.remove(&pid)),
            Some(Connection::Stream(stream)) => drop(self.by_stream.remove(&stream)),
            None => {}
        }
        match connection {
            Some(Connection::Driver(pid)) => drop(self.by_driver.insert(pid, id.clone())),
            Some(Connection::Stream(stream)) => drop(self.by_stream.insert(stream, id.clone())),
            None => {}
        }
    }

    /// Moves a framework to the completed list. Returns the IDs of the oldest frameworks evicted beyond
    /// `bound`.
    pub(super) fn complete(&mut self, id: &FrameworkId, bound: usize) -> Vec<FrameworkId> {
        self.connect(id, None);
        let mut forgotten = Vec::new();
        let Some(framework) = self.registered.remove(id) else { return forgotten };
        self.completed.push_back(framework);
        while self.completed.len() > bound {
            forgotten.extend(self.completed.pop_front().map(|framework| framework.id.clone()));
        }
        forgotten
    }

    /// Sets whether a framework receives offers. Returns the previous value, or false for an unknown framework.
    pub(crate) fn set_active(&mut self, id: &FrameworkId, active: bool) -> bool {
        self.get_mut(id).is_some_and(|it| std::mem::replace(&mut it.active, active))
    }

    pub(crate) fn set_unresponsive_since(&mut self, id: &FrameworkId, since: Option<Time>) {
        if let Some(framework) = self.get_mut(id) {
            framework.unresponsive_since = since;
        }
    }

    pub(crate) fn remove_completed_tasks(
        &mut self,
        framework_id: &FrameworkId,
        task_ids: &BTreeSet<&TaskId>,
    ) {
        if let Some(framework) = self.get_mut(framework_id) {
            let is_kept = |task: &&Arc<TaskRecord>| !task_ids.contains(&task.task_id);
            if !framework.completed_tasks.iter().all(|task| is_kept(&task)) {
                framework.completed_tasks =
                    framework.completed_tasks.iter().filter(is_kept).cloned().collect();
            }
        }
    }

    /// Removes an unreachable task from its framework, if the task ran on `agent_id`.
    pub(crate) fn take_unreachable_task(
        &mut self,
        agent_id: &AgentId,
        framework_id: &FrameworkId,
        task_id: &TaskId,
    ) -> Option<Arc<TaskRecord>> {
        self.get_mut(framework_id)?.unreachable_tasks.remove_on(task_id, agent_id)
    }

    /// Checks the keys and the indexes against the frameworks.
    pub(crate) fn check_invariants(&self) -> Result<(), InvariantViolation> {
        for (id, framework) in &self.registered {
            if *id != framework.id || framework.info.id.as_ref() != Some(id) {
                return Err(InvariantViolation::FrameworkKey { id: id.clone() });
            }
            if framework.active && !framework.is_connected() {
                return Err(InvariantViolation::ActiveFrameworkDisconnected { id: id.clone() });
            }
            let owner = match &framework.connection {
                Some(Connection::Driver(pid)) => self.of_driver(pid),
                Some(Connection::Stream(stream)) => self.of_stream(stream),
                None => Some(id),
            };
            if owner != Some(id) {
                return Err(InvariantViolation::ConnectionOwner { id: id.clone(), owner: owner.cloned() });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use mesos_api::v1::FrameworkInfo;

    use super::*;
    use crate::cluster::effect::OfferOptions;

    #[test]
    fn a_new_connection_replaces_the_old_one() {
        let mut frameworks = Frameworks::default();
        let id = FrameworkId::from("f");
        frameworks.insert(Framework::new(
            id.clone(),
            FrameworkInfo::default(),
            OfferOptions::default(),
            Time::EPOCH,
            Time::EPOCH,
        ));
        let (first, second) = (Uuid::from_u128(1), Uuid::from_u128(2));
        frameworks.connect(&id, Some(Connection::Stream(first)));
        frameworks.connect(&id, Some(Connection::Stream(second)));
        assert_eq!(frameworks.of_stream(&first), None);
        assert_eq!(frameworks.of_stream(&second), Some(&id));
        frameworks.complete(&id, 1);
        assert_eq!(frameworks.of_stream(&second), None);
        assert!(frameworks.is_completed(&id));
        assert!(frameworks.get(&id).is_none());
    }
}
