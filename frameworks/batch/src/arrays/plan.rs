//! Decides which worker gets which steps: a state machine.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::time::Duration;

use api::v1::{AgentId, ExecutorId, TaskId};

/// A worker gets steps for about this time. Longer steps go one by one, so that none waits while another worker is idle.
const AHEAD: Duration = Duration::from_millis(250);
/// The most steps that a worker has.
const ASSIGNED_MAX: usize = 2000;
/// A step whose worker ends so often while it runs is given up: it needs more memory than it has, or kills its parent.
const LOSSES_MAX: u32 = 3;

/// An executor that runs steps.
pub(super) struct Worker {
    pub(super) agent: AgentId,
    pub(super) executor: ExecutorId,
    pub(super) host: String,
    pub(super) is_running: bool,
    /// The steps that it has, the current one first.
    assigned: VecDeque<u64>,
    /// How long its steps take. `None` before the first result.
    pace: Option<Duration>,
    /// It was asked for steps back, and has not answered.
    is_recalled: bool,
}

pub(super) struct Plan {
    waiting: VecDeque<u64>,
    workers: BTreeMap<TaskId, Worker>,
    at_once_max: usize,
    /// Steps with a result.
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

    /// How many more workers would have something to do.
    pub(super) fn n_wanted(&self) -> usize {
        let n_starting = self.workers.values().filter(|worker| !worker.is_running).count();
        let useful = self.waiting.len().saturating_sub(n_starting);
        useful.min(self.at_once_max.saturating_sub(self.workers.len()))
    }

    /// Adds a worker that is launched now.
    pub(super) fn add_worker(&mut self, agent: AgentId, host: String) -> TaskId {
        self.n_workers += 1;
        let id: TaskId = format!("worker-{}", self.n_workers).into();
        let worker = Worker {
            agent,
            executor: id.to_string().into(),
            host,
            is_running: false,
            assigned: VecDeque::new(),
            pace: None,
            is_recalled: false,
        };
        self.workers.insert(id.clone(), worker);
        id
    }

    /// A worker runs. False if that was known.
    pub(super) fn is_running(&mut self, id: &TaskId) -> bool {
        self.workers.get_mut(id).is_some_and(|worker| !std::mem::replace(&mut worker.is_running, true))
    }

    /// The next steps for a worker, if it has too few.
    pub(super) fn next_for(&mut self, id: &TaskId) -> Vec<u64> {
        let Some(worker) = self.workers.get_mut(id).filter(|worker| worker.is_running) else {
            return Vec::new();
        };
        let n_ahead = worker.pace.map_or(1, |pace| AHEAD.as_nanos() / pace.as_nanos().max(1));
        let n_ahead = usize::try_from(n_ahead).unwrap_or(ASSIGNED_MAX).clamp(1, ASSIGNED_MAX);
        // Not for every single one that it has finished.
        if worker.assigned.len() > n_ahead / 2 {
            return Vec::new();
        }
        let n = (n_ahead - worker.assigned.len()).min(self.waiting.len());
        let steps: Vec<u64> = self.waiting.drain(..n).collect();
        worker.assigned.extend(&steps);
        steps
    }

    /// A step has a result. False if it had one.
    pub(super) fn finished(&mut self, id: &TaskId, step: u64, took: Duration) -> bool {
        if let Some(worker) = self.workers.get_mut(id) {
            if let Some(at) = worker.assigned.iter().position(|it| *it == step) {
                worker.assigned.remove(at);
            }
            // The last ones count most.
            worker.pace = Some(worker.pace.map_or(took, |pace| (pace * 7 + took) / 8));
        }
        let is_new = self.received.insert(step);
        // It may run a second time, because its worker was taken for lost.
        if is_new && !self.waiting.is_empty() && self.losses.contains_key(&step) {
            self.waiting.retain(|it| *it != step);
        }
        is_new
    }

    /// A worker gives back steps that it has not begun.
    pub(super) fn returned(&mut self, id: &TaskId, steps: &[u64]) {
        let Some(worker) = self.workers.get_mut(id) else { return };
        worker.is_recalled = false;
        for step in steps.iter().rev() {
            if let Some(at) = worker.assigned.iter().rposition(|it| it == step) {
                worker.assigned.remove(at);
                self.waiting.push_front(*step);
            }
        }
    }

    /// The steps that a worker should have, if it has fewer: a message to it was lost.
    pub(super) fn missing(&self, id: &TaskId, n_left: u64) -> Vec<u64> {
        let assigned = self.workers.get(id).map(|worker| &worker.assigned);
        let assigned = assigned.filter(|assigned| assigned.len() as u64 > n_left);
        assigned.into_iter().flatten().copied().collect()
    }

    /// While a worker is idle and nothing waits: who should give back steps, and how many.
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

    /// Running workers without steps, while some wait.
    pub(super) fn idle(&self) -> Vec<TaskId> {
        let idle = self.workers.iter().filter(|(_, worker)| worker.is_running && worker.assigned.is_empty());
        idle.filter(|_| !self.waiting.is_empty()).map(|(id, _)| id.clone()).collect()
    }

    /// Workers that have nothing to do any more.
    pub(super) fn take_superfluous(&mut self) -> Vec<(TaskId, AgentId)> {
        let is_over =
            self.waiting.is_empty() && self.workers.values().all(|worker| worker.assigned.len() <= 1);
        let idle = self.workers.iter().filter(|(_, worker)| is_over && worker.assigned.is_empty());
        let idle: Vec<_> = idle.map(|(id, worker)| (id.clone(), worker.agent.clone())).collect();
        idle.iter().for_each(|(id, _)| _ = self.workers.remove(id));
        idle
    }

    /// A worker has ended. Its steps run again. Returns the step that is given up.
    pub(super) fn lost(&mut self, id: &TaskId) -> Option<u64> {
        let mut steps = self.workers.remove(id)?.assigned;
        let mut given_up = None;
        if let Some(current) = steps.front().copied() {
            let losses = self.losses.entry(current).or_default();
            *losses += 1;
            if *losses >= LOSSES_MAX {
                given_up = steps.pop_front();
            }
        }
        steps.into_iter().rev().for_each(|step| self.waiting.push_front(step));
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

    fn plan(n_steps: u64, n_workers: usize) -> (Plan, Vec<TaskId>) {
        let mut plan = Plan::new((0..n_steps).collect(), None);
        let workers: Vec<_> = (0..n_workers).map(|n| plan.add_worker("a".into(), format!("h{n}"))).collect();
        workers.iter().for_each(|id| assert!(plan.is_running(id) && !plan.is_running(id)));
        (plan, workers)
    }

    #[test]
    fn short_steps_come_in_numbers_and_long_ones_one_by_one() {
        let (mut plan, workers) = plan(1000, 1);
        assert_eq!(plan.next_for(&workers[0]), [0]);
        assert!(plan.finished(&workers[0], 0, Duration::from_millis(1)));
        assert_eq!(plan.next_for(&workers[0]).len(), 250);
        assert_eq!(plan.next_for(&workers[0]), [0u64; 0]);
        (1..=250).for_each(|step| assert!(plan.finished(&workers[0], step, Duration::from_secs(1))));
        assert_eq!(plan.next_for(&workers[0]), [251]);
        assert!(!plan.finished(&workers[0], 7, Duration::ZERO), "it had a result");
    }

    #[test]
    fn an_idle_worker_gets_steps_of_a_busy_one() {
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
    fn the_steps_of_a_lost_worker_run_again_but_not_for_ever() {
        let (mut plan, workers) = plan(3, 1);
        plan.next_for(&workers[0]);
        assert_eq!((plan.lost(&workers[0]), plan.n_wanted()), (None, 3));
        for given_up in [None, Some(0)] {
            let next = plan.add_worker("a".into(), "h".to_owned());
            plan.is_running(&next);
            assert_eq!(plan.next_for(&next), [0]);
            assert_eq!(plan.lost(&next), given_up);
        }
        let last = plan.add_worker("a".into(), "h".to_owned());
        plan.is_running(&last);
        for step in 1..3 {
            assert_eq!(plan.next_for(&last), [step]);
            assert_eq!(plan.take_superfluous(), []);
            plan.finished(&last, step, Duration::from_secs(1));
        }
        assert_eq!(plan.take_superfluous(), [(last, "a".into())]);
    }
}
