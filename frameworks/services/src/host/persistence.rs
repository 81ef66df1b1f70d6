//! What a scheduler keeps in its store: a JSON value by key for each app, job or run.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use api::store::{Change, List, Query, Size, Store, StoreError, Version};
use api::v1::FrameworkId;
use libprocess::Future;
use serde_json::Value;

use super::Entry;
use super::Hosted;
use super::commits::Commits;
use super::parts;
use super::usage::Usage;
use crate::driver::SchedulerCalls;

/// To do when everything before it is stored.
type Then<S> = Box<dyn FnOnce(&mut S, &mut SchedulerCalls<'_, S>) + Send>;

/// How long a scheduler waits until it writes again to a store that has not answered.
const RETRY: Duration = Duration::from_millis(500);
/// The key of the framework's id.
const FRAMEWORK: &str = "framework";

/// The store, and what shows that this scheduler is the one that may write.
#[derive(Clone)]
pub(super) struct Kept {
    pub(super) store: Arc<dyn Store>,
    /// An entry that has this version as long as no other scheduler has taken over.
    pub(super) fence: Option<(String, Version)>,
    /// Whose entries they are. Their names begin with it.
    pub(super) of: &'static str,
}

/// What a scheduler has not stored yet, and what waits for that.
pub struct Unstored<S: Hosted> {
    kept: Kept,
    usage: Usage,
    is_writing: bool,
    commits: Commits,
    waiting: Vec<Then<S>>,
}

impl<S: Hosted> Unstored<S> {
    /// Completes or discards what the last scheduler has left half written: in `list` at once, in the store with the first write.
    pub(super) fn new(kept: Kept, list: &mut List) -> Unstored<S> {
        let mut usage = Usage::of(list);
        let commits = Commits::recover(kept.of, list, &mut usage);
        Unstored { kept, usage, is_writing: false, commits, waiting: Vec::new() }
    }

    /// The next scheduler finds all of these entries, or none.
    pub(crate) fn add(&mut self, entries: impl IntoIterator<Item = Entry>) {
        let (usage, of) = (&mut self.usage, self.kept.of);
        let split = |entry| parts::split(entry, |key| usage.has(&format!("{of}:{key}")));
        let entries: Vec<Entry> = entries.into_iter().flat_map(split).collect();
        let note = |(key, value): &Entry| usage.note(format!("{of}:{key}"), value.as_deref());
        self.commits.add(entries.into_iter().inspect(note));
    }

    /// Whether a client may add so much. The last tenth of the store is for launches, states of tasks, and deletions.
    pub(crate) fn has_room_for(&self, more: Size) -> bool {
        self.usage.stays_below(90, more)
    }

    /// Instances that end are replaced also when clients are refused.
    pub(crate) fn has_room_to_launch(&self) -> bool {
        self.usage.stays_below(97, Size::default())
    }

    /// The next start registers with this id, or anew.
    pub(crate) fn framework_is(&mut self, id: Option<&FrameworkId>) {
        self.add([(FRAMEWORK.to_owned(), id.map(|id| Value::from(id.as_str()).to_string()))]);
    }

    /// Does this when all entries so far are stored.
    pub(crate) fn then(&mut self, then: impl FnOnce(&mut S, &mut SchedulerCalls<'_, S>) + Send + 'static) {
        self.waiting.push(Box::new(then));
    }

    /// Stores the entries, and then does what waits for them.
    pub(crate) fn write(scheduler: &mut S, calls: &mut SchedulerCalls<'_, S>) {
        let unstored = scheduler.unstored();
        if unstored.is_writing {
            return;
        }
        let changes = unstored.commits.take(unstored.kept.fence.as_ref());
        let waiting = std::mem::take(&mut unstored.waiting);
        unstored.is_writing = true;
        write_next(scheduler, changes, waiting, calls);
    }
}

/// Writes one change after the other, and then does what waits for them.
fn write_next<S: Hosted>(
    scheduler: &mut S,
    mut changes: VecDeque<Change>,
    waiting: Vec<Then<S>>,
    calls: &mut SchedulerCalls<'_, S>,
) {
    let Some(change) = changes.front().cloned() else {
        waiting.into_iter().for_each(|then| then(scheduler, calls));
        let unstored = scheduler.unstored();
        unstored.is_writing = false;
        if !unstored.commits.is_empty() || !unstored.waiting.is_empty() {
            Unstored::write(scheduler, calls);
        }
        return;
    };
    let written = scheduler.unstored().kept.store.change(change).outcome();
    calls.then(written, move |scheduler, written, calls| match written {
        Ok(Ok(_)) => {
            changes.pop_front();
            write_next(scheduler, changes, waiting, calls);
        }
        // It may have taken effect. To write the same again does no harm.
        Ok(Err(StoreError::Unavailable(why))) => {
            tracing::debug!(why, "the store does not answer; trying again");
            calls.after(RETRY, move |scheduler, calls| write_next(scheduler, changes, waiting, calls));
        }
        // Nothing may follow from what is not stored. Tasks go on, and the next start finds them.
        Ok(Err(error)) => calls.abort(Some(error.to_string())),
        Err(_) => calls.abort(Some("the store has ended".to_owned())),
    });
}

impl Kept {
    pub(super) fn list(&self) -> Future<Result<List, StoreError>> {
        self.store.list(Query { prefix: format!("{}:", self.of), changed: None })
    }

    /// The id of the framework, and the other values by their keys.
    ///
    /// # Errors
    /// Names the entry that is damaged.
    pub(super) fn read(&self, list: List) -> Result<(Option<FrameworkId>, BTreeMap<String, String>), String> {
        let prefix = format!("{}:", self.of);
        let key = |name: String| name.strip_prefix(&prefix).unwrap_or(&name).to_owned();
        let mut entries =
            parts::join(list.entries.into_iter().map(|(name, it)| (key(name), it.value)).collect());
        let framework = entries.remove(FRAMEWORK).map(|id| serde_json::from_str::<String>(&id)).transpose();
        let framework = framework
            .map_err(|error| format!("the entry `{FRAMEWORK}` is damaged: {error}"))?
            .map(Into::into);
        Ok((framework, entries))
    }
}
