//! The workers that may still run an attempt which the queue has given up.
//!
//! An unreachable agent keeps its tasks, unless they have a [lease](mesos_api::lease). Their slot and their job move on or end
//! meanwhile. So such a worker is stored apart from both, until the master says that it has terminated, or forgets its agent.
//!
//! A queue from a backup learns of later workers only from their agents, so it misses those on unreachable agents.

use std::collections::btree_map::Entry;

use mesos_api::v1::{TaskState, TaskStatus};
use mesos_batch_api::{IndexSet, JobId, LostWorker, NodeShare};

use super::slot::SlotId;
use super::{Queue, WORKER_PREFIX};

impl Queue {
    /// Stores a worker whose agent has become unreachable, if it may have processes of its job.
    pub(super) fn store_lost(&mut self, id: SlotId, n: usize) {
        let Some(slot) = self.slots.get(&id).filter(|it| it.has_passed_barrier) else { return };
        let worker = &slot.workers[n];
        let unfinished = slot.attempts.iter().filter(|(sequence, _)| !worker.outcomes.contains_key(sequence));
        let indices: IndexSet = unfinished.map(|(_, index)| *index).collect();
        if indices.is_empty() || self.job(slot.job).is_none_or(|it| it.spec.at_most_once) {
            return;
        }
        self.insert_lost(LostWorker { node: worker.node.clone(), indices, is_being_killed: false });
    }

    /// Stores a worker that is newer than the restored backup. It may have any task of its job.
    pub(super) fn store_orphan(&mut self, task_id: &str, agent_id: &str) {
        let (task_id, agent_id) = (task_id.to_owned(), agent_id.to_owned());
        let node = NodeShare { task_id, host: agent_id.clone(), agent_id, ..NodeShare::default() };
        self.insert_lost(LostWorker { node, indices: (0..=u32::MAX).into(), is_being_killed: true });
    }

    fn insert_lost(&mut self, worker: LostWorker) {
        if let Entry::Vacant(entry) = self.lost.entry(worker.node.task_id.clone()) {
            self.dirty.lost.insert(entry.key().clone());
            entry.insert(worker);
        }
    }

    /// Follows a stored worker through a status update.
    pub(super) fn track_lost(&mut self, status: &TaskStatus) {
        let (task_id, state) = (status.task_id.as_str(), status.state());
        let Some(worker) = self.lost.get_mut(task_id) else { return };
        // After a failover, the master forwards any agent's update for a task that it does not know yet.
        if status.agent_id.as_ref().is_none_or(|it| it.as_str() != worker.node.agent_id) {
            return;
        }
        worker.is_being_killed = state != TaskState::TaskUnreachable;
        if state.is_terminal() || state == TaskState::TaskUnknown {
            self.lost.remove(task_id);
            self.dirty.lost.insert(task_id.to_owned());
        }
    }

    /// Returns the stored workers of a job that have one of the `selected` tasks.
    pub(super) fn lost_workers(&self, job: JobId, selected: &IndexSet) -> Vec<LostWorker> {
        let prefix = format!("{WORKER_PREFIX}{job}.");
        let of_job =
            self.lost.range(prefix.clone()..).take_while(|(task_id, _)| task_id.starts_with(&prefix));
        of_job.map(|(_, it)| it).filter(|it| !it.indices.intersection(selected).is_empty()).cloned().collect()
    }

    /// Iterates over the task and agent IDs of the stored workers.
    pub fn lost_tasks(&self) -> impl Iterator<Item = (&str, &str)> {
        self.lost.values().map(|it| (&*it.node.task_id, &*it.node.agent_id))
    }
}
