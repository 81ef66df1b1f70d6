//! Sets of array indices.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The maximum number of indices that the strided ranges of one text expand to. Each is stored separately.
const STRIDED_MAX: u64 = 100_000;

/// A set of array indices, stored as ranges. Its text and its JSON are a list such as `1-100,200`. The parser also accepts
/// strides: `0-30:10`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
pub struct IndexSet {
    /// The last index of each range, by its first index. Ranges neither overlap nor touch.
    ranges: BTreeMap<u32, u32>,
    len: u64,
}

/// Why a text is not an [`IndexSet`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum IndexSetError {
    #[error(
        "`{0}` is not an index or a range up to 4294967295; expected for example 1-100, 0-30:10 or 1,5,9-12"
    )]
    Syntax(String),
    #[error("ranges with a stride can have at most {STRIDED_MAX} indices; use consecutive indices")]
    TooManyStrided,
}

fn count(first: u32, last: u32) -> u64 {
    u64::from(last - first) + 1
}

impl IndexSet {
    /// Returns the number of indices, in constant time.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Returns whether the set has no index.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the lowest index.
    pub fn first(&self) -> Option<u32> {
        self.ranges.keys().next().copied()
    }

    /// Returns the highest index.
    pub fn last(&self) -> Option<u32> {
        self.ranges.values().next_back().copied()
    }

    /// Returns whether `index` is in the set.
    pub fn contains(&self, index: u32) -> bool {
        self.last_overlap(index, index).is_some()
    }

    /// Iterates over the ranges in ascending order.
    pub fn ranges(&self) -> impl ExactSizeIterator<Item = RangeInclusive<u32>> {
        self.ranges.iter().map(|(first, last)| *first..=*last)
    }

    /// Iterates over the indices in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u32> {
        self.ranges().flatten()
    }

    /// Returns the number of indices below `index`. Takes time linear in the number of ranges.
    pub fn rank(&self, index: u32) -> u64 {
        self.ranges.range(..index).map(|(first, last)| count(*first, (*last).min(index - 1))).sum()
    }

    /// Adds an index. Returns whether it is new.
    pub fn insert(&mut self, index: u32) -> bool {
        let before = self.len;
        self.insert_range(index..=index);
        self.len != before
    }

    /// Removes an index. Returns whether it was in the set.
    pub fn remove(&mut self, index: u32) -> bool {
        let before = self.len;
        self.remove_range(index..=index);
        self.len != before
    }

    /// Removes and returns the lowest index.
    pub fn pop_first(&mut self) -> Option<u32> {
        self.first().inspect(|index| _ = self.remove(*index))
    }

    /// Adds all indices of `other`.
    pub fn insert_all(&mut self, other: &IndexSet) {
        other.ranges().for_each(|range| self.insert_range(range));
    }

    /// Removes all indices of `other`.
    pub fn remove_all(&mut self, other: &IndexSet) {
        other.ranges().for_each(|range| self.remove_range(range));
    }

    /// Returns the indices that are not in `other`.
    #[must_use]
    pub fn difference(&self, other: &IndexSet) -> IndexSet {
        let mut rest = self.clone();
        rest.remove_all(other);
        rest
    }

    /// Returns the indices that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &IndexSet) -> IndexSet {
        let (few, many) = if self.ranges.len() <= other.ranges.len() { (self, other) } else { (other, self) };
        let mut common = IndexSet::default();
        for (first, last) in &few.ranges {
            for (start, end) in many.ranges.range(..=last).rev().take_while(|(_, end)| *end >= first) {
                common.insert_range(*start.max(first)..=*end.min(last));
            }
        }
        common
    }

    fn insert_range(&mut self, range: RangeInclusive<u32>) {
        let (mut first, mut last) = range.into_inner();
        while let Some((start, end)) = self.last_overlap(first.saturating_sub(1), last.saturating_add(1)) {
            self.ranges.remove(&start);
            self.len -= count(start, end);
            (first, last) = (first.min(start), last.max(end));
        }
        self.ranges.insert(first, last);
        self.len += count(first, last);
    }

    fn remove_range(&mut self, range: RangeInclusive<u32>) {
        let (first, last) = range.into_inner();
        while let Some((start, end)) = self.last_overlap(first, last) {
            self.ranges.remove(&start);
            self.len -= count(start.max(first), end.min(last));
            if start < first {
                self.ranges.insert(start, first - 1);
            }
            if end > last {
                self.ranges.insert(last + 1, end);
            }
        }
    }

    /// Returns the highest range that overlaps `first..=last`.
    fn last_overlap(&self, first: u32, last: u32) -> Option<(u32, u32)> {
        let (start, end) = self.ranges.range(..=last).next_back()?;
        (*end >= first).then_some((*start, *end))
    }
}

impl From<RangeInclusive<u32>> for IndexSet {
    fn from(range: RangeInclusive<u32>) -> IndexSet {
        let mut set = IndexSet::default();
        if !range.is_empty() {
            set.insert_range(range);
        }
        set
    }
}

impl FromIterator<u32> for IndexSet {
    fn from_iter<I: IntoIterator<Item = u32>>(indices: I) -> IndexSet {
        let mut set = IndexSet::default();
        indices.into_iter().for_each(|index| _ = set.insert(index));
        set
    }
}

impl FromStr for IndexSet {
    type Err = IndexSetError;

    /// An empty text is the empty set. Ranges may overlap.
    fn from_str(text: &str) -> Result<IndexSet, IndexSetError> {
        let parse = |part: &str| {
            let (range, stride) = part.split_once(':').unwrap_or((part, "1"));
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let parsed: (u32, u32, u32) = (first.parse().ok()?, last.parse().ok()?, stride.parse().ok()?);
            Some(parsed).filter(|(first, last, stride)| first <= last && *stride > 0)
        };
        let (mut set, mut n_strided) = (IndexSet::default(), 0);
        for part in text.split(',').filter(|_| !text.is_empty()) {
            let (first, last, stride) = parse(part).ok_or_else(|| IndexSetError::Syntax(part.to_owned()))?;
            if stride == 1 {
                set.insert_range(first..=last);
                continue;
            }
            n_strided += count(first, last).div_ceil(stride.into());
            if n_strided > STRIDED_MAX {
                return Err(IndexSetError::TooManyStrided);
            }
            (first..=last).step_by(stride as usize).for_each(|index| _ = set.insert(index));
        }
        Ok(set)
    }
}

impl fmt::Display for IndexSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, (first, last)) in self.ranges.iter().enumerate() {
            write!(f, "{}{first}", if n == 0 { "" } else { "," })?;
            if first < last {
                write!(f, "-{last}")?;
            }
        }
        Ok(())
    }
}

impl TryFrom<String> for IndexSet {
    type Error = IndexSetError;

    /// Rejects strides, with which a few bytes of a request would expand to megabytes.
    fn try_from(text: String) -> Result<IndexSet, IndexSetError> {
        match text.split(',').find(|part| part.contains(':')) {
            Some(part) => Err(IndexSetError::Syntax(part.to_owned())),
            None => text.parse(),
        }
    }
}

impl From<IndexSet> for String {
    fn from(set: IndexSet) -> String {
        set.to_string()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn lists_are_parsed_and_merged() {
        assert_eq!("30,0-25:10,1-3,2".parse::<IndexSet>().unwrap().to_string(), "0-3,10,20,30");
        assert_eq!("0-4294967295".parse::<IndexSet>().unwrap().len(), 1 << 32);
        for text in ["a", "4-1", "1-2:0", "1,", "1-99999999999", "-3", "0-4000000000:2"] {
            assert!(text.parse::<IndexSet>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn behaves_like_a_plain_set(changes in prop::collection::vec((any::<bool>(), 0..40_u32, 0..6_u32), 0..30)) {
            let (mut set, mut model) = (IndexSet::default(), BTreeSet::new());
            for (adds, first, extra) in changes {
                let range = first..=first + extra;
                if adds {
                    set.insert_all(&range.clone().into());
                    model.extend(range);
                } else {
                    set.remove_all(&range.clone().into());
                    model.retain(|index| !range.contains(index));
                }
                prop_assert!(set.iter().eq(model.iter().copied()));
                prop_assert!(set.intersection(&(9..=25).into()).iter().eq(model.range(9..=25).copied()));
                prop_assert_eq!(set.len(), model.len() as u64);
                prop_assert_eq!(set.rank(20), model.range(..20).count() as u64);
                prop_assert_eq!(&set.to_string().parse::<IndexSet>().unwrap(), &set);
            }
        }
    }
}
