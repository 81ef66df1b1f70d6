//! The state machine that assigns array tasks to workers.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::time::Duration;

use mesos_api::v1::{AgentId, ExecutorId, TaskId};

/// Target duration of a worker's queue. Longer array tasks are assigned one at a time, so that none is queued
/// while another worker is idle.
const PREFETCH_TIME: Duration = Duration::from_millis(250);
/// Maximum number of array tasks assigned to one worker.
const ASSIGNED_MAX: usize = 2000;
/// An array task is abandoned after its worker has died this many times while running it. It probably exceeds
/// its memory limit or kills its parent.
const LOSSES_MAX: u32 = 3;

/// An executor that runs array tasks.
pub(super) struct Worker {
    pub(super) agent: AgentId,
    pub(super) executor: ExecutorId,
    pub(super) host: String,
    pub(super) is_running: bool,
    /// The assigned indices, the running one first.
    assigned: VecDeque<u64>,
    /// Moving average of the array task duration. `None` before the first result.
    average_duration: Option<Duration>,
    /// Whether a request to return array tasks is outstanding.
    is_recalled: bool,
}

pub(super) struct Plan {
    waiting: VecDeque<u64>,
    workers: BTreeMap<TaskId, Worker>,
    at_once_max: usize,
    /// Indices that have a result.
    received: HashSet<u64>,
    losses: BTreeMap<u64, u32>,
    n_workers: u64,
}

impl Plan {
    pub(super) fn new(waiting: VecDeque<u64>, at_once_max: Option<usize>) -> Plan {
        Plan {
            waiting,
            workers: BTreeMap::new(),
            at_once_max: at_once_max.unwrap_or(usize::MAX),
            received: HashSet::new(),
            losses: BTreeMap::new(),
            n_workers: 0,
        }
    }

    pub(super) fn workers(&self) -> &BTreeMap<TaskId, Worker> {
        &self.workers
    }

    /// Returns how many more workers could be kept busy.
    pub(super) fn n_wanted(&self) -> usize {
        let n_starting = self.workers.values().filter(|worker| !worker.is_running).count();
        let useful = self.waiting.len().saturating_sub(n_starting);
        useful.min(self.at_once_max.saturating_sub(self.workers.len()))
    }

    /// Adds a worker that is being launched.
    pub(super) fn add_worker(&mut self, agent: AgentId, host: String) -> TaskId {
        self.n_workers += 1;
        let id: TaskId = format!("worker-{}", self.n_workers).into();
        let worker = Worker {
            agent,
            executor: id.to_string().into(),
            host,
            is_running: false,
            assigned: VecDeque::new(),
            average_duration: None,
            is_recalled: false,
        };
        self.workers.insert(id.clone(), worker);
        id
    }

    /// Marks a worker as running. Returns false if it already was, or is unknown.
    pub(super) fn mark_running(&mut self, id: &TaskId) -> bool {
        self.workers.get_mut(id).is_some_and(|worker| !std::mem::replace(&mut worker.is_running, true))
    }

    /// Assigns more array tasks to a worker whose queue is running low.
    pub(super) fn next_for(&mut self, id: &TaskId) -> Vec<u64> {
        let Some(worker) = self.workers.get_mut(id).filter(|worker| worker.is_running) else {
            return Vec::new();
        };
        let n_ahead = worker
            .average_duration
            .map_or(1, |average_duration| PREFETCH_TIME.as_nanos() / average_duration.as_nanos().max(1));
        let n_ahead = usize::try_from(n_ahead).unwrap_or(ASSIGNED_MAX).clamp(1, ASSIGNED_MAX);
        // Refill in batches, not after every result.
        if worker.assigned.len() > n_ahead / 2 {
            return Vec::new();
        }
        let n = (n_ahead - worker.assigned.len()).min(self.waiting.len());
        let indices: Vec<u64> = self.waiting.drain(..n).collect();
        worker.assigned.extend(&indices);
        indices
    }

    /// Records an array task's result. Returns false for a duplicate.
    pub(super) fn finished(&mut self, id: &TaskId, index: u64, took: Duration) -> bool {
        if let Some(worker) = self.workers.get_mut(id) {
            if let Some(at) = worker.assigned.iter().position(|it| *it == index) {
                worker.assigned.remove(at);
            }
            // Exponentially weighted moving average.
            worker.average_duration = Some(
                worker.average_duration.map_or(took, |average_duration| (average_duration * 7 + took) / 8),
            );
        }
        let is_new = self.received.insert(index);
        // It may have been requeued because its worker was presumed lost.
        if is_new && !self.waiting.is_empty() && self.losses.contains_key(&index) {
            self.waiting.retain(|it| *it != index);
        }
        is_new
    }

    /// Requeues array tasks that a worker returned unstarted.
    pub(super) fn returned(&mut self, id: &TaskId, indices: &[u64]) {
        let Some(worker) = self.workers.get_mut(id) else { return };
        worker.is_recalled = false;
        for index in indices.iter().rev() {
            if let Some(at) = worker.assigned.iter().rposition(|it| it == index) {
                worker.assigned.remove(at);
                self.waiting.push_front(*index);
            }
        }
    }

    /// Returns a worker's assigned indices if it reports fewer, which means that a message to it was lost.
    pub(super) fn missing(&self, id: &TaskId, n_left: u64) -> Vec<u64> {
        let assigned = self.workers.get(id).map(|worker| &worker.assigned);
        let assigned = assigned.filter(|assigned| assigned.len() as u64 > n_left);
        assigned.into_iter().flatten().copied().collect()
    }

    /// Work stealing: if a worker is idle and the queue is empty, picks the busiest worker and how many array
    /// tasks it should return.
    pub(super) fn next_to_recall(&mut self) -> Option<(TaskId, u64)> {
        let is_idle = |worker: &Worker| worker.is_running && worker.assigned.is_empty();
        if !self.waiting.is_empty() || !self.workers.values().any(is_idle) {
            return None;
        }
        let busiest = self.workers.iter_mut().max_by_key(|(_, worker)| worker.assigned.len());
        let (id, worker) = busiest.filter(|(_, worker)| worker.assigned.len() > 1 && !worker.is_recalled)?;
        worker.is_recalled = true;
        Some((id.clone(), worker.assigned.len() as u64 / 2))
    }

    /// Returns the idle running workers, if any array tasks are waiting.
    pub(super) fn idle(&self) -> Vec<TaskId> {
        let idle = self.workers.iter().filter(|(_, worker)| worker.is_running && worker.assigned.is_empty());
        idle.filter(|_| !self.waiting.is_empty()).map(|(id, _)| id.clone()).collect()
    }

    /// Removes and returns the workers that are no longer needed.
    pub(super) fn take_unneeded(&mut self) -> Vec<(TaskId, AgentId)> {
        let is_over =
            self.waiting.is_empty() && self.workers.values().all(|worker| worker.assigned.len() <= 1);
        let idle = self.workers.iter().filter(|(_, worker)| is_over && worker.assigned.is_empty());
        let idle: Vec<_> = idle.map(|(id, worker)| (id.clone(), worker.agent.clone())).collect();
        idle.iter().for_each(|(id, _)| _ = self.workers.remove(id));
        idle
    }

    /// Removes a lost worker and requeues its array tasks. Returns the index that is abandoned, if any.
    pub(super) fn lost(&mut self, id: &TaskId) -> Option<u64> {
        let mut indices = self.workers.remove(id)?.assigned;
        let mut given_up = None;
        if let Some(current) = indices.front().copied() {
            let losses = self.losses.entry(current).or_default();
            *losses += 1;
            if *losses >= LOSSES_MAX {
                given_up = indices.pop_front();
            }
        }
        indices.into_iter().rev().for_each(|index| self.waiting.push_front(index));
        given_up
    }

    /// The workers of an agent.
    pub(super) fn workers_of(&self, agent: &AgentId) -> Vec<TaskId> {
        self.workers.iter().filter(|(_, worker)| worker.agent == *agent).map(|(id, _)| id.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(n_indices: u64, n_workers: usize) -> (Plan, Vec<TaskId>) {
        let mut plan = Plan::new((0..n_indices).collect(), None);
        let workers: Vec<_> = (0..n_workers).map(|n| plan.add_worker("a".into(), format!("h{n}"))).collect();
        workers.iter().for_each(|id| assert!(plan.mark_running(id) && !plan.mark_running(id)));
        (plan, workers)
    }

    #[test]
    fn short_tasks_are_batched_and_long_ones_assigned_singly() {
        let (mut plan, workers) = plan(1000, 1);
        assert_eq!(plan.next_for(&workers[0]), [0]);
        assert!(plan.finished(&workers[0], 0, Duration::from_millis(1)));
        assert_eq!(plan.next_for(&workers[0]).len(), 250);
        assert_eq!(plan.next_for(&workers[0]), [0u64; 0]);
        (1..=250).for_each(|index| assert!(plan.finished(&workers[0], index, Duration::from_secs(1))));
        assert_eq!(plan.next_for(&workers[0]), [251]);
        assert!(!plan.finished(&workers[0], 7, Duration::ZERO), "it had a result");
    }

    #[test]
    fn an_idle_worker_steals_tasks_from_a_busy_one() {
        let (mut plan, workers) = plan(101, 2);
        plan.next_for(&workers[0]);
        plan.finished(&workers[0], 0, Duration::from_millis(1));
        assert_eq!(plan.next_for(&workers[0]).len(), 100);
        assert_eq!(plan.next_for(&workers[1]), [0u64; 0]);
        assert_eq!(plan.next_to_recall(), Some((workers[0].clone(), 50)));
        assert_eq!(plan.next_to_recall(), None, "it was asked");
        plan.returned(&workers[0], &[99, 100]);
        assert_eq!(plan.next_for(&workers[1]), [99]);
        assert_eq!(plan.missing(&workers[0], 98), [0u64; 0]);
        assert_eq!(plan.missing(&workers[0], 0).len(), 98);
    }

    #[test]
    fn tasks_of_a_lost_worker_are_retried_up_to_a_limit() {
        let (mut plan, workers) = plan(3, 1);
        plan.next_for(&workers[0]);
        assert_eq!((plan.lost(&workers[0]), plan.n_wanted()), (None, 3));
        for given_up in [None, Some(0)] {
            let next = plan.add_worker("a".into(), "h".to_owned());
            plan.mark_running(&next);
            assert_eq!(plan.next_for(&next), [0]);
            assert_eq!(plan.lost(&next), given_up);
        }
        let last = plan.add_worker("a".into(), "h".to_owned());
        plan.mark_running(&last);
        for index in 1..3 {
            assert_eq!(plan.next_for(&last), [index]);
            assert_eq!(plan.take_unneeded(), []);
            plan.finished(&last, index, Duration::from_secs(1));
        }
        assert_eq!(plan.take_unneeded(), [(last, "a".into())]);
    }
}
