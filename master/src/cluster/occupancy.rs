//! Derives an agent's [`Occupancy`] from its tasks. Nothing else is stored, so a new leader has the same picture.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesos_api::built_in::BATCH_WORKER_COMMAND;
use mesos_api::gpus::{ONE_GPU, SharedGpu, Sharers};
use mesos_api::preemptible::Preemptible;
use mesos_api::resources::{Entry, Quantities, Resources, Scalar};
use mesos_api::v1::Labels;
use mesos_capacity::{Load, Occupancy, PreemptibleTask};

use crate::cluster::Cluster;
use crate::cluster::capacity::usable;
use crate::cluster::records::agent::Agent;
use crate::cluster::records::task::TaskRecord;

/// Returns the load of a task with these resources. Its `labels` are read only if it has a share of a GPU.
pub(super) fn load_of_task(resources: &Resources, labels: impl FnOnce() -> Option<Labels>) -> Load {
    let amounts = resources.filter(|entry| entry.disk().is_none()).scalar_quantities();
    let shared_gpu = if resources.gpus().is_whole() { None } else { SharedGpu::of_labels(labels().as_ref()) };
    Load::of_task(amounts, shared_gpu)
}

impl TaskRecord {
    pub(super) fn load(&self) -> Load {
        load_of_task(self.resources(), || self.to_task().labels)
    }

    /// Returns `None` unless the task is preemptible.
    pub(super) fn preemptible(&self) -> Option<Preemptible> {
        if !self.resources().iter().any(Entry::is_revocable) {
            return None;
        }
        Preemptible::of_labels(self.to_task().labels.as_ref())
    }
}

impl Agent {
    /// Returns the scalars that firm and preemptible tasks divide among them.
    pub(super) fn capacity(&self) -> Quantities {
        usable(&self.total)
    }

    /// Returns whether the agent may have preemptible tasks.
    pub(super) fn has_revocable_tasks(&self) -> bool {
        self.used.values().flat_map(Resources::iter).any(Entry::is_revocable)
    }
}

impl Cluster {
    /// Iterates over the tasks that hold resources of `agent`.
    pub(super) fn tasks_on<'a>(&'a self, agent: &'a Agent) -> impl Iterator<Item = &'a Arc<TaskRecord>> {
        let tasks = agent.tasks.iter().filter_map(|(framework_id, id)| self.task(framework_id, id));
        tasks.filter(|task| task.holds_resources())
    }

    /// Returns the sum of the tasks that have a share of a GPU, and are not preemptible.
    pub(super) fn firm_shares(&self, agent: &Agent, is_counted: impl Fn(&TaskRecord) -> bool) -> Load {
        if agent.total.gpus().is_zero() {
            return Load::default();
        }
        let shares = self.tasks_on(agent).filter(|task| !task.resources().non_revocable().gpus().is_whole());
        shares.filter(|task| is_counted(task)).fold(Load::default(), |sum, task| sum + &task.load())
    }

    /// Returns, for each GPU that the services of a stack share, their role and what their shares leave of it. They may use that too.
    pub(super) fn rest_of_stack_gpus(&self, agent: &Agent) -> Vec<(String, Scalar)> {
        if agent.total.gpus().is_zero() {
            return Vec::new();
        }
        let mut rests = BTreeMap::new();
        for task in self.tasks_on(agent).filter(|task| !task.resources().gpus().is_whole()) {
            let role = task.resources().allocation_role().unwrap_or("*");
            for (gpu, share) in task.load().shares {
                if matches!(gpu.sharers, Sharers::Stack(_)) {
                    rests.entry(gpu).or_insert_with(|| (role.to_owned(), ONE_GPU)).1 -= share;
                }
            }
        }
        rests.into_values().collect()
    }

    /// Returns what the tasks that are not preemptible hold, with their executors.
    pub(super) fn firm_load(&self, agent: &Agent) -> Load {
        let mut resources = usable(&agent.total_used());
        // A worker outlives its task by a moment. Its one megabyte must not get a job preempted for the worker's successor.
        for executor in agent.executors.values().flat_map(|executors| executors.values()) {
            if executor.command.as_ref().is_some_and(|command| command.value() == BATCH_WORKER_COMMAND) {
                resources -= &usable(&Resources::from_checked(&executor.resources));
            }
        }
        Load { resources, shares: self.firm_shares(agent, |_| true).shares }
    }

    pub(super) fn preemptible_tasks(&self, agent: &Agent) -> Vec<(Arc<TaskRecord>, PreemptibleTask)> {
        if !agent.has_revocable_tasks() {
            return Vec::new();
        }
        let (total, now_ms) = (agent.capacity(), self.wall_time.as_nanos() / 1_000_000);
        let describe = |task: &Arc<TaskRecord>| {
            Some((task.clone(), PreemptibleTask::new(task.preemptible()?, task.load(), &total, now_ms)))
        };
        self.tasks_on(agent).filter_map(describe).collect()
    }

    pub(super) fn occupancy(&self, agent: &Agent) -> Occupancy {
        let preemptible = self.preemptible_tasks(agent).into_iter().map(|(_, held)| held).collect();
        Occupancy { total: agent.capacity(), firm: self.firm_load(agent), preemptible }
    }
}
