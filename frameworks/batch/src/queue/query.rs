//! Answers questions about jobs, from the queue and its history together.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use mesos_api::Timestamp;
use mesos_batch_api::protocol::{Allocation, PublicKey};
use mesos_batch_api::{
    Cursor, IndexSet, Job, JobId, JobRef, JobRow, JobView, Listing, Progress, Query, Reason, State, Watch,
};

use super::Credential;
use super::attempts::SILENT_TICKS_MAX;
use super::record::Record;
use super::selection::Selection;
use super::slot::{self, Slot};
use super::tasks::{self, SINGLE, one};
use super::{Caller, InvalidRequest, Queue, QueueError};
use crate::history::Ended;

/// The default and the maximum size of a page. Other users' requests wait while a page is built.
const PAGE_ROWS: usize = 500;
const PAGE_ROWS_MAX: usize = 2000;
/// The length of [`Progress::active`].
const ACTIVE_ROWS_MAX: usize = 32;

/// A job in the queue or in the history.
pub(super) enum Found<'a> {
    Active(&'a Record),
    Ended(Arc<Ended>),
}

impl Found<'_> {
    pub(super) fn job(&self) -> &Job {
        match self {
            Found::Active(record) => &record.job,
            Found::Ended(ended) => &ended.job,
        }
    }

    /// Returns the tasks that have ended.
    pub(super) fn ended(&self) -> Cow<'_, BTreeMap<State, IndexSet>> {
        match self {
            Found::Active(record) => Cow::Borrowed(&record.tasks.ended),
            Found::Ended(ended) if ended.job.spec.array.is_some() => Cow::Borrowed(&ended.indices),
            Found::Ended(ended) => Cow::Owned([(ended.state, one(SINGLE))].into()),
        }
    }

    pub(super) fn selected(&self, only: Option<&IndexSet>) -> IndexSet {
        only.cloned().unwrap_or_else(|| tasks::all_of(self.job()))
    }

    /// Returns a reference that has the job's own ID and only indices that exist, or `None` if it names no task of the job.
    pub(super) fn resolve(&self, JobRef { id, indices }: &JobRef) -> Option<JobRef> {
        let job = self.job();
        let indices = match (*id == job.id, indices) {
            (true, None) => return Some(job.id.into()),
            (true, Some(indices)) => job.spec.array.as_ref()?.indices.intersection(indices),
            (false, None) => one(tasks::index_of_raw_id(job, *id)?),
            (false, Some(_)) => return None,
        };
        (!indices.is_empty()).then_some(JobRef { id: job.id, indices: Some(indices) })
    }
}

impl Queue {
    pub(super) fn find(&self, id: JobId) -> Option<Found<'_>> {
        self.jobs
            .get(&id)
            .map(|record| Found::Active(record))
            .or_else(|| self.history.get(id).map(Found::Ended))
    }

    /// The values of a sweep are part of its program, which only those who may change the job can read.
    pub(crate) fn sweep(&self, id: JobId, caller: &Caller<'_>) -> Option<mesos_batch_api::Sweep> {
        self.find(id).filter(|found| (caller.may_change)(found.job()))?;
        Some(self.program(id)?.sweep)
    }

    /// Returns the job, and the [resolved](Found::resolve) reference.
    pub(super) fn resolve(&self, job: &JobRef) -> Option<(Found<'_>, JobRef)> {
        let found = self.find(self.nearest_job(job.id)?)?;
        found.resolve(job).map(|resolved| (found, resolved))
    }

    fn resolve_visible(&self, job: &JobRef, caller: &Caller<'_>) -> Result<(Found<'_>, JobRef), QueueError> {
        self.resolve(job)
            .filter(|(found, _)| (caller.may_view)(found.job()))
            .ok_or(QueueError::Unknown(job.id))
    }

    /// Returns all tasks of a job by state.
    pub(super) fn indices(&self, found: &Found<'_>) -> BTreeMap<State, IndexSet> {
        let mut by_state = self.active_indices(found);
        by_state.extend(found.ended().into_owned());
        by_state
    }

    fn active_indices(&self, found: &Found<'_>) -> BTreeMap<State, IndexSet> {
        let Found::Active(record) = found else { return BTreeMap::new() };
        let mut by_state = BTreeMap::from([(State::Pending, record.tasks.pending.clone())]);
        for (_, index, state) in self.slots_of(record).flat_map(Slot::states) {
            by_state.entry(state).or_default().insert(index);
        }
        by_state.retain(|_, set| !set.is_empty());
        by_state
    }

    /// Returns a page of the jobs that the caller may view.
    pub fn query(&self, query: &Query, caller: &Caller<'_>, now: Timestamp) -> Listing {
        let mut room = query.limit.unwrap_or(PAGE_ROWS).clamp(1, PAGE_ROWS_MAX);
        let Selection { jobs, unknown, next } = self.select(query, room, caller);
        let mut listing = Listing { unknown, now, next: next.map(Cursor::from), ..Listing::default() };
        for (found, only) in jobs {
            if room == 0 {
                return Listing { next: Some(found.job().id.into()), ..listing };
            }
            let (rows, next) = self.rows(&found, only.as_ref(), query, room, now);
            room = room.saturating_sub(rows.len());
            listing.jobs.extend(self.view(&found, only.as_ref(), rows, query));
            if next.is_some() {
                return Listing { next, ..listing };
            }
        }
        listing
    }

    /// Returns `None` if nothing of the job matches the query.
    fn view(
        &self,
        found: &Found<'_>,
        only: Option<&IndexSet>,
        mut rows: Vec<JobRow>,
        query: &Query,
    ) -> Option<JobView> {
        let is_wanted = |state: &State| query.filter.states.is_empty() || query.filter.states.contains(state);
        let is_recent = |at| query.ended_since.is_some_and(|since| at >= since);
        rows.retain(|row| is_wanted(&row.state) && row.ended_at.is_none_or(is_recent));
        let is_array = found.job().spec.array.is_some();
        let has_omitted_rows = is_array
            && query.is_summary
            && found.ended().keys().any(is_wanted)
            && match found {
                Found::Active(_) => query.ended_since.is_some(),
                Found::Ended(ended) => is_recent(ended.ended_at),
            };
        (!rows.is_empty() || has_omitted_rows).then(|| {
            let indices = if is_array { self.indices(found) } else { BTreeMap::new() };
            let earlier_attempts = match query.has_earlier_attempts {
                true => self.history.earlier_attempts(found.job().id, &rows),
                false => Vec::new(),
            };
            let lost_workers = self.lost_workers(found.job().id, &found.selected(only));
            JobView { job: found.job().clone(), rows, earlier_attempts, indices, lost_workers }
        })
    }

    /// Returns about `limit` rows of a job, and where they continue. The active rows come last, so that a task that ends
    /// between two pages is listed once.
    fn rows(
        &self,
        found: &Found<'_>,
        only: Option<&IndexSet>,
        query: &Query,
        limit: usize,
        now: Timestamp,
    ) -> (Vec<JobRow>, Option<Cursor>) {
        let (job, mut rows) = (found.job(), Vec::new());
        if query.ended_since.is_some()
            && !(query.is_summary && job.spec.array.is_some())
            && !found.ended().is_empty()
        {
            let ended = found.selected(only).difference(&tasks::union(self.active_indices(found).values()));
            let cursor = query.from.as_ref().filter(|from| from.job == job.id).map_or(0, |from| from.result);
            let page = self.history.rows(job.id, Some(&ended), cursor, limit);
            rows = page.rows;
            if !page.is_last {
                return (rows, Some(Cursor { job: job.id, result: page.cursor }));
            }
        }
        if let Found::Active(record) = found {
            rows.extend(self.active_rows(record, &found.selected(only), now));
        }
        (rows, None)
    }

    /// Iterates over the pending rows, and then over the running rows.
    fn active_rows(
        &self,
        record: &Record,
        selected: &IndexSet,
        now: Timestamp,
    ) -> impl Iterator<Item = JobRow> {
        let (mut pending, mut running) = (selected.intersection(&record.tasks.pending), BTreeMap::new());
        for slot in record.slots.iter().filter_map(|id| self.slots.get(id)) {
            for (sequence, index, state) in slot.states().filter(|(_, index, _)| selected.contains(*index)) {
                match state {
                    State::Pending => _ = pending.insert(index),
                    _ => _ = running.insert(index, (slot, sequence, state)),
                }
            }
        }
        let running = running.into_iter().map(|(index, (slot, sequence, state))| {
            let (usage, steps) = slot.progress(sequence);
            let (started_at, previous) = (Some(slot.busy_since), record.requeued(|it| it == index));
            JobRow { state, started_at, nodes: slot.nodes(), usage, steps, previous, ..record.row(index) }
        });
        let pending = self.pending_rows(record, pending, now).into_iter().map(|row| {
            let has_task = |index| {
                row.group.as_ref().map_or(row.index.unwrap_or(SINGLE) == index, |it| it.contains(index))
            };
            JobRow { previous: record.requeued(has_task), ..row }
        });
        pending.chain(running)
    }

    /// Groups pending tasks by their reason.
    fn pending_rows(&self, record: &Record, mut rest: IndexSet, now: Timestamp) -> Vec<JobRow> {
        let Record { job: Job { spec, .. }, tasks, conditions, backoff, .. } = record;
        let mut rows = Vec::new();
        for (reason, indices) in [
            (Reason::JobHeldUser, &tasks.held),
            (Reason::DependencyNeverSatisfied, &conditions.failed(spec, &rest)),
            (Reason::Dependency, &rest.difference(&conditions.satisfied(spec, &rest))),
            (Reason::BeginTime, &backoff.retrying),
        ] {
            let indices = rest.intersection(indices);
            if indices.is_empty() {
                continue;
            }
            rest.remove_all(&indices);
            let (message, expected_start) = match reason {
                Reason::JobHeldUser => (String::new(), None),
                Reason::BeginTime => (backoff.message.clone(), backoff.retry_at),
                _ => (conditions.describe(), None),
            };
            rows.push(JobRow { reason, message, expected_start, ..record.group_row(indices) });
        }
        rows.extend((!rest.is_empty()).then(|| self.waiting_row(record, rest, now)));
        rows
    }

    /// Explains tasks that wait for a reason which applies to the whole job.
    fn waiting_row(&self, record: &Record, indices: IndexSet, now: Timestamp) -> JobRow {
        let is_placed = indices.intersection(&record.tasks.pending).is_empty();
        let row = record.group_row(indices);
        let expected_start = record.job.spec.begin.max(record.backoff.launch_at).filter(|at| *at > now);
        if is_placed {
            let mut workers =
                self.slots_of(record).filter(|it| !it.has_passed_barrier).flat_map(|it| it.live_workers());
            match workers.find(|it| it.n_silent_ticks > SILENT_TICKS_MAX) {
                Some(late) => {
                    let message =
                        format!("{} is slow to start it, and may be pulling its image", late.node.host);
                    JobRow { message, ..row }
                }
                None => JobRow { message: "starting".to_owned(), expected_start: Some(now), ..row },
            }
        } else if let Some(until) = self.fenced_until(record.job.id) {
            let message = "the queue was restored from a backup, and an earlier attempt may still be running"
                .to_owned();
            JobRow {
                reason: Reason::BeginTime,
                message,
                expected_start: expected_start.max(Some(until)),
                ..row
            }
        } else if expected_start.is_some() {
            JobRow {
                reason: Reason::BeginTime,
                message: record.backoff.message.clone(),
                expected_start,
                ..row
            }
        } else if record.slots.len() >= record.slots_max() {
            JobRow { reason: Reason::JobArrayTaskLimit, ..row }
        } else {
            let Some(why) = self.planner.explain(record.job.id, now) else { return row };
            JobRow {
                reason: why.reason,
                message: why.message,
                position: why.position,
                expected_start: why.expected_start,
                ..row
            }
        }
    }

    /// Returns the progress of a job at once. It is news if the job is done, or if the cursor or the counts have changed.
    ///
    /// # Errors
    ///
    /// [`QueueError::Unknown`].
    pub fn watch(&self, watch: &Watch, caller: &Caller<'_>, now: Timestamp) -> Result<Progress, QueueError> {
        let found = self
            .find(watch.id)
            .filter(|it| (caller.may_view)(it.job()))
            .ok_or(QueueError::Unknown(watch.id))?;
        let page = self.history.results(watch.id, watch.cursor, PAGE_ROWS_MAX);
        let (active, ended) = (self.active_indices(&found), found.ended());
        let counts = active.iter().chain(ended.iter()).map(|(state, set)| (*state, set.len())).collect();
        let (active, is_done) = match &found {
            Found::Active(record) => {
                (self.active_rows(record, &found.selected(None), now).take(ACTIVE_ROWS_MAX).collect(), false)
            }
            Found::Ended(_) => (Vec::new(), page.is_last),
        };
        Ok(Progress {
            results: page.rows,
            cursor: page.cursor,
            n_expired: page.n_expired,
            counts,
            active,
            is_done,
        })
    }

    /// Returns what a client needs to start steps, or `None` while the job is pending. With a `client`, the
    /// workers then accept its key. A pending interactive job is
    /// cancelled unless this is called for it every 30 s.
    ///
    /// # Errors
    ///
    /// [`QueueError::Unknown`], [`QueueError::Forbidden`], [`QueueError::Ended`], or [`QueueError::Invalid`] unless `job`
    /// is one task that has workers.
    pub fn attach(
        &mut self,
        job: &JobRef,
        client: Option<(PublicKey, Credential)>,
        caller: &Caller<'_>,
        now: Timestamp,
    ) -> Result<Option<Allocation>, QueueError> {
        let (found, JobRef { id, indices }) = self.resolve_visible(job, caller)?;
        if !(caller.may_change)(found.job()) {
            return Err(QueueError::Forbidden(id));
        }
        let selected = found.selected(indices.as_ref());
        let is_raw_id = indices.is_none() && tasks::numbered(found.job()).is_some();
        let index = selected
            .last()
            .filter(|_| is_raw_id || selected.len() == 1)
            .ok_or(InvalidRequest::NotOneTask(id))?;
        if let Some((&state, _)) = found.ended().iter().find(|(_, set)| set.contains(index)) {
            let row = self.history.rows(id, Some(&one(index)), 0, usize::MAX).rows.pop();
            return Err(QueueError::Ended { id, state, message: row.unwrap_or_default().message });
        }
        let record = self.jobs.get_mut(&id).ok_or(QueueError::Unknown(id))?;
        record.keep_alive(now);
        let running = record.slots.iter().find_map(|id| {
            let slot = self.slots.get(id)?;
            let (sequence, ..) =
                slot.states().find(|(_, it, state)| *it == index && *state != State::Pending)?;
            let allocation = Allocation {
                endpoints: slot.endpoints()?,
                job: record.job.clone(),
                attempt: slot::attempt(record, sequence, index),
                cluster_name: self.cluster_name.clone(),
                nodes: slot.nodes(),
            };
            Some((*id, allocation))
        });
        let Some((id, allocation)) = running else { return Ok(None) };
        if let (Some((key, credential)), Some(slot)) = (client, self.slots.get_mut(&id)) {
            super::validate::at_most("the length of the key", key.0.len(), PublicKey::LEN)?;
            slot.clients.admit(key, credential)?;
            slot.notify();
            self.touch_slot(id);
        }
        Ok(Some(allocation))
    }
}
