//! The processes of a node, by ID.

use core::fmt::NumBuffer;
use std::borrow::Borrow;
use std::collections::{BTreeMap, HashSet};
use std::hash::{Hash, Hasher};

use super::upid::Upid;

#[derive(Default)]
pub(crate) struct ProcessTable {
    /// Only this program chooses the keys, so the hasher need not resist a peer.
    processes: HashSet<ById, foldhash::fast::RandomState>,
    /// The last number that was used with each prefix.
    counts: BTreeMap<String, u64>,
}

impl ProcessTable {
    pub(crate) fn contains(&self, id: &str) -> bool {
        self.processes.contains(id)
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Upid> {
        self.processes.get(id).map(|process| &process.0)
    }

    /// In no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Upid> {
        self.processes.iter().map(|process| &process.0)
    }

    pub(crate) fn insert(&mut self, process: Upid) {
        self.processes.insert(ById(process));
    }

    pub(crate) fn remove(&mut self, id: &str) {
        self.processes.remove(id);
    }

    /// Returns the next free ID of the form `prefix(N)`.
    pub(crate) fn next_id(&mut self, prefix: &str) -> String {
        let count = match self.counts.get_mut(prefix) {
            Some(count) => count,
            None => self.counts.entry(prefix.to_owned()).or_insert(0),
        };
        loop {
            *count += 1;
            let id = [prefix, "(", count.format_into(&mut NumBuffer::new()), ")"].concat();
            // A process may already have this text as its fixed ID.
            if !self.processes.contains(id.as_str()) {
                return id;
            }
        }
    }
}

/// A process that is compared and hashed by its id alone.
struct ById(Upid);

impl Borrow<str> for ById {
    fn borrow(&self) -> &str {
        self.0.id()
    }
}

impl Hash for ById {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.id().hash(state);
    }
}

impl PartialEq for ById {
    fn eq(&self, other: &ById) -> bool {
        self.0.id() == other.0.id()
    }
}

impl Eq for ById {}
