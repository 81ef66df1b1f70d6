//! Selects the jobs of a request one page at a time, which bounds the time that one request takes from other users.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use mesos_batch_api::{IndexSet, JobId, JobRef, Owner, Query, State};

use super::query::Found;
use super::{Caller, Queue};

/// How many active jobs a page may skip.
const SKIPPED_MAX: usize = 20_000;
/// An ended job has to be decoded, so it counts as this many active jobs.
const ENDED_WEIGHT: usize = 20;

/// One page of the jobs that match a query and that the caller may view.
#[derive(Default)]
pub(super) struct Selection<'a> {
    /// In the query's order, each with the selected array tasks or `None` for all.
    pub(super) jobs: Vec<(Found<'a>, Option<IndexSet>)>,
    /// The references on this page that are unknown to the caller.
    pub(super) unknown: Vec<JobRef>,
    /// Where the next page starts.
    pub(super) next: Option<JobId>,
}

fn directed<T>(mut items: impl DoubleEndedIterator<Item = T>, is_reversed: bool) -> impl Iterator<Item = T> {
    std::iter::from_fn(move || if is_reversed { items.next_back() } else { items.next() })
}

/// Returns the IDs that earlier pages have not covered.
fn remaining_ids(query: &Query) -> RangeInclusive<JobId> {
    match &query.from {
        Some(from) if query.is_newest_first => 0..=from.job,
        from => from.as_ref().map_or(0, |from| from.job)..=JobId::MAX,
    }
}

/// Ignores the filter's IDs. The states of single tasks still have to be checked.
fn matches(found: &Found<'_>, query: &Query, caller: &Caller<'_>) -> bool {
    let (job, filter) = (found.job(), &query.filter);
    let may_have = |state: &State| match found {
        Found::Active(record) if !state.is_terminal() => *state == State::Pending || !record.slots.is_empty(),
        _ => found.ended().contains_key(state),
    };
    if !filter.matches_owner(&job.owner, caller.name) || !filter.matches_spec(&job.spec) {
        return false;
    }
    let is_in_period = query.submitted_until.is_none_or(|until| job.submitted_at <= until);
    let has_state = filter.states.is_empty() || filter.states.iter().any(may_have);
    is_in_period && has_state && (caller.may_view)(job)
}

impl Queue {
    /// Returns at most `limit` jobs. A page can be empty although more pages follow.
    pub(super) fn select(&self, query: &Query, limit: usize, caller: &Caller<'_>) -> Selection<'_> {
        if query.filter.jobs.is_empty() {
            self.scan(query, limit, caller)
        } else {
            self.look_up(query, limit, caller)
        }
    }

    /// Merges the queue and the history by ID.
    fn scan(&self, query: &Query, limit: usize, caller: &Caller<'_>) -> Selection<'_> {
        let is_reversed = query.is_newest_first;
        let is_wanted = |owner: &Owner| query.filter.matches_owner(owner, caller.name);
        let ended = query
            .ended_since
            .map(|since| self.history.ended_of(remaining_ids(query), since, &query.filter.names, is_wanted));
        let mut ended = directed(ended.into_iter().flatten(), is_reversed).peekable();
        let mut active = directed(self.jobs.range(remaining_ids(query)), is_reversed).peekable();
        let merged = std::iter::from_fn(|| {
            let next =
                active.next_if(|(id, _)| ended.peek().is_none_or(|it| (**id < it.job.id) != is_reversed));
            next.map(|(_, record)| Found::Active(record)).or_else(|| ended.next().map(Found::Ended))
        });
        let (mut selection, mut n_skipped) = (Selection::default(), 0);
        for found in merged {
            if selection.jobs.len() == limit || n_skipped >= SKIPPED_MAX {
                selection.next = Some(found.job().id);
                break;
            }
            match found {
                _ if matches(&found, query, caller) => selection.jobs.push((found, None)),
                Found::Active(_) => n_skipped += 1,
                Found::Ended(_) => n_skipped += ENDED_WEIGHT,
            }
        }
        selection
    }

    /// Resolves the filter's IDs, and decodes only the jobs on this page.
    fn look_up(&self, query: &Query, limit: usize, caller: &Caller<'_>) -> Selection<'_> {
        let mut by_job = BTreeMap::<JobId, Vec<&JobRef>>::new();
        for reference in &query.filter.jobs {
            by_job.entry(self.nearest_job(reference.id).unwrap_or(0)).or_default().push(reference);
        }
        let mut remaining = directed(by_job.range(remaining_ids(query)), query.is_newest_first);
        let mut selection = Selection::default();
        for (id, references) in remaining.by_ref().take(limit) {
            let found = self.find(*id).filter(|found| (caller.may_view)(found.job()));
            let mut only = Some(IndexSet::default());
            for &reference in references {
                match found.as_ref().and_then(|found| found.resolve(reference)).map(|it| it.indices) {
                    Some(Some(indices)) => only.iter_mut().for_each(|only| only.insert_all(&indices)),
                    Some(None) => only = None,
                    None => selection.unknown.push(reference.clone()),
                }
            }
            let is_named = only.as_ref().is_none_or(|only| !only.is_empty());
            selection
                .jobs
                .extend(found.filter(|it| is_named && matches(it, query, caller)).map(|it| (it, only)));
        }
        selection.next = remaining.next().map(|(id, _)| *id);
        selection
    }

    /// Returns the only job that `id` can refer to. The raw IDs of an array's tasks follow the array's ID.
    pub(super) fn nearest_job(&self, id: JobId) -> Option<JobId> {
        self.jobs.range(..=id).next_back().map(|(id, _)| *id).max(self.history.at_or_before(id))
    }
}
