//! Brings the planner and the workers up to date after an event, and starts the jobs that the planner places.

use mesos_api::Timestamp;
use mesos_batch_api::protocol::Launch;
use mesos_batch_api::{IndexSet, JobId, JobRow, NodeShare, State};

use super::dependencies::Change;
use super::record::Record;
use super::slot::{KILL_AFTER_SECS, PREFETCH_MS, Slot, SlotId, Stop, Worker};
use super::tasks::one;
use super::{Effect, Queue, WORKER_PREFIX};
use crate::plan::{Placement, preemptible_of};

/// A worker gets no further array tasks after this time, so that the allocator can give its resources to others.
const REUSE_SECS: u64 = 10;
/// A worker that has downloaded the job's directory lives longer by this multiple of the download's time, up to a limit.
const REUSE_PER_DOWNLOAD: u64 = 10;
const REUSE_MAX_SECS: u64 = 120;
const KILL_RETRY_SECS: u64 = 10;

impl Queue {
    /// Completes the handling of the events since the last call, and starts the jobs that can start.
    pub fn schedule(&mut self, now: Timestamp) {
        self.propagate(now);
        for placement in self.planner.plan(now) {
            self.launch(placement, now);
        }
        self.propagate(now);
    }

    /// Enforces timeouts and repeats messages. Call this about once per second.
    pub fn tick(&mut self, now: Timestamp) {
        self.stale.extend(self.timers.range(..=(now, JobId::MAX)).map(|(_, id)| *id));
        self.programs.expire(now);
        self.expire_fence(now);
        for id in self.slots.keys().copied().collect::<Vec<_>>() {
            self.enforce_time_limit(id, now);
            self.enforce_launch_timeout(id);
            let Some(slot) = self.slots.get_mut(&id) else { continue };
            if slot.awaits_workers() || slot.kill_at.is_some() {
                slot.notify();
                self.stale_slots.insert(id);
            }
            // Other workers can run the tasks that are stuck behind a long task.
            if now.0 > slot.busy_since.0 + 2 * PREFETCH_MS {
                slot.n_prefetched = 0;
                let prefetched: Vec<u64> = slot.attempts.keys().skip(1).copied().collect();
                self.stop(id, &prefetched, Stop::Recalled, now);
            }
        }
    }

    /// Uses work lists instead of recursion, because a chain of dependencies can be as long as the queue.
    pub(super) fn propagate(&mut self, now: Timestamp) {
        loop {
            if let Some(id) = self.stale.pop_first() {
                self.refresh_job(id, now);
            } else if let Some(id) = self.stale_slots.pop_first() {
                self.refill(id, now);
                self.refresh_slot(id, now);
            } else {
                return;
            }
        }
    }

    fn refresh_job(&mut self, id: JobId, now: Timestamp) {
        self.cancel_unstartable(id, now);
        let is_fenced = self.fenced_until(id).is_some();
        let Some(record) = self.jobs.get_mut(&id) else { return };
        self.changed.insert(id);
        self.pending_counts.update(record);
        if let Some(at) = record.wake_at {
            self.timers.remove(&(at, id));
        }
        record.wake_at = record.advance(now);
        self.timers.extend(record.wake_at.map(|at| (at, id)));
        record.job.spec.is_held = !record.tasks.held.is_empty();
        self.planner.set_demand(&record.job_to_place(), if is_fenced { 0 } else { record.demand(now) });
        if record.tasks.pending.is_empty() && record.slots.is_empty() {
            self.close(id, now);
            self.wake_dependents(id, Change::Membership);
        } else {
            self.wake_dependents(id, Change::Progress);
        }
    }

    fn cancel_unstartable(&mut self, id: JobId, now: Timestamp) {
        let Some(record) = self.jobs.get(&id) else { return };
        let (spec, pending) = (&record.job.spec, &record.tasks.pending);
        let (indices, message) = if record.abandoned_at.is_some_and(|at| at <= now) {
            (pending.clone(), "its client stopped waiting".to_owned())
        } else if let Some(n_failed) = record.too_many_failures() {
            (pending.clone(), format!("{n_failed} of its tasks have failed, which reaches --max-fails"))
        } else if spec.cancels_on_failed_dependency {
            let cause = record.conditions.describe();
            (
                record.conditions.failed(spec, pending),
                format!("its dependencies can no longer be satisfied ({cause})"),
            )
        } else {
            return;
        };
        self.end_pending(id, &indices, now, |row| (row.state, row.message) = (State::Cancelled, message));
    }

    /// Ends the `indices` that are pending. `describe` sets the state of their row.
    pub(super) fn end_pending(
        &mut self,
        id: JobId,
        indices: &IndexSet,
        now: Timestamp,
        describe: impl FnOnce(&mut JobRow),
    ) {
        let Some(record) = self.jobs.get_mut(&id) else { return };
        let indices = indices.intersection(&record.tasks.pending);
        if indices.is_empty() {
            return;
        }
        let mut row = JobRow { ended_at: Some(now), ..record.group_row(indices.clone()) };
        describe(&mut row);
        record.tasks.end(&indices, row.state);
        self.history.record(&record.job, row);
        self.touch(id);
    }

    /// Ends all pending tasks of a job that cannot start.
    pub(super) fn fail_pending(&mut self, id: JobId, message: &str, now: Timestamp) {
        self.end_pending(id, &(0..=u32::MAX).into(), now, |row| {
            (row.state, row.exit.code, row.message) = (State::Failed, 1, message.to_owned());
        });
    }

    /// Assigns further array tasks to a slot, in batches.
    fn refill(&mut self, id: SlotId, now: Timestamp) {
        let Some(slot) = self.slots.get_mut(&id).filter(|it| it.is_reusable && !it.is_condemned) else {
            return;
        };
        let Some(record) = self.jobs.get_mut(&slot.job) else { return };
        let n_assigned = slot.attempts.len() as u64;
        if n_assigned > slot.n_prefetched.div_ceil(2)
            || now.secs_since(slot.launched_at)
                >= REUSE_MAX_SECS.min(REUSE_SECS + REUSE_PER_DOWNLOAD * slot.download_secs)
            || record.slots.len() > record.slots_max()
        {
            return;
        }
        let ready = record.ready(now);
        // The prefetched tasks of a lost worker may have run, and are requeued.
        // They would also run after the failure that stops their sweep.
        let may_prefetch = !record.job.spec.no_requeue
            && record.failures_max().is_none()
            && ready.first() > record.backoff.last_suspect;
        let share = ready.len() / (2 * record.slots.len().max(1) as u64);
        let n_wanted = 1 + if may_prefetch { slot.n_prefetched.min(share) } else { 0 };
        if ready.is_empty() || n_wanted <= n_assigned || !self.planner.may_continue(id, now) {
            return;
        }
        let batch: IndexSet = ready.iter().take((n_wanted - n_assigned) as usize).collect();
        record.tasks.pending.remove_all(&batch);
        batch.iter().for_each(|index| slot.assign(index));
        slot.notify();
        let job = slot.job;
        self.touch_tasks(job, &batch);
        self.dirty.slots.insert(id);
        self.announce_slot(id, now);
    }

    fn refresh_slot(&mut self, id: SlotId, now: Timestamp) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        if slot.attempts.is_empty() && !slot.is_retired {
            (slot.is_retired, slot.is_reusable) = (true, false);
            let is_listening = slot.has_passed_barrier && !slot.is_condemned;
            slot.kill_at = Some(if is_listening { now.after_secs(KILL_AFTER_SECS) } else { now });
            slot.notify();
            if let Some(record) = self.jobs.get_mut(&slot.job) {
                record.slots.remove(&id);
            }
            self.stale.insert(slot.job);
            self.dirty.slots.insert(id);
        }
        self.effects.append(&mut slot.take_messages(self.jobs.get(&slot.job).map(Box::as_ref)));
        if slot.kill_at.is_some_and(|at| at <= now) {
            slot.kill_at = Some(now.after_secs(KILL_RETRY_SECS));
            self.effects.extend(slot.live_workers().map(Worker::kill));
        }
        if slot.is_retired && slot.live_workers().next().is_none() {
            for worker in &slot.workers {
                self.workers.remove(&worker.node.task_id);
            }
            self.slots.remove(&id);
            self.planner.ended(id, now);
        }
    }

    fn launch(&mut self, mut placement: Placement, now: Timestamp) {
        let Some(record) = self.jobs.get(&placement.job) else { return };
        let job = record.job.clone();
        let Some(program) = self.programs.read(&record.program) else {
            return self.fail_pending(job.id, "its stored program is corrupt", now);
        };
        let Some(slot) = self.open_slot(job.id, &mut placement.nodes, now) else { return };
        let nodes = slot.nodes();
        let cluster_name = self.cluster_name.clone();
        let preemptible = preemptible_of(self.counters.slot, &job, &nodes, now);
        let launch = Launch { job, program, cluster_name, nodes, ..Launch::default() };
        self.effects.push(Effect::Launch { placement, launch: Box::new(launch), preemptible });
    }

    /// Assigns a job's next task to a new slot, and sets the task IDs of `nodes`.
    fn open_slot(&mut self, job: JobId, nodes: &mut [NodeShare], now: Timestamp) -> Option<&Slot> {
        let record = self.jobs.get_mut(&job)?;
        let index = record.ready(now).first()?;
        record.tasks.pending.remove(index);
        self.counters.slot += 1;
        let (id, spec) = (self.counters.slot, &record.job.spec);
        for (n, node) in nodes.iter_mut().enumerate() {
            node.task_id = format!("{WORKER_PREFIX}{job}.{id}.{n}");
        }
        let mut slot = Slot {
            job,
            workers: nodes.iter().map(|node| Worker { node: node.clone(), ..Worker::default() }).collect(),
            launched_at: now,
            busy_since: now,
            grace_secs: spec.grace_secs.unwrap_or(0),
            is_reusable: spec.array.is_some() && nodes.len() == 1,
            ..Slot::default()
        };
        slot.assign(index);
        self.insert_slot(id, slot);
        self.announce_slot(id, now);
        self.touch_tasks(job, &one(index));
        self.touch_slot(id);
        self.slots.get(&id)
    }

    pub(super) fn insert_slot(&mut self, id: SlotId, slot: Slot) {
        self.workers
            .extend(slot.workers.iter().enumerate().map(|(n, it)| (it.node.task_id.clone(), (id, n))));
        if let Some(record) = self.jobs.get_mut(&slot.job) {
            record.slots.insert(id);
        }
        self.slots.insert(id, slot);
    }

    /// Tells the planner what a slot holds, and from when its time limit counts.
    pub(super) fn announce_slot(&mut self, id: SlotId, now: Timestamp) {
        if let Some(slot) = self.slots.get(&id)
            && let Some(record) = self.jobs.get(&slot.job)
        {
            self.planner.started(id, &record.job, &slot.nodes(), slot.busy_since.min(now));
        }
    }

    pub(super) fn slots_of<'a>(&'a self, record: &'a Record) -> impl Iterator<Item = &'a Slot> {
        record.slots.iter().filter_map(|id| self.slots.get(id))
    }
}
