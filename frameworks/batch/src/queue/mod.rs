//! The batch queue: a state machine without I/O.
//!
//! The caller passes in requests, status updates, reports of workers and the time. After each event, it calls
//! [`Queue::schedule`], stores [`Queue::take_dirty`] as one change, and only then applies [`Queue::take_effects`] and
//! responds to clients.
//!
//! A job consists of *tasks*: the indices of an array, or a single task. A *slot* is a gang of workers, one on each node,
//! that runs attempts of one job. Every task is either pending, assigned to exactly one slot, or ended. A task leaves its
//! slot only when each worker has reported its end, has terminated, or is lost with its agent. A lost worker may still be running,
//! unless its job has a [lease](mesos_api::lease), and its reports are discarded.
//!
//! `schedule.rs` opens slots where the planner places them, and `attempts.rs` ends or requeues their tasks.
//! `tests/histories.rs` checks these rules in random histories with lost messages, partitions, clock steps
//! and crashes of the leader.

mod attempts;
mod clients;
mod control;
mod dependencies;
mod error;
mod lost;
mod policy;
mod preemption;
mod programs;
mod query;
mod record;
mod restore;
mod schedule;
mod selection;
mod slot;
mod store;
mod submit;
mod tasks;
#[cfg(test)]
mod tests;
mod totals;
mod usage;
mod validate;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use mesos_api::Timestamp;
use mesos_api::clock::ClockStep;
use mesos_api::preemptible::Preemptible;
pub use mesos_batch_api::protocol::WORKER_PREFIX;
use mesos_batch_api::protocol::{Launch, ToWorker};
use mesos_batch_api::{IndexSet, Job, JobId, LostWorker, Program};

pub use self::clients::{Credential, LiveAttempt};
use self::dependencies::DependencyIndex;
pub use self::error::{InvalidRequest, LimitError, QueueError};
use self::programs::Programs;
use self::record::Record;
use self::slot::{Slot, SlotId};
use self::store::{Counters, Dirty};
use self::submit::Footprint;
pub(crate) use self::totals::Totals;
pub use self::validate::{ARRAY_SIZE_MAX, check_filter};
use crate::history::History;
use crate::plan::{Placement, Planner};

/// Who sent a request.
#[derive(Clone, Copy)]
pub struct Caller<'a> {
    /// See [`Owner::name`](mesos_batch_api::Owner::name).
    pub name: &'a str,
    /// Recorded for the jobs that the caller cancels.
    pub uid: Option<u32>,
    /// Whether the caller is a cluster admin, who is exempt from the [policy](mesos_batch_api::Policy).
    pub is_admin: bool,
    /// Other jobs appear not to exist.
    pub may_view: &'a dyn Fn(&Job) -> bool,
    /// Whether the caller may control a job and start steps in it.
    pub may_change: &'a dyn Fn(&Job) -> bool,
}

/// What to do once all earlier changes are stored.
#[derive(Debug)]
#[allow(missing_docs)] // Each variant describes its fields.
pub enum Effect {
    /// Launches a task on each node of the placement. The caller sets [`Launch::node_index`].
    Launch { placement: Placement, launch: Box<Launch>, preemptible: Option<Preemptible> },
    /// Sends a framework message to a worker.
    Send { task_id: String, agent_id: String, message: Box<ToWorker> },
    /// Kills a task.
    Kill { task_id: String, agent_id: String },
}

/// See the [module](self).
#[derive(Default)]
pub struct Queue {
    /// Decides which job starts where. The caller feeds it with offers and agents.
    pub planner: Planner,
    history: History,
    programs: Programs,
    jobs: BTreeMap<JobId, Box<Record>>,
    slots: BTreeMap<SlotId, Slot>,
    /// By task ID.
    lost: BTreeMap<String, LostWorker>,
    counters: Counters,
    cluster_name: String,
    agent_timeout: Duration,
    /// No orphan of a [restored](restore) job has reported since this time.
    fenced_since: Timestamp,

    /// The slot and the node index of each Mesos task.
    workers: BTreeMap<String, (SlotId, usize)>,
    /// By owner and idempotency key.
    keys: BTreeMap<(String, String), JobId>,
    /// The keys of ended jobs, oldest first.
    ended_keys: VecDeque<(String, String)>,
    /// By owner.
    footprints: BTreeMap<String, Footprint>,
    pending_counts: usage::PendingCounts,
    /// The number of jobs in each role.
    roles: BTreeMap<String, usize>,
    dependencies: DependencyIndex,
    /// When to look at a job again. See [`Record::wake_at`].
    timers: BTreeSet<(Timestamp, JobId)>,

    /// The jobs whose changes have not reached the planner and their dependents.
    stale: BTreeSet<JobId>,
    /// The slots that may need more attempts, or have messages to send.
    stale_slots: BTreeSet<SlotId>,
    dirty: Dirty,
    changed: BTreeSet<JobId>,
    effects: Vec<Effect>,
}

/// Returns whether a Mesos task is a worker of the queue.
pub fn is_worker(task_id: &str) -> bool {
    parse_worker_id(task_id).is_some()
}

fn parse_worker_id(task_id: &str) -> Option<(JobId, SlotId)> {
    let numbers = task_id.strip_prefix(WORKER_PREFIX)?.split('.').map(|it| it.parse().ok());
    match numbers.collect::<Option<Vec<u64>>>()?[..] {
        [job, slot, _node] => Some((job, slot)),
        _ => None,
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Queue {
    /// Sets what later workers are launched with, and the master's timeout for agents, which no lease exceeds.
    pub fn configure(&mut self, cluster_name: &str, agent_timeout: Duration) {
        cluster_name.clone_into(&mut self.cluster_name);
        self.agent_timeout = agent_timeout;
    }

    /// Moves timeouts along with the wall clock. The earliest start of a job is a date, and stays.
    pub fn clock_stepped(&mut self, step: ClockStep) {
        self.planner.clock_stepped(step);
        self.programs.clock_stepped(step);
        step.apply(&mut self.fenced_since);
        self.slots.values_mut().for_each(|slot| slot.clock_stepped(step));
        for (id, record) in &mut self.jobs {
            record.timeouts().for_each(|at| step.apply(at));
            self.stale.extend(record.wake_at.or(record.job.spec.begin).map(|_| *id));
        }
    }

    /// Returns the effects since the last call, in order.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Returns the jobs for which [`watch`](Self::watch) or [`attach`](Self::attach) may have news since the last call.
    pub fn take_changed(&mut self) -> BTreeSet<JobId> {
        std::mem::take(&mut self.changed)
    }

    /// Iterates over the task and agent IDs of the live workers.
    pub fn tasks(&self) -> impl Iterator<Item = (&str, &str)> {
        let workers = self.slots.values().flat_map(Slot::live_workers);
        workers.map(|worker| (&*worker.node.task_id, &*worker.node.agent_id))
    }

    /// Returns `*` and the roles of the jobs that have not ended.
    pub fn roles(&self) -> BTreeSet<&str> {
        self.roles.keys().map(String::as_str).chain(["*"]).collect()
    }

    /// Returns whether all jobs have ended and all workers have exited.
    pub fn is_empty(&self) -> bool {
        self.jobs.is_empty() && self.slots.is_empty() && self.lost.is_empty()
    }

    /// Returns a job that has not ended.
    pub fn job(&self, id: JobId) -> Option<&Job> {
        self.jobs.get(&id).map(|record| &record.job)
    }

    /// Returns the jobs that have not ended.
    pub fn active_jobs(&self) -> impl Iterator<Item = &Job> {
        self.jobs.values().map(|record| &record.job)
    }

    /// Returns the namespaces and IDs of the shipments that the masters must keep. An active job needs its own shipment and its
    /// inherited shipments. A job that can be retried needs its inherited shipments.
    pub(crate) fn needed_shipments(&self) -> BTreeSet<(String, u64)> {
        let mut needed = BTreeSet::new();
        for id in self.jobs.keys().copied().chain(self.programs.with_shipments()) {
            let Some(found) = self.find(id) else { continue };
            let Some(shipment) = &found.job().spec.shipment else { continue };
            let own = self.jobs.contains_key(&id).then_some(shipment.id);
            let ids = shipment.after.iter().map(|it| it.id).chain(own);
            needed.extend(ids.map(|id| (shipment.namespace.clone(), id)));
        }
        needed
    }

    /// Decodes the program of a job that has not ended, or that can still be retried.
    pub fn program(&self, id: JobId) -> Option<Program> {
        self.programs.read(self.program_ref(id)?)
    }

    /// Returns whether the queue has the [program](Self::program) of a job.
    pub fn has_program(&self, id: JobId) -> bool {
        self.program_ref(id).is_some()
    }

    /// Notes that an owner has discarded a shipment. The ended job that had it can then not be requeued.
    pub fn discard_shipment(&mut self, owner: &str, shipment: u64) {
        self.programs.discard(owner, shipment);
    }

    fn program_ref(&self, id: JobId) -> Option<&programs::ProgramRef> {
        self.jobs.get(&id).map_or_else(|| self.programs.retained(id), |record| Some(&record.program))
    }

    /// Notes a change to the stored part of a job.
    fn touch(&mut self, id: JobId) {
        self.dirty.jobs.insert(id);
        self.stale.insert(id);
    }

    /// Like [`touch`](Self::touch), if only these tasks have changed.
    fn touch_tasks(&mut self, id: JobId, indices: &IndexSet) {
        self.dirty.tasks.entry(id).or_default().insert_all(indices);
        self.stale.insert(id);
    }

    /// Notes a change to the stored part of a slot.
    fn touch_slot(&mut self, id: SlotId) {
        self.dirty.slots.insert(id);
        self.stale_slots.insert(id);
    }
}
