//! Divides entries into commits of the store, and keeps each change atomic.
//!
//! A change that is too long for one commit is *staged*:
//!
//! 1. Each entry is written with `~` before its key. An empty value stands for a deletion.
//! 2. The entry `~` is written. From now on the change counts.
//! 3. Each entry moves to its key. That needs no room, so a full store cannot refuse it.
//! 4. The entry `~` is deleted.
//!
//! A scheduler that finds staged entries goes on with step 3 if there is `~`. Otherwise it deletes them.

use std::collections::{BTreeMap, VecDeque};

use api::store::{CHANGE_MAX, Change, List, Version};

use super::usage::Usage;

/// A key with its value in JSON. `None` deletes it.
pub(crate) type Entry = (String, Option<String>);

/// A commit of this length takes no further changes.
const COMMIT_BYTES: usize = 1 << 20;
/// More is staged. JSON within JSON can be twice as long.
const COMMIT_MAX: usize = CHANGE_MAX / 2 - (64 << 10);

/// Values by their keys. `None` deletes one.
type Entries = BTreeMap<String, Option<String>>;

/// The commits that a scheduler has to make, in their order.
#[derive(Default)]
pub(super) struct Commits {
    /// What the names of its entries begin with.
    of: &'static str,
    closed: VecDeque<Change>,
    /// Whole changes that are in no commit yet.
    open: Entries,
    n_bytes: usize,
}

/// With room for the prefix of the name.
fn size(key: &str, value: Option<&str>) -> usize {
    16 + key.len() + value.map_or(0, str::len)
}

fn put(commit: &mut Change, name: String, value: Option<String>) {
    match value {
        Some(value) => _ = commit.set.insert(name, value),
        None => _ = commit.delete.insert(name),
    }
}

fn apply(commit: &Change, list: &mut List, usage: &mut Usage) {
    for name in &commit.delete {
        list.entries.remove(name);
        usage.note(name.clone(), None);
    }
    for (name, value) in &commit.set {
        list.entries.insert(name.clone(), api::store::Entry { version: Version::NONE, value: value.clone() });
        usage.note(name.clone(), Some(value));
    }
}

impl Commits {
    /// Begins with the commits that complete or discard a staged change. `list` and `usage` become as they will be after these.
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

    /// Adds the entries of one change.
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

    /// All commits so far. Each depends on the version of the entry `fence`.
    pub(super) fn take(&mut self, fence: Option<&(String, Version)>) -> VecDeque<Change> {
        self.close();
        self.closed.iter_mut().for_each(|commit| commit.expected.extend(fence.cloned()));
        std::mem::take(&mut self.closed)
    }

    fn close(&mut self) {
        let (of, entries) = (self.of, std::mem::take(&mut self.open));
        if std::mem::take(&mut self.n_bytes) > COMMIT_MAX && entries.len() > 1 {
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
        let mut commit = Change::default();
        entries.into_iter().for_each(|(key, value)| put(&mut commit, format!("{}:{key}", self.of), value));
        self.closed.push_back(commit);
    }

    /// Makes as many commits as these entries need. `write` adds an entry to one.
    fn divide(&mut self, entries: Entries, write: impl Fn(&mut Change, &str, Option<String>)) {
        let (mut commit, mut n_bytes) = (Change::default(), 0);
        for (key, value) in entries {
            let more = size(&key, value.as_deref());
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

    /// The store before, between and after these commits.
    fn moments(mut store: List, mut commits: Commits) -> Vec<List> {
        let fence = ("holder".to_owned(), Version(7));
        let mut moments = vec![store.clone()];
        for commit in commits.take(Some(&fence)) {
            assert_eq!(commit.expected, [fence.clone()].into());
            assert!(commit.set.values().map(String::len).sum::<usize>() <= COMMIT_MAX);
            apply(&commit, &mut store, &mut Usage::default());
            moments.push(store.clone());
        }
        moments
    }

    /// What a scheduler reads from this store, and what it writes first.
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
    fn a_change_is_whole_or_absent_whenever_its_scheduler_and_the_next_one_die() {
        let (empty, mut commits) = start(&List::default());
        assert!(commits.is_empty());
        commits.add(long(0..3, "a"));
        commits.add(long(1..8, "b").into_iter().chain([("0".to_owned(), None)]));
        let mut seen = Vec::new();
        for store in moments(empty, commits) {
            let (read, commits) = start(&store);
            let later = moments(store, commits);
            assert!(later.iter().all(|store| start(store).0 == read) && later.last() == Some(&read));
            seen.push(shown(&read));
        }
        seen.dedup();
        assert_eq!(seen, ["", "0a 1a 2a", "1b 2b 3b 4b 5b 6b 7b"]);
    }

    #[test]
    fn short_changes_share_commits_and_are_not_staged() {
        let (empty, mut commits) = start(&List::default());
        for (keys, letter) in [(0..2, "a"), (0..2, "b"), (2..4, "c"), (4..6, "d")] {
            commits.add(long(keys, letter));
        }
        let seen: Vec<_> = moments(empty, commits).iter().map(shown).collect();
        assert_eq!(seen, ["", "0b 1b 2c 3c", "0b 1b 2c 3c 4d 5d"]);
    }
}
