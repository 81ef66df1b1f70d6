//! [`Resources`]: a list of resources that can be added, subtracted and compared.

use std::fmt;
use std::ops::{Add, AddAssign, Sub, SubAssign};

use super::metadata::Divisibility;
use super::{Entry, Name, Quantities, Ranges, Scalar, Set, Value};

/// A normalized list of resources: no entry is empty, and no two divisible entries differ only in amount.
///
/// Adding merges entries that differ only in amount. Persistent volumes and whole disks are indivisible and
/// are never merged. Shared resources are reference-counted. Two `Resources` are equal if each contains the
/// other.
///
/// The counterpart in Apache Mesos is `src/common/resources.cpp`.
#[derive(Clone, Debug, Default)]
pub struct Resources {
    pub(super) entries: Vec<Entry>,
}

impl Resources {
    /// Creates an empty list.
    pub const fn new() -> Resources {
        Resources { entries: Vec::new() }
    }

    /// Returns true if there are no resources.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Iterates over the entries.
    pub fn iter(&self) -> std::slice::Iter<'_, Entry> {
        self.entries.iter()
    }

    /// Adds one entry.
    pub fn push(&mut self, entry: Entry) {
        self.push_at(entry, 0);
    }

    /// Adds an entry, starting the search for a match at index `hint`.
    fn push_at(&mut self, mut entry: Entry, hint: usize) {
        if entry.is_empty() {
            return;
        }
        let unit = entry.unit();
        let like = if unit == Divisibility::Whole { None } else { self.position(&entry, hint) };
        match like {
            Some(i) if unit == Divisibility::Shared => {
                let copies = &mut self.entries[i].copies;
                *copies = copies.saturating_add(entry.copies);
            }
            Some(i) => self.entries[i].value.add(&entry.value),
            None => {
                self.share_metadata(&mut entry);
                self.entries.push(entry);
            }
        }
    }

    /// Deduplicates the metadata of `entry` against equal metadata already in the list.
    fn share_metadata(&self, entry: &mut Entry) {
        // The volume's mount settings are ignored by comparisons but must be preserved.
        if entry.metadata.is_none() || entry.disk().is_some() {
            return;
        }
        // Entries with equal metadata usually follow each other.
        let _ = self.entries.iter().rev().any(|known| entry.share_metadata(known));
    }

    /// Subtracts one entry, saturating at zero.
    pub fn subtract(&mut self, entry: &Entry) {
        if let Some(gone) = self.subtract_at(entry, 0) {
            self.entries.remove(gone);
        }
    }

    /// Subtracts an entry. If the matching entry becomes empty, returns its index for the caller to remove.
    /// Until then it stays in place with zero copies, so that other indices remain valid.
    fn subtract_at(&mut self, entry: &Entry, hint: usize) -> Option<usize> {
        let i = self.position(entry, hint)?;
        let mine = &mut self.entries[i];
        let gone = match entry.unit() {
            Divisibility::Whole => true,
            Divisibility::Shared => {
                mine.copies = mine.copies.saturating_sub(entry.copies);
                mine.copies == 0
            }
            Divisibility::Divisible if mine.value == entry.value => true,
            Divisibility::Divisible => {
                mine.value.subtract(&entry.value);
                mine.is_empty()
            }
        };
        if gone {
            mine.copies = 0;
        }
        gone.then_some(i)
    }

    /// Returns the index of the entry that matches `entry`. Two lists usually have nearly the same order, so
    /// the search expands outwards from `hint`.
    fn position(&self, entry: &Entry, hint: usize) -> Option<usize> {
        let found = |i: usize| {
            let mine = self.entries.get(i)?;
            (mine.copies > 0 && mine.matches(entry)).then_some(i)
        };
        let hint = hint.min(self.entries.len());
        found(hint).or_else(|| {
            let further = hint.max(self.entries.len() - hint);
            (1..=further).find_map(|by| hint.checked_sub(by).and_then(found).or_else(|| found(hint + by)))
        })
    }

    /// Returns true if `entry` is fully contained in these resources.
    pub fn contains_entry(&self, entry: &Entry) -> bool {
        self.contains_at(entry, 0)
    }

    fn contains_at(&self, entry: &Entry, hint: usize) -> bool {
        entry.is_empty()
            || self.position(entry, hint).is_some_and(|i| {
                let mine = &self.entries[i];
                match entry.unit() {
                    Divisibility::Whole => true,
                    Divisibility::Shared => mine.copies >= entry.copies,
                    Divisibility::Divisible => mine.value.contains(&entry.value),
                }
            })
    }

    /// Returns true if `other` is fully contained in these resources.
    pub fn contains(&self, other: &Resources) -> bool {
        // Each entry of `other` needs a distinct matching entry.
        other.entries.len() <= self.entries.len()
            && other.entries.iter().enumerate().all(|(i, entry)| {
                self.contains_at(entry, i)
                    && (entry.unit() != Divisibility::Whole || self.count(entry) >= other.count(entry))
            })
    }

    fn count(&self, entry: &Entry) -> usize {
        self.entries.iter().filter(|mine| mine.matches(entry)).count()
    }

    /// Returns true if the two overlap in a scalar of the same kind, a range, a set item or a volume.
    pub fn intersects(&self, other: &Resources) -> bool {
        other.entries.iter().enumerate().any(|(hint, entry)| self.intersects_at(entry, hint))
    }

    /// Returns true if `entry` overlaps these resources; see [`Resources::intersects`].
    pub fn intersects_entry(&self, entry: &Entry) -> bool {
        self.intersects_at(entry, 0)
    }

    fn intersects_at(&self, entry: &Entry, hint: usize) -> bool {
        self.position(entry, hint).is_some_and(|i| match (&self.entries[i].value, &entry.value) {
            (Value::Ranges(a), Value::Ranges(b)) => a.intersects(b),
            (Value::Set(a), Value::Set(b)) => a.intersects(b),
            _ => true,
        })
    }

    /// Returns `self - other`, or `None` if `other` is not contained in `self`.
    pub fn checked_sub(&self, other: &Resources) -> Option<Resources> {
        self.contains(other).then(|| self.clone() - other)
    }

    /// Returns the sum of a scalar resource over all entries, regardless of role.
    pub fn scalar(&self, name: &Name) -> Scalar {
        self.named(name).filter_map(Entry::scalar).sum()
    }

    /// Returns the union of a ranges resource over all entries.
    pub fn ranges(&self, name: &Name) -> Ranges {
        self.named(name).fold(Ranges::default(), |mut all, entry| {
            if let Value::Ranges(ranges) = &entry.value {
                all.add(ranges);
            }
            all
        })
    }

    /// Returns the union of a set resource over all entries.
    pub fn set(&self, name: &Name) -> Set {
        self.named(name).fold(Set::default(), |mut all, entry| {
            if let Value::Set(items) = &entry.value {
                all.add(items);
            }
            all
        })
    }

    fn named(&self, name: &Name) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(move |entry| entry.name == *name)
    }

    /// Returns the number of CPUs.
    pub fn cpus(&self) -> Scalar {
        self.scalar(&Name::CPUS)
    }

    /// Returns the number of GPUs.
    pub fn gpus(&self) -> Scalar {
        self.scalar(&Name::GPUS)
    }

    /// Returns the memory, in megabytes.
    pub fn mem(&self) -> Scalar {
        self.scalar(&Name::MEM)
    }

    /// Returns the disk space, in megabytes.
    pub fn disk(&self) -> Scalar {
        self.scalar(&Name::DISK)
    }

    /// Returns the port ranges.
    pub fn ports(&self) -> Ranges {
        self.ranges(&Name::PORTS)
    }

    /// Returns true if every quantity in `least` is met, counted as in [`Resources::quantities`].
    pub fn reach(&self, least: &Quantities) -> bool {
        least.iter().all(|(name, least)| {
            self.named(name).map(|entry| entry.value.quantity()).sum::<Scalar>() >= least
        })
    }

    /// Returns the amounts by name. Ranges and sets count their elements. A shared resource counts once,
    /// regardless of the number of copies.
    pub fn quantities(&self) -> Quantities {
        let mut quantities = Quantities::new();
        for entry in &self.entries {
            quantities.increase(&entry.name, entry.value.quantity());
        }
        quantities
    }

    /// Returns the scalar amounts by name, which is all that shares and quotas consider. A shared resource
    /// counts once.
    pub fn scalar_quantities(&self) -> Quantities {
        let mut quantities = Quantities::new();
        for entry in &self.entries {
            if let Value::Scalar(amount) = entry.value {
                quantities.increase(&entry.name, amount);
            }
        }
        quantities
    }
}

impl FromIterator<Entry> for Resources {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Resources {
        let mut resources = Resources::new();
        resources.extend(entries);
        resources
    }
}

impl Extend<Entry> for Resources {
    fn extend<I: IntoIterator<Item = Entry>>(&mut self, entries: I) {
        for entry in entries {
            self.push(entry);
        }
    }
}

impl<'a> IntoIterator for &'a Resources {
    type Item = &'a Entry;
    type IntoIter = std::slice::Iter<'a, Entry>;
    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl IntoIterator for Resources {
    type Item = Entry;
    type IntoIter = std::vec::IntoIter<Entry>;
    fn into_iter(self) -> Self::IntoIter {
        self.entries.into_iter()
    }
}

impl AddAssign<&Resources> for Resources {
    fn add_assign(&mut self, other: &Resources) {
        if self.is_empty() {
            self.clone_from(other);
            return;
        }
        for (i, entry) in other.entries.iter().enumerate() {
            // Avoid cloning an entry that has a match.
            match (entry.unit(), self.position(entry, i)) {
                (Divisibility::Divisible, Some(at)) => self.entries[at].value.add(&entry.value),
                _ => self.push_at(entry.clone(), i),
            }
        }
    }
}

impl AddAssign for Resources {
    fn add_assign(&mut self, other: Resources) {
        if self.is_empty() {
            *self = other;
            return;
        }
        for (i, entry) in other.entries.into_iter().enumerate() {
            self.push_at(entry, i);
        }
    }
}

/// Saturates at zero. Use [`Resources::checked_sub`] to detect underflow.
impl SubAssign<&Resources> for Resources {
    fn sub_assign(&mut self, other: &Resources) {
        if self.entries == other.entries {
            self.entries.clear();
            return;
        }
        let mut some_gone = false;
        for (i, entry) in other.entries.iter().enumerate() {
            some_gone |= self.subtract_at(entry, i).is_some();
        }
        if some_gone {
            self.entries.retain(|entry| entry.copies > 0);
        }
    }
}

impl Add<&Resources> for Resources {
    type Output = Resources;
    fn add(mut self, other: &Resources) -> Resources {
        self += other;
        self
    }
}

/// Saturates at zero. Use [`Resources::checked_sub`] to detect underflow.
impl Sub<&Resources> for Resources {
    type Output = Resources;
    fn sub(mut self, other: &Resources) -> Resources {
        self -= other;
        self
    }
}

impl PartialEq for Resources {
    fn eq(&self, other: &Resources) -> bool {
        self.entries.len() == other.entries.len()
            && (self.entries == other.entries || (self.contains(other) && other.contains(self)))
    }
}

impl Eq for Resources {}

/// Formats the entries joined by `; `, or `{}` if there are none.
impl fmt::Display for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str("{}");
        }
        for (i, entry) in self.entries.iter().enumerate() {
            let separator = if i == 0 { "" } else { "; " };
            write!(f, "{separator}{entry}")?;
        }
        Ok(())
    }
}
