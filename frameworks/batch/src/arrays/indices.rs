//! Parses array index ranges such as `1-100`, `0-30:10` and `1,5,9-12`.

use std::fmt;
use std::str::FromStr;

/// Maximum number of array tasks.
const INDICES_MAX: u64 = 10_000_000;

/// The indices of a job array, as non-overlapping ranges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArrayIndices {
    text: String,
    /// First index, last index and stride of each range.
    ranges: Vec<(u64, u64, u64)>,
}

impl ArrayIndices {
    /// Returns the indices in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u64> {
        self.ranges.iter().flat_map(|(first, last, by)| {
            std::iter::successors(Some(*first), |index| index.checked_add(*by))
                .take_while(|index| index <= last)
        })
    }

    /// Returns the number of indices.
    pub fn n(&self) -> u64 {
        self.ranges.iter().map(|(first, last, by)| (last - first) / by + 1).sum()
    }
}

/// Why a text is not a list of array indices.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum ArrayIndicesError {
    #[error("`{text}` is not a list of indices; expected for example 1-100 or 1,5,9-12")]
    Syntax { text: String },
    #[error("`{text}` has ranges that overlap")]
    Overlap { text: String },
    #[error("`{text}` has {n} tasks; the maximum is {INDICES_MAX}")]
    TooMany { text: String, n: u64 },
}

impl FromStr for ArrayIndices {
    type Err = ArrayIndicesError;

    fn from_str(text: &str) -> Result<ArrayIndices, ArrayIndicesError> {
        let range = |part: &str| {
            let (range, by) = part.split_once(':').unwrap_or((part, "1"));
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let (first, last, by) = (first.parse().ok()?, last.parse().ok()?, by.parse().ok()?);
            (first <= last && by > 0).then_some((first, last, by))
        };
        let ranges: Option<Vec<(u64, u64, u64)>> = text.split(',').map(range).collect();
        let mut ranges = ranges.ok_or_else(|| ArrayIndicesError::Syntax { text: text.to_owned() })?;
        // A duplicate index would get two results.
        ranges.sort_unstable();
        if ranges.windows(2).any(|pair| pair[1].0 <= pair[0].1) {
            return Err(ArrayIndicesError::Overlap { text: text.to_owned() });
        }
        let indices = ArrayIndices { text: text.to_owned(), ranges };
        let n = indices
            .ranges
            .iter()
            .fold(0, |n: u64, (first, last, by)| n.saturating_add((last - first) / by).saturating_add(1));
        if n > INDICES_MAX {
            return Err(ArrayIndicesError::TooMany { text: text.to_owned(), n });
        }
        Ok(indices)
    }
}

impl fmt::Display for ArrayIndices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_parsed() {
        let all = |text: &str| {
            text.parse::<ArrayIndices>().map(|indices| (indices.n(), indices.iter().collect::<Vec<_>>()))
        };
        assert_eq!(all("1-4"), Ok((4, vec![1, 2, 3, 4])));
        assert_eq!(all("7,0-25:10,3"), Err(ArrayIndicesError::Overlap { text: "7,0-25:10,3".to_owned() }));
        assert_eq!(all("30,0-25:10"), Ok((4, vec![0, 10, 20, 30])));
        for text in ["", "a", "4-1", "1-2:0", "1,1", "1-99999999999", "-3", "0-18446744073709551615"] {
            assert!(all(text).is_err(), "{text}");
        }
    }
}
