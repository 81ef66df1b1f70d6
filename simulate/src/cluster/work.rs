//! A framework's job queue: tracks pending and running tasks, and matches them to offers.
//!
//! It has no clock and sends no messages; [`framework`](super::framework) is the scheduler that drives it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use mesos_api::resources::{Quantities, Resources};
use mesos_api::v1::TaskState;
use mesos_driver::OfferRemainder;
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::Xoshiro256PlusPlus;

use super::hosts::{Host, Hosts};
use crate::results::{FrameworkOutcome, FrameworkStats};
use crate::scenario::{Arrival, Jobs, Workload};

/// Jobs are numbered in the order in which they are submitted.
type JobNumber = usize;

/// Virtual time since the start of the run.
type VirtualTime = Duration;

/// A class of identical jobs, preprocessed for matching against offers.
struct JobKind {
    jobs: Jobs,
    needs: Resources,
    amounts: Quantities,
    /// The agent class that the jobs require; `prefers` is the class that they prefer.
    only: Option<usize>,
    prefers: Option<usize>,
    /// The jobs with pending tasks.
    waiting: BTreeSet<JobNumber>,
}

struct Job {
    kind: usize,
    submitted: VirtualTime,
    waiting: VecDeque<Task>,
    /// The number of unfinished tasks.
    n_left: u32,
    /// When the job started waiting for a preferred agent (delay scheduling).
    delayed_since: Option<VirtualTime>,
    /// For a gang-scheduled job, its running tasks; `n_starts` counts how often the gang was complete.
    together: BTreeSet<u64>,
    n_starts: u32,
    /// `Some` once the gang has run long enough, with the tasks that have stopped since. They count as finished only when
    /// all have, because another task may have died unnoticed.
    stopped: Option<Vec<Stopped>>,
}

struct Stopped {
    task: Task,
    held: Duration,
    is_preferred: bool,
}

struct Task {
    duration: Duration,
    /// The agents that hold a replica of the task's input.
    replicas: Vec<u32>,
    /// When the task became pending.
    since: VirtualTime,
}

struct Running {
    job: JobNumber,
    task: Task,
    launched: VirtualTime,
    is_preferred: bool,
    has_started: bool,
}

/// A task to be launched.
pub(super) struct Launch {
    pub(super) number: u64,
    pub(super) resources: Resources,
    /// How long the task sleeps, or `None` to sleep until killed.
    pub(super) sleeps: Option<Duration>,
}

/// All tasks of a gang-scheduled job are running, and will finish together after `after`.
pub(super) struct GangStart {
    pub(super) job: JobNumber,
    pub(super) start: u32,
    pub(super) after: Duration,
}

pub(super) struct JobQueue {
    kinds: Vec<JobKind>,
    /// The oldest job with pending tasks of each kind, with the index of the kind.
    heads: BTreeSet<(JobNumber, usize)>,
    jobs: BTreeMap<JobNumber, Job>,
    n_jobs: usize,
    running: BTreeMap<u64, Running>,
    n_launched: u64,
    n_hosts: u32,
    pub(super) record: FrameworkStats,
}

impl JobQueue {
    pub(super) fn new(load: &Workload, hosts: &Hosts) -> JobQueue {
        let class =
            |name: &Option<toml::Spanned<String>>| name.as_ref().and_then(|name| hosts.class(name.get_ref()));
        let kind = |jobs: &Jobs| JobKind {
            needs: jobs.resources.get_ref().clone(),
            amounts: jobs.resources.get_ref().scalar_quantities(),
            only: class(&jobs.agents),
            prefers: class(&jobs.prefers),
            waiting: BTreeSet::new(),
            jobs: jobs.clone(),
        };
        JobQueue {
            kinds: load.kinds.iter().map(kind).collect(),
            heads: BTreeSet::new(),
            jobs: BTreeMap::new(),
            n_jobs: 0,
            running: BTreeMap::new(),
            n_launched: 0,
            n_hosts: hosts.n_hosts,
            record: FrameworkStats::default(),
        }
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.heads.is_empty()
    }

    /// Whether a task makes progress. The tasks of an incomplete gang only hold resources.
    pub(super) fn is_working(&self) -> bool {
        let mut jobs = self.running.values().filter_map(|it| self.jobs.get(&it.job));
        jobs.any(|job| !self.kinds[job.kind].jobs.together || job.waiting.is_empty())
    }

    pub(super) fn is_idle(&self) -> bool {
        self.jobs.is_empty()
    }

    /// Returns the results at the end of the run, including the tasks and jobs that are left.
    pub(super) fn outcome(&mut self, name: &str, total: &Quantities, now: VirtualTime) -> FrameworkOutcome {
        let age = |since: VirtualTime| now.saturating_sub(since).as_secs_f64();
        let launched = self.running.values().filter(|it| !it.has_started).map(|it| &it.task);
        let waiting = self.jobs.values().flat_map(|job| &job.waiting).chain(launched);
        FrameworkOutcome {
            waiting: waiting.map(|task| age(task.since)).collect(),
            incomplete: self.jobs.values().map(|job| age(job.submitted)).collect(),
            ..self.record.outcome(name, total, now)
        }
    }

    /// Submits a job. Returns whether previously declined offers may now be useful.
    pub(super) fn submit(&mut self, arrival: &Arrival, now: VirtualTime) -> bool {
        let kind = &self.kinds[arrival.kind].jobs;
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(arrival.seed);
        let together = arrival.durations.of(0, &mut rng);
        let task = |nth| Task {
            duration: if kind.together { together } else { arrival.durations.of(nth, &mut rng) },
            replicas: (0..*kind.replicas.get_ref()).map(|_| rng.random_range(0..self.n_hosts)).collect(),
            since: now,
        };
        let job = Job {
            kind: arrival.kind,
            submitted: now,
            waiting: (0..arrival.n_tasks as usize).map(task).collect(),
            n_left: arrival.n_tasks,
            delayed_since: None,
            together: BTreeSet::new(),
            n_starts: 0,
            stopped: None,
        };
        let is_first = self.kinds[arrival.kind].waiting.is_empty();
        self.jobs.insert(self.n_jobs, job);
        self.enqueue(self.n_jobs);
        self.n_jobs += 1;
        self.record.n_jobs += 1;
        self.record.first_submission.get_or_insert(now);
        is_first
    }

    /// Marks the job as having pending tasks.
    fn enqueue(&mut self, number: JobNumber) {
        let Some(job) = self.jobs.get(&number) else { return };
        self.change_queue(job.kind, |waiting| waiting.insert(number));
    }

    fn change_queue(&mut self, kind: usize, change: impl FnOnce(&mut BTreeSet<JobNumber>) -> bool) {
        let waiting = &mut self.kinds[kind].waiting;
        let before = waiting.first().copied();
        change(waiting);
        let after = waiting.first().copied();
        if before != after {
            before.map(|head| self.heads.remove(&(head, kind)));
            after.map(|head| self.heads.insert((head, kind)));
        }
    }

    /// Places pending tasks on an offer, oldest job first. Smaller tasks backfill the remainder.
    pub(super) fn place(&mut self, host: Host, mut offered: OfferRemainder, now: VirtualTime) -> Vec<Launch> {
        let mut launches = Vec::new();
        let mut left = offered.resources().scalar_quantities();
        // Jobs queued behind a job that waits for a preferred agent.
        let mut behind: BTreeSet<(JobNumber, usize)> = BTreeSet::new();
        let mut from = (0, 0);
        while !left.is_empty() {
            let head = self.heads.range(from..).next().copied();
            let Some(next) = head.into_iter().chain(behind.first().copied()).min() else { break };
            behind.remove(&next);
            from = (next.0, next.1 + 1);
            let (number, index) = next;
            let kind = &self.kinds[index];
            if kind.only.is_some_and(|only| only != host.class) || !left.contains(&kind.amounts) {
                continue;
            }
            let most = launches.len() + kind.jobs.per_offer.map_or(usize::MAX / 2, |most| most as usize);
            while left.contains(&self.kinds[index].amounts) && launches.len() < most {
                let Some((task, is_preferred)) = self.choose(number, host, now) else {
                    let next = self.kinds[index].waiting.range(number + 1..).next();
                    behind.extend(next.map(|next| (*next, index)));
                    break;
                };
                let kind = &self.kinds[index];
                let Some(resources) = offered.take(&kind.needs) else { break };
                left -= &kind.amounts;
                launches.push(self.launch(number, task, is_preferred, resources, now));
                if !self.kinds[index].waiting.contains(&number) {
                    break;
                }
            }
        }
        if !launches.is_empty() {
            self.record.reach(host.number, now);
        }
        launches
    }

    /// Picks the index of a task for this agent, and says whether the agent is a preferred one. Returns
    /// `None` if the job keeps waiting for a preferred agent.
    fn choose(&mut self, number: JobNumber, host: Host, now: VirtualTime) -> Option<(usize, bool)> {
        let job = self.jobs.get_mut(&number)?;
        let kind = &self.kinds[job.kind];
        let has_replicas = *kind.jobs.replicas.get_ref() > 0;
        let better = match kind.prefers {
            Some(class) => (class == host.class).then_some(0),
            None if has_replicas => job.waiting.iter().position(|task| task.replicas.contains(&host.number)),
            None => Some(0),
        };
        if let Some(task) = better {
            job.delayed_since = None;
            return Some((task, true));
        }
        let since = *job.delayed_since.get_or_insert(now);
        (now - since >= kind.jobs.patience).then_some((0, false))
    }

    fn launch(
        &mut self,
        number: JobNumber,
        index: usize,
        is_preferred: bool,
        resources: Resources,
        now: VirtualTime,
    ) -> Launch {
        self.n_launched += 1;
        let mut launch = Launch { number: self.n_launched, resources, sleeps: None };
        let Some(job) = self.jobs.get_mut(&number) else { return launch };
        let kind = &self.kinds[job.kind];
        if let Some(task) = job.waiting.remove(index) {
            let factor = if is_preferred { 1.0 } else { *kind.jobs.slower.get_ref() };
            launch.sleeps = (!kind.jobs.together).then(|| task.duration.mul_f64(factor));
            self.record.hold(&kind.amounts, now);
            self.running.insert(
                launch.number,
                Running { job: number, task, launched: now, is_preferred, has_started: false },
            );
        }
        if job.waiting.is_empty() {
            let kind = job.kind;
            self.change_queue(kind, |waiting| waiting.remove(&number));
        }
        launch
    }

    /// Handles a task state change.
    pub(super) fn changed(&mut self, number: u64, state: TaskState, now: VirtualTime) -> Option<GangStart> {
        if !state.is_terminal() {
            return (state == TaskState::TaskRunning).then(|| self.started(number, now)).flatten();
        }
        let Running { job: job_number, task, launched, is_preferred, .. } = self.running.remove(&number)?;
        let job = self.jobs.get_mut(&job_number)?;
        let kind = &self.kinds[job.kind];
        self.record.release(&kind.amounts, now);
        job.together.remove(&number);
        // Gang-scheduled tasks are killed when they are done.
        let is_done = match kind.jobs.together {
            true => job.stopped.is_some() && state == TaskState::TaskKilled,
            false => state == TaskState::TaskFinished,
        };
        let mut stopped = job.stopped.take().unwrap_or_default();
        stopped.push(Stopped { task, held: now - launched, is_preferred });
        if !is_done {
            self.record.n_lost += stopped.len() as u64;
            stopped.into_iter().for_each(|it| job.waiting.push_front(Task { since: now, ..it.task }));
            self.enqueue(job_number);
            return None;
        }
        if !job.together.is_empty() {
            job.stopped = Some(stopped);
            return None;
        }
        job.n_left -= stopped.len() as u32;
        stopped.iter().for_each(|it| self.record.finished(it.task.duration, it.held, it.is_preferred));
        if job.n_left == 0 {
            self.record.completions.push((now - job.submitted).as_secs_f64());
            self.jobs.remove(&job_number);
        }
        None
    }

    /// Handles a task that has started running. Returns `Some` if that completes a gang.
    fn started(&mut self, number: u64, now: VirtualTime) -> Option<GangStart> {
        let running = self.running.get_mut(&number)?;
        running.has_started = true;
        let job = self.jobs.get_mut(&running.job)?;
        self.record.waits.push((now - running.task.since).as_secs_f64());
        if !self.kinds[job.kind].jobs.together {
            return None;
        }
        job.together.insert(number);
        if job.together.len() as u32 != job.n_left {
            return None;
        }
        job.n_starts += 1;
        let (number, duration) = (running.job, running.task.duration);
        // A gang is as slow as its slowest task.
        let is_preferred =
            job.together.iter().filter_map(|it| self.running.get(it)).all(|it| it.is_preferred);
        let factor = if is_preferred { 1.0 } else { *self.kinds[job.kind].jobs.slower.get_ref() };
        Some(GangStart { job: number, start: job.n_starts, after: duration.mul_f64(factor) })
    }

    /// The tasks to kill because their gang has run long enough. Empty if a task was lost in the meantime.
    pub(super) fn done_together(&mut self, done: &GangStart) -> Vec<u64> {
        let is_complete =
            |job: &&mut Job| job.n_starts == done.start && job.together.len() as u32 == job.n_left;
        let Some(job) = self.jobs.get_mut(&done.job).filter(is_complete) else { return Vec::new() };
        job.stopped = Some(Vec::new());
        job.together.iter().copied().collect()
    }
}
