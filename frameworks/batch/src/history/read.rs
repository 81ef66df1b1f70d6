//! Looks up jobs and results in the history.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use mesos_api::Timestamp;
use mesos_batch_api::{IndexSet, JobId, JobRow, Owner};
use serde::de::DeserializeOwned;

use super::{Ended, History, Kind, Part, SegmentId, name_hash};

/// The size of the cache of decompressed segments. A listing by job ID alternates between the logs of all owners.
const CACHE_BYTES: usize = 8 << 20;

/// Some results of a job. A page ends with a segment, so it can have a few hundred rows more than were requested.
#[derive(Debug, Default)]
pub struct Page {
    /// In the order in which they were recorded.
    pub rows: Vec<JobRow>,
    /// Where the next page starts.
    pub cursor: u64,
    /// How many results between the requested cursor and this page were evicted.
    pub n_expired: u64,
    /// Whether the history has no later result.
    pub is_last: bool,
}

impl History {
    /// Returns a job that has left the queue.
    pub fn get(&self, id: JobId) -> Option<Arc<Ended>> {
        self.ended(id..=id, Timestamp(0)).next()
    }

    /// Returns the highest ID up to `id` of a job that has ended or has results.
    pub fn at_or_before(&self, id: JobId) -> Option<JobId> {
        self.by_job.range(..=(id, SegmentId::MAX)).next_back().map(|(job, _)| *job)
    }

    /// Iterates, by ID, over the jobs that left the queue at or after `since`. Each item is decoded on demand.
    pub fn ended(
        &self,
        ids: RangeInclusive<JobId>,
        since: Timestamp,
    ) -> impl DoubleEndedIterator<Item = Arc<Ended>> {
        self.ended_of(ids, since, &[], |_| true)
    }

    /// Like [`ended`](Self::ended), but skips the segments that have no job of a wanted owner. Unless `names` is empty,
    /// it also skips most jobs with other names.
    pub fn ended_of(
        &self,
        ids: RangeInclusive<JobId>,
        since: Timestamp,
        names: &[String],
        is_wanted: impl Fn(&Owner) -> bool,
    ) -> impl DoubleEndedIterator<Item = Arc<Ended>> {
        let hashes = Vec::from_iter(names.iter().map(|name| name_hash(name)));
        let range = (!ids.is_empty()).then(|| (*ids.start(), 0)..=(*ids.end(), SegmentId::MAX));
        (range.into_iter().flat_map(|range| self.by_job.range(range)))
            .filter(move |(job, segment)| {
                let segment = &self.segments[segment];
                let part = &segment.parts[job];
                let may_have_name = hashes.is_empty() || part.name.is_none_or(|name| hashes.contains(&name));
                may_have_name && part.closed >= Some(since.0) && segment.identities.iter().any(&is_wanted)
            })
            .filter(|(job, segment)| self.parts(*job).next_back().is_some_and(|(last, _)| last == *segment))
            .filter_map(|(job, segment)| self.read(*segment, Kind::Ended, *job, 0).pop().map(Arc::new))
    }

    /// Returns about `limit` results of a job, from the position `cursor`.
    pub fn results(&self, id: JobId, cursor: u64, limit: usize) -> Page {
        self.page(id, cursor, limit, |_| true)
    }

    /// Like [`results`](Self::results), but returns only the latest result of a job or array task. `only` selects array
    /// tasks.
    pub fn rows(&self, id: JobId, only: Option<&IndexSet>, cursor: u64, limit: usize) -> Page {
        if self.parts(id).all(|(_, part)| part.indices.is_empty()) {
            return self.results(id, cursor.max(self.n_results(id).saturating_sub(1)), 1);
        }
        let selected =
            |indices: &IndexSet| only.map_or_else(|| indices.clone(), |only| indices.intersection(only));
        let mut page = self.page(id, cursor, limit, |part| !selected(&part.indices).is_empty());
        let mut superseded = IndexSet::default();
        for (_, part) in self.parts(id).filter(|(_, part)| part.start >= page.cursor) {
            superseded.insert_all(&part.indices);
        }
        page.rows.reverse();
        page.rows.retain_mut(|row| match &mut row.group {
            Some(group) => {
                *group = selected(group).difference(&superseded);
                superseded.insert_all(group);
                !group.is_empty()
            }
            None => {
                let Some(index) = row.index else { return false };
                let is_selected = only.is_none_or(|only| only.contains(index));
                is_selected && superseded.insert(index)
            }
        });
        page.rows.reverse();
        page
    }

    /// Returns the attempts that came before the `latest` rows of a job.
    pub fn earlier_attempts(&self, id: JobId, latest: &[JobRow]) -> Vec<JobRow> {
        // A group has the restarts of its last task only.
        let restarted = Vec::from_iter(latest.iter().filter(|row| row.restarts > 0 || row.group.is_some()));
        let mut indices = IndexSet::from_iter(restarted.iter().filter_map(|row| row.index));
        restarted.iter().flat_map(|row| &row.group).for_each(|group| indices.insert_all(group));
        let has_any = |part: &Part| {
            [&part.indices, &part.requeued].iter().any(|it| !it.intersection(&indices).is_empty())
        };
        let parts =
            self.parts(id).filter(|(_, part)| !restarted.is_empty() && (indices.is_empty() || has_any(part)));
        // A result is superseded by `mesos retry`.
        let records = parts.flat_map(|(segment, _)| {
            [Kind::Attempt, Kind::Result].map(|kind| self.read::<JobRow>(segment, kind, id, 0))
        });
        let current = BTreeSet::from_iter(latest.iter().map(|row| (row.index, row.restarts)));
        let is_earlier = |row: &JobRow| {
            row.started_at.is_some()
                && row.index.is_none_or(|it| indices.contains(it))
                && !current.contains(&(row.index, row.restarts))
        };
        records.flatten().filter(is_earlier).collect()
    }

    fn page(&self, id: JobId, cursor: u64, limit: usize, is_wanted: impl Fn(&Part) -> bool) -> Page {
        let mut page = Page { cursor, ..Page::default() };
        for (segment, part) in self.parts(id).filter(|(_, part)| part.end > cursor) {
            if page.rows.len() >= limit {
                break;
            }
            if is_wanted(part) {
                page.rows.append(&mut self.read(
                    segment,
                    Kind::Result,
                    id,
                    page.cursor.saturating_sub(part.start),
                ));
            }
            page.n_expired += part.start.saturating_sub(page.cursor);
            page.cursor = part.end;
        }
        page.is_last = page.cursor >= self.n_results(id);
        page
    }

    /// Returns how many results a job has had, including evicted results.
    pub(super) fn n_results(&self, job: JobId) -> u64 {
        self.parts(job).next_back().map_or(0, |(_, part)| part.end)
    }

    pub(super) fn parts(&self, job: JobId) -> impl DoubleEndedIterator<Item = (SegmentId, &Part)> {
        let segments = self.by_job.range((job, 0)..=(job, SegmentId::MAX));
        segments.map(|(job, segment)| (*segment, &self.segments[segment].parts[job]))
    }

    /// Decodes a job's records in one segment, except the first `n_skipped`. Corrupt history must not stop the queue, so it
    /// is only logged.
    fn read<T: DeserializeOwned>(&self, id: SegmentId, kind: Kind, job: JobId, n_skipped: u64) -> Vec<T> {
        let decode = || -> std::io::Result<Vec<T>> {
            let (segment, prefix) = (&self.segments[&id], kind.prefix(job));
            let decompressed = segment.is_compressed.then(|| self.decompressed(id)).transpose()?;
            let lines: &mut dyn Iterator<Item = &str> = match &decompressed {
                Some(lines) => &mut lines.iter().map(String::as_str),
                None => &mut segment.text.lines(),
            };
            let records = lines.filter_map(|line| line.strip_prefix(&prefix)).skip(n_skipped as usize);
            Ok(records.map(serde_json::from_str).collect::<Result<_, _>>()?)
        };
        decode()
            .inspect_err(|error| tracing::error!(job, segment = id, %error, "the history is corrupt"))
            .unwrap_or_default()
    }

    fn decompressed(&self, id: SegmentId) -> std::io::Result<Arc<[String]>> {
        let mut cache = self.cache.borrow_mut();
        if let Some((_, lines)) = cache.iter().rfind(|(cached, _)| *cached == id) {
            return Ok(lines.clone());
        }
        while cache.iter().flat_map(|(_, lines)| lines.iter()).map(String::len).sum::<usize>() > CACHE_BYTES {
            cache.pop_front();
        }
        let lines: Arc<[String]> = self.segments[&id].decompress()?.lines().map(str::to_owned).collect();
        cache.push_back((id, lines.clone()));
        Ok(lines)
    }
}
