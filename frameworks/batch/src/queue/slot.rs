//! A gang of workers, and the queue's side of the [protocol](mesos_batch_api::protocol) with them.

use std::collections::BTreeMap;

use mesos_api::Timestamp;
use mesos_api::clock::ClockStep;
use mesos_batch_api::protocol::{
    Attempt, Endpoint, Outcome, Report, RunningAttempt, Signal, Termination, ToWorker,
};
use mesos_batch_api::{JobId, NodeShare, State, StepRow, Usage};
use serde::{Deserialize, Serialize};

use super::attempts::SILENT_TICKS_MAX;
use super::clients::Clients;
use super::record::Record;
use super::{Effect, is_default};

/// How much work a worker gets in advance. Longer tasks are assigned one at a time.
pub(super) const PREFETCH_MS: u64 = 250;
const PREFETCH_MAX: u64 = 512;
/// A worker that has not obeyed a termination or an exit by then is killed. Its own grace period is 30 s.
pub(super) const KILL_AFTER_SECS: u64 = 90;

/// Increases with each slot, and is never reused.
pub(super) type SlotId = u64;

/// Why the queue takes an attempt from its workers. A later variant overrides an earlier variant, and a retry
/// overrides a cancellation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stop {
    /// Applies only if the attempt has not started.
    Recalled,
    /// The main process has ended.
    Finished,
    /// The attempt has failed on the node with this index.
    NodeFail(usize),
    Preempted,
    Requeued,
    /// By the user with this UID.
    Cancelled(Option<u32>),
}

impl Stop {
    pub(super) fn termination(self) -> Option<Termination> {
        match self {
            Stop::Recalled => None,
            Stop::Finished => Some(Termination::Finished),
            Stop::NodeFail(_) => Some(Termination::NodeFail),
            Stop::Preempted => Some(Termination::Preempted),
            Stop::Requeued => Some(Termination::Requeued),
            Stop::Cancelled(_) => Some(Termination::Cancelled),
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Worker {
    pub(super) node: NodeShare,
    /// The outcomes that wait for the rest of the gang, by sequence number.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) outcomes: BTreeMap<u64, Outcome>,
    /// Whether it has terminated, or its agent is lost.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_gone: bool,
    /// The latest report to this leader, without its outcomes.
    #[serde(skip)]
    pub(super) report: Option<Report>,
    /// The ticks for which it has been silent. Unlike a time, this ignores a stall of the leader.
    #[serde(skip)]
    pub(super) n_silent_ticks: u64,
    /// The outcomes to acknowledge with the next message.
    #[serde(skip)]
    pub(super) unacknowledged: Vec<u64>,
    #[serde(skip)]
    pub(super) needs_message: bool,
}

impl Worker {
    pub(super) fn kill(&self) -> Effect {
        Effect::Kill { task_id: self.node.task_id.clone(), agent_id: self.node.agent_id.clone() }
    }

    fn received(&self) -> u64 {
        self.report.as_ref().map_or(0, |report| report.received)
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Slot {
    pub(super) job: JobId,
    pub(super) workers: Vec<Worker>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) clients: Clients,
    pub(super) launched_at: Timestamp,
    /// When the first of `attempts` started, by the queue's clock.
    pub(super) busy_since: Timestamp,
    /// The index of each assigned task, by sequence number.
    pub(super) attempts: BTreeMap<u64, u32>,
    pub(super) last_sequence: u64,
    /// By sequence number.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) stops: BTreeMap<u64, Stop>,
    /// The signals that some worker has not acknowledged.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) signals: Vec<Signal>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) last_signal: u64,
    /// Whether the start barrier may have been passed. Until then, no process of the job runs.
    #[serde(default, rename = "is_released", skip_serializing_if = "is_default")]
    pub(super) has_passed_barrier: bool,
    /// Whether the slot may get further tasks of its array.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_reusable: bool,
    /// Whether the workers are ahead of a restored backup, so that they must be killed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_condemned: bool,
    /// Whether a worker failed on a healthy agent.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) has_crashed: bool,
    /// The job's grace period, if it is preemptible.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) grace_secs: u64,
    /// For the job's user, once the slot is preempted: a text such as `preempted for job 12`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) preempted_for: String,
    /// Whether the slot has left its job, and only waits for its workers to exit.
    #[serde(skip)]
    pub(super) is_retired: bool,
    /// See [`ToWorker::failure`].
    #[serde(skip)]
    pub(super) failure: Option<String>,
    /// How long the workers took to become ready, if the job's directory is shipped.
    #[serde(skip)]
    pub(super) download_secs: u64,
    /// When to kill the workers, or to repeat that.
    #[serde(skip)]
    pub(super) kill_at: Option<Timestamp>,
    /// How many attempts to assign at once, beyond the first.
    #[serde(skip)]
    pub(super) n_prefetched: u64,
}

impl Slot {
    pub(super) fn live_workers(&self) -> impl Iterator<Item = &Worker> {
        self.workers.iter().filter(|worker| !worker.is_gone)
    }

    /// Returns whether the workers keep their outcomes until they exit, so that a queue from any backup can continue with
    /// them. The workers of an array forget the outcomes that are stored, and a restore loses those.
    pub(super) fn survives_restore(&self) -> bool {
        !self.is_reusable && self.last_sequence <= 1
    }

    pub(super) fn nodes(&self) -> Vec<NodeShare> {
        self.workers.iter().map(|worker| worker.node.clone()).collect()
    }

    /// Returns the step servers, once all workers are ready.
    pub(super) fn endpoints(&self) -> Option<Vec<Endpoint>> {
        self.workers.iter().map(|worker| worker.report.as_ref()?.endpoint.clone()).collect()
    }

    pub(super) fn has_recent_reports(&self) -> bool {
        self.live_workers().all(|it| it.report.is_some() && it.n_silent_ticks < SILENT_TICKS_MAX)
    }

    fn lacks_clients(&self, worker: &Worker) -> bool {
        worker.report.as_ref().map_or(0, |report| report.clients.version) < self.clients.version
    }

    /// Returns what the first worker has reported about an attempt in progress.
    pub(super) fn running(&self, sequence: u64) -> Option<&RunningAttempt> {
        self.workers.first()?.report.as_ref()?.running.as_ref().filter(|it| it.sequence == sequence)
    }

    /// Returns the usage and the steps of a running attempt, over all nodes.
    pub(super) fn progress(&self, sequence: u64) -> (Usage, Vec<StepRow>) {
        let (mut usage, mut steps) =
            (Usage::default(), self.running(sequence).map(|it| it.steps.clone()).unwrap_or_default());
        let reports = self.workers.iter().filter_map(|it| it.report.as_ref()?.running.as_ref());
        for running in reports.filter(|it| it.sequence == sequence) {
            usage.add_node(&running.usage);
            for step in steps.iter_mut().filter(|it| !it.state.is_terminal()) {
                running.step_usage.get(&step.id).into_iter().for_each(|it| step.usage.add_node(it));
            }
        }
        (usage, steps)
    }

    /// Iterates over the sequence number, index and state of each attempt.
    pub(super) fn states(&self) -> impl Iterator<Item = (u64, u32, State)> {
        self.attempts.iter().enumerate().map(|(n, (sequence, index))| {
            let state = match self.stops.get(sequence).and_then(|stop| stop.termination()) {
                Some(_) => State::Completing,
                None if n == 0 && self.has_passed_barrier => State::Running,
                None => State::Pending,
            };
            (*sequence, *index, state)
        })
    }

    /// Iterates over the indices of the tasks that were cancelled, but have not terminated yet.
    pub(super) fn cancelled_tasks(&self) -> impl Iterator<Item = u32> {
        let cancelled = self.stops.iter().filter(|(_, stop)| matches!(stop, Stop::Cancelled(_)));
        cancelled.filter_map(|(sequence, _)| self.attempts.get(sequence).copied())
    }

    pub(super) fn assign(&mut self, index: u32) {
        self.last_sequence += 1;
        self.attempts.insert(self.last_sequence, index);
    }

    /// Adapts the prefetching to a task's run time. It grows gradually, because one short task says little.
    pub(super) fn observe_run_time(&mut self, elapsed_ms: u64) {
        let fitting =
            (PREFETCH_MS * 2 / elapsed_ms.saturating_mul(2).max(1)).saturating_sub(1).min(PREFETCH_MAX);
        self.n_prefetched = match fitting {
            0 => 0,
            _ if fitting > self.n_prefetched => fitting.min(self.n_prefetched + 2),
            _ => (self.n_prefetched * 7 + fitting) / 8,
        };
    }

    /// Returns whether this changes anything.
    pub(super) fn stop(&mut self, sequence: u64, stop: Stop, now: Timestamp) -> bool {
        let current = self.stops.get(&sequence);
        let is_retry = stop == Stop::Requeued && matches!(current, Some(Stop::Cancelled(_)));
        if current >= Some(&stop) && !is_retry {
            return false;
        }
        self.stops.insert(sequence, stop);
        self.arm_kill(now);
        self.notify();
        true
    }

    /// A gang that has finished gets no deadline, because its workers may be uploading results.
    fn arm_kill(&mut self, now: Timestamp) {
        if self.stops.values().all(|stop| *stop <= Stop::Finished) {
            return;
        }
        self.kill_at.get_or_insert(now.after_secs(KILL_AFTER_SECS + self.grace_secs));
    }

    pub(super) fn is_terminating(&self) -> bool {
        self.stops.values().any(|stop| *stop != Stop::Recalled)
    }

    pub(super) fn notify(&mut self) {
        self.workers.iter_mut().for_each(|worker| worker.needs_message = true);
    }

    /// Returns whether a message to a worker may have been lost.
    pub(super) fn awaits_workers(&self) -> bool {
        let is_behind =
            self.has_passed_barrier && self.live_workers().any(|it| it.received() < self.last_sequence);
        is_behind
            || self.live_workers().any(|it| self.lacks_clients(it))
            || self.is_terminating()
            || !self.signals.is_empty()
    }

    /// Continues under a new leader.
    pub(super) fn resume(&mut self, now: Timestamp) {
        (self.launched_at, self.busy_since) = (self.launched_at.min(now), self.busy_since.min(now));
        self.kill_at = self.is_condemned.then_some(now);
        self.arm_kill(now);
    }

    pub(super) fn clock_stepped(&mut self, step: ClockStep) {
        let times = [&mut self.launched_at, &mut self.busy_since].into_iter().chain(&mut self.kill_at);
        times.for_each(|at| step.apply(at));
    }

    /// Returns the messages that are due. A retired slot needs no `record`.
    pub(super) fn take_messages(&mut self, record: Option<&Record>) -> Vec<Effect> {
        if self.is_condemned {
            return Vec::new();
        }
        let endpoints = self.endpoints().filter(|_| self.has_passed_barrier);
        let due = self.live_workers().filter(|worker| worker.needs_message);
        let effects = due.map(|worker| self.message(worker, record, endpoints.as_deref())).collect();
        for worker in &mut self.workers {
            (worker.needs_message, worker.unacknowledged) = (false, Vec::new());
        }
        effects
    }

    fn message(&self, worker: &Worker, record: Option<&Record>, endpoints: Option<&[Endpoint]>) -> Effect {
        let has_no_attempt = worker.report.as_ref().is_some_and(|report| report.received == 0);
        if has_no_attempt && endpoints.is_none() && self.is_terminating() {
            // The gang may never be complete, so the worker would never get the attempt that it is to return.
            return worker.kill();
        }
        let mut message = ToWorker {
            stored: if self.survives_restore() { Vec::new() } else { worker.unacknowledged.clone() },
            time_limit_secs: record.and_then(|record| record.job.spec.time_limit_secs),
            signals: self.signals.clone(),
            exits: self.is_retired,
            failure: self.failure.clone(),
            clients: if self.lacks_clients(worker) { self.clients.keys() } else { Default::default() },
            ..ToWorker::default()
        };
        if let (Some(record), Some(endpoints)) = (record, endpoints) {
            let unreceived = self.attempts.range(worker.received().saturating_add(1)..);
            message.attempts =
                unreceived.map(|(sequence, index)| attempt(record, *sequence, *index)).collect();
            message.endpoints = if has_no_attempt { endpoints.to_vec() } else { Vec::new() };
        }
        for (sequence, stop) in &self.stops {
            match stop.termination() {
                Some(termination) => message.terminations.push((*sequence, termination)),
                None => message.recalls.push(*sequence),
            }
        }
        Effect::Send {
            task_id: worker.node.task_id.clone(),
            agent_id: worker.node.agent_id.clone(),
            message: Box::new(message),
        }
    }
}

pub(super) fn attempt(record: &Record, sequence: u64, index: u32) -> Attempt {
    let row = record.row(index);
    Attempt { sequence, index: row.index, raw_id: row.raw_id, restarts: row.restarts }
}
