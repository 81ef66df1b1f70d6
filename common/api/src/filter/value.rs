//! The values of fields, and their order.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::views::Amounts;

/// A field of a row.
#[derive(Debug, Clone, PartialEq)]
#[allow(missing_docs, reason = "the variants are named after their contents")]
pub enum Value<'a> {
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
    pub fn of<T>(kind: impl FnOnce(T) -> Self, field: impl Into<Option<T>>) -> Self {
        field.into().map_or(Value::Absent, kind)
    }

    /// Returns a [`Value::Text`].
    pub fn text(text: impl Into<Cow<'a, str>>) -> Self {
        Value::Text(text.into())
    }

    /// Converts a field of a JSON object. An object stands for its keys.
    pub fn of_json(field: &'a Json) -> Self {
        match field {
            Json::Null => Value::Absent,
            Json::Bool(is_true) => Value::text(is_true.to_string()),
            Json::Number(number) => Value::of(Value::Number, number.as_f64()),
            Json::String(text) => Value::text(text),
            Json::Array(items) => {
                Value::Texts(items.iter().filter_map(Json::as_str).map(Cow::from).collect())
            }
            Json::Object(fields) => Value::Texts(fields.keys().map(Cow::from).collect()),
        }
    }

    /// Compares two values of one column. Absent values sort last in both directions.
    pub fn order(&self, other: &Self, descending: bool) -> Ordering {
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
