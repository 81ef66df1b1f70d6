//! A window: a range of rows from a filtered and sorted list.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::HashMap;
use std::ops::Range;

use mesos_api::filter::{Filter, sort_order};

use super::error::QueryError;
use super::value::{Filtered, Row, Value};

/// Maximum number of rows in one window.
pub(crate) const ROWS_MAX: usize = 1000;
/// Maximum number of suggested filter terms in one response.
const FACETS_MAX: usize = 6;

/// Extra candidate rows buffered before the buffer is trimmed.
const SPARE_ROWS: usize = 1000;
/// Number of rows whose sort keys are read together.
const BATCH_ROWS: usize = 64;
/// Number of rows from which [`narrow`] estimates the bounds of a window.
const SAMPLE_ROWS: usize = 2048;
/// Sampled rows between the window and each bound. The standard deviation of a sampled rank is at most 23.
const SAMPLE_MARGIN: usize = 80;
/// Number of distinct values counted by linear search before a hash map is used.
const LINEAR_SEARCH_MAX: usize = 16;

/// Selects a window of a list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Query {
    pub(crate) filter: Filter,
    /// A column name, with a leading `-` for descending order. Empty for the default order.
    pub(crate) sort: String,
    pub(crate) from: usize,
    pub(crate) rows: usize,
}

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Window {
    /// The number of rows before filtering.
    pub(crate) total: usize,
    pub(crate) matching: usize,
    /// Suggested terms that would narrow the filter, each with its row count.
    pub(crate) facets: Vec<(String, usize)>,
    /// The rows, each encoded as JSON.
    pub(crate) rows: Vec<Vec<u8>>,
}

impl Query {
    /// Filters, sorts and slices `list`. `now` is in Unix seconds. `has_attribute` tells whether any agent
    /// has an attribute.
    ///
    /// # Errors
    ///
    /// Returns a message for the user if the query names an unknown column or state.
    pub(crate) fn window<'a, R: Row<'a>>(
        &self,
        list: impl Iterator<Item = R>,
        now: f64,
        has_attribute: impl Fn(&str) -> bool,
    ) -> Result<Window, QueryError> {
        self.filter.check(R::COLUMNS, R::HAS_ATTRIBUTES.then_some(&has_attribute))?;
        if let Some(state) = self.filter.unknown_state(R::STATE_NAMES) {
            return Err(QueryError::UnknownState { state: state.to_owned(), states: R::STATE_NAMES });
        }
        let (column, descending) = self.order::<R>()?;
        let order = |(one, a): &(Value<'a>, R), (other, b): &(Value<'a>, R)| -> Ordering {
            one.order(other, descending).then_with(|| a.value(R::ID).order(&b.value(R::ID), false))
        };
        let mut facets = Facets::of::<R>(&self.filter, self.from == 0);
        let (mut total, mut matching) = (0, 0);
        // Only the rows up to the end of the window are kept, and only the window is sorted.
        let end = self.from.saturating_add(self.rows).max(1);
        let cut = |kept: &mut Vec<(Value<'a>, R)>, end: usize| {
            kept.select_nth_unstable_by(end - 1, order);
            kept.truncate(end);
        };
        let mut kept: Vec<(Value<'a>, R)> = Vec::new();
        let mut last = None;
        let mut list =
            list.inspect(|_| total += 1).filter(|row| self.filter.matches(&Filtered(row), now)).fuse();
        let (mut rows, mut batch) = (Vec::new(), Vec::new());
        loop {
            rows.extend(list.by_ref().take(BATCH_ROWS));
            if rows.is_empty() {
                break;
            }
            matching += rows.len();
            // Reading a key usually misses the cache. In a loop that does nothing else, the misses overlap.
            batch.extend(rows.drain(..).map(|row| (row.value(column), row)));
            for row in batch.drain(..) {
                facets.count(&row.1);
                if last.is_some_and(|last: usize| order(&row, &kept[last]).is_gt()) {
                    continue;
                }
                kept.push(row);
                if kept.len() >= end.saturating_mul(2).saturating_add(SPARE_ROWS) {
                    cut(&mut kept, end);
                    last = Some(end - 1);
                }
            }
        }
        drop(list);
        let n_before = narrow(&mut kept, self.from.min(end - 1)..end, order);
        let (from, end) = (self.from - n_before, end - n_before);
        if kept.len() > end {
            cut(&mut kept, end);
        }
        let facets = facets.terms();
        if from >= kept.len() {
            kept.clear();
        } else if from > 0 {
            kept.select_nth_unstable_by(from, order);
            kept.drain(..from);
        }
        kept.sort_unstable_by(order);
        let rows = kept.iter().map(|(_, row)| mesos_api::json::to_vec(&row.view())).collect();
        Ok(Window { total, matching, facets, rows })
    }

    fn order<'a, R: Row<'a>>(&self) -> Result<(&'static str, bool), QueryError> {
        let sort = if self.sort.is_empty() { R::ORDER } else { &self.sort };
        Ok(sort_order(sort, R::COLUMNS)?)
    }
}

/// Removes most rows that do not sort into `window`, and returns how many of them sort before it. Removes nothing if
/// the sample misleads.
///
/// One pass against two bounds from a sample needs half the comparisons of a selection, and reads memory in order
/// (Floyd and Rivest, "Expected Time Bounds for Selection", 1975).
fn narrow<T>(rows: &mut Vec<T>, window: Range<usize>, order: impl Fn(&T, &T) -> Ordering) -> usize {
    let step = rows.len() / SAMPLE_ROWS;
    if step < 4 {
        return 0;
    }
    // The varying offset keeps a periodic list from biasing the sample.
    let mut sample: Vec<&T> = (0..SAMPLE_ROWS).map(|n| &rows[n * step + n % step]).collect();
    sample.sort_unstable_by(|one, other| order(one, other));
    let rank = |position: usize| position.min(rows.len()) * SAMPLE_ROWS / rows.len();
    let low = rank(window.start).checked_sub(SAMPLE_MARGIN).and_then(|n| sample.get(n));
    let high = sample.get(rank(window.end) + SAMPLE_MARGIN);
    let side = |row| match row {
        _ if low.is_some_and(|low| order(row, low).is_lt()) => Ordering::Less,
        _ if high.is_some_and(|high| order(row, high).is_gt()) => Ordering::Greater,
        _ => Ordering::Equal,
    };
    let sides: Vec<Ordering> = rows.iter().map(side).collect();
    let count = |side| sides.iter().filter(|it| **it == side).count();
    let (n_before, n_after) = (count(Ordering::Less), count(Ordering::Greater));
    if n_before > window.start || n_after > rows.len().saturating_sub(window.end) {
        return 0;
    }
    let mut sides = sides.into_iter();
    rows.retain(|_| sides.next() == Some(Ordering::Equal));
    n_before
}

/// Counts column values in order to suggest filter terms.
struct Facets<'a> {
    /// Counts for the first column with several distinct values, and for the columns before it.
    columns: Vec<(&'static str, Counts<'a>)>,
}

/// Occurrences per value. Most columns have few distinct values, for which a linear search is faster.
#[derive(Default)]
struct Counts<'a> {
    few: Vec<(Cow<'a, str>, usize)>,
    others: HashMap<Cow<'a, str>, usize>,
}

impl<'a> Facets<'a> {
    fn of<R: Row<'a>>(filter: &Filter, wanted: bool) -> Facets<'a> {
        let columns = R::FACETS.iter().filter(|column| wanted && !filter.names(column));
        Facets { columns: columns.map(|column| (*column, Counts::default())).collect() }
    }

    fn count<R: Row<'a>>(&mut self, row: &R) {
        let mut n_needed = self.columns.len();
        for (n, (column, counts)) in self.columns.iter_mut().enumerate() {
            if let Value::Text(text) = row.value(column) {
                counts.add(text);
            }
            if counts.few.len() > 1 {
                n_needed = n + 1;
                break;
            }
        }
        self.columns.truncate(n_needed);
    }

    fn terms(self) -> Vec<(String, usize)> {
        let Some((column, counts)) = self.columns.into_iter().find(|(_, counts)| counts.few.len() > 1) else {
            return Vec::new();
        };
        let mut counts: Vec<_> = counts.few.into_iter().chain(counts.others).collect();
        counts.sort_by(|(a, n), (b, m)| m.cmp(n).then_with(|| a.cmp(b)));
        counts.truncate(FACETS_MAX);
        let term = |value: &str| match value.contains(char::is_whitespace) {
            true => format!("{column}:\"{value}\""),
            false => format!("{column}:{value}"),
        };
        counts.into_iter().map(|(value, n)| (term(&value), n)).collect()
    }
}

impl<'a> Counts<'a> {
    fn add(&mut self, text: Cow<'a, str>) {
        if let Some((_, n)) = self.few.iter_mut().find(|(known, _)| *known == text) {
            *n += 1;
        } else if self.few.len() < LINEAR_SEARCH_MAX {
            self.few.push((text, 1));
        } else {
            *self.others.entry(text).or_default() += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lists::value::columns;

    #[derive(Clone, Copy)]
    struct Number(usize);

    #[derive(serde::Serialize)]
    struct NumberView<'a> {
        id: Cow<'a, str>,
        state: Cow<'a, str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        size: Option<usize>,
    }

    impl Row<'static> for Number {
        const ORDER: &'static str = "-size";
        const FACETS: &'static [&'static str] = &["state"];
        const STATE_NAMES: &'static [&'static str] = &["fizz", "plain"];

        columns!(row => NumberView<'static> {
            id: Text = Cow::from(format!("n{}", row.0));
            state: Text = Cow::from(if row.0.is_multiple_of(3) { "fizz" } else { "plain" });
            size: Count = (!row.0.is_multiple_of(10)).then_some(row.0 / 10);
        });
    }

    fn query(filter: &str, sort: &str, from: usize, rows: usize) -> Query {
        Query { filter: Filter::parse(filter).unwrap(), sort: sort.to_owned(), from, rows }
    }

    fn window(query: &Query) -> Window {
        query.window((0..100).map(Number), 0.0, |_| false).unwrap()
    }

    #[test]
    fn windows_next_to_each_other_are_the_whole_list_in_order() {
        for sort in ["", "size", "id", "-id"] {
            let whole = window(&query("fizz", sort, 0, ROWS_MAX));
            assert_eq!((whole.total, whole.matching, whole.rows.len()), (100, 34, 34));
            let parts: Vec<_> =
                (0..50).step_by(7).flat_map(|from| window(&query("fizz", sort, from, 7)).rows).collect();
            assert_eq!(parts, whole.rows, "sorted by `{sort}`");
        }
        let first = window(&query("", "", 0, 2)).rows;
        assert_eq!(String::from_utf8(first[1].clone()).unwrap(), r#"{"id":"n92","state":"plain","size":9}"#);
        assert_eq!(window(&query("", "", 99, 1)).rows, [br#"{"id":"n90","state":"fizz"}"#.to_vec()]);
        assert_eq!(window(&query("", "", 100, 5)).rows.len(), 0);
    }

    #[test]
    fn a_narrowed_list_contains_the_window() {
        const N: usize = 4 * SAMPLE_ROWS;
        let shuffled: Vec<_> = (0..N).map(|n| n * 4999 % N).collect();
        // Exactly the sampled rows are the smallest.
        let misleading: Vec<_> = (0..N).map(|n| if n % 4 == n / 4 % 4 { n } else { N + n }).collect();
        for (list, is_narrowed) in [(shuffled, true), (misleading, false)] {
            let mut sorted = list.clone();
            sorted.sort_unstable();
            for from in [0, N / 2, N - 10, N, 2 * N] {
                let mut rows = list.clone();
                let n_before = narrow(&mut rows, from..from + 60, usize::cmp);
                assert!(from != N / 2 || (rows.len() < N / 4) == is_narrowed);
                rows.sort_unstable();
                assert!(rows.iter().skip(from - n_before).take(60).eq(sorted.iter().skip(from).take(60)));
            }
        }
        let rows = |rows, from| {
            query("", "size", from, rows).window((0..N).map(Number), 0.0, |_| false).unwrap().rows
        };
        assert_eq!(rows(60, N / 2), rows(N, 0)[N / 2..][..60]);
    }

    #[test]
    fn terms_that_would_narrow_the_filter_are_proposed() {
        let facets = |filter: &str| window(&query(filter, "", 0, 1)).facets;
        assert_eq!(facets(""), [("state:plain".to_owned(), 66), ("state:fizz".to_owned(), 34)]);
        assert_eq!(facets("state:fizz"), []);
    }

    #[test]
    fn unknown_columns_are_refused_with_the_known_ones() {
        let refused = |filter: &str, sort: &str| {
            query(filter, sort, 0, 1).window((0..3).map(Number), 0.0, |_| true).unwrap_err().to_string()
        };
        assert_eq!(refused("", "-weight"), "`weight` is not a column; sort by one of id, state, size");
        assert_eq!(
            refused("state:fizz,buzz", ""),
            "`buzz` is not a valid state; expected one of fizz, plain"
        );
        assert_eq!(refused("stat:x", ""), "`stat:` is unknown; a filter has words, and id:, state:, size:");
    }
}
