//! Selects parts of resources, and changes their roles and reservations.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Entry, Resources};

impl Resources {
    /// The entries that `keep` accepts.
    pub fn filter(&self, mut keep: impl FnMut(&Entry) -> bool) -> Resources {
        let mut kept = self.entries.iter().filter(|entry| keep(entry));
        let Some(first) = kept.next() else { return Resources::new() };
        // There are few entries, and most are kept.
        let mut entries = Vec::with_capacity(self.entries.len().min(8));
        entries.push(first.clone());
        // No two entries match, as before, so nothing has to be added up.
        entries.extend(kept.cloned());
        Resources { entries }
    }

    /// Removes the entries that `keep` does not accept.
    pub fn retain(&mut self, keep: impl FnMut(&Entry) -> bool) {
        self.entries.retain(keep);
    }

    /// The entries that are reserved to a role.
    pub fn reserved(&self) -> Resources {
        self.filter(Entry::is_reserved)
    }

    /// The entries that are reserved to exactly this role.
    pub fn reserved_to(&self, role: &str) -> Resources {
        self.filter(|entry| entry.is_reserved_to(role))
    }

    /// The entries that are not reserved.
    pub fn unreserved(&self) -> Resources {
        self.filter(|entry| !entry.is_reserved())
    }

    /// The reserved entries, by role.
    pub fn reservations(&self) -> BTreeMap<String, Resources> {
        self.group(Entry::reservation_role)
    }

    /// The allocated entries, by role.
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

    /// The entries that may be taken back at any time.
    pub fn revocable(&self) -> Resources {
        self.filter(Entry::is_revocable)
    }

    /// The entries that may not be taken back.
    pub fn non_revocable(&self) -> Resources {
        self.filter(|entry| !entry.is_revocable())
    }

    /// The entries that several tasks may hold.
    pub fn shared(&self) -> Resources {
        self.filter(Entry::is_shared)
    }

    /// The entries that only one task may hold.
    pub fn non_shared(&self) -> Resources {
        self.filter(|entry| !entry.is_shared())
    }

    /// The entries with an amount.
    pub fn scalars(&self) -> Resources {
        self.filter(|entry| entry.scalar().is_some())
    }

    /// What an agent has to checkpoint: see [`Entry::needs_checkpointing`].
    pub fn checkpointed(&self) -> Resources {
        self.filter(Entry::needs_checkpointing)
    }

    /// The role that everything is allocated to; `None` if there is none, or several.
    pub fn allocation_role(&self) -> Option<&str> {
        let role = self.entries.first()?.allocated_to();
        role.filter(|_| self.entries.iter().all(|entry| entry.allocated_to() == role))
    }

    /// Allocates everything to `role`. Pass an `Arc<str>` to share the text between calls.
    pub fn allocated(mut self, role: impl Into<Arc<str>>) -> Resources {
        self.set_role(Some(&role.into()));
        self
    }

    /// Removes the role that it is allocated to.
    pub fn unallocated(mut self) -> Resources {
        self.set_role(None);
        self
    }

    fn set_role(&mut self, role: Option<&Arc<str>>) {
        let Some(first) = self.entries.first() else { return };
        // Entries that differed only in their role now match, and have to be added up.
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
