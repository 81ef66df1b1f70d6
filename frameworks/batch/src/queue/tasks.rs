//! The states of a job's tasks, and their IDs.

use std::collections::BTreeMap;

use mesos_batch_api::{IndexSet, Job, JobId, JobRow, Origin, State};
use serde::{Deserialize, Serialize};

use super::is_default;

/// The index under which the queue tracks a job that is not an array.
pub(super) const SINGLE: u32 = 0;

/// The tasks of a job. A task that is neither pending nor ended is in a slot.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Tasks {
    #[serde(skip_serializing_if = "is_default")]
    pub(super) pending: IndexSet,
    /// The tasks that do not start while they are pending.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) held: IndexSet,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) ended: BTreeMap<State, IndexSet>,
    /// Earlier attempts, whatever ended them.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) restarts: Counts,
    /// The attempts that count against the job's retries.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) failures: Counts,
    /// The attempts during which a worker crashed.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) crashes: Counts,
}

impl Tasks {
    /// Returns what concerns these tasks.
    pub(super) fn subset(&self, indices: &IndexSet) -> Tasks {
        Tasks {
            pending: self.pending.intersection(indices),
            held: self.held.intersection(indices),
            ended: intersect_all(&self.ended, indices),
            restarts: Counts(intersect_all(&self.restarts.0, indices)),
            failures: Counts(intersect_all(&self.failures.0, indices)),
            crashes: Counts(intersect_all(&self.crashes.0, indices)),
        }
    }

    /// Overwrites these tasks with a [`subset`](Self::subset).
    pub(super) fn replace(&mut self, indices: &IndexSet, subset: Tasks) {
        let Tasks { pending, held, ended, restarts, failures, crashes } = subset;
        for (set, new) in [(&mut self.pending, pending), (&mut self.held, held)] {
            set.remove_all(indices);
            set.insert_all(&new);
        }
        replace_in_all(&mut self.ended, indices, ended);
        replace_in_all(&mut self.restarts.0, indices, restarts.0);
        replace_in_all(&mut self.failures.0, indices, failures.0);
        replace_in_all(&mut self.crashes.0, indices, crashes.0);
    }

    pub(super) fn end(&mut self, indices: &IndexSet, state: State) {
        self.pending.remove_all(indices);
        self.held.remove_all(indices);
        self.ended.entry(state).or_default().insert_all(indices);
    }

    /// Makes ended tasks pending, with all their retries.
    pub(super) fn revive(&mut self, indices: &IndexSet) {
        remove_from_all(&mut self.ended, indices);
        remove_from_all(&mut self.failures.0, indices);
        remove_from_all(&mut self.crashes.0, indices);
        self.restarts.increment(indices);
        self.pending.insert_all(indices);
    }
}

/// A counter for each task, stored as the tasks that have each value above 0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Counts(BTreeMap<u32, IndexSet>);

impl Counts {
    pub(super) fn get(&self, index: u32) -> u32 {
        self.0.iter().find(|(_, set)| set.contains(index)).map_or(0, |(count, _)| *count)
    }

    pub(super) fn sum(&self) -> u64 {
        self.0.iter().map(|(count, set)| u64::from(*count) * set.len()).sum()
    }

    pub(super) fn increment(&mut self, indices: &IndexSet) {
        let mut groups = intersect_all(&self.0, indices);
        groups.insert(0, indices.difference(&union(groups.values())));
        replace_in_all(
            &mut self.0,
            indices,
            groups.into_iter().map(|(count, set)| (count.saturating_add(1), set)),
        );
    }
}

fn intersect_all<K: Ord + Copy>(sets: &BTreeMap<K, IndexSet>, indices: &IndexSet) -> BTreeMap<K, IndexSet> {
    sets.iter()
        .map(|(key, set)| (*key, set.intersection(indices)))
        .filter(|(_, set)| !set.is_empty())
        .collect()
}

fn replace_in_all<K: Ord>(
    sets: &mut BTreeMap<K, IndexSet>,
    indices: &IndexSet,
    new: impl IntoIterator<Item = (K, IndexSet)>,
) {
    remove_from_all(sets, indices);
    for (key, set) in new.into_iter().filter(|(_, set)| !set.is_empty()) {
        sets.entry(key).or_default().insert_all(&set);
    }
}

fn remove_from_all<K: Ord>(sets: &mut BTreeMap<K, IndexSet>, indices: &IndexSet) {
    sets.retain(|_, set| {
        set.remove_all(indices);
        !set.is_empty()
    });
}

pub(super) fn one(index: u32) -> IndexSet {
    (index..=index).into()
}

pub(super) fn union<'a>(sets: impl IntoIterator<Item = &'a IndexSet>) -> IndexSet {
    let mut all = IndexSet::default();
    sets.into_iter().for_each(|set| all.insert_all(set));
    all
}

/// Returns the indices of all tasks of a job.
pub(super) fn all_of(job: &Job) -> IndexSet {
    job.spec.array.as_ref().map_or_else(|| one(SINGLE), |array| array.indices.clone())
}

/// Returns the indices of an array whose tasks have IDs of their own. They follow the job's ID, which the last task has.
pub(super) fn numbered(job: &Job) -> Option<&IndexSet> {
    job.spec.array.as_ref().filter(|_| job.spec.origin == Origin::Sbatch).map(|array| &array.indices)
}

pub(super) fn raw_id(job: &Job, index: u32) -> JobId {
    numbered(job).filter(|all| all.last() != Some(index)).map_or(job.id, |all| job.id + 1 + all.rank(index))
}

/// The inverse of [`raw_id`], for IDs other than the job's own.
pub(super) fn index_of_raw_id(job: &Job, raw_id: JobId) -> Option<u32> {
    let all = numbered(job)?;
    let rank = raw_id.checked_sub(job.id + 1).filter(|rank| rank + 1 < all.len())?;
    all.iter().nth(rank as usize)
}

/// Returns a row that identifies one task.
pub(super) fn task_row(job: &Job, index: u32) -> JobRow {
    JobRow { index: job.spec.array.as_ref().map(|_| index), raw_id: raw_id(job, index), ..JobRow::default() }
}
