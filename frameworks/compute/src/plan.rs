//! Assigns ranges of a job to executors: a state machine with offers as input and launches as output.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use mesos_api::v1::{AgentId, ExecutorId, OfferId, TaskId};

/// An executor's CPUs, in thousandths. The executor holds most of its core, and each of its tasks only
/// [`TASK_CPUS`], so that many tasks fit in its queue.
const EXECUTOR_CPUS: u64 = 900;
/// Minimum CPUs for an executor on a small agent, in thousandths.
const EXECUTOR_CPUS_MIN: u64 = 50;
/// An executor's memory, in megabytes.
const EXECUTOR_MEM: u64 = 64;
/// A task's CPUs, in thousandths.
pub(super) const TASK_CPUS: u64 = 1;
/// A task's memory, in megabytes.
pub(super) const TASK_MEM: u64 = 1;

/// A range to compute, and its input if the executor cannot read it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WorkItem {
    pub(super) range: Range<u64>,
    pub(super) payload: Option<Vec<u8>>,
}

/// The resources of an offer that tasks can use.
#[derive(Clone, Debug)]
pub(super) struct UsableOffer {
    pub(super) id: OfferId,
    pub(super) agent: AgentId,
    /// In thousandths.
    pub(super) cpus: u64,
    /// In megabytes.
    pub(super) mem: u64,
}

/// A task to launch.
#[derive(Clone, Debug)]
pub(super) struct Launch {
    pub(super) task: TaskId,
    pub(super) executor: ExecutorId,
    /// The executor's CPUs in thousandths, and memory in megabytes.
    pub(super) executor_size: (u64, u64),
    pub(super) piece: WorkItem,
}

/// A task that was launched and has not terminated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RunningTask {
    pub(super) range: Range<u64>,
    pub(super) agent: AgentId,
    pub(super) executor: ExecutorId,
}

#[derive(Default)]
struct Agent {
    executors: BTreeMap<ExecutorId, Executor>,
    /// The executors of this agent cannot read the input.
    needs_payload: bool,
}

struct Executor {
    cpus: u64,
    n_queued: usize,
}

/// All waiting ranges, running tasks, and executors of a run.
pub(super) struct Plan {
    name: &'static str,
    tasks_at_once: usize,
    waiting: VecDeque<WorkItem>,
    running: BTreeMap<TaskId, RunningTask>,
    agents: BTreeMap<AgentId, Agent>,
    n_tasks: u64,
    n_executors: u64,
}

/// An executor that could get the next task.
struct Candidate {
    /// The index of the offer.
    offer: usize,
    /// `None` for an executor that has not been launched yet.
    executor: Option<ExecutorId>,
    cpus: u64,
    n_queued: usize,
}

impl Plan {
    pub(super) fn new(name: &'static str, tasks_at_once: usize, ranges: Vec<Range<u64>>) -> Plan {
        let waiting = ranges.into_iter().map(|range| WorkItem { range, payload: None }).collect();
        Plan {
            name,
            tasks_at_once: tasks_at_once.max(1),
            waiting,
            running: BTreeMap::new(),
            agents: BTreeMap::new(),
            n_tasks: 0,
            n_executors: 0,
        }
    }

    /// Assigns waiting ranges to executors on these offers. The executor with the shortest queue gets the next range.
    /// Returns each offer with its launches; an offer without launches has to be declined.
    pub(super) fn assign(&mut self, mut offers: Vec<UsableOffer>) -> Vec<(UsableOffer, Vec<Launch>)> {
        let mut candidates = self.candidates(&offers);
        let mut launches: Vec<Vec<Launch>> = offers.iter().map(|_| Vec::new()).collect();
        loop {
            let has_room = |(_, it): &(usize, &Candidate)| it.n_queued < self.tasks_at_once;
            let shortest = candidates.iter().enumerate().filter(has_room).min_by_key(|(_, it)| it.n_queued);
            let Some(chosen) = shortest.map(|(i, _)| i) else { break };
            let candidate = &mut candidates[chosen];
            let offer = &mut offers[candidate.offer];
            let (cpus, mem) = match candidate.executor {
                Some(_) => (TASK_CPUS, TASK_MEM),
                None => (candidate.cpus + TASK_CPUS, EXECUTOR_MEM + TASK_MEM),
            };
            let fits = offer.cpus >= cpus && offer.mem >= mem;
            let Some(piece) = fits.then(|| self.next_piece(&offer.agent)).flatten() else {
                candidates.swap_remove(chosen);
                // `swap_remove` has changed the order. Sorting makes the next choice reproducible.
                candidates.sort_by_key(|candidate| candidate.offer);
                continue;
            };
            (offer.cpus, offer.mem) = (offer.cpus - cpus, offer.mem - mem);
            candidate.n_queued += 1;
            let executor = candidate.executor.get_or_insert_with(|| {
                self.n_executors += 1;
                format!("{}-executor-{}", self.name, self.n_executors).into()
            });
            let launch = self.launched(&offer.agent, executor.clone(), candidate.cpus, piece);
            launches[candidate.offer].push(launch);
        }
        offers.into_iter().zip(launches).collect()
    }

    /// The running executors of the agents that made offers, and new executors that fit into the offers.
    fn candidates(&self, offers: &[UsableOffer]) -> Vec<Candidate> {
        let mut candidates = Vec::new();
        for (index, offer) in offers.iter().enumerate() {
            // Of several offers of one agent, only the first lists its running executors.
            let is_first = offers[..index].iter().all(|earlier| earlier.agent != offer.agent);
            let agent = self.agents.get(&offer.agent);
            let executors = agent.into_iter().flat_map(|agent| &agent.executors);
            let before = candidates.len();
            candidates.extend(executors.filter(|_| is_first).map(|(id, executor)| Candidate {
                offer: index,
                executor: Some(id.clone()),
                cpus: executor.cpus,
                n_queued: executor.n_queued,
            }));
            let has_executors = candidates.len() > before;
            let by_cpus = offer.cpus / (EXECUTOR_CPUS + TASK_CPUS);
            let by_mem = offer.mem / (EXECUTOR_MEM + TASK_MEM);
            let sizes = match by_cpus.min(by_mem) {
                0 if has_executors || by_mem == 0 || offer.cpus < EXECUTOR_CPUS_MIN + TASK_CPUS => vec![],
                0 => vec![(offer.cpus * 9 / 10).clamp(EXECUTOR_CPUS_MIN, EXECUTOR_CPUS)],
                n => vec![EXECUTOR_CPUS; usize::try_from(n).unwrap_or(usize::MAX).min(self.waiting.len())],
            };
            let new = |cpus| Candidate { offer: index, executor: None, cpus, n_queued: 0 };
            candidates.extend(sizes.into_iter().map(new));
        }
        candidates
    }

    fn next_piece(&mut self, agent: &AgentId) -> Option<WorkItem> {
        let needs_payload = self.agents.get(agent).is_some_and(|agent| agent.needs_payload);
        let fitting = self.waiting.iter().position(|piece| !needs_payload || piece.payload.is_some())?;
        self.waiting.remove(fitting)
    }

    fn launched(&mut self, agent: &AgentId, executor: ExecutorId, cpus: u64, piece: WorkItem) -> Launch {
        self.n_tasks += 1;
        let task: TaskId = format!("{}-{}", self.name, self.n_tasks).into();
        let executors = &mut self.agents.entry(agent.clone()).or_default().executors;
        executors.entry(executor.clone()).or_insert(Executor { cpus, n_queued: 0 }).n_queued += 1;
        let running =
            RunningTask { range: piece.range.clone(), agent: agent.clone(), executor: executor.clone() };
        self.running.insert(task.clone(), running);
        Launch { task, executor, executor_size: (cpus, EXECUTOR_MEM), piece }
    }

    /// Removes a terminated task. Returns `None` if it was not running.
    pub(super) fn remove_task(&mut self, task: &TaskId) -> Option<RunningTask> {
        let running = self.running.remove(task)?;
        let executors = self.agents.get_mut(&running.agent).map(|agent| &mut agent.executors);
        if let Some(executor) = executors.and_then(|executors| executors.get_mut(&running.executor)) {
            executor.n_queued = executor.n_queued.saturating_sub(1);
        }
        Some(running)
    }

    /// Puts ranges at the front of the queue.
    pub(super) fn requeue(&mut self, ranges: Vec<Range<u64>>) {
        for range in ranges.into_iter().rev() {
            self.waiting.push_front(WorkItem { range, payload: None });
        }
    }

    /// Removes a terminated executor. Returns false if it was already removed. Each of its tasks gets its own
    /// status update.
    pub(super) fn executor_lost(&mut self, agent: &AgentId, executor: &ExecutorId) -> bool {
        self.agents.get_mut(agent).is_some_and(|agent| agent.executors.remove(executor).is_some())
    }

    /// Removes a lost agent and returns the tasks that were running on it.
    pub(super) fn agent_lost(&mut self, agent: &AgentId) -> Vec<RunningTask> {
        self.agents.remove(agent);
        let was_there = |(_, running): &(&TaskId, &RunningTask)| running.agent == *agent;
        let lost: Vec<TaskId> = self.running.iter().filter(was_there).map(|(task, _)| task.clone()).collect();
        lost.iter().filter_map(|task| self.running.remove(task)).collect()
    }

    /// Records that an agent's executors cannot read the input, so its tasks must carry it.
    pub(super) fn needs_payload(&mut self, agent: &AgentId) {
        self.agents.entry(agent.clone()).or_default().needs_payload = true;
    }

    /// Takes the next range whose input the scheduler should read, at most `length_max` units long. Returns
    /// `None` if no agent needs input, or if the ready inputs plus `n_fetching` reach `n_ready_max`.
    pub(super) fn next_to_fetch(
        &mut self,
        length_max: u64,
        n_fetching: usize,
        n_ready_max: usize,
    ) -> Option<Range<u64>> {
        let n_ready = self.waiting.iter().filter(|piece| piece.payload.is_some()).count();
        let is_needed = self.agents.values().any(|agent| agent.needs_payload);
        if !is_needed || n_ready + n_fetching >= n_ready_max {
            return None;
        }
        let next = self.waiting.iter().position(|piece| piece.payload.is_none())?;
        let piece = self.waiting.remove(next)?;
        let middle = piece.range.end.min(piece.range.start.saturating_add(length_max));
        if middle < piece.range.end {
            self.waiting.insert(next, WorkItem { range: middle..piece.range.end, payload: None });
        }
        Some(piece.range.start..middle)
    }

    /// Requeues a range with its fetched input.
    pub(super) fn fetched(&mut self, range: Range<u64>, payload: Vec<u8>) {
        self.waiting.push_front(WorkItem { range, payload: Some(payload) });
    }

    /// Whether ranges wait for an executor.
    pub(super) fn wants_offers(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether the queue of some executor is at most half full.
    pub(super) fn is_running_low(&self) -> bool {
        let mut executors = self.agents.values().flat_map(|agent| agent.executors.values());
        executors.any(|executor| executor.n_queued * 2 <= self.tasks_at_once)
    }

    pub(super) fn n_executors(&self) -> usize {
        self.agents.values().map(|agent| agent.executors.len()).sum()
    }

    pub(super) fn running(&self) -> &BTreeMap<TaskId, RunningTask> {
        &self.running
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::split;

    fn offer(id: &str, agent: &str, cpus: u64, mem: u64) -> UsableOffer {
        UsableOffer { id: id.into(), agent: agent.into(), cpus, mem }
    }

    fn plan(n_tasks: u64, tasks_at_once: usize) -> Plan {
        Plan::new("pi", tasks_at_once, split(n_tasks * 10, n_tasks))
    }

    /// The number of launched tasks for each offer and executor.
    fn assigned(answer: &[(UsableOffer, Vec<Launch>)]) -> Vec<Vec<(String, usize)>> {
        let by_executor = |launches: &Vec<Launch>| {
            let mut counts = BTreeMap::new();
            for launch in launches {
                *counts.entry(launch.executor.to_string()).or_insert(0) += 1;
            }
            counts.into_iter().collect()
        };
        answer.iter().map(|(_, launches)| by_executor(launches)).collect()
    }

    fn executor(n: u64, n_tasks: usize) -> (String, usize) {
        (format!("pi-executor-{n}"), n_tasks)
    }

    #[test]
    fn short_tasks_are_launched_at_once_and_spread_evenly() {
        let mut plan = plan(20, 100);
        let answer = plan.assign(vec![offer("o1", "a", 2000, 1024), offer("o2", "b", 2000, 1024)]);
        let expected = [[executor(1, 5), executor(2, 5)], [executor(3, 5), executor(4, 5)]];
        assert_eq!(assigned(&answer), expected);
        assert!(!plan.wants_offers());
        assert_eq!(plan.n_executors(), 4);
    }

    #[test]
    fn some_long_tasks_wait_for_agents_that_register_later() {
        let mut plan = plan(5, 1);
        let first = plan.assign(vec![offer("o1", "a", 2000, 1024)]);
        assert_eq!(assigned(&first), [[executor(1, 1), executor(2, 1)]]);
        let second = plan.assign(vec![offer("o2", "b", 2000, 1024)]);
        assert_eq!(assigned(&second), [[executor(3, 1), executor(4, 1)]]);
        assert!(plan.wants_offers() && !plan.is_running_low());
        // An executor that has finished its task gets the next one, using the agent's small remainder.
        plan.remove_task(&first[0].1[0].task);
        assert!(plan.is_running_low());
        assert_eq!(assigned(&plan.assign(vec![offer("o3", "a", 199, 500)])), [[executor(1, 1)]]);
        assert!(!plan.wants_offers());
    }

    #[test]
    fn there_are_no_more_executors_than_tasks() {
        let mut plan = plan(1, 10);
        assert_eq!(assigned(&plan.assign(vec![offer("o1", "a", 64_000, 4096)])), [[executor(1, 1)]]);
        assert_eq!(assigned(&plan.assign(vec![offer("o2", "b", 64_000, 4096)])), [[]]);
    }

    #[test]
    fn a_small_agent_gets_a_small_executor_or_none() {
        let mut plan = plan(3, 2);
        let answer = plan.assign(vec![
            offer("o1", "a", 500, 100),
            offer("o2", "b", 20, 100),
            offer("o3", "c", 2000, 30),
        ]);
        assert_eq!(assigned(&answer), [vec![executor(1, 2)], vec![], vec![]]);
        assert_eq!(answer[0].1[0].executor_size, (450, EXECUTOR_MEM));
    }

    #[test]
    fn launched_tasks_fit_into_the_offer() {
        for cpus in [51, 500, 901, 1802, 1803, 1900, 5000] {
            let mut plan = plan(500, 1000);
            let answer = plan.assign(vec![offer("o1", "a", cpus, 2000)]);
            let launches = &answer[0].1;
            let mut executors: Vec<_> =
                launches.iter().map(|it| (&it.executor.value, it.executor_size)).collect();
            executors.dedup();
            executors.sort();
            executors.dedup();
            let used: u64 =
                executors.iter().map(|it| it.1.0).sum::<u64>() + launches.len() as u64 * TASK_CPUS;
            assert!(!launches.is_empty() && used <= cpus, "{cpus}: {used}");
        }
    }

    #[test]
    fn lost_agents_and_executors_are_forgotten() {
        let mut plan = plan(4, 2);
        let answer = plan.assign(vec![offer("o1", "a", 1000, 100), offer("o2", "b", 1000, 100)]);
        let lost = plan.agent_lost(&"a".into());
        assert_eq!(lost.len(), 2);
        assert_eq!(plan.remove_task(&answer[0].1[0].task), None, "the task is forgotten");
        plan.requeue(lost.into_iter().map(|running| running.range).collect());
        assert!(plan.executor_lost(&"b".into(), &"pi-executor-2".into()));
        assert!(!plan.executor_lost(&"b".into(), &"pi-executor-2".into()));
        assert_eq!(plan.n_executors(), 0);
        assert_eq!(assigned(&plan.assign(vec![offer("o3", "b", 1000, 100)])), [[executor(3, 2)]]);
    }

    #[test]
    fn agents_that_cannot_read_the_input_get_it_with_the_task() {
        let mut plan = plan(2, 4);
        assert_eq!(plan.next_to_fetch(4, 0, 8), None, "no agent needs it");
        plan.needs_payload(&"a".into());
        assert_eq!(assigned(&plan.assign(vec![offer("o1", "a", 1000, 100)])), [[]]);
        assert_eq!(plan.next_to_fetch(4, 0, 1), Some(0..4));
        assert_eq!(plan.next_to_fetch(4, 1, 1), None, "enough inputs are being read");
        plan.fetched(0..4, b"data".to_vec());
        let answer = plan.assign(vec![offer("o2", "a", 1000, 100), offer("o3", "b", 1000, 100)]);
        assert_eq!(answer[0].1[0].piece, WorkItem { range: 0..4, payload: Some(b"data".to_vec()) });
        let ranges: Vec<_> = answer[1].1.iter().map(|launch| launch.piece.range.clone()).collect();
        assert_eq!(ranges, [4..10, 10..20]);
    }
}
