//! Parses and formats agent attributes, as used by `--attributes`.

use std::fmt;

use serde::ser::{Serialize, SerializeMap, Serializer};

use crate::resources::{Ranges, Text, ValueError, read};
use crate::v1::{Attribute, value};

/// An error parsing attributes.
#[allow(missing_docs)] // The error messages document the variants.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum AttributeError {
    #[error("'{0}': write key:value, neither of them empty")]
    Pair(String),
    #[error("'{0}': an attribute is text, a number or ranges, not a set")]
    Set(String),
    #[error("'{item}': {reason}")]
    Value { item: String, reason: ValueError },
}

/// Parses `key:value` items separated by `;` or newlines.
///
/// A value is a number, ranges such as `[1000-1500]`, or text. Negative, infinite and NaN numbers are treated
/// as text. Whitespace in a value is removed. Keys may repeat, and their order is preserved.
///
/// # Errors
///
/// Fails if an item is not `key:value`, or if its value is malformed or a set. The error names the item.
pub fn parse(text: &str) -> Result<Vec<Attribute>, AttributeError> {
    text.split([';', '\n']).map(str::trim).filter(|item| !item.is_empty()).map(parse_item).collect()
}

fn parse_item(item: &str) -> Result<Attribute, AttributeError> {
    let (key, text) = item
        .split_once(':')
        .map(|(key, text)| (key.trim(), text.trim()))
        .filter(|(key, text)| !key.is_empty() && !text.is_empty())
        .ok_or_else(|| AttributeError::Pair(item.to_owned()))?;
    let attribute =
        |kind: value::Type| Attribute { name: key.to_owned(), r#type: kind.into(), ..Attribute::default() };
    match read(text).map_err(|reason| AttributeError::Value { item: item.to_owned(), reason })? {
        Text::Number(value) if value.is_finite() && value >= 0.0 => {
            Ok(Attribute { scalar: Some(value::Scalar { value }), ..attribute(value::Type::Scalar) })
        }
        Text::Number(_) => {
            let value = text.split_whitespace().collect();
            Ok(Attribute { text: Some(value::Text { value }), ..attribute(value::Type::Text) })
        }
        Text::Other(value) => {
            Ok(Attribute { text: Some(value::Text { value }), ..attribute(value::Type::Text) })
        }
        Text::Ranges(ranges) => {
            let range = ranges.iter().map(|r| value::Range { begin: r.begin, end: r.end }).collect();
            Ok(Attribute { ranges: Some(value::Ranges { range }), ..attribute(value::Type::Ranges) })
        }
        Text::Set(_) => Err(AttributeError::Set(item.to_owned())),
    }
}

/// Formats attributes as parseable text (`key:value;key:value`), or serializes them as the JSON object in
/// `/state`. If a key repeats, the JSON object keeps only the last value.
#[derive(Clone, Copy, Debug)]
pub struct AttributesDisplay<'a>(pub &'a [Attribute]);

impl fmt::Display for AttributesDisplay<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, attribute) in self.0.iter().enumerate() {
            let separator = if i == 0 { "" } else { ";" };
            write!(f, "{separator}{}:", attribute.name)?;
            match &attribute.scalar {
                Some(scalar) => write!(f, "{}", scalar.value)?,
                None => f.write_str(&value_text(attribute))?,
            }
        }
        Ok(())
    }
}

impl Serialize for AttributesDisplay<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for (i, attribute) in self.0.iter().enumerate() {
            if self.0[i + 1..].iter().any(|later| later.name == attribute.name) {
                continue;
            }
            match &attribute.scalar {
                Some(scalar) => map.serialize_entry(&attribute.name, &scalar.value)?,
                None => map.serialize_entry(&attribute.name, &value_text(attribute))?,
            }
        }
        map.end()
    }
}

/// Formats the value of a non-scalar attribute.
fn value_text(attribute: &Attribute) -> String {
    if let Some(ranges) = &attribute.ranges {
        // Ranges in a message may be unsorted and may overlap.
        let pairs = ranges.range.iter().map(|range| (range.begin, range.end));
        return Ranges::coalesced(pairs).unwrap_or_default().to_string();
    }
    if let Some(set) = &attribute.set {
        return format!("{{{}}}", set.item.join(", "));
    }
    attribute.text.as_ref().map(|text| text.value.clone()).unwrap_or_default()
}
