//! A job that has not ended.

use std::collections::BTreeSet;

use mesos_api::Timestamp;
use mesos_batch_api::{IndexSet, Job, JobRow, Origin, State};
use serde::{Deserialize, Serialize};

use super::dependencies::Conditions;
use super::is_default;
use super::programs::ProgramRef;
use super::slot::SlotId;
use super::tasks::{self, Tasks};

/// A pending interactive job is cancelled once its client has not asked for it for this long.
const ABANDON_SECS: u64 = 30;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) job: Job,
    /// The idempotency key.
    pub(super) key: String,
    pub(super) program: ProgramRef,
    pub(super) tasks: Tasks,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) conditions: Conditions,
    /// The slots that have attempts or may get some.
    #[serde(skip)]
    pub(super) slots: BTreeSet<SlotId>,
    #[serde(skip)]
    pub(super) backoff: Backoff,
    /// For an interactive job, when its client counts as gone.
    #[serde(skip)]
    pub(super) abandoned_at: Option<Timestamp>,
    /// The job's entry in the queue's timers.
    #[serde(skip)]
    pub(super) wake_at: Option<Timestamp>,
    /// What counts against the owner's limit.
    #[serde(skip)]
    pub(super) n_bytes: usize,
    /// The job's part of the queue's [`PendingCounts`](super::usage::PendingCounts).
    #[serde(skip)]
    pub(super) n_counted: u64,
}

/// The consequences of recent failures. A new leader starts without them.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    /// The latest failure.
    pub(super) message: String,
    /// The latest attempt that was requeued.
    pub(super) requeued: Option<Box<JobRow>>,
    /// The failed tasks that wait for `retry_at`.
    pub(super) retrying: IndexSet,
    pub(super) retry_at: Option<Timestamp>,
    /// No worker is launched before this time.
    pub(super) launch_at: Option<Timestamp>,
    /// Consecutive rounds in which workers failed to start.
    pub(super) n_failed_launches: u32,
    /// The hosts on which they failed.
    pub(super) avoided: BTreeSet<String>,
    pub(super) avoided_until: Option<Timestamp>,
    /// Tasks up to this index are not prefetched, so that the task that kills its worker can be identified.
    pub(super) last_suspect: Option<u32>,
}

impl Record {
    pub(super) fn new(job: Job, key: String, program: ProgramRef, tasks: Tasks) -> Record {
        Record {
            job,
            key,
            program,
            tasks,
            conditions: Conditions::default(),
            slots: BTreeSet::new(),
            backoff: Backoff::default(),
            abandoned_at: None,
            wake_at: None,
            n_bytes: 0,
            n_counted: 0,
        }
    }

    /// Returns the tasks that only wait for resources.
    pub(super) fn ready(&self, now: Timestamp) -> IndexSet {
        if self.job.spec.begin > Some(now) || self.too_many_failures().is_some() {
            return IndexSet::default();
        }
        let unblocked = self.conditions.satisfied(&self.job.spec, &self.tasks.pending);
        unblocked.difference(&self.tasks.held).difference(&self.backoff.retrying)
    }

    pub(super) fn failures_max(&self) -> Option<u32> {
        self.job.spec.array.as_ref()?.failures_max
    }

    /// Returns the number of failed tasks, if that stops the array.
    pub(super) fn too_many_failures(&self) -> Option<u64> {
        let limit = self.failures_max()?;
        let failed = self
            .tasks
            .ended
            .iter()
            .filter(|(state, _)| !matches!(state, State::Completed | State::Cancelled));
        let n_failed: u64 = failed.map(|(_, indices)| indices.len()).sum();
        (n_failed >= limit.into()).then_some(n_failed)
    }

    pub(super) fn slots_max(&self) -> usize {
        self.job
            .spec
            .array
            .as_ref()
            .and_then(|array| array.running_max)
            .map_or(usize::MAX, |max| max as usize)
    }

    /// Returns how many more slots the job could use.
    pub(super) fn demand(&self, now: Timestamp) -> u64 {
        match self.backoff.launch_at {
            Some(_) => 0,
            None => self.ready(now).len().min(self.slots_max().saturating_sub(self.slots.len()) as u64),
        }
    }

    /// Returns the job as the planner is to place it.
    pub(super) fn job_to_place(&self) -> std::borrow::Cow<'_, Job> {
        let mut job = std::borrow::Cow::Borrowed(&self.job);
        for host in &self.backoff.avoided {
            job.to_mut().spec.request.excluded_nodes.push(host.clone());
        }
        job
    }

    /// Returns whether passing the start barrier is stored before it takes effect. That costs a write, and keeps a
    /// new leader from failing a job that it must not repeat but that never started.
    pub(super) fn stores_barrier(&self) -> bool {
        self.job.spec.no_requeue && self.job.spec.origin != Origin::Interactive
    }

    /// Notes that the client of an interactive job is still waiting.
    pub(super) fn keep_alive(&mut self, now: Timestamp) {
        self.abandoned_at =
            (self.job.spec.origin == Origin::Interactive).then(|| now.after_secs(ABANDON_SECS));
    }

    /// Ends the backoff that has elapsed, and returns the next time at which something is due.
    pub(super) fn advance(&mut self, now: Timestamp) -> Option<Timestamp> {
        self.backoff.launch_at.take_if(|at| *at <= now);
        if self.backoff.retry_at.take_if(|at| *at <= now).is_some() {
            self.backoff.retrying = IndexSet::default();
        }
        if self.backoff.avoided_until.take_if(|at| *at <= now).is_some() {
            self.backoff.avoided.clear();
            self.backoff.n_failed_launches = 0;
        }
        let begin = self.job.spec.begin;
        self.timeouts().map(|at| *at).chain(begin).filter(|at| *at > now).min()
    }

    pub(super) fn timeouts(&mut self) -> impl Iterator<Item = &mut Timestamp> {
        let Backoff { launch_at, retry_at, avoided_until, .. } = &mut self.backoff;
        [launch_at, retry_at, avoided_until, &mut self.abandoned_at].into_iter().flatten()
    }

    /// Returns a pending row for one task.
    pub(super) fn row(&self, index: u32) -> JobRow {
        JobRow { restarts: self.tasks.restarts.get(index), ..tasks::task_row(&self.job, index) }
    }

    /// Returns the latest requeued attempt, if `has_task` accepts its index.
    pub(super) fn requeued(&self, has_task: impl Fn(u32) -> bool) -> Option<Box<JobRow>> {
        self.backoff.requeued.as_ref().filter(|row| has_task(row.index.unwrap_or(tasks::SINGLE))).cloned()
    }

    /// Returns a pending row for tasks that are not in a slot.
    pub(super) fn group_row(&self, indices: IndexSet) -> JobRow {
        let row = self.row(indices.last().unwrap_or(tasks::SINGLE));
        match row.index.is_none() || (indices.len() == 1 && row.restarts > 0) {
            true => row,
            false => JobRow { index: None, group: Some(indices), ..row },
        }
    }
}
