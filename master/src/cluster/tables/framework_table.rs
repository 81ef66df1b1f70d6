//! The table of frameworks. It keeps its indexes consistent with their connections, and their usage and the
//! counts with their tasks and executors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, Vector};
use libprocess::{Time, Upid};
use mesos_api::internal::StatusUpdate;
use mesos_api::resources::Resources;
use mesos_api::v1::{
    AgentId, ExecutorId, ExecutorInfo, FrameworkId, FrameworkInfo, OfferId, TaskId, TaskState,
};
use uuid::Uuid;

use crate::cluster::InvariantViolation;
use crate::cluster::capabilities::FrameworkCapabilities;
use crate::cluster::records::framework::{Connection, Framework, OfferOptions};
use crate::cluster::records::offer::OfferRecord;
use crate::cluster::records::sums::sum;
use crate::cluster::records::task::{TaskRecord, Transition};

/// All frameworks, and their connections.
#[derive(Debug, Clone, Default)]
pub(crate) struct Frameworks {
    /// Excludes completed frameworks.
    registered: OrdMap<FrameworkId, Arc<Framework>>,
    /// Oldest first.
    completed: Vector<Arc<Framework>>,
    by_driver: BTreeMap<Upid, FrameworkId>,
    by_stream: BTreeMap<Uuid, FrameworkId>,
    /// Excludes completed and unreachable tasks.
    n_tasks: BTreeMap<TaskState, usize>,
    /// The resources of the last launched task. The next task often has equal resources and then clones this `Arc`,
    /// which saves memory.
    last_resources: Arc<Resources>,
}

/// The result of [`Frameworks::add_tasks`].
#[derive(Default)]
pub(super) struct AddedTasks {
    pub(super) by_state: Vec<(TaskState, usize)>,
    /// The tasks that were skipped, because the framework has others with their IDs.
    pub(super) duplicates: Vec<Arc<TaskRecord>>,
}

impl AddedTasks {
    /// Returns false if this record was skipped.
    pub(super) fn has(&self, task: &Arc<TaskRecord>) -> bool {
        !self.duplicates.iter().any(|duplicate| Arc::ptr_eq(duplicate, task))
    }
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
    fn get_mut(&mut self, id: &FrameworkId) -> Option<&mut Framework> {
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

    /// Replaces a framework's info and options. Returns true if the info changed.
    pub(super) fn set_info(&mut self, id: &FrameworkId, info: FrameworkInfo, options: OfferOptions) -> bool {
        let Some(framework) = self.get_mut(id) else { return false };
        let changed = *framework.info != info;
        framework.capabilities = FrameworkCapabilities::of(&info.capabilities);
        framework.info = Arc::new(info);
        framework.options = Arc::new(options);
        changed
    }

    /// No roles means all roles. Returns false for an unknown framework.
    pub(super) fn set_suppressed(&mut self, id: &FrameworkId, roles: &[String], suppressed: bool) -> bool {
        let Some(framework) = self.get_mut(id) else { return false };
        let roles = if roles.is_empty() { framework.roles() } else { roles.to_vec() };
        let options = Arc::make_mut(&mut framework.options);
        options.suppressed_roles.retain(|role| !roles.contains(role));
        if suppressed {
            options.suppressed_roles.extend(roles);
        }
        true
    }

    /// Counts a subscription, which invalidates the failover timers of earlier subscriptions.
    pub(crate) fn record_subscription(&mut self, id: &FrameworkId, now: Time, wall_time: Time) {
        let Some(framework) = self.get_mut(id) else { return };
        framework.subscription += 1;
        if framework.subscription > 1 || framework.recovered {
            framework.reregistered = Some(wall_time);
            framework.waiting_since = now;
        }
        framework.recovered = false;
    }

    pub(crate) fn record_unregistration(&mut self, id: &FrameworkId, wall_time: Time) {
        if let Some(framework) = self.get_mut(id) {
            framework.unregistered = Some(wall_time);
        }
    }

    pub(super) fn add_offer(&mut self, offer: &OfferRecord, now: Time) {
        if let Some(framework) = self.get_mut(offer.framework_id()) {
            framework.offers.insert(offer.id().clone());
            framework.offered = Some(offer.made);
            framework.waiting_since = now;
        }
    }

    pub(super) fn remove_offer(&mut self, offer: &OfferRecord) {
        if let Some(framework) = self.get_mut(offer.framework_id()) {
            framework.offers.remove(offer.id());
        }
    }

    pub(super) fn add_inverse_offer(&mut self, id: &FrameworkId, offer_id: &OfferId) {
        if let Some(framework) = self.get_mut(id) {
            framework.inverse_offers.insert(offer_id.clone());
        }
    }

    pub(super) fn remove_inverse_offer(&mut self, id: &FrameworkId, offer_id: &OfferId) {
        if let Some(framework) = self.get_mut(id) {
            framework.inverse_offers.remove(offer_id);
        }
    }

    /// Adds an executor that uses `resources`. Returns false for an unknown framework.
    pub(super) fn add_executor(
        &mut self,
        id: &FrameworkId,
        agent_id: &AgentId,
        executor: &Arc<ExecutorInfo>,
        resources: &Resources,
    ) -> bool {
        let Some(framework) = self.get_mut(id) else { return false };
        framework.executors.insert((agent_id.clone(), executor.executor_id.clone()), executor.clone());
        charge(framework, agent_id, resources);
        true
    }

    /// Removes an executor, and returns the resources that it used.
    pub(super) fn remove_executor(
        &mut self,
        id: &FrameworkId,
        agent_id: &AgentId,
        executor_id: &ExecutorId,
    ) -> Option<Resources> {
        let framework = self.get_mut(id)?;
        let executor = framework.executors.remove(&(agent_id.clone(), executor_id.clone()))?;
        let resources = Resources::from_checked(&executor.resources);
        release(framework, agent_id, &resources);
        Some(resources)
    }

    /// Returns the number of tasks in each state, excluding completed and unreachable tasks.
    pub(crate) fn tasks_by_state(&self) -> &BTreeMap<TaskState, usize> {
        &self.n_tasks
    }

    pub(crate) fn n_tasks(&self, state: TaskState) -> usize {
        self.n_tasks.get(&state).copied().unwrap_or(0)
    }

    /// Returns `None` for an unknown framework.
    pub(super) fn add_task(&mut self, mut task: TaskRecord) -> Option<Arc<TaskRecord>> {
        let framework = Arc::make_mut(self.registered.get_mut(&task.framework_id)?);
        if task.holds_resources() {
            charge(framework, &task.agent_id, task.resources());
        }
        // Clone the existing ID, so that all copies share one allocation.
        task.framework_id = framework.id.clone();
        task.share_resources(&mut self.last_resources);
        *self.n_tasks.entry(task.state()).or_default() += 1;
        let task = Arc::new(task);
        framework.tasks.insert(task.task_id.clone(), task.clone());
        Some(task)
    }

    /// Adds the tasks that a framework has on one agent, which together use `used`. The framework is looked up and
    /// charged only once, because this is the hot path after a failover. Returns `None` for an unknown framework.
    pub(super) fn add_tasks(
        &mut self,
        id: &FrameworkId,
        agent_id: &AgentId,
        tasks: &[Arc<TaskRecord>],
        used: &mut Resources,
    ) -> Option<AddedTasks> {
        let framework = Arc::make_mut(self.registered.get_mut(id)?);
        let mut added = AddedTasks::default();
        for task in tasks {
            if let Some(other) = framework.tasks.insert(task.task_id.clone(), task.clone()) {
                framework.tasks.insert(other.task_id.clone(), other);
                added.duplicates.push(task.clone());
                continue;
            }
            match added.by_state.iter_mut().find(|(state, _)| *state == task.state()) {
                Some((_, n)) => *n += 1,
                None => added.by_state.push((task.state(), 1)),
            }
        }
        if !added.duplicates.is_empty() {
            // Recompute the sum. If two tasks use the same range, subtracting one task would remove the
            // range from both.
            let kept = tasks.iter().filter(|task| added.has(task) && task.holds_resources());
            *used = sum(kept.map(|task| task.resources()));
        }
        charge(framework, agent_id, used);
        for (state, n) in &added.by_state {
            *self.n_tasks.entry(*state).or_default() += n;
        }
        Some(added)
    }

    /// Applies a status update. Returns the task, its previous state, and what has changed.
    pub(super) fn update_task(
        &mut self,
        id: &FrameworkId,
        task_id: &TaskId,
        update: &StatusUpdate,
    ) -> Option<(Arc<TaskRecord>, TaskState, Transition)> {
        let framework = Arc::make_mut(self.registered.get_mut(id)?);
        let task = framework.tasks.get_mut(task_id)?;
        let before = task.state();
        let transition = TaskRecord::update(task, update);
        let task = task.clone();
        if transition.released {
            release(framework, &task.agent_id, task.resources());
        }
        if task.state() != before {
            self.uncount(before);
            *self.n_tasks.entry(task.state()).or_default() += 1;
        }
        Some((task, before, transition))
    }

    pub(super) fn remove_task(&mut self, id: &FrameworkId, task_id: &TaskId) -> Option<Arc<TaskRecord>> {
        let framework = self.get_mut(id)?;
        let task = framework.tasks.remove(task_id)?;
        if task.holds_resources() {
            release(framework, &task.agent_id, task.resources());
        }
        self.uncount(task.state());
        Some(task)
    }

    fn uncount(&mut self, state: TaskState) {
        self.n_tasks.entry(state).and_modify(|n| *n = n.saturating_sub(1));
    }

    /// Appends a task to the completed tasks of a framework, evicting the oldest beyond `bound`.
    pub(crate) fn add_completed_task(&mut self, id: &FrameworkId, task: Arc<TaskRecord>, bound: usize) {
        let Some(framework) = self.get_mut(id) else { return };
        framework.completed_tasks.push_back(task);
        if framework.completed_tasks.len() > bound {
            framework.completed_tasks.pop_front();
        }
    }

    /// Inserts a task that completed under an earlier leader by its time, so that the old tasks of the agent that
    /// reregisters last do not evict the recent tasks of other agents.
    pub(crate) fn import_completed_task(&mut self, id: &FrameworkId, task: Arc<TaskRecord>, bound: usize) {
        let Some(framework) = self.get_mut(id) else { return };
        let tasks = &mut framework.completed_tasks;
        let time = |task: &TaskRecord| task.brief().since.unwrap_or_default();
        let (Ok(at) | Err(at)) = tasks.binary_search_by(|it| time(it).total_cmp(&time(&task)));
        tasks.insert(at, task);
        if tasks.len() > bound {
            tasks.pop_front();
        }
    }

    pub(super) fn add_unreachable_task(&mut self, task: Arc<TaskRecord>, bound: usize) {
        if let Some(framework) = self.get_mut(&task.framework_id) {
            framework.unreachable_tasks.insert(task, bound);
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

    /// Checks the keys, the indexes, the usage and the counts against the frameworks.
    pub(crate) fn check_invariants(&self) -> Result<(), InvariantViolation> {
        let mut n_tasks: BTreeMap<TaskState, usize> = self.n_tasks.keys().map(|state| (*state, 0)).collect();
        for (id, framework) in &self.registered {
            check_usage(framework)?;
            for task in framework.tasks.values() {
                *n_tasks.entry(task.state()).or_default() += 1;
            }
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
        if n_tasks != self.n_tasks {
            return Err(InvariantViolation::TaskCounts { n_tasks, counters: self.n_tasks.clone() });
        }
        Ok(())
    }
}

fn charge(framework: &mut Framework, agent_id: &AgentId, resources: &Resources) {
    if resources.is_empty() {
        return;
    }
    match framework.used.get_mut(agent_id) {
        Some(used) => *used += resources,
        None => drop(framework.used.insert(agent_id.clone(), resources.clone())),
    }
}

fn release(framework: &mut Framework, agent_id: &AgentId, resources: &Resources) {
    if let Some(used) = framework.used.get_mut(agent_id) {
        *used -= resources;
        if used.is_empty() {
            framework.used.remove(agent_id);
        }
    }
}

/// Checks that a framework is charged exactly for its tasks and executors.
fn check_usage(framework: &Framework) -> Result<(), InvariantViolation> {
    let mut expected: BTreeMap<&AgentId, Resources> = BTreeMap::new();
    for task in framework.tasks.values().filter(|task| task.holds_resources()) {
        *expected.entry(&task.agent_id).or_default() += task.resources();
    }
    for ((agent_id, _), executor) in &framework.executors {
        *expected.entry(agent_id).or_default() += &Resources::from_checked(&executor.resources);
    }
    expected.retain(|_, resources| !resources.is_empty());
    for agent_id in framework.used.keys().chain(expected.keys().copied()) {
        let (charged, expected) = (framework.used.get(agent_id), expected.get(agent_id));
        if charged != expected {
            return Err(InvariantViolation::FrameworkUsage {
                id: framework.id.clone(),
                resources: Box::new(charged.cloned().unwrap_or_default()),
                agent_id: agent_id.clone(),
                expected: Box::new(expected.cloned().unwrap_or_default()),
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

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
