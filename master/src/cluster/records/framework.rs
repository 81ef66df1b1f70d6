//! A framework, its connection, and its request to subscribe.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};
use libprocess::{Time, Upid};
use mesos_allocator::FrameworkOptions;
use mesos_allocator::constraints::{Constraints, RegexLimits};
use mesos_api::resources::Resources;
use mesos_api::v1::{
    AgentId, ExecutorId, ExecutorInfo, FrameworkId, FrameworkInfo, OfferId, TaskId, scheduler,
};
use uuid::Uuid;

use crate::cluster::capabilities::FrameworkCapabilities;
use crate::cluster::records::sums::sum;
use crate::cluster::records::task::TaskRecord;

/// A framework. Cloning copies no tasks, because its collections use structural sharing.
#[derive(Debug, Clone)]
pub struct Framework {
    /// Its ID.
    pub id: FrameworkId,
    /// With `id` set.
    pub info: Arc<FrameworkInfo>,
    /// Parsed from `info`.
    pub(crate) capabilities: FrameworkCapabilities,
    /// Its suppressed roles and offer constraints.
    pub options: Arc<OfferOptions>,
    /// `None` while it is disconnected.
    pub(crate) connection: Option<Connection>,
    /// The framework was reported by agents and has not subscribed with this master yet.
    pub recovered: bool,
    /// Whether it gets offers.
    pub active: bool,
    /// When the driver's connection went silent while staying open.
    pub(crate) unresponsive_since: Option<Time>,
    /// Subscription counter, used to recognize stale timers from an earlier disconnection.
    pub(crate) subscription: u64,
    /// When this master first learned of the framework.
    pub registered: Time,
    /// When it last resubscribed.
    pub reregistered: Option<Time>,
    /// When it was removed.
    pub unregistered: Option<Time>,
    /// Non-terminal tasks, and terminal tasks whose update is not acknowledged yet.
    pub tasks: OrdMap<TaskId, Arc<TaskRecord>>,
    /// Tasks on unreachable agents.
    pub unreachable_tasks: BoundedTasks,
    /// Oldest first.
    pub completed_tasks: Vector<Arc<TaskRecord>>,
    /// Its executors on all agents.
    pub executors: OrdMap<(AgentId, ExecutorId), Arc<ExecutorInfo>>,
    /// Its outstanding offers.
    pub offers: OrdSet<OfferId>,
    /// When it was last sent an offer.
    pub offered: Option<Time>,
    /// When it last subscribed or was sent an offer, by the monotonic clock.
    pub waiting_since: Time,
    pub(crate) inverse_offers: OrdSet<OfferId>,
    /// Resources used by its tasks and executors on each agent.
    pub used: OrdMap<AgentId, Resources>,
}

/// A bounded map of tasks that evicts the oldest entry.
#[derive(Debug, Clone, Default)]
pub struct BoundedTasks {
    by_id: OrdMap<TaskId, (u64, Arc<TaskRecord>)>,
    by_age: OrdMap<u64, TaskId>,
    next: u64,
}

impl BoundedTasks {
    /// Inserts a task, evicting the oldest tasks beyond `bound`.
    pub(crate) fn insert(&mut self, task: Arc<TaskRecord>, bound: usize) {
        let id = task.task_id.clone();
        self.remove(&id);
        self.by_age.insert(self.next, id.clone());
        self.by_id.insert(id, (self.next, task));
        self.next += 1;
        while self.by_id.len() > bound {
            let Some(oldest) = self.by_age.get_min().map(|(_, id)| id.clone()) else { break };
            self.remove(&oldest);
        }
    }

    pub(crate) fn remove(&mut self, id: &TaskId) -> Option<Arc<TaskRecord>> {
        let (age, task) = self.by_id.remove(id)?;
        self.by_age.remove(&age);
        Some(task)
    }

    /// Removes a task only if it is on `agent_id`.
    pub(crate) fn remove_on(&mut self, id: &TaskId, agent_id: &AgentId) -> Option<Arc<TaskRecord>> {
        self.by_id.get(id).filter(|(_, task)| task.agent_id == *agent_id)?;
        self.remove(id)
    }

    pub(crate) fn get(&self, id: &TaskId) -> Option<&Arc<TaskRecord>> {
        self.by_id.get(id).map(|(_, task)| task)
    }

    pub(crate) fn contains(&self, id: &TaskId) -> bool {
        self.by_id.contains_key(id)
    }

    /// Returns the number of tasks.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Returns whether there is no task.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Iterates over the tasks.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<TaskRecord>> {
        self.by_id.values().map(|(_, task)| task)
    }
}

impl Framework {
    /// Creates a disconnected framework.
    pub(crate) fn new(
        id: FrameworkId,
        mut info: FrameworkInfo,
        options: OfferOptions,
        now: Time,
        wall_time: Time,
    ) -> Self {
        info.id = Some(id.clone());
        let capabilities = FrameworkCapabilities::of(&info.capabilities);
        Framework {
            capabilities,
            id,
            info: Arc::new(info),
            options: Arc::new(options),
            connection: None,
            recovered: false,
            active: false,
            unresponsive_since: None,
            subscription: 0,
            registered: wall_time,
            waiting_since: now,
            reregistered: None,
            unregistered: None,
            tasks: OrdMap::new(),
            unreachable_tasks: BoundedTasks::default(),
            completed_tasks: Vector::new(),
            executors: OrdMap::new(),
            offers: OrdSet::new(),
            offered: None,
            inverse_offers: OrdSet::new(),
            used: OrdMap::new(),
        }
    }

    /// Returns whether its scheduler is connected.
    pub fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    /// Returns the roles that it subscribes to.
    pub fn roles(&self) -> Vec<String> {
        roles_of(&self.info, self.capabilities)
    }

    /// Returns the roles of its tasks and executors, including roles that it has left.
    pub fn roles_in_use(&self) -> BTreeSet<&str> {
        let unreachable = self.unreachable_tasks.iter().map(|task| task.resources());
        self.used
            .values()
            .chain(unreachable)
            .flat_map(|it| it.iter())
            .filter_map(|it| it.allocated_to())
            .collect()
    }

    /// Returns the driver's PID, if the framework is connected through a driver.
    pub fn pid(&self) -> Option<&Upid> {
        match &self.connection {
            Some(Connection::Driver(pid)) => Some(pid),
            _ => None,
        }
    }

    /// Returns the driver's PID if agents can send to it. Without a PID, agents send through the master.
    ///
    /// A scheduler within the master has the master's advertised address, which on a multi-homed machine need not be the
    /// address that agents reach.
    pub(crate) fn pid_for_agents(&self, master: &mesos_api::v1::MasterInfo) -> Option<String> {
        let is_embedded =
            |pid: &Upid| Upid::parse_ip(master.pid()).is_some_and(|own| pid.is_on_same_node(&own));
        self.pid().filter(|pid| !pid.is_alias() && !is_embedded(pid)).map(Upid::to_string)
    }

    pub(crate) fn total_used(&self) -> Resources {
        sum(self.used.values())
    }
}

/// Converts offer options for the allocator. Compiles the constraints, which must already be validated.
pub(crate) fn framework_options(
    info: &FrameworkInfo,
    options: OfferOptions,
    regex: RegexLimits,
) -> FrameworkOptions {
    let roles = roles_of(info, FrameworkCapabilities::of(&info.capabilities));
    let constraints =
        options.constraints.map(|constraints| Constraints::compile_within(&constraints, &roles, regex));
    FrameworkOptions {
        suppressed_roles: options.suppressed_roles.into_iter().collect(),
        constraints: Arc::new(constraints.and_then(Result::ok).unwrap_or_default()),
    }
}

/// Returns the roles that `info` subscribes to.
pub(crate) fn roles_of(info: &FrameworkInfo, capabilities: FrameworkCapabilities) -> Vec<String> {
    #[allow(deprecated)]
    if capabilities.multi_role { info.roles.clone() } else { vec![info.role().to_owned()] }
}

/// Returns the role of a framework that lacks the MULTI_ROLE capability.
pub(crate) fn single_role(info: &FrameworkInfo) -> Option<String> {
    let capabilities = FrameworkCapabilities::of(&info.capabilities);
    if capabilities.multi_role { None } else { roles_of(info, capabilities).pop() }
}

/// How the master reaches a framework.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Connection {
    /// A scheduler driver, reached by libprocess messages.
    Driver(Upid),
    /// The streaming HTTP response to SUBSCRIBE.
    Stream(Uuid),
}

/// Settings outside [`FrameworkInfo`] that control a framework's offers.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct OfferOptions {
    /// Roles for which offers are suppressed.
    pub suppressed_roles: Vec<String>,
    /// Per-role constraints on which agents are offered.
    pub constraints: Option<scheduler::OfferConstraints>,
}

/// A request to subscribe.
#[derive(Debug, Clone)]
pub(crate) struct Subscription {
    pub connection: Connection,
    /// With `id` set if the framework subscribed before.
    pub info: FrameworkInfo,
    /// Whether a driver may replace a connected scheduler. An HTTP subscription always may.
    pub force: bool,
    pub options: OfferOptions,
}

#[cfg(test)]
mod tests {
    use mesos_api::v1::Task;

    use super::*;

    #[test]
    fn bounded_tasks_drop_the_oldest() {
        let mut tasks = BoundedTasks::default();
        let id = |n: usize| TaskId::from(format!("t{n}"));
        for n in [3, 1, 2, 1] {
            tasks.insert(Arc::new(TaskRecord::from(Task { task_id: id(n), ..Task::default() })), 2);
        }
        assert!(!tasks.contains(&id(3)));
        assert_eq!(tasks.iter().map(|task| task.task_id.clone()).collect::<Vec<_>>(), [id(1), id(2)]);
        assert!(tasks.remove(&id(2)).is_some());
        assert_eq!(tasks.len(), 1);
    }
}
