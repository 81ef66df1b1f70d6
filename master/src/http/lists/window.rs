//! A window: some rows of a filtered and sorted list.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::HashMap;

use libprocess::quoted;
use web::json::Object;

use super::filter::{self, Filter};
use super::value::{Row, Value};

/// The most rows of one window.
pub(crate) const ROWS_MAX: usize = 1000;
/// Terms that would narrow the filter, in one answer.
const FACETS_MAX: usize = 6;

/// How many rows are kept at least before the last ones are dropped.
const SPARE_ROWS: usize = 1000;
/// How many values are searched one by one.
const FEW: usize = 16;

/// Which window of a list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Query {
    pub(crate) filter: Filter,
    /// A column, with `-` in front if descending. Empty for the usual order.
    pub(crate) sort: String,
    pub(crate) from: usize,
    pub(crate) rows: usize,
}

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Window {
    /// All rows of the list.
    pub(crate) total: usize,
    pub(crate) matching: usize,
    /// Terms that would narrow the filter, with what they would leave.
    pub(crate) facets: Vec<(String, usize)>,
    /// Each as JSON.
    pub(crate) rows: Vec<Vec<u8>>,
}

impl Query {
    /// The window of a list. `now` is in seconds since 1970. `has_attribute` tells whether any agent has it.
    ///
    /// # Errors
    /// A text for the reader, if the query names an unknown column.
    pub(crate) fn window<'a, R: Row<'a>>(
        &self,
        list: impl Iterator<Item = R>,
        now: f64,
        has_attribute: impl Fn(&str) -> bool,
    ) -> Result<Window, String> {
        if let Some(key) = self.filter.attributes::<R>().find(|key| !R::HAS_ATTRIBUTES || !has_attribute(key))
        {
            return Err(filter::unknown::<R>(key));
        }
        if let Some(state) = self.filter.unknown_state(R::STATE_NAMES) {
            return Err(format!(
                "`{}` is no state here; there are {}",
                quoted(state),
                R::STATE_NAMES.join(", ")
            ));
        }
        let (column, descending) = self.order::<R>()?;
        let order = |(one, a): &(Value<'a>, R), (other, b): &(Value<'a>, R)| -> Ordering {
            one.order(other, descending).then_with(|| a.value(R::ID).order(&b.value(R::ID), false))
        };
        let mut facets = Facets::of::<R>(&self.filter, self.from == 0);
        let (mut total, mut matching) = (0, 0);
        // Only the rows up to the end of the window are kept, and only the window is sorted.
        let end = self.from.saturating_add(self.rows).max(1);
        let cut = |kept: &mut Vec<(Value<'a>, R)>| {
            kept.select_nth_unstable_by(end - 1, order);
            kept.truncate(end);
        };
        let mut kept: Vec<(Value<'a>, R)> = Vec::new();
        let mut last = None;
        for row in list {
            total += 1;
            if !self.filter.keeps(&row, now) {
                continue;
            }
            matching += 1;
            facets.count(&row);
            let row = (row.value(column), row);
            if last.is_some_and(|last: usize| order(&row, &kept[last]).is_gt()) {
                continue;
            }
            kept.push(row);
            if kept.len() >= end.saturating_mul(2).saturating_add(SPARE_ROWS) {
                cut(&mut kept);
                last = Some(end - 1);
            }
        }
        if kept.len() > end {
            cut(&mut kept);
        }
        let facets = facets.terms();
        if self.from >= kept.len() {
            kept.clear();
        } else if self.from > 0 {
            kept.select_nth_unstable_by(self.from, order);
            kept.drain(..self.from);
        }
        kept.sort_unstable_by(order);
        Ok(Window { total, matching, facets, rows: kept.iter().map(|(_, row)| json(row)).collect() })
    }

    fn order<'a, R: Row<'a>>(&self) -> Result<(&'static str, bool), String> {
        let sort = if self.sort.is_empty() { R::ORDER } else { &self.sort };
        let (name, descending) = sort.strip_prefix('-').map_or((sort, false), |name| (name, true));
        let column = R::COLUMNS.iter().find(|column| **column == name);
        let column = column.ok_or_else(|| {
            format!("`{}` is no column; sort by one of {}", quoted(name), R::COLUMNS.join(", "))
        })?;
        Ok((column, descending))
    }
}

/// Counts the values of a column, from which terms are proposed.
struct Facets<'a> {
    /// Of the first column that has several values, and of those before it.
    columns: Vec<(&'static str, Counts<'a>)>,
}

/// How often each text was seen. Most columns have few, which are found faster in a list.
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
        } else if self.few.len() < FEW {
            self.few.push((text, 1));
        } else {
            *self.others.entry(text).or_default() += 1;
        }
    }
}

fn json<'a, R: Row<'a>>(row: &R) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    let mut object = Object::new(&mut out);
    for column in R::COLUMNS {
        match row.value(column) {
            Value::Absent => {}
            value => object.serialize(column, &value),
        }
    }
    object.end();
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Copy)]
    struct Number(usize);

    impl Row<'static> for Number {
        const COLUMNS: &'static [&'static str] = &["id", "state", "size"];
        const ORDER: &'static str = "-size";
        const FACETS: &'static [&'static str] = &["state"];
        const STATE_NAMES: &'static [&'static str] = &["fizz", "plain"];

        fn value(&self, column: &str) -> Value<'static> {
            match column {
                "id" => Value::text(format!("n{}", self.0)),
                "state" => Value::text(if self.0.is_multiple_of(3) { "fizz" } else { "plain" }),
                "size" if self.0.is_multiple_of(10) => Value::Absent,
                _ => Value::Count(self.0 / 10),
            }
        }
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
    fn terms_that_would_narrow_the_filter_are_proposed() {
        let facets = |filter: &str| window(&query(filter, "", 0, 1)).facets;
        assert_eq!(facets(""), [("state:plain".to_owned(), 66), ("state:fizz".to_owned(), 34)]);
        assert_eq!(facets("state:fizz"), []);
    }

    #[test]
    fn unknown_columns_are_refused_with_the_known_ones() {
        let refused = |filter: &str, sort: &str| {
            query(filter, sort, 0, 1).window((0..3).map(Number), 0.0, |_| true).unwrap_err()
        };
        assert_eq!(refused("", "-weight"), "`weight` is no column; sort by one of id, state, size");
        assert_eq!(refused("state:fizz,buzz", ""), "`buzz` is no state here; there are fizz, plain");
        assert_eq!(refused("stat:x", ""), "`stat:` is unknown; a filter has words, and id:, state:, size:");
    }
}
