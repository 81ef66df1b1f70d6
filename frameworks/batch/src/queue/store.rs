//! The queue's entries in the replicated store.
//!
//! Each job, slot and lost worker is one entry. The entry of an array with scattered failures can grow to megabytes, so the
//! progress of such an array is stored as patches, until these are as large as the entry itself.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use mesos_api::Timestamp;
use mesos_batch_api::{IndexSet, JobId};
use mesos_host::{Entry, LoadError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Queue;
use super::programs::Programs;
use super::record::Record;
use super::slot::{Slot, SlotId};
use super::tasks::Tasks;
use crate::history::History;
use crate::plan::Planner;

const COUNTERS_KEY: &str = "queue/counters";
const JOB_KEY: &str = "queue/job/";
const SLOT_KEY: &str = "queue/slot/";
const LOST_KEY: &str = "queue/lost/";
const PATCH_KEY: &str = "queue/patch/";
/// A smaller job is rewritten instead of patched.
const PATCHED_BYTES_MIN: usize = 2048;
/// A new leader reads the idempotency keys of this many ended jobs. Only the latest submissions can lack a response.
const LOADED_KEYS_MAX: usize = 2000;

/// The highest IDs so far.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Counters {
    pub(super) job: JobId,
    pub(super) slot: SlotId,
    /// After a [restore](super::restore), the jobs up to this ID wait for their orphans. Otherwise 0.
    pub(super) fenced_job: JobId,
}

/// What differs from the store.
#[derive(Default)]
pub(super) struct Dirty {
    pub(super) jobs: BTreeSet<JobId>,
    pub(super) slots: BTreeSet<SlotId>,
    pub(super) lost: BTreeSet<String>,
    /// The changes that a patch can express.
    pub(super) tasks: BTreeMap<JobId, IndexSet>,
    stored_counters: Counters,
    journals: BTreeMap<JobId, Journal>,
    last_patch: u64,
}

/// The new state of some tasks.
#[derive(Serialize, Deserialize)]
struct Patch {
    job: JobId,
    indices: IndexSet,
    tasks: Tasks,
}

/// The stored patches of a job.
#[derive(Default)]
struct Journal {
    patches: Vec<u64>,
    n_bytes_left: usize,
}

fn value_size((_, value): &Entry) -> usize {
    value.as_ref().map_or(0, String::len)
}

/// Removes the entries below a prefix, and returns them without it.
pub(super) fn take_prefixed(
    entries: &mut BTreeMap<String, String>,
    prefix: &'static str,
) -> impl Iterator<Item = (String, String)> + use<> {
    let mut taken = entries.split_off(prefix);
    entries.append(&mut taken.split_off(&format!("{prefix}{}", char::MAX)));
    taken.into_iter().map(move |(mut key, value)| (key.split_off(prefix.len()), value))
}

/// Removes and decodes the entries `PREFIX/NUMBER`. Returns their numbers, values and sizes.
pub(super) fn take_numbered<T: DeserializeOwned>(
    entries: &mut BTreeMap<String, String>,
    prefix: &'static str,
) -> impl Iterator<Item = Result<(u64, T, usize), LoadError>> + use<T> {
    take_prefixed(entries, prefix).map(move |(number, value)| {
        let decode = || Ok((serde_json::from_str(&number)?, serde_json::from_str(&value)?, value.len()));
        decode().map_err(|source| LoadError::Corrupt { key: format!("{prefix}{number}"), source })
    })
}

/// Returns the entry that stores a value, or that deletes the key.
pub(super) fn entry(key: String, value: Option<&impl Serialize>) -> Option<Entry> {
    let json = value.map(serde_json::to_string).transpose();
    let json = json.inspect_err(|error| tracing::error!(key, %error, "cannot encode an entry")).ok()?;
    Some((key, json))
}

impl Queue {
    /// Restores the queue, and removes its entries from `entries`. Call [`start`](Self::start) next.
    ///
    /// # Errors
    ///
    /// Names the entry that is corrupt.
    pub fn load(entries: &mut BTreeMap<String, String>) -> Result<Queue, LoadError> {
        let jobs = take_numbered::<Record>(entries, JOB_KEY);
        let mut queue = Queue {
            programs: Programs::load(entries)?,
            history: History::load(entries)?,
            planner: Planner::load(entries)?,
            ..Queue::default()
        };
        if let Some((key, value)) = entries.remove_entry(COUNTERS_KEY) {
            queue.counters =
                serde_json::from_str(&value).map_err(|source| LoadError::Corrupt { key, source })?;
            queue.dirty.stored_counters = queue.counters;
        }
        for loaded in jobs {
            let (_, record, n_bytes) = loaded?;
            queue.insert(Record { n_bytes, ..record });
        }
        queue.load_patches(entries)?;
        for loaded in take_numbered::<Slot>(entries, SLOT_KEY) {
            let (id, mut slot, _) = loaded?;
            let missing = || LoadError::MissingSpec { key: format!("{SLOT_KEY}{id}") };
            // The previous leader may have sent the attempts.
            slot.has_passed_barrier |= !queue.jobs.get(&slot.job).ok_or_else(missing)?.stores_barrier();
            queue.insert_slot(id, slot);
        }
        for (task_id, value) in take_prefixed(entries, LOST_KEY) {
            let corrupt = |source| LoadError::Corrupt { key: format!("{LOST_KEY}{task_id}"), source };
            let worker = serde_json::from_str(&value).map_err(corrupt)?;
            queue.lost.insert(task_id, worker);
        }
        let latest: Vec<_> =
            queue.history.ended(0..=JobId::MAX, Timestamp(0)).rev().take(LOADED_KEYS_MAX).collect();
        latest.iter().rev().for_each(|ended| queue.remember_key(&ended.job, &ended.key));
        Ok(queue)
    }

    fn load_patches(&mut self, entries: &mut BTreeMap<String, String>) -> Result<(), LoadError> {
        let mut patches = take_numbered::<Patch>(entries, PATCH_KEY).collect::<Result<Vec<_>, _>>()?;
        patches.sort_by_key(|(number, ..)| *number);
        for (number, Patch { job, indices, tasks }, _) in patches {
            let missing = || LoadError::MissingSpec { key: format!("{PATCH_KEY}{number}") };
            self.jobs.get_mut(&job).ok_or_else(missing)?.tasks.replace(&indices, tasks);
            self.dirty.journals.entry(job).or_default().patches.push(number);
            self.dirty.last_patch = number;
        }
        Ok(())
    }

    /// Starts all timeouts.
    pub fn start(&mut self, now: Timestamp) {
        self.fenced_since = now;
        self.programs.start(now);
        self.jobs.values_mut().for_each(|record| record.keep_alive(now));
        self.slots.values_mut().for_each(|slot| slot.resume(now));
        let slots: Vec<SlotId> = self.slots.keys().copied().collect();
        slots.into_iter().for_each(|id| self.announce_slot(id, now));
    }

    /// Returns the entries that have changed since the last call. They must be written as one change.
    pub fn take_dirty(&mut self) -> Vec<Entry> {
        let mut entries = self.programs.take_dirty();
        if std::mem::replace(&mut self.dirty.stored_counters, self.counters) != self.counters {
            entries.extend(entry(COUNTERS_KEY.to_owned(), Some(&self.counters)));
        }
        for (id, indices) in take(&mut self.dirty.tasks) {
            match self.patch_job(id, indices) {
                Some(patch) => entries.push(patch),
                None => _ = self.dirty.jobs.insert(id),
            }
        }
        for id in take(&mut self.dirty.jobs) {
            entries.extend(self.rewrite_job(id));
        }
        for id in take(&mut self.dirty.slots) {
            // A new leader kills the workers of a retired slot as orphans.
            entries.extend(entry(
                format!("{SLOT_KEY}{id}"),
                self.slots.get(&id).filter(|slot| !slot.is_retired),
            ));
        }
        for task_id in take(&mut self.dirty.lost) {
            entries.extend(entry(format!("{LOST_KEY}{task_id}"), self.lost.get(&task_id)));
        }
        entries.append(&mut self.history.take_dirty());
        entries.append(&mut self.planner.take_dirty());
        entries
    }

    /// Returns `None` if the job is to be rewritten.
    fn patch_job(&mut self, job: JobId, indices: IndexSet) -> Option<Entry> {
        let journal = self.dirty.journals.get_mut(&job).filter(|_| !self.dirty.jobs.contains(&job))?;
        let patch = Patch { job, tasks: self.jobs.get(&job)?.tasks.subset(&indices), indices };
        self.dirty.last_patch += 1;
        let entry = entry(format!("{PATCH_KEY}{}", self.dirty.last_patch), Some(&patch))?;
        journal.n_bytes_left = journal.n_bytes_left.checked_sub(value_size(&entry))?;
        journal.patches.push(self.dirty.last_patch);
        Some(entry)
    }

    fn rewrite_job(&mut self, id: JobId) -> impl Iterator<Item = Entry> {
        let entry = entry(format!("{JOB_KEY}{id}"), self.jobs.get(&id));
        let obsolete = self.dirty.journals.remove(&id).unwrap_or_default().patches;
        if let Some(n_bytes_left @ PATCHED_BYTES_MIN..) = entry.as_ref().map(value_size) {
            self.dirty.journals.insert(id, Journal { patches: Vec::new(), n_bytes_left });
        }
        obsolete.into_iter().map(|number| (format!("{PATCH_KEY}{number}"), None)).chain(entry)
    }
}
