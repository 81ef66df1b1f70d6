//! Resumes a queue that was restored from a backup.
//!
//! The lost leader may have assigned further IDs, and may have started any job of the backup on an agent that the masters no
//! longer know or reach. So the queue skips IDs, and starts no job of the backup until a lease of such an orphan would have expired.
//!
//! A worker that survives a restore keeps its outcome until it exits. All other workers are killed.

use std::collections::BTreeSet;

use mesos_api::Timestamp;
use mesos_batch_api::JobId;
use mesos_host::{Consequence, Difference, Inventory};

use super::slot::{Slot, SlotId};
use super::{Queue, parse_worker_id};

/// More IDs than a queue is expected to assign between two backups. Job IDs still fit 31 bits after 100 restores.
const SKIPPED_IDS: u64 = 10_000_000;
/// Longer than a living orphan stays silent.
const FENCE_MIN_SECS: u64 = 15;

impl Queue {
    /// Returns what a queue that was restored from a backup will do when it resumes. The caller must
    /// store the changed entries before that.
    pub fn compare(&mut self, inventory: &Inventory<'_>) -> Vec<Difference> {
        let all = inventory.tasks.values().chain(&inventory.terminated);
        self.prepare_restore(all.filter_map(|task| parse_worker_id(task.task_id.as_str())), inventory.now);
        let mut differences = Vec::new();
        for (id, task) in &inventory.tasks {
            let detail = match self.workers.get(*id).and_then(|(id, _)| self.slots.get(id)) {
                None => "its attempt is not in the backup",
                Some(slot) if slot.is_condemned => "its job may have advanced since the backup",
                Some(_) => continue,
            };
            differences.push(Consequence::Kill.of(inventory.describe(task), detail));
        }
        let survives = |slot: &Slot| {
            !slot.is_condemned
                && slot.workers.iter().all(|it| inventory.tasks.contains_key(&*it.node.task_id))
        };
        for record in self.jobs.values() {
            if !record.tasks.pending.is_empty() || !self.slots_of(record).all(survives) {
                let detail = "it had not ended at the time of the backup, and may run again";
                differences.push(Consequence::Start.of(format!("job {}", record.job.id), detail));
            }
        }
        differences
    }

    /// `seen` has the workers that the agents run or remember.
    pub(super) fn prepare_restore(&mut self, seen: impl Iterator<Item = (JobId, SlotId)>, now: Timestamp) {
        let (newer_jobs, newer_slots): (BTreeSet<_>, Vec<_>) =
            seen.filter(|(_, slot)| *slot > self.counters.slot).unzip();
        for (id, slot) in &mut self.slots {
            if !slot.survives_restore() || newer_jobs.contains(&slot.job) {
                slot.is_condemned = true;
                self.dirty.slots.insert(*id);
            }
        }
        // An earlier restore of this backup has skipped IDs too. The clock leaves one ID for each second since then.
        let (counters, n_skipped) = (&mut self.counters, SKIPPED_IDS + now.0 / 1000 % SKIPPED_IDS);
        counters.fenced_job = counters.job;
        counters.job = newer_jobs.into_iter().fold(counters.job, u64::max) + n_skipped;
        counters.slot = newer_slots.into_iter().fold(counters.slot, u64::max) + n_skipped;
    }

    /// Returns when a job may start, if an orphan may still be running it.
    pub(super) fn fenced_until(&self, id: JobId) -> Option<Timestamp> {
        (id <= self.counters.fenced_job && self.has_program(id)).then(|| self.fence_expiry())
    }

    fn fence_expiry(&self) -> Timestamp {
        self.fenced_since.after_secs(FENCE_MIN_SECS.max(self.agent_timeout.as_secs()))
    }

    /// Notes that an orphan is alive. It runs until the end of its grace period.
    pub(super) fn extend_fence(&mut self, task_id: &str, agent_id: &str, now: Timestamp) {
        if parse_worker_id(task_id).is_some_and(|(job, _)| job <= self.counters.fenced_job) {
            self.fenced_since = now;
            self.store_orphan(task_id, agent_id);
        }
    }

    pub(super) fn expire_fence(&mut self, now: Timestamp) {
        if now > self.fence_expiry() {
            let last = std::mem::take(&mut self.counters.fenced_job);
            self.stale.extend(self.jobs.range(..=last).map(|(id, _)| *id));
        }
    }
}
