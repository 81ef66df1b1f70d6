//! Those who wait for a change of an account's entries.

use std::collections::BTreeMap;
use std::time::Duration;

use api::store::Version;
use libprocess::{Context, Future, Promise};

use super::Registrar;
use crate::registry::state::Entries;

/// How many may wait for a change. More only wait for a while.
const WATCHERS_MAX: usize = 10_000;
const WHILE: Duration = Duration::from_secs(1);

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
    /// The entries of an account, as far as this member has applied the log. `None` while the registry is not open.
    pub(crate) fn entries_of(&self, owner: &str) -> Option<Entries> {
        Some(self.member()?.registry().entries_of(owner))
    }

    /// Settled when the entries of an account have another version than `seen`, or after `at_most`.
    pub(crate) fn watch_entries(
        &mut self,
        owner: String,
        seen: Version,
        at_most: Duration,
        ctx: &mut Context<Self>,
    ) -> Future<()> {
        let (changed, future) = Promise::new();
        if self.watchers.waiting.len() >= WATCHERS_MAX {
            ctx.delay(at_most.min(WHILE), move |_, _| changed.set(()));
            return future;
        }
        self.watchers.n_watchers += 1;
        let id = self.watchers.n_watchers;
        self.watchers.waiting.insert(id, Watcher { owner, seen, changed });
        // A watcher may conclude that the holder of a lease is dead, which could not write while this master was stalled.
        ctx.timeout(at_most, move |this, _| this.watchers.end(id));
        self.tell_watchers();
        future
    }

    /// Call this after operations were applied.
    pub(super) fn tell_watchers(&mut self) {
        let changed = |watcher: &Watcher| {
            self.entries_of(&watcher.owner).is_none_or(|entries| entries.version != watcher.seen)
        };
        let ids = self.watchers.waiting.iter().filter(|(_, watcher)| changed(watcher)).map(|(id, _)| *id);
        for id in ids.collect::<Vec<_>>() {
            self.watchers.end(id);
        }
    }
}

impl Watchers {
    fn end(&mut self, id: u64) {
        if let Some(watcher) = self.waiting.remove(&id) {
            watcher.changed.set(());
        }
    }
}
