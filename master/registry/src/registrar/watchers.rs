//! Long polls that wait for a change to a principal's store entries.

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::{Context, Future, Promise};
use mesos_api::store::Version;

use super::Registrar;
use crate::state::Entries;

/// Maximum number of watchers. Beyond that, a watch degrades to a short delay.
const WATCHERS_MAX: usize = 10_000;
const OVERLOAD_DELAY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Watchers {
    waiting: BTreeMap<u64, Watcher>,
    n_watchers: u64,
}

struct Watcher {
    owner: String,
    seen: Version,
    changed: Promise<()>,
}

impl Registrar {
    /// A principal's entries as of the last applied index. `None` while the registry is not open.
    pub fn entries_of(&self, owner: &str) -> Option<Entries> {
        Some(self.member()?.registry().entries_of(owner))
    }

    /// The principals that have an entry with this name, each with all its entries. `None` unless the registry is open.
    pub fn stores_with(&self, name: &str) -> Option<Vec<(String, Entries)>> {
        let stores =
            self.member()?.registry().stores().filter(|(_, entries)| entries.below(name).next().is_some());
        Some(stores.map(|(owner, entries)| (owner.clone(), entries.clone())).collect())
    }

    /// Resolves when the version of the principal's entries differs from `seen`, or after `at_most`.
    pub fn watch_entries(
        &mut self,
        owner: String,
        seen: Version,
        at_most: Duration,
        ctx: &mut Context<Self>,
    ) -> Future<()> {
        let (changed, future) = Promise::new();
        if self.watchers.waiting.len() >= WATCHERS_MAX {
            ctx.delay(at_most.min(OVERLOAD_DELAY), move |_, _| changed.set(()));
            return future;
        }
        self.watchers.n_watchers += 1;
        let id = self.watchers.n_watchers;
        self.watchers.waiting.insert(id, Watcher { owner, seen, changed });
        // Use `timeout`, which allows for stalls: a watcher may conclude that a lease holder is dead, yet the
        // holder could not write while this master was stalled.
        ctx.timeout(at_most, move |this, _| this.watchers.wake(id));
        self.wake_watchers();
        future
    }

    /// Wakes the watchers whose entries have changed. Call this after applying operations.
    pub(super) fn wake_watchers(&mut self) {
        let changed = |watcher: &Watcher| {
            self.entries_of(&watcher.owner).is_none_or(|entries| entries.version != watcher.seen)
        };
        let ids = self.watchers.waiting.iter().filter(|(_, watcher)| changed(watcher)).map(|(id, _)| *id);
        for id in ids.collect::<Vec<_>>() {
            self.watchers.wake(id);
        }
    }
}

impl Watchers {
    fn wake(&mut self, id: u64) {
        if let Some(watcher) = self.waiting.remove(&id) {
            watcher.changed.set(());
        }
    }
}
