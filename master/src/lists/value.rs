//! The `Row` trait and cell values, with their ordering and JSON encoding.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;

use mesos_api::views::Amounts;
use serde::Serialize;

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Value<'a> {
    Absent,
    Text(Cow<'a, str>),
    Count(usize),
    Number(f64),
    /// Unix time in seconds.
    Time(f64),
    Texts(Vec<Cow<'a, str>>),
    Named(BTreeMap<Cow<'a, str>, Cow<'a, str>>),
    Amounts(Amounts<'a>),
}

impl<'a> Value<'a> {
    /// Wraps a required or optional field in the variant `kind`. `None` becomes [`Value::Absent`].
    pub(crate) fn of<T>(kind: impl FnOnce(T) -> Self, field: impl Into<Option<T>>) -> Self {
        field.into().map_or(Value::Absent, kind)
    }

    #[cfg(test)]
    pub(crate) fn text(text: impl Into<Cow<'a, str>>) -> Self {
        Value::Text(text.into())
    }

    /// Compares two values of one column. Absent values sort last in both directions.
    pub(crate) fn order(&self, other: &Self, descending: bool) -> Ordering {
        match (self, other) {
            (Value::Absent, Value::Absent) => return Ordering::Equal,
            (Value::Absent, _) => return Ordering::Greater,
            (_, Value::Absent) => return Ordering::Less,
            _ => {}
        }
        let order = match (self, other) {
            (Value::Text(one), Value::Text(other)) => natural(one, other),
            (Value::Count(one), Value::Count(other)) => one.cmp(other),
            (Value::Number(one) | Value::Time(one), Value::Number(other) | Value::Time(other)) => {
                one.total_cmp(other)
            }
            (Value::Texts(one), Value::Texts(other)) => one.cmp(other),
            (Value::Named(one), Value::Named(other)) => one.cmp(other),
            (Value::Amounts(one), Value::Amounts(other)) => {
                let first = |amounts: &BTreeMap<String, f64>| amounts.values().next().copied().unwrap_or(0.0);
                first(one).total_cmp(&first(other))
            }
            // All values of a column have the same type.
            _ => Ordering::Equal,
        };
        if descending { order.reverse() } else { order }
    }
}

/// A text value, or `Absent` if `text` is empty.
pub(crate) fn non_empty(text: &str) -> Option<Cow<'_, str>> {
    (!text.is_empty()).then_some(Cow::Borrowed(text))
}

/// Treats a timestamp of zero as unset.
pub(crate) fn time(at: Option<f64>) -> Option<f64> {
    at.filter(|at| *at > 0.0)
}

/// Replaces `-0.0`, the sum of an empty iterator, with `0.0`.
pub(crate) trait PositiveZero {
    fn positive_zero(self) -> Self;
}

impl PositiveZero for f64 {
    fn positive_zero(self) -> f64 {
        self + 0.0
    }
}

impl PositiveZero for Option<f64> {
    fn positive_zero(self) -> Option<f64> {
        self.map(f64::positive_zero)
    }
}

/// Implements [`Row::COLUMNS`], [`Row::value`] and [`Row::view`] from one `field: Variant = expression;` per field of a struct
/// in [`mesos_api::views`]. `Variant` is the [`Value`] variant by which the column is filtered and sorted.
///
/// Filtering and sorting evaluate only the columns that they need. The whole struct is built only for the rows of the page.
macro_rules! columns {
    (@field Number $value:expr) => { $crate::lists::value::PositiveZero::positive_zero($value) };
    (@field $kind:ident $value:expr) => { $value };
    ($row:ident => $($view:ident)::+ <$a:lifetime> { $($field:ident: $kind:ident = $value:expr;)+ }) => {
        const COLUMNS: &'static [&'static str] = &[$(stringify!($field)),+];

        fn value(&self, column: &str) -> $crate::lists::value::Value<$a> {
            use $crate::lists::value::Value;
            let $row = self;
            match column {
                $(stringify!($field) => Value::of(Value::$kind, $value),)+
                _ => Value::Absent,
            }
        }

        fn view(&self) -> impl serde::Serialize {
            let $row = self;
            $($view)::+ { $($field: columns!(@field $kind $value)),+ }
        }
    };
}
pub(crate) use columns;

/// Case-insensitive natural order: digit runs compare as numbers, so `a2` sorts before `a10`.
fn natural(one: &str, other: &str) -> Ordering {
    let (one, other) = (one.as_bytes(), other.as_bytes());
    // IDs have long common prefixes. Skip the prefix, except for a number that may continue after it.
    let common = &one[..one.iter().zip(other).take_while(|(a, b)| a == b).count()];
    let start = common.iter().rposition(|byte| !byte.is_ascii_digit()).map_or(0, |at| at + 1);
    let (mut one, mut other) = (&one[start..], &other[start..]);
    while let (Some(a), Some(b)) = (one.first(), other.first()) {
        let order = if a.is_ascii_digit() && b.is_ascii_digit() {
            let (a, b) = (number(&mut one), number(&mut other));
            a.len().cmp(&b.len()).then_with(|| a.cmp(b))
        } else {
            (one, other) = (&one[1..], &other[1..]);
            a.to_ascii_lowercase().cmp(&b.to_ascii_lowercase())
        };
        if order.is_ne() {
            return order;
        }
    }
    one.len().cmp(&other.len())
}

/// Consumes the leading digits and returns them without leading zeros.
fn number<'a>(text: &mut &'a [u8]) -> &'a [u8] {
    let n = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let (digits, rest) = text.split_at(n);
    *text = rest;
    let zeros = digits.iter().take_while(|digit| **digit == b'0').count();
    &digits[zeros..]
}

/// A row of a list. Rows borrow from the snapshot, so building a list copies no data.
pub(crate) trait Row<'a>: Sized {
    const COLUMNS: &'static [&'static str];
    /// The column that uniquely identifies a row.
    const ID: &'static str = "id";
    /// The default sort column. A leading `-` means descending.
    const ORDER: &'static str;
    /// Columns that free-text words match by substring.
    const WORDS: &'static [&'static str] = &["id", "name", "host"];
    /// Columns that free-text words match exactly.
    const STATES: &'static [&'static str] = &["state", "health"];
    /// Low-cardinality columns from which filter terms are suggested. The first column not already in the
    /// filter is used.
    const FACETS: &'static [&'static str] = &[];
    const HAS_ATTRIBUTES: bool = false;
    /// The valid values of the `state` column; a filter with any other value is rejected. Empty allows any
    /// value.
    const STATE_NAMES: &'static [&'static str] = &[];

    fn value(&self, column: &str) -> Value<'a>;

    /// The row as it is sent to clients.
    fn view(&self) -> impl Serialize;

    /// An attribute of the row's agent.
    fn attribute(&self, _name: &str) -> Value<'a> {
        Value::Absent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_sort_in_natural_order() {
        let mut hosts = ["a10", "A2", "a2b", "a1", "b", "a010x", "", "a", "a10.9", "a10.10"];
        hosts.sort_by(|a, b| natural(a, b));
        assert_eq!(hosts, ["", "a", "a1", "A2", "a2b", "a10", "a10.9", "a10.10", "a010x", "b"]);
    }

    #[test]
    fn absent_values_are_last_in_both_directions() {
        for descending in [true, false] {
            assert_eq!(Value::Absent.order(&Value::Number(1.0), descending), Ordering::Greater);
            assert_eq!(Value::Number(1.0).order(&Value::Absent, descending), Ordering::Less);
        }
        assert_eq!(Value::Number(1.0).order(&Value::Number(2.0), true), Ordering::Greater);
    }
}
