//! Rows and their values: how values are ordered, and how they are written as JSON.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde::{Serialize, Serializer};

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Value<'a> {
    Absent,
    Text(Cow<'a, str>),
    Count(usize),
    Number(f64),
    /// Seconds since 1970.
    Time(f64),
    Texts(Vec<Cow<'a, str>>),
    Named(BTreeMap<&'a str, Cow<'a, str>>),
    Amounts(&'a BTreeMap<String, f64>),
}

impl<'a> Value<'a> {
    pub(crate) fn text(text: impl Into<Cow<'a, str>>) -> Self {
        Value::Text(text.into())
    }

    /// Absent if the text is empty.
    pub(crate) fn filled(text: &'a str) -> Self {
        if text.is_empty() { Value::Absent } else { Value::text(text) }
    }

    pub(crate) fn time(at: Option<f64>) -> Self {
        at.filter(|at| *at > 0.0).map_or(Value::Absent, Value::Time)
    }

    /// The order of a column. Absent values come last in both directions.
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
            // A column has values of one kind.
            _ => Ordering::Equal,
        };
        if descending { order.reverse() } else { order }
    }
}

impl Serialize for Value<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Value::Absent => serializer.serialize_none(),
            Value::Text(text) => text.serialize(serializer),
            Value::Count(count) => count.serialize(serializer),
            // An empty sum is -0.
            Value::Number(number) | Value::Time(number) => (number + 0.0).serialize(serializer),
            Value::Texts(texts) => texts.serialize(serializer),
            Value::Named(texts) => texts.serialize(serializer),
            Value::Amounts(amounts) => amounts.serialize(serializer),
        }
    }
}

/// Compares numbers within texts as numbers, so that `a2` comes before `a10`. Ignores case.
fn natural(one: &str, other: &str) -> Ordering {
    let (mut one, mut other) = (one.as_bytes(), other.as_bytes());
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

/// Takes the digits at the beginning, and returns them without leading zeros.
fn number<'a>(text: &mut &'a [u8]) -> &'a [u8] {
    let n = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let (digits, rest) = text.split_at(n);
    *text = rest;
    let zeros = digits.iter().take_while(|digit| **digit == b'0').count();
    &digits[zeros..]
}

/// A row of a list. It borrows from a snapshot, so that a list of any length costs no copies.
pub(crate) trait Row<'a>: Sized {
    const COLUMNS: &'static [&'static str];
    /// The column that tells the rows apart.
    const ID: &'static str = "id";
    /// The order, if the reader asks for none. `-` in front is descending.
    const ORDER: &'static str;
    /// Columns in which words are searched.
    const WORDS: &'static [&'static str] = &["id", "name", "host"];
    /// Columns whose whole value may be a word.
    const STATES: &'static [&'static str] = &["state", "health"];
    /// Columns with few values, from which terms are proposed. The first one counts that is not in the filter.
    const FACETS: &'static [&'static str] = &[];
    const HAS_ATTRIBUTES: bool = false;
    /// All values of the column `state`. A filter with another one is a mistake. Without them, any is possible.
    const STATE_NAMES: &'static [&'static str] = &[];

    fn value(&self, column: &str) -> Value<'a>;

    /// An attribute of the row's agent.
    fn attribute(&self, _name: &str) -> Value<'a> {
        Value::Absent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_ordered_as_people_count() {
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
