//! Filters resources, and changes their allocation roles and reservations.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Entry, Resources};

impl Resources {
    /// Returns the entries for which `keep` returns true.
    pub fn filter(&self, mut keep: impl FnMut(&Entry) -> bool) -> Resources {
        let mut kept = self.entries.iter().filter(|entry| keep(entry));
        let Some(first) = kept.next() else { return Resources::new() };
        // There are few entries, and most are kept.
        let mut entries = Vec::with_capacity(self.entries.len().min(8));
        entries.push(first.clone());
        // A subset of a normalized list is normalized, so no entries need merging.
        entries.extend(kept.cloned());
        Resources { entries }
    }

    /// Retains only the entries for which `keep` returns true.
    pub fn retain(&mut self, keep: impl FnMut(&Entry) -> bool) {
        self.entries.retain(keep);
    }

    /// Returns the entries reserved to any role.
    pub fn reserved(&self) -> Resources {
        self.filter(Entry::is_reserved)
    }

    /// Returns the entries reserved to exactly `role`.
    pub fn reserved_to(&self, role: &str) -> Resources {
        self.filter(|entry| entry.is_reserved_to(role))
    }

    /// Returns the unreserved entries.
    pub fn unreserved(&self) -> Resources {
        self.filter(|entry| !entry.is_reserved())
    }

    /// Groups the reserved entries by reservation role.
    pub fn reservations(&self) -> BTreeMap<String, Resources> {
        self.group(Entry::reservation_role)
    }

    /// Groups the allocated entries by allocation role.
    pub fn allocations(&self) -> BTreeMap<String, Resources> {
        self.group(Entry::allocated_to)
    }

    fn group<'a>(&'a self, key: impl Fn(&'a Entry) -> Option<&'a str>) -> BTreeMap<String, Resources> {
        let mut groups: BTreeMap<String, Resources> = BTreeMap::new();
        let Some(first) = self.entries.first().map(&key) else { return groups };
        if let Some(only) = first
            && self.entries.iter().all(|entry| key(entry) == first)
        {
            groups.insert(only.to_owned(), self.clone());
            return groups;
        }
        for entry in &self.entries {
            if let Some(key) = key(entry) {
                match groups.get_mut(key) {
                    Some(group) => group.entries.push(entry.clone()),
                    None => drop(groups.insert(key.to_owned(), Resources { entries: vec![entry.clone()] })),
                }
            }
        }
        groups
    }

    /// Returns the revocable entries.
    pub fn revocable(&self) -> Resources {
        self.filter(Entry::is_revocable)
    }

    /// Returns the non-revocable entries.
    pub fn non_revocable(&self) -> Resources {
        self.filter(|entry| !entry.is_revocable())
    }

    /// Returns the shared entries, which several tasks may use at once.
    pub fn shared(&self) -> Resources {
        self.filter(Entry::is_shared)
    }

    /// Returns the entries that only one task may use.
    pub fn non_shared(&self) -> Resources {
        self.filter(|entry| !entry.is_shared())
    }

    /// Returns the scalar entries.
    pub fn scalars(&self) -> Resources {
        self.filter(|entry| entry.scalar().is_some())
    }

    /// Returns the entries that an agent must checkpoint; see [`Entry::needs_checkpointing`].
    pub fn checkpointed(&self) -> Resources {
        self.filter(Entry::needs_checkpointing)
    }

    /// Returns the allocation role common to all entries, or `None` if there is no such role.
    pub fn allocation_role(&self) -> Option<&str> {
        let role = self.entries.first()?.allocated_to();
        role.filter(|_| self.entries.iter().all(|entry| entry.allocated_to() == role))
    }

    /// Allocates every entry to `role`. Pass an `Arc<str>` to share the string between calls.
    pub fn allocated(mut self, role: impl Into<Arc<str>>) -> Resources {
        self.set_role(Some(&role.into()));
        self
    }

    /// Clears the allocation role of every entry.
    pub fn unallocated(mut self) -> Resources {
        self.set_role(None);
        self
    }

    fn set_role(&mut self, role: Option<&Arc<str>>) {
        let Some(first) = self.entries.first() else { return };
        // Entries that differed only in their role now match and must be merged.
        let uniform = self.entries.iter().all(|entry| entry.role == first.role);
        for entry in &mut self.entries {
            entry.role = role.cloned();
        }
        if !uniform {
            *self = std::mem::take(self).into_iter().collect();
        }
    }

    /// Removes all reservations.
    pub fn to_unreserved(self) -> Resources {
        if self.entries.iter().any(Entry::is_reserved) {
            self.into_iter().map(Entry::flattened).collect()
        } else {
            self
        }
    }
}
