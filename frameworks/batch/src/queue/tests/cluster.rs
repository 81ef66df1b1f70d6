//! A model of the store, the agents and the workers around a queue. It checks the safety properties at every step.

use std::collections::VecDeque;

use mesos_api::v1::{TaskState, TaskStatus};
use mesos_batch_api::protocol::{Attempt, Outcome, Report, Termination};
use mesos_capacity::{Availability, quantities};
use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use super::*;
use crate::plan::model::Model;

const STEP_MS: u64 = 200;
const AGENT_TIMEOUT_MS: u64 = 10_000;
pub(super) const N_NODES: usize = 3;

/// A worker. Its command is the run time in milliseconds, and a number whose multiples are the indices that fail.
#[derive(Default)]
pub(super) struct Worker {
    pub(super) launch: Launch,
    pub(super) signals: Vec<i32>,
    pub(super) is_stopped: bool,
    pub(super) report: Report,
    pub(super) attempts: VecDeque<Attempt>,
    /// The run time of the first attempt, once it has started.
    elapsed_ms: Option<u64>,
}

impl Worker {
    fn node(&self) -> &NodeShare {
        &self.launch.nodes[self.launch.node_index]
    }

    fn receive(&mut self, message: ToWorker) {
        self.report.outcomes.retain(|it| !message.stored.contains(&it.sequence));
        for attempt in message.attempts {
            if attempt.sequence == self.report.received + 1 {
                self.report.received += 1;
                self.attempts.push_back(attempt);
            }
        }
        for signal in message.signals {
            self.signals.extend((signal.id > self.report.last_signal).then_some(signal.signal));
            self.report.last_signal = self.report.last_signal.max(signal.id);
        }
        let terminations = message.terminations.iter().map(|(sequence, why)| (*sequence, Some(why)));
        for (sequence, why) in terminations.chain(message.recalls.iter().map(|it| (*it, None))) {
            let Some(at) = self.attempts.iter().position(|it| it.sequence == sequence) else { continue };
            match why {
                _ if at > 0 || self.elapsed_ms.is_none() => self.finish(at, State::Pending),
                Some(Termination::Finished) => self.finish(0, State::Completed),
                Some(Termination::NodeFail) => self.finish(0, State::NodeFail),
                Some(_) => self.finish(0, State::Cancelled),
                None => {}
            }
        }
    }

    fn finish(&mut self, at: usize, state: State) {
        let sequence = self.attempts.remove(at).unwrap().sequence;
        let elapsed_ms = self.elapsed_ms.take_if(|_| at == 0).unwrap_or(0);
        self.report.outcomes.push(Outcome { sequence, state, elapsed_ms, ..Outcome::default() });
    }

    /// Runs for one step.
    fn run(&mut self, runs: &mut BTreeMap<(JobId, u32), Runs>) {
        let Command::Argv(argv) = &self.launch.program.command else { return };
        let (duration_ms, failing): (u64, u32) = (argv[0].parse().unwrap(), argv[1].parse().unwrap());
        let mut left_ms = STEP_MS;
        while let Some(index) = self.attempts.front().map(|it| it.index.unwrap_or(0)) {
            let runs = runs.entry((self.launch.job.id, index)).or_default();
            runs.n_started += u32::from(self.elapsed_ms.is_none() && self.launch.node_index == 0);
            let elapsed_ms = self.elapsed_ms.get_or_insert(0);
            let used_ms = left_ms.min(duration_ms - *elapsed_ms);
            (*elapsed_ms, left_ms) = (*elapsed_ms + used_ms, left_ms - used_ms);
            if *elapsed_ms < duration_ms || self.launch.node_index > 0 {
                return;
            }
            let fails = index.checked_rem(failing) == Some(0);
            runs.has_completed |= !fails;
            self.finish(0, if fails { State::Failed } else { State::Completed });
        }
    }
}

/// What really happened to a task.
#[derive(Default)]
pub(super) struct Runs {
    pub(super) n_started: u32,
    pub(super) has_completed: bool,
}

pub(super) struct Cluster {
    pub(super) queue: Queue,
    pub(super) store: BTreeMap<String, String>,
    pub(super) n_bytes_written: usize,
    /// The true time.
    pub(super) time: Timestamp,
    /// The leader's clock.
    pub(super) now: Timestamp,
    pub(super) workers: BTreeMap<String, Worker>,
    pub(super) runs: BTreeMap<(JobId, u32), Runs>,
    /// The agents that the master cannot reach.
    pub(super) partitioned: BTreeSet<String>,
    /// Since when, by the true time.
    partitioned_at: BTreeMap<String, Timestamp>,
    /// The agents on which workers fail to start.
    pub(super) broken: BTreeSet<String>,
    /// Applies to messages and kills. A tenth of it applies to crashes of the leader around a commit.
    pub(super) loss_percent: u64,
    /// Status updates are repeated until their consequences are stored.
    updates: Vec<TaskStatus>,
    rng: Xoshiro256PlusPlus,
    model: Model,
}

pub(super) fn status(task: &str, agent: &str, state: TaskState) -> TaskStatus {
    let mut status =
        TaskStatus { task_id: task.into(), agent_id: Some(agent.into()), ..TaskStatus::default() };
    status.set_state(state);
    status
}

impl Cluster {
    pub(super) fn new(seed: u64) -> Cluster {
        let now = Timestamp(1_800_000_000_000);
        let mut cluster = Cluster {
            queue: Queue::default(),
            store: BTreeMap::new(),
            n_bytes_written: 0,
            time: now,
            now,
            workers: BTreeMap::new(),
            runs: BTreeMap::new(),
            partitioned: BTreeSet::new(),
            partitioned_at: BTreeMap::new(),
            broken: BTreeSet::new(),
            loss_percent: 0,
            updates: Vec::new(),
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            model: Model::default(),
        };
        let total = quantities(&[("cpus".to_owned(), 2.0), ("mem".to_owned(), 1024.0)].into());
        (0..N_NODES).for_each(|n| cluster.model.add_agent(&format!("n{n}"), &total));
        cluster.fail_over();
        cluster
    }

    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.rng.next_u64() % bound
    }

    pub(super) fn fail_over(&mut self) {
        let mut entries = self.store.clone();
        self.queue = Queue::load(&mut entries).unwrap();
        assert_eq!(entries, BTreeMap::new());
        self.queue.start(self.now);
    }

    pub(super) fn restore(&mut self, backup: BTreeMap<String, String>) {
        self.store = backup;
        self.fail_over();
        let reachable = self.workers.iter().filter(|(_, it)| !self.partitioned.contains(&it.node().agent_id));
        self.queue.prepare_restore(reachable.filter_map(|(task, _)| parse_worker_id(task)), self.now);
        self.queue.start(self.now);
    }

    pub(super) fn submit(&mut self, submission: Submission) -> JobId {
        let id = self.queue.submit(submission, alice(), self.now).unwrap().id;
        self.commit();
        id
    }

    pub(super) fn control(&mut self, job: impl ToString, action: Action) -> Controlled {
        let result = self.queue.control(&Control::new(filter(job), action), &ANYONE, self.now).unwrap();
        self.commit();
        result
    }

    pub(super) fn rows(&self, job: impl ToString) -> Vec<JobRow> {
        let mut query = Query { filter: filter(job), ended_since: Some(Timestamp(0)), ..Query::default() };
        let mut rows = Vec::new();
        loop {
            let page = self.queue.query(&query, &ANYONE, self.now);
            rows.extend(page.jobs.into_iter().flat_map(|view| view.rows));
            let Some(next) = page.next else { return rows };
            query.from = Some(next);
        }
    }

    pub(super) fn row(&self, job: impl ToString) -> JobRow {
        let [row] = self.rows(job).try_into().unwrap();
        row
    }

    pub(super) fn terminate(&mut self, task: &str, state: TaskState) {
        self.updates.extend(self.workers.remove(task).map(|it| status(task, &it.node().agent_id, state)));
    }

    pub(super) fn run(&mut self, secs: u64) {
        (0..secs * 1000 / STEP_MS).for_each(|_| self.step());
    }

    /// Runs until nothing is left.
    pub(super) fn drain(&mut self) {
        let deadline = self.time.after_secs(3600);
        while !self.queue.is_empty() || !self.workers.is_empty() {
            assert!(self.time < deadline, "stuck: {:?} {:?}", self.queue.jobs, self.queue.slots);
            self.step();
        }
    }

    pub(super) fn step(&mut self) {
        (self.time.0, self.now.0) = (self.time.0 + STEP_MS, self.now.0 + STEP_MS);
        self.expire_leases();
        self.check_exclusion();
        self.run_workers();
        let is_reachable =
            |it: &TaskStatus| !self.partitioned.contains(it.agent_id.as_ref().unwrap().as_str());
        let (delivered, delayed): (Vec<_>, _) = self.updates.iter().cloned().partition(is_reachable);
        delivered.iter().for_each(|update| self.queue.status(update, self.now));
        if self.time.0.is_multiple_of(1000) {
            self.reconcile();
            self.queue.tick(self.now);
        }
        if self.below(1000) < self.loss_percent {
            return self.fail_over();
        }
        self.updates = delayed;
        self.offer();
        self.commit();
    }

    fn is_unreachable(&self, agent: &str) -> bool {
        self.partitioned_at.get(agent).is_some_and(|since| self.time.0 >= since.0 + AGENT_TIMEOUT_MS)
    }

    /// Does what the supervisors do.
    fn expire_leases(&mut self) {
        let since = |agent: &String| (agent.clone(), *self.partitioned_at.get(agent).unwrap_or(&self.time));
        self.partitioned_at = self.partitioned.iter().map(since).collect();
        let has_expired =
            |it: &Worker| it.launch.job.spec.at_most_once && self.is_unreachable(&it.node().agent_id);
        let expired = self.workers.iter().filter(|(_, it)| has_expired(it)).map(|(task, _)| task.clone());
        Vec::from_iter(expired).iter().for_each(|task| self.terminate(task, TaskState::TaskGone));
    }

    /// No two gangs may be able to run the same task of a job with a lease.
    fn check_exclusion(&self) {
        let mut holders = BTreeMap::new();
        for (task, worker) in self.workers.iter().filter(|(_, it)| it.launch.job.spec.at_most_once) {
            let (job, slot) = parse_worker_id(task).unwrap();
            for attempt in &worker.attempts {
                assert_eq!(*holders.entry((job, attempt.index)).or_insert(slot), slot, "{task} {attempt:?}");
            }
        }
    }

    fn run_workers(&mut self) {
        for (task, worker) in self.workers.iter_mut().filter(|(_, it)| !it.is_stopped) {
            worker.run(&mut self.runs);
            let agent = &worker.node().agent_id;
            if !self.partitioned.contains(agent) && self.rng.next_u64() % 100 >= self.loss_percent {
                let report = Report {
                    clock_ms: self.time.0,
                    endpoint: Some(Default::default()),
                    ..worker.report.clone()
                };
                self.queue.report(task, agent, report, self.now);
            }
        }
    }

    fn reconcile(&mut self) {
        let updates = self.queue.tasks().chain(self.queue.lost_tasks()).map(|(task, agent)| {
            match self.workers.contains_key(task) {
                _ if self.is_unreachable(agent) => status(task, agent, TaskState::TaskUnreachable),
                _ if self.partitioned.contains(agent) => status(task, agent, TaskState::TaskRunning),
                true => status(task, agent, TaskState::TaskRunning),
                false => status(task, agent, TaskState::TaskGone),
            }
        });
        updates.collect::<Vec<_>>().iter().for_each(|update| self.queue.status(update, self.now));
    }

    fn offer(&mut self) {
        for (id, agent) in &mut self.model.capacity.agents {
            agent.availability =
                if self.partitioned.contains(id) { Availability::Down } else { Availability::Active };
        }
        self.queue.planner.set_capacity(self.model.capacity.clone(), self.now);
        self.model.offer(&mut self.queue.planner, "batch", self.now);
    }

    fn commit(&mut self) {
        self.queue.schedule(self.now);
        for (key, value) in self.queue.take_dirty() {
            self.n_bytes_written +=
                value.as_ref().filter(|_| key.starts_with("queue/")).map_or(0, String::len);
            match value {
                Some(value) => self.store.insert(key, value),
                None => self.store.remove(&key),
            };
        }
        if self.below(1000) < self.loss_percent {
            return self.fail_over();
        }
        self.queue.take_effects().into_iter().for_each(|effect| self.apply(effect));
    }

    fn apply(&mut self, effect: Effect) {
        let is_lost = self.below(100) < self.loss_percent;
        match effect {
            Effect::Launch { launch, .. } => {
                for (node_index, node) in launch.nodes.iter().enumerate() {
                    let mut worker =
                        Worker { launch: Launch { node_index, ..*launch.clone() }, ..Worker::default() };
                    // A tag stands for another image on each node.
                    let digest = launch.job.image_digest.as_ref().unwrap_or(&node.agent_id);
                    worker.report.image_digest = launch.program.image.as_ref().map(|_| digest.clone());
                    assert!(self.workers.insert(node.task_id.clone(), worker).is_none());
                    if self.broken.contains(&node.agent_id) {
                        self.terminate(&node.task_id, TaskState::TaskFailed);
                    }
                }
            }
            Effect::Send { agent_id, .. } | Effect::Kill { agent_id, .. }
                if is_lost || self.partitioned.contains(&agent_id) => {}
            Effect::Kill { task_id, .. } => self.terminate(&task_id, TaskState::TaskKilled),
            Effect::Send { task_id, message, .. } if message.exits => {
                self.terminate(&task_id, TaskState::TaskFinished)
            }
            Effect::Send { task_id, message, .. } => {
                _ = self.workers.get_mut(&task_id).map(|it| it.receive(*message))
            }
        }
    }
}
