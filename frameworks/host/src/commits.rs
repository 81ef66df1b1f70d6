//! Batches entries into store commits while keeping each change atomic.
//!
//! A change that is too large for one commit is *staged*:
//!
//! 1. Each entry is written under its key prefixed with `~`. An empty value marks a deletion.
//! 2. The marker entry `~` is written. This is the commit point.
//! 3. Each entry is moved to its real key. That needs no extra space, so a full store cannot reject it.
//! 4. The marker is deleted.
//!
//! A scheduler that finds staged entries during recovery resumes at step 3 if the marker exists. Otherwise it
//! deletes them.

use std::collections::{BTreeMap, VecDeque};

use mesos_api::store::{CHANGE_MAX, List, OTHER_NAMES_MAX, SET_MAX, Transaction, Version};

use super::usage::Usage;

/// A key and its JSON value. `None` deletes the key.
pub type Entry = (String, Option<String>);

/// A commit is closed to further changes once it reaches this size.
const COMMIT_BYTES: usize = 1 << 20;
/// Larger changes are staged. Escaping JSON inside JSON can double its size.
const COMMIT_MAX: usize = CHANGE_MAX / 2 - (64 << 10);

/// Values by key. `None` deletes the key.
type Entries = BTreeMap<String, Option<String>>;

/// A scheduler's pending commits, in order.
#[derive(Default)]
pub(super) struct Commits {
    /// The prefix of the scheduler's entry names.
    of: &'static str,
    closed: VecDeque<Transaction>,
    /// Complete changes that are not part of a commit yet.
    open: Entries,
    n_bytes: usize,
}

/// Returns the size of an entry, with 16 bytes allowed for its name prefix. A small entry counts as larger, so that a commit
/// also stays within the limits on the number of names.
fn size(key: &str, value: Option<&str>) -> usize {
    let n_max = if value.is_some() { SET_MAX } else { OTHER_NAMES_MAX };
    (16 + key.len() + value.map_or(0, str::len)).max(CHANGE_MAX / 2 / n_max + 1)
}

fn put(commit: &mut Transaction, name: String, value: Option<String>) {
    match value {
        Some(value) => _ = commit.set.insert(name, value),
        None => _ = commit.delete.insert(name),
    }
}

fn apply(commit: &Transaction, list: &mut List, usage: &mut Usage) {
    for name in &commit.delete {
        list.entries.remove(name);
        usage.record(name.clone(), None);
    }
    for (name, value) in &commit.set {
        list.entries
            .insert(name.clone(), mesos_api::store::Entry { version: Version::NONE, value: value.clone() });
        usage.record(name.clone(), Some(value));
    }
}

impl Commits {
    /// Queues the commits that complete or discard a staged change, and applies them to `list` and `usage`
    /// ahead of the store.
    pub(super) fn recover(of: &'static str, list: &mut List, usage: &mut Usage) -> Commits {
        let mut commits = Commits { of, ..Commits::default() };
        let mark = format!("{of}:~");
        let staged = list.entries.range(mark.clone()..).map_while(|(name, entry)| {
            Some((
                name.strip_prefix(&mark)?.to_owned(),
                Some(entry.value.clone()).filter(|it| !it.is_empty()),
            ))
        });
        let mut staged: Entries = staged.collect();
        if staged.remove("").is_some() {
            commits.unstage(staged);
        } else {
            commits.divide(staged, |commit, key, _| put(commit, format!("{mark}{key}"), None));
        }
        commits.closed.iter().for_each(|commit| apply(commit, list, usage));
        commits
    }

    /// Adds the entries of one atomic change.
    pub(super) fn add(&mut self, entries: impl IntoIterator<Item = Entry>) {
        for (key, value) in entries {
            self.n_bytes -= self.open.get(&key).map_or(0, |old| size(&key, old.as_deref()));
            self.n_bytes += size(&key, value.as_deref());
            self.open.insert(key, value);
        }
        if self.n_bytes >= COMMIT_BYTES {
            self.close();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.closed.is_empty() && self.open.is_empty()
    }

    /// Drains all pending commits.
    pub(super) fn take(&mut self) -> VecDeque<Transaction> {
        self.close();
        std::mem::take(&mut self.closed)
    }

    fn close(&mut self) {
        let (of, entries) = (self.of, std::mem::take(&mut self.open));
        let n_bytes = std::mem::take(&mut self.n_bytes);
        if n_bytes > COMMIT_MAX && entries.len() > 1 {
            self.divide(entries.clone(), |commit, key, value| {
                put(commit, format!("{of}:~{key}"), Some(value.unwrap_or_default()));
            });
            self.commit([("~".to_owned(), Some(String::new()))]);
            self.unstage(entries);
        } else if !entries.is_empty() {
            self.commit(entries);
        }
    }

    fn unstage(&mut self, entries: Entries) {
        let of = self.of;
        self.divide(entries, |commit, key, value| {
            put(commit, format!("{of}:~{key}"), None);
            put(commit, format!("{of}:{key}"), value);
        });
        self.commit([("~".to_owned(), None)]);
    }

    fn commit(&mut self, entries: impl IntoIterator<Item = Entry>) {
        let mut commit = Transaction::default();
        entries.into_iter().for_each(|(key, value)| put(&mut commit, format!("{}:{key}", self.of), value));
        self.closed.push_back(commit);
    }

    /// Splits `entries` over as many commits as needed. `write` adds one entry to a commit.
    fn divide(&mut self, entries: Entries, write: impl Fn(&mut Transaction, &str, Option<String>)) {
        let (mut commit, mut n_bytes) = (Transaction::default(), 0);
        for (key, value) in entries {
            // Staging turns a deletion into a write.
            let more = size(&key, Some(value.as_deref().unwrap_or_default()));
            if n_bytes > 0 && n_bytes + more > COMMIT_BYTES {
                self.closed.push_back(std::mem::take(&mut commit));
                n_bytes = 0;
            }
            n_bytes += more;
            write(&mut commit, &key, value);
        }
        self.closed.extend((n_bytes > 0).then_some(commit));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn long(keys: std::ops::Range<usize>, letter: &str) -> Vec<Entry> {
        keys.map(|n| (n.to_string(), Some(letter.repeat(400_000)))).collect()
    }

    /// Returns the store's state before, between and after `commits`.
    fn snapshots(mut store: List, mut commits: Commits) -> Vec<List> {
        let mut snapshots = vec![store.clone()];
        for commit in commits.take() {
            assert!(commit.set.values().map(String::len).sum::<usize>() <= COMMIT_MAX);
            apply(&commit, &mut store, &mut Usage::default());
            snapshots.push(store.clone());
        }
        snapshots
    }

    /// Recovers from `store`: returns what a scheduler reads and the commits it writes first.
    fn start(store: &List) -> (List, Commits) {
        let mut read = store.clone();
        let commits = Commits::recover("s", &mut read, &mut Usage::of(store));
        (read, commits)
    }

    fn shown(list: &List) -> String {
        let entries = list.entries.iter().map(|(name, it)| format!("{}{:.1}", &name[2..], it.value));
        entries.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_change_is_atomic_across_repeated_crashes() {
        let (empty, mut commits) = start(&List::default());
        assert!(commits.is_empty());
        commits.add(long(0..3, "a"));
        commits.add(long(1..8, "b").into_iter().chain([("0".to_owned(), None)]));
        let mut seen = Vec::new();
        for store in snapshots(empty, commits) {
            let (read, commits) = start(&store);
            let later = snapshots(store, commits);
            assert!(later.iter().all(|store| start(store).0 == read));
            assert!(later.last() == Some(&read));
            seen.push(shown(&read));
        }
        seen.dedup();
        assert_eq!(seen, ["", "0a 1a 2a", "1b 2b 3b 4b 5b 6b 7b"]);
    }

    #[test]
    fn no_commit_names_too_many_entries() {
        for (n_entries, value) in [(SET_MAX + 1, Some("1")), (OTHER_NAMES_MAX + 1, None)] {
            let (_, mut commits) = start(&List::default());
            commits.add((0..n_entries).map(|n| (n.to_string(), value.map(str::to_owned))));
            let commits = commits.take();
            assert!(commits.len() > 1);
            assert!(commits.iter().all(|it| it.set.len() <= SET_MAX && it.delete.len() <= OTHER_NAMES_MAX));
        }
    }

    #[test]
    fn short_changes_share_commits_and_are_not_staged() {
        let (empty, mut commits) = start(&List::default());
        for (keys, letter) in [(0..2, "a"), (0..2, "b"), (2..4, "c"), (4..6, "d")] {
            commits.add(long(keys, letter));
        }
        let seen: Vec<_> = snapshots(empty, commits).iter().map(shown).collect();
        assert_eq!(seen, ["", "0b 1b 2c 3c", "0b 1b 2c 3c 4d 5d"]);
    }
}
