//! The history of the queue: the results of jobs and array tasks, and the jobs that have ended.
//!
//! The history is a log for each owner, kept in the replicated store so that it survives the leader. Each commit adds a
//! small segment, and small segments are soon merged and compressed. The total size is fixed. At that size, the owner with
//! the largest log loses the oldest segment, so that one user's sweeps do not erase the history of other users.

mod read;
mod segment;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use mesos_api::Timestamp;
use mesos_batch_api::{IndexSet, Job, JobId, JobRow, State};
use mesos_host::{Entry, LoadError};
use serde::{Deserialize, Serialize};

pub use self::read::Page;
use self::segment::{Kind, Part, Segment, name_hash};

/// The store key prefix.
const KEY: &str = "history/";
/// The size of the history, in bytes.
const BYTES_MAX: usize = 32 << 20;
/// An owner's uncompressed segments are merged once they reach this number or this size.
const MERGE_SEGMENTS: usize = 64;
const MERGE_BYTES: usize = 128 << 10;

/// Increases with each new segment.
type SegmentId = u64;

/// A job that has left the queue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Ended {
    /// The job.
    pub job: Job,
    /// For an array, its indices by their final state.
    pub indices: BTreeMap<State, IndexSet>,
    /// The idempotency key of the submission.
    pub key: String,
    /// When the job left the queue.
    pub ended_at: Timestamp,
    /// The final state. An array is `Completed` only if all its tasks are.
    pub state: State,
}

/// The segments of one owner.
#[derive(Default)]
struct Log {
    /// Oldest first. The uncompressed segments are last.
    segments: VecDeque<SegmentId>,
    n_bytes: usize,
}

/// See the [module](self).
pub struct History {
    segments: BTreeMap<SegmentId, Segment>,
    /// The segments that have a part of each job.
    by_job: BTreeSet<(JobId, SegmentId)>,
    /// By owner.
    logs: BTreeMap<String, Log>,
    /// The segment of each owner that still takes records. It is not in the owner's log yet.
    open: BTreeMap<String, SegmentId>,
    last_id: SegmentId,
    bytes_max: usize,
    dirty: BTreeSet<SegmentId>,
    /// The lines of recently decompressed segments.
    cache: RefCell<VecDeque<(SegmentId, Arc<[String]>)>>,
}

impl Default for History {
    fn default() -> History {
        History {
            segments: BTreeMap::new(),
            by_job: BTreeSet::new(),
            logs: BTreeMap::new(),
            open: BTreeMap::new(),
            last_id: 0,
            bytes_max: BYTES_MAX,
            dirty: BTreeSet::new(),
            cache: RefCell::default(),
        }
    }
}

impl History {
    /// Restores the history, and removes its entries from `entries`.
    ///
    /// # Errors
    ///
    /// Names the entry that is corrupt.
    pub fn load(entries: &mut BTreeMap<String, String>) -> Result<History, LoadError> {
        let id = |key: &String| Some((key.strip_prefix(KEY)?.parse().ok()?, key.clone()));
        let keys: BTreeMap<SegmentId, String> = entries.keys().filter_map(id).collect();
        let mut history = History::default();
        for (id, key) in keys {
            let value = entries.remove(&key).unwrap_or_default();
            history
                .push(id, serde_json::from_str(&value).map_err(|source| LoadError::Corrupt { key, source })?);
            history.last_id = id;
        }
        Ok(history)
    }

    /// Returns the entries that have changed since the last call. They must be written as one change.
    pub fn take_dirty(&mut self) -> Vec<Entry> {
        if self.dirty.is_empty() {
            return Vec::new();
        }
        self.evict();
        std::mem::take(&mut self.open).into_values().for_each(|id| self.seal(id));
        let entry =
            |id| (format!("{KEY}{id}"), self.segments.get(&id).and_then(|it| serde_json::to_string(it).ok()));
        std::mem::take(&mut self.dirty).into_iter().map(entry).collect()
    }

    /// Adds a result: the terminal row of a job, of an array task, or of a group of array tasks.
    pub fn record(&mut self, job: &Job, row: JobRow) {
        let Some(part) = self.write(job, Kind::Result, &row) else { return };
        part.end += 1;
        if let Some(index) = row.index {
            part.indices.insert(index);
        }
        row.group.iter().for_each(|group| part.indices.insert_all(group));
    }

    /// Adds an attempt that is no result, because its task runs again.
    pub fn record_attempt(&mut self, job: &Job, row: &JobRow) {
        if let Some((part, index)) = self.write(job, Kind::Attempt, row).zip(row.index) {
            part.requeued.insert(index);
        }
    }

    /// Records that a job has left the queue, after all its results. A job that is not an array may omit `indices`, at the
    /// cost of a lookup.
    pub fn close(&mut self, job: Job, mut indices: BTreeMap<State, IndexSet>, key: String, now: Timestamp) {
        let worst = indices.iter().filter(|(_, set)| !set.is_empty()).map(|(state, _)| *state).max();
        indices.retain(|_, _| job.spec.array.is_some());
        let state = worst.or_else(|| Some(self.rows(job.id, None, 0, 1).rows.pop()?.state));
        let ended = Ended { job, indices, key, ended_at: now, state: state.unwrap_or(State::Cancelled) };
        if let Some(part) = self.write(&ended.job, Kind::Ended, &ended) {
            part.closed = Some(now.0);
            part.name = Some(name_hash(&ended.job.spec.name));
        }
        if let Some(segment) = self.open.get(ended.job.owner.name()).and_then(|id| self.segments.get_mut(id))
        {
            segment.identities.insert(ended.job.owner);
        }
    }

    /// Returns an ended job to the queue. Its results stay, and further results follow them.
    pub fn reopen(&mut self, id: JobId) -> Option<Ended> {
        let ended = Arc::unwrap_or_clone(self.get(id)?);
        self.open_part(ended.job.owner.name(), id).1.closed = None;
        Some(ended)
    }

    fn write(&mut self, job: &Job, kind: Kind, record: &impl Serialize) -> Option<&mut Part> {
        let json = serde_json::to_string(record)
            .inspect_err(|error| tracing::error!(job = job.id, %error, "cannot add a record to the history"))
            .ok()?;
        let (text, part) = self.open_part(job.owner.name(), job.id);
        text.extend([&kind.prefix(job.id), &json, "\n"]);
        Some(part)
    }

    /// Returns the text of the owner's open segment, and the job's part of that segment.
    fn open_part(&mut self, owner: &str, job: JobId) -> (&mut String, &mut Part) {
        let id = match self.open.get(owner).copied() {
            Some(id) if self.segments[&id].text.len() < MERGE_BYTES => id,
            full => {
                full.into_iter().for_each(|id| self.seal(id));
                self.last_id += 1;
                self.open.insert(owner.to_owned(), self.last_id);
                self.dirty.insert(self.last_id);
                self.last_id
            }
        };
        let end = self.n_results(job);
        self.by_job.insert((job, id));
        let segment = self
            .segments
            .entry(id)
            .or_insert_with(|| Segment { owner: owner.to_owned(), ..Segment::default() });
        (&mut segment.text, segment.parts.entry(job).or_insert(Part { start: end, end, ..Part::default() }))
    }

    /// Moves an open segment to its owner's log. Merges it with the uncompressed segments there if they are enough.
    fn seal(&mut self, id: SegmentId) {
        let Some(segment) = self.segments.remove(&id) else { return };
        let mut merged = Segment { owner: segment.owner.clone(), ..Segment::default() };
        self.push(id, segment);
        let log = self.logs[&merged.owner].segments.iter().copied();
        let plain: Vec<SegmentId> = log.rev().take_while(|id| !self.segments[id].is_compressed).collect();
        let n_bytes: usize = plain.iter().map(|id| self.segments[id].text.len()).sum();
        if plain.len() >= MERGE_SEGMENTS || n_bytes >= MERGE_BYTES {
            plain.into_iter().rev().filter_map(|id| self.remove(id)).for_each(|it| merged.append(it));
            merged.compress();
            self.push(id, merged);
        }
    }

    fn evict(&mut self) {
        while self.logs.values().map(|log| log.n_bytes).sum::<usize>() > self.bytes_max
            && let Some(&oldest) =
                self.logs.values().max_by_key(|log| log.n_bytes).and_then(|log| log.segments.front())
            && let Some(segment) = self.remove(oldest)
        {
            for (job, Part { end, closed, .. }) in segment.parts {
                // Clients hold cursors into the results of a job in the queue, so the numbering must continue.
                if closed.is_none() && self.parts(job).next().is_none() {
                    *self.open_part(&segment.owner, job).1 = Part { start: end, end, ..Part::default() };
                }
            }
        }
    }

    fn push(&mut self, id: SegmentId, segment: Segment) {
        let log = self.logs.entry(segment.owner.clone()).or_default();
        log.segments.push_back(id);
        log.n_bytes += segment.size();
        self.by_job.extend(segment.parts.keys().map(|job| (*job, id)));
        self.segments.insert(id, segment);
    }

    fn remove(&mut self, id: SegmentId) -> Option<Segment> {
        let segment = self.segments.remove(&id)?;
        for job in segment.parts.keys() {
            self.by_job.remove(&(*job, id));
        }
        self.dirty.insert(id);
        let log = self.logs.get_mut(&segment.owner)?;
        log.segments.remove(log.segments.binary_search(&id).ok()?);
        log.n_bytes -= segment.size();
        if log.segments.is_empty() {
            self.logs.remove(&segment.owner);
        }
        Some(segment)
    }
}
