//! Persists a scheduler's state as one JSON value per service, instance or job.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use libprocess::Future;
use mesos_api::store::{List, Query, Size, Store, StoreError, Transaction};
use mesos_api::v1::FrameworkId;
use mesos_driver::SchedulerCalls;
use serde_json::Value;

use super::commits::Commits;
use super::usage::Usage;
use super::{DeferredEffect, Entry, Hosted, LoadError, NoRoom, parts};

/// The delay before retrying a write while the store is unavailable.
const RETRY: Duration = Duration::from_millis(500);
/// The key of the framework ID.
pub(super) const FRAMEWORK: &str = "framework";

/// The part of the masters' store that one scheduler owns.
#[derive(Clone)]
pub(super) struct ScopedStore {
    pub(super) store: Arc<dyn Store>,
    /// The prefix of this scheduler's entry names.
    pub(super) of: &'static str,
}

/// A scheduler's uncommitted writes, and the callbacks that wait for them.
pub struct PendingWrites<S: Hosted> {
    scoped: ScopedStore,
    usage: Usage,
    is_writing: bool,
    is_held: bool,
    /// From the latest request. See [`mesos_auth::gate::Admitted::no_space`].
    pub(super) no_space: Option<String>,
    commits: Commits,
    waiting: Vec<DeferredEffect<S::Effect>>,
}

impl<S: Hosted> PendingWrites<S> {
    /// Completes or discards a change that the previous scheduler left half written: immediately in `list`,
    /// and in the store with the first write.
    pub(super) fn new(scoped: ScopedStore, list: &mut List) -> PendingWrites<S> {
        let mut usage = Usage::of(list);
        let commits = Commits::recover(scoped.of, list, &mut usage);
        PendingWrites {
            scoped,
            usage,
            is_writing: false,
            is_held: list.restore_pending,
            no_space: None,
            commits,
            waiting: Vec::new(),
        }
    }

    /// Returns whether the state comes from a restore that the operator has not accepted. The scheduler must then not
    /// register. It may still change specs.
    pub fn is_held(&self) -> bool {
        self.is_held
    }

    /// Queues `entries` as one atomic change.
    pub fn add(&mut self, entries: impl IntoIterator<Item = Entry>) {
        let (usage, of) = (&mut self.usage, self.scoped.of);
        let split = |entry| parts::split(entry, |key| usage.has(&format!("{of}:{key}")));
        let entries: Vec<Entry> = entries.into_iter().flat_map(split).collect();
        let note = |(key, value): &Entry| usage.record(format!("{of}:{key}"), value.as_deref());
        self.commits.add(entries.into_iter().inspect(note));
    }

    /// Checks that a client may add `more`.
    ///
    /// # Errors
    ///
    /// The last 10% of the store, and the reserve of a full disk, are for launches, task states and deletions.
    pub fn check_room(&self, more: Size) -> Result<(), NoRoom> {
        match &self.no_space {
            Some(why) => Err(NoRoom::Disk(why.clone())),
            None if self.usage.stays_below(90, more) => Ok(()),
            None => Err(NoRoom::Store),
        }
    }

    /// Returns the size of the entries whose keys `is_own` accepts. Takes time in proportion to the whole store.
    pub fn size_of(&self, is_own: impl Fn(&str) -> bool) -> Size {
        self.usage.size_of(|name| name.split_once(':').is_some_and(|(_, key)| is_own(key)))
    }

    /// Checks that a team that has `own` in the store may add `more`.
    ///
    /// # Errors
    ///
    /// See [`mesos_auth::share`].
    pub fn check_share(
        &self,
        team: &str,
        own: Size,
        more: Size,
    ) -> Result<(), mesos_auth::share::ShareExceeded> {
        self.usage.check_share(team, own, Size::default(), more)
    }

    /// Like [`check_share`](Self::check_share), for a member of a team that holds `of_team`. A member may hold at most as much as
    /// is free beyond that, which leaves room for their teammates.
    ///
    /// # Errors
    ///
    /// See [`mesos_auth::share`].
    pub fn check_share_in_team(
        &self,
        member: &str,
        own: Size,
        of_team: Size,
        more: Size,
    ) -> Result<(), mesos_auth::share::ShareExceeded> {
        self.usage
            .check_share(member, own, of_team, more)
            .map_err(mesos_auth::share::ShareExceeded::within_team)
    }

    /// Returns whether there is room to launch. The limit is higher, so that terminated instances are still
    /// replaced while client writes are rejected.
    pub fn has_room_to_launch(&self) -> bool {
        self.usage.stays_below(97, Size::default())
    }

    /// Persists the framework ID for the next start. With `None`, the next start registers a new framework.
    pub fn set_framework_id(&mut self, id: Option<&FrameworkId>) {
        self.add([(FRAMEWORK.to_owned(), id.map(|id| Value::from(id.as_str()).to_string()))]);
    }

    /// Runs `then` once all entries queued so far are durable.
    pub fn defer(&mut self, effect: DeferredEffect<S::Effect>) {
        self.waiting.push(effect);
    }

    /// Commits the queued entries, then runs the callbacks that wait for them.
    pub fn write(scheduler: &mut S, calls: &mut SchedulerCalls<'_, S>) {
        let pending_writes = scheduler.pending_writes();
        if pending_writes.is_writing {
            return;
        }
        let changes = pending_writes.commits.take();
        let waiting = std::mem::take(&mut pending_writes.waiting);
        pending_writes.is_writing = true;
        write_next(scheduler, changes, waiting, calls);
    }
}

/// Commits `changes` one at a time, then runs `waiting`.
fn write_next<S: Hosted>(
    scheduler: &mut S,
    mut changes: VecDeque<Transaction>,
    waiting: Vec<DeferredEffect<S::Effect>>,
    calls: &mut SchedulerCalls<'_, S>,
) {
    let Some(change) = changes.front().cloned() else {
        waiting.into_iter().for_each(|effect| effect.perform(scheduler, calls));
        let pending_writes = scheduler.pending_writes();
        pending_writes.is_writing = false;
        if !pending_writes.commits.is_empty() || !pending_writes.waiting.is_empty() {
            PendingWrites::write(scheduler, calls);
        }
        return;
    };
    let written = scheduler.pending_writes().scoped.store.change(change).outcome();
    calls.then(written, move |scheduler, written, calls| match written {
        Ok(Ok(_)) => {
            changes.pop_front();
            write_next(scheduler, changes, waiting, calls);
        }
        // The write may have been applied. Retrying is safe because it is idempotent.
        Ok(Err(StoreError::Unavailable(why))) => {
            tracing::debug!(why, "store unavailable; retrying");
            calls.after(RETRY, move |scheduler, calls| write_next(scheduler, changes, waiting, calls));
        }
        // Abort, because nothing may act on state that is not durable. Tasks keep running, and the next start
        // recovers them.
        Ok(Err(error)) => calls.abort(Some(error.to_string())),
        Err(_) => calls.abort(Some("the store has shut down".to_owned())),
    });
}

impl ScopedStore {
    pub(super) fn list(&self) -> Future<Result<List, StoreError>> {
        self.store.list(Query { prefix: format!("{}:", self.of), changed: None })
    }
}

/// Returns the framework ID and all other values by key.
///
/// # Errors
///
/// Fails if the framework ID entry is corrupt.
pub(super) fn read(
    of: &str,
    list: List,
) -> Result<(Option<FrameworkId>, BTreeMap<String, String>), LoadError> {
    let prefix = format!("{of}:");
    let key = |name: String| name.strip_prefix(&prefix).unwrap_or(&name).to_owned();
    let mut entries = parts::join(list.entries.into_iter().map(|(name, it)| (key(name), it.value)).collect());
    let framework = entries.remove(FRAMEWORK).map(|id| serde_json::from_str::<String>(&id)).transpose();
    let framework =
        framework.map_err(|source| LoadError::Corrupt { key: FRAMEWORK.to_owned(), source })?.map(Into::into);
    Ok((framework, entries))
}
