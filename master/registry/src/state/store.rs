//! A key-value store that frameworks keep in the registry, with one namespace per principal.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use mesos_api::store::{Entry, List, Size, Version};
use prost::Message as _;

use super::{Refused, Registry};

/// The entries of all principals, by principal name.
pub(super) type Store = OrdMap<String, Entries>;

/// The entries of one principal. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Entries {
    by_name: OrdMap<String, Arc<Entry>>,
    /// The wrapping sum of all entry versions. Versions are random, so the sum changes with every
    /// modification.
    pub version: Version,
    n_bytes: u64,
}

/// An atomic compare-and-set on the entries of one principal.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StoreChange {
    /// The account that owns the entries; empty if authentication is disabled.
    #[prost(string, tag = "1")]
    pub owner: String,
    /// The random version assigned to every entry that this change sets.
    #[prost(fixed64, tag = "2")]
    pub version: u64,
    /// The versions that entries must currently have. 0 requires the entry to be absent.
    #[prost(btree_map = "string, fixed64", tag = "3")]
    pub expected: BTreeMap<String, u64>,
    /// The entries to create or overwrite, as name and value.
    #[prost(btree_map = "string, string", tag = "4")]
    pub set: BTreeMap<String, String>,
    /// The names of the entries to delete.
    #[prost(string, repeated, tag = "5")]
    pub delete: Vec<String>,
    /// The principal's limits. They are part of the operation, so that all members apply the leader's limits.
    #[prost(uint64, tag = "6")]
    pub max_entries: u64,
    /// The maximum total size of the account's entries after the change, in bytes.
    #[prost(uint64, tag = "7")]
    pub max_bytes: u64,
}

/// The entries of all principals in a snapshot.
#[derive(Clone, PartialEq, prost::Message)]
struct StoreImage {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<Stored>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Stored {
    #[prost(string, tag = "1")]
    owner: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(fixed64, tag = "3")]
    version: u64,
    #[prost(string, tag = "4")]
    value: String,
}

impl Entries {
    /// The entries whose names start with `prefix`.
    pub(crate) fn below<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a String, &'a Arc<Entry>)> {
        self.by_name.range(prefix.to_owned()..).take_while(move |(name, _)| name.starts_with(prefix))
    }

    /// The combined version of the entries whose names start with `prefix`.
    pub fn version_below(&self, prefix: &str) -> Version {
        match prefix {
            "" => self.version,
            _ => self.below(prefix).fold(Version::NONE, |sum, (_, entry)| add(sum, entry.version)),
        }
    }

    /// The entries whose names start with `prefix`, and their combined version. `room` is not filled in.
    pub fn list(&self, prefix: &str) -> List {
        let entries = self.below(prefix).map(|(name, entry)| (name.clone(), Entry::clone(entry)));
        List { version: self.version_below(prefix), entries: entries.collect(), ..List::default() }
    }

    /// The remaining capacity within `limits`.
    pub fn room(&self, limits: Size) -> Size {
        let entries = limits.entries.saturating_sub(self.by_name.len() as u64);
        Size { entries, bytes: limits.bytes.saturating_sub(self.n_bytes) }
    }

    fn set(&mut self, name: String, entry: Entry) {
        self.delete(&name);
        self.version = add(self.version, entry.version);
        self.n_bytes += size(&name, &entry);
        self.by_name.insert(name, Arc::new(entry));
    }

    fn delete(&mut self, name: &str) {
        if let Some(entry) = self.by_name.remove(name) {
            self.version = Version(self.version.0.wrapping_sub(entry.version.0));
            self.n_bytes -= size(name, &entry);
        }
    }
}

fn add(one: Version, other: Version) -> Version {
    Version(one.0.wrapping_add(other.0))
}

fn size(name: &str, entry: &Entry) -> u64 {
    (name.len() + entry.value.len()) as u64
}

impl Registry {
    /// The entries of a principal.
    pub(crate) fn entries_of(&self, owner: &str) -> Entries {
        self.store.get(owner).cloned().unwrap_or_default()
    }

    /// The principals that have entries, with their entries.
    pub fn stores(&self) -> impl Iterator<Item = (&String, &Entries)> {
        self.store.iter()
    }

    /// Gives every entry a new version. A scheduler that outlives a restore then fails its next compare-and-set,
    /// instead of writing changes on top of older state.
    pub(super) fn replace_versions(&mut self, version: u64) {
        for (owner, old) in std::mem::take(&mut self.store) {
            let new = self.store.entry(owner).or_default();
            for (name, entry) in old.by_name {
                new.set(name, Entry { version: Version(version), value: entry.value.clone() });
            }
        }
    }

    pub(super) fn change_store(&mut self, change: &StoreChange) -> Result<(), Refused> {
        let before = self.entries_of(&change.owner);
        for (name, expected) in &change.expected {
            let version = before.by_name.get(name).map_or(0, |entry| entry.version.0);
            if version != *expected {
                return Err(Refused::OtherVersion { name: name.clone(), version: Version(version) });
            }
        }
        let mut after = before.clone();
        change.delete.iter().for_each(|name| after.delete(name));
        for (name, value) in &change.set {
            after.set(name.clone(), Entry { version: Version(change.version), value: value.clone() });
        }
        let (n_before, n_after) = (before.by_name.len() as u64, after.by_name.len() as u64);
        // A change that does not grow the store is allowed even above the limits.
        if n_after > change.max_entries.max(n_before) || after.n_bytes > change.max_bytes.max(before.n_bytes)
        {
            let (entries, bytes) = (change.max_entries, change.max_bytes);
            return Err(Refused::StoreFull { entries, bytes });
        }
        match n_after {
            0 => self.store.remove(&change.owner),
            _ => self.store.insert(change.owner.clone(), after),
        };
        Ok(())
    }

    /// Encodes the entries of all principals for a snapshot.
    pub(crate) fn encoded_store(&self) -> Vec<u8> {
        // Preallocate, including each entry's four tags, lengths and version, to avoid repeated reallocation.
        let around = |(owner, entries): (&String, &Entries)| entries.by_name.len() * (owner.len() + 24);
        let mut encoded =
            Vec::with_capacity(self.store_size() + self.store.iter().map(around).sum::<usize>());
        for (owner, entries) in &self.store {
            for (name, entry) in &entries.by_name {
                let (owner, name, value) = (owner.clone(), name.clone(), entry.value.clone());
                // Encodes the repeated field of `StoreImage` directly, to avoid copying all entries first.
                prost::encoding::message::encode(
                    1,
                    &Stored { owner, name, version: entry.version.0, value },
                    &mut encoded,
                );
            }
        }
        encoded
    }

    /// Restores the store entries from a snapshot.
    pub(crate) fn with_store(mut self, encoded: &[u8]) -> Result<Registry, prost::DecodeError> {
        for Stored { owner, name, version, value } in StoreImage::decode(encoded)?.entries {
            let entry = Entry { version: Version(version), value };
            self.store.entry(owner).or_default().set(name, entry);
        }
        Ok(self)
    }

    /// The size of all entries in bytes.
    pub(super) fn store_size(&self) -> usize {
        self.store.values().map(|entries| usize::try_from(entries.n_bytes).unwrap_or(usize::MAX)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Operation, RegistryOperation};

    fn change(version: u64, set: &[(&str, &str)], delete: &[&str], expected: &[(&str, u64)]) -> StoreChange {
        StoreChange {
            owner: "web".to_owned(),
            version,
            expected: expected.iter().map(|(name, version)| ((*name).to_owned(), *version)).collect(),
            set: set.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            delete: delete.iter().map(|name| (*name).to_owned()).collect(),
            max_entries: 3,
            max_bytes: 20,
        }
    }

    fn apply(registry: &mut Registry, change: StoreChange) -> Result<(), Refused> {
        registry.apply(&Operation::from(RegistryOperation::ChangeStore(change)))
    }

    fn shown(registry: &Registry, prefix: &str) -> String {
        let entries = registry.entries_of("web");
        let shown = entries.below(prefix).map(|(name, it)| format!("{name}={}@{}", it.value, it.version.0));
        shown.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_change_is_atomic() {
        let mut registry = Registry::default();
        apply(&mut registry, change(1, &[("a/1", "x"), ("a/2", "y"), ("b", "z")], &[], &[("a/1", 0)]))
            .unwrap();
        apply(&mut registry, change(2, &[("a/1", "w")], &["b", "c"], &[("a/2", 1), ("c", 0)])).unwrap();
        assert_eq!(shown(&registry, ""), "a/1=w@2 a/2=y@1");
        let before = registry.clone();
        let refused = apply(&mut registry, change(3, &[("a/2", "v")], &["a/1"], &[("a/2", 1), ("a/1", 1)]));
        assert_eq!(refused, Err(Refused::OtherVersion { name: "a/1".to_owned(), version: Version(2) }));
        assert_eq!(registry, before);
        assert_eq!(registry.entries_of("db"), Entries::default());
    }

    #[test]
    fn entry_and_byte_limits_are_enforced() {
        let mut registry = Registry::default();
        let full = Err(Refused::StoreFull { entries: 3, bytes: 20 });
        let four = [("a", ""), ("b", ""), ("c", ""), ("d", "")];
        assert_eq!(apply(&mut registry, change(1, &four, &[], &[])), full);
        assert_eq!(apply(&mut registry, change(1, &[("a", "12345678901234567890")], &[], &[])), full);
        apply(&mut registry, change(1, &four[..3], &[], &[])).unwrap();
        // Above the limits, the store can only shrink.
        let smaller = |change| StoreChange { max_entries: 1, ..change };
        assert!(apply(&mut registry, smaller(change(2, &[("d", "")], &[], &[]))).is_err());
        apply(&mut registry, smaller(change(2, &[("d", "")], &["a", "b"], &[]))).unwrap();
        assert_eq!(shown(&registry, ""), "c=@1 d=@2");
    }

    #[test]
    fn a_list_has_another_version_after_each_change_of_its_entries() {
        let mut registry = Registry::default();
        let version = |registry: &Registry| registry.entries_of("web").version_below("a/");
        assert_eq!(version(&registry), Version::NONE);
        apply(&mut registry, change(10, &[("a/1", ""), ("b", "")], &[], &[])).unwrap();
        let first = version(&registry);
        apply(&mut registry, change(20, &[("b", "x")], &[], &[])).unwrap();
        assert_eq!(version(&registry), first);
        apply(&mut registry, change(30, &[("a/2", "")], &["a/1"], &[])).unwrap();
        assert_ne!(version(&registry), first);
        apply(&mut registry, change(40, &[], &["a/2", "b"], &[])).unwrap();
        assert_eq!(registry, Registry::default());
    }
}
