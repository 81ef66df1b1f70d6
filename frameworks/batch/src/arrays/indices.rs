//! The numbers of the steps: `1-100`, `0-30:10`, `1,5,9-12`.

use std::fmt;
use std::str::FromStr;

/// The most steps of an array.
const STEPS_MAX: u64 = 10_000_000;

/// Numbers of steps, in ranges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Steps {
    text: String,
    /// First, last, and the distance between two.
    ranges: Vec<(u64, u64, u64)>,
}

impl Steps {
    /// The numbers in their order.
    pub fn iter(&self) -> impl Iterator<Item = u64> {
        self.ranges.iter().flat_map(|(first, last, by)| {
            std::iter::successors(Some(*first), |step| step.checked_add(*by)).take_while(|step| step <= last)
        })
    }

    /// How many there are.
    pub fn n(&self) -> u64 {
        self.ranges.iter().map(|(first, last, by)| (last - first) / by + 1).sum()
    }
}

impl FromStr for Steps {
    type Err = String;

    fn from_str(text: &str) -> Result<Steps, String> {
        let range = |part: &str| {
            let (range, by) = part.split_once(':').unwrap_or((part, "1"));
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let (first, last, by) = (first.parse().ok()?, last.parse().ok()?, by.parse().ok()?);
            (first <= last && by > 0).then_some((first, last, by))
        };
        let ranges: Option<Vec<(u64, u64, u64)>> = text.split(',').map(range).collect();
        let mut ranges =
            ranges.ok_or_else(|| format!("`{text}` are no numbers; expected such as 1-100 or 1,5,9-12"))?;
        // A number that appears twice would have two results.
        ranges.sort_unstable();
        if ranges.windows(2).any(|pair| pair[1].0 <= pair[0].1) {
            return Err(format!("`{text}` has ranges that overlap"));
        }
        let steps = Steps { text: text.to_owned(), ranges };
        let n = steps
            .ranges
            .iter()
            .fold(0, |n: u64, (first, last, by)| n.saturating_add((last - first) / by).saturating_add(1));
        if n > STEPS_MAX {
            return Err(format!("`{text}` are {n} steps; at most {STEPS_MAX} are possible"));
        }
        Ok(steps)
    }
}

impl fmt::Display for Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read() {
        let all =
            |text: &str| text.parse::<Steps>().map(|steps| (steps.n(), steps.iter().collect::<Vec<_>>()));
        assert_eq!(all("1-4"), Ok((4, vec![1, 2, 3, 4])));
        assert_eq!(all("7,0-25:10,3"), Err("`7,0-25:10,3` has ranges that overlap".to_owned()));
        assert_eq!(all("30,0-25:10"), Ok((4, vec![0, 10, 20, 30])));
        for text in ["", "a", "4-1", "1-2:0", "1,1", "1-99999999999", "-3", "0-18446744073709551615"] {
            assert!(all(text).is_err(), "{text}");
        }
    }
}
