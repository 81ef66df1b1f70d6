//! What a scheduler keeps in its store: a JSON value by key for each app, job or run.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use api::store::{Change, List, Query, Store, StoreError, Version};
use api::v1::FrameworkId;
use libprocess::Future;
use serde_json::Value;

use super::Hosted;
use super::usage::Usage;
use crate::driver::SchedulerCalls;

/// A key with its value in JSON. `None` deletes it.
pub(crate) type Entry = (String, Option<String>);
/// To do when everything before it is stored.
type Then<S> = Box<dyn FnOnce(&mut S, &mut SchedulerCalls<'_, S>) + Send>;

/// A change ends with the entry that makes it longer than this.
const CHANGE_BYTES: usize = 1 << 20;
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
    entries: Vec<Entry>,
    waiting: Vec<Then<S>>,
}

impl<S: Hosted> Unstored<S> {
    pub(super) fn new(kept: Kept, usage: Usage) -> Unstored<S> {
        Unstored { kept, usage, is_writing: false, entries: Vec::new(), waiting: Vec::new() }
    }

    pub(crate) fn add(&mut self, entries: impl IntoIterator<Item = Entry>) {
        for (key, value) in entries {
            self.usage.note(format!("{}:{key}", self.kept.of), value.as_deref());
            self.entries.push((key, value));
        }
    }

    /// Whether the store is so full that nothing new may begin.
    pub(crate) fn is_full(&self) -> bool {
        self.usage.is_full()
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
        let changes = unstored.kept.changes(std::mem::take(&mut unstored.entries));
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
        if !unstored.entries.is_empty() || !unstored.waiting.is_empty() {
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
        let mut entries: BTreeMap<_, _> =
            list.entries.into_iter().map(|(name, it)| (key(name), it.value)).collect();
        let framework = entries.remove(FRAMEWORK).map(|id| serde_json::from_str::<String>(&id)).transpose();
        let framework = framework
            .map_err(|error| format!("the entry `{FRAMEWORK}` is damaged: {error}"))?
            .map(Into::into);
        Ok((framework, entries))
    }

    /// Divides entries into changes of a limited length. Only the last value of each entry counts.
    pub(super) fn changes(&self, entries: Vec<Entry>) -> VecDeque<Change> {
        let mut changes = VecDeque::new();
        let empty = Change { expected: self.fence.iter().cloned().collect(), ..Change::default() };
        let (mut change, mut n_bytes) = (empty.clone(), 0);
        for (key, value) in entries.into_iter().collect::<BTreeMap<_, _>>() {
            let name = format!("{}:{key}", self.of);
            n_bytes += name.len();
            match value {
                Some(value) => {
                    n_bytes += value.len();
                    change.set.insert(name, value);
                }
                None => _ = change.delete.insert(name),
            }
            if n_bytes >= CHANGE_BYTES {
                changes.push_back(std::mem::replace(&mut change, empty.clone()));
                n_bytes = 0;
            }
        }
        if n_bytes > 0 {
            changes.push_back(change);
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Nowhere;

    impl Store for Nowhere {
        fn list(&self, _: Query) -> Future<Result<List, StoreError>> {
            Future::ready(Ok(List::default()))
        }

        fn change(&self, _: Change) -> Future<Result<Version, StoreError>> {
            Future::ready(Ok(Version::NONE))
        }
    }

    #[test]
    fn many_entries_are_several_changes_and_each_depends_on_the_fence() {
        let fence = ("holder".to_owned(), Version(7));
        let kept = Kept { store: Arc::new(Nowhere), fence: Some(fence.clone()), of: "services" };
        assert!(kept.changes(Vec::new()).is_empty());
        let long = "x".repeat(400_000);
        let mut entries: Vec<Entry> = (0..7).map(|n| (n.to_string(), Some(long.clone()))).collect();
        entries.push(("0".to_owned(), None));
        let changes = kept.changes(entries);
        let counts: Vec<_> = changes.iter().map(|it| (it.delete.len(), it.set.len())).collect();
        assert_eq!(counts, [(1, 3), (0, 3)]);
        assert!(changes.iter().all(|it| it.expected == [fence.clone()].into()));
    }
}
