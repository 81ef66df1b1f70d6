//! Parses messages from JSON by walking the JSON tree with the message schema and emitting protobuf, which
//! prost then decodes.
//!
//! This lets a single function handle every message type.

use base64::Engine;
use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use prost::encoding::{WireType, encode_key, encode_varint};
use serde_json::{Map, Value};

use crate::schema::{Described, Enum, Field, Kind, Label, Path, Schema, Tally};

/// Maximum nesting depth of objects and arrays.
pub const DEPTH_MAX: usize = 200;

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// An error parsing a message from JSON.
#[allow(missing_docs)] // The error messages document the variants.
#[derive(Debug, thiserror::Error)]
pub enum JsonError {
    #[error("not valid JSON: {0}")]
    Syntax(#[from] serde_json::Error),
    #[error("JSON nested deeper than {DEPTH_MAX} levels")]
    TooDeep,
    #[error("expected a JSON object holding a {message}, found {found}")]
    NotAnObject { message: &'static str, found: String },
    #[error("field `{path}`: expected {expected}, found {found}")]
    Field {
        /// The path from the outermost message, for example `accept.operations[0].type`.
        path: String,
        expected: String,
        found: String,
    },
    /// Returned only by [`from_value_strict`].
    #[error("unknown field `{name}` in a {message}; it has {known}")]
    Unknown { name: String, message: &'static str, known: String },
    #[error("Missing required fields: {0}")]
    Missing(String),
    /// The decoded message would use excessive memory.
    #[error("the {0} has far too many elements without content")]
    Bloated(&'static str),
    /// The JSON is valid, but exceeds protobuf's recursion limit.
    #[error("{0}")]
    Message(#[from] prost::DecodeError),
}

/// Parses a message from JSON text.
///
/// Unknown fields are ignored, and `null` leaves a field unset. Numbers may be quoted, and fractions are
/// truncated for integer fields. A single value for a repeated field is a list of one. An unknown enum name
/// counts as unset, which is an error for a required field.
///
/// # Errors
///
/// Fails if the JSON is malformed or too deeply nested, a value has the wrong type, a required field is
/// missing, or the decoded message would use excessive memory.
pub fn from_slice<M: Described>(text: &[u8]) -> Result<M, JsonError> {
    // Check before parsing, so that neither parsing nor dropping the tree can overflow the stack.
    if depth(text) > DEPTH_MAX {
        return Err(JsonError::TooDeep);
    }
    let mut parser = serde_json::Deserializer::from_slice(text);
    parser.disable_recursion_limit();
    let value: Value = serde::Deserialize::deserialize(&mut parser)?;
    parser.end()?;
    from_value(&value)
}

/// Converts a JSON value to a message, following the rules of [`from_slice`].
///
/// # Errors
///
/// See [`from_slice`].
pub fn from_value<M: Described>(value: &Value) -> Result<M, JsonError> {
    read(value, false)
}

/// Like [`from_value`], but for handwritten input, where an unknown name is a typo rather than a field from a
/// newer version.
///
/// # Errors
///
/// Additionally returns [`JsonError::Unknown`] for an unknown field, and [`JsonError::Field`] for an unknown
/// enum name.
pub fn from_value_strict<M: Described>(value: &Value) -> Result<M, JsonError> {
    read(value, true)
}

fn read<M: Described>(value: &Value, is_strict: bool) -> Result<M, JsonError> {
    let schema = M::schema();
    let Value::Object(object) = value else {
        return Err(JsonError::NotAnObject { message: schema.name, found: describe(value) });
    };
    let mut out = Vec::new();
    let mut reader = Reader { tally: Tally::default(), is_strict };
    reader.message(schema, object, None, 1, &mut out)?;
    if reader.tally.is_bloated(out.len()) {
        return Err(JsonError::Bloated(schema.name));
    }
    match reader.tally.missing() {
        Some(fields) => Err(JsonError::Missing(fields)),
        None => Ok(M::decode(out.as_slice())?),
    }
}

/// Returns the maximum nesting depth of objects and arrays, ignoring brackets inside strings.
fn depth(text: &[u8]) -> usize {
    let (mut depth, mut deepest) = (0usize, 0);
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'{' | b'[' => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            b'"' => {
                while let Some(byte) = bytes.next() {
                    match byte {
                        b'"' => break,
                        b'\\' => drop(bytes.next()),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
    deepest
}

struct Reader {
    tally: Tally,
    is_strict: bool,
}

impl Reader {
    fn message(
        &mut self,
        schema: &'static Schema,
        object: &Map<String, Value>,
        at: Option<&Path<'_>>,
        depth: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), JsonError> {
        if depth > DEPTH_MAX {
            return Err(JsonError::TooDeep);
        }
        let mut seen = 0u64;
        for (name, value) in object {
            let Some((position, field)) = schema.by_name(name) else {
                if self.is_strict {
                    let known = schema.fields.iter().map(|field| field.name).collect::<Vec<_>>().join(", ");
                    return Err(JsonError::Unknown { name: name.clone(), message: schema.name, known });
                }
                continue;
            };
            let path = Path::field(at, field.name);
            let written = match (field.label, value) {
                (_, Value::Null) => false,
                (Label::Map, Value::Object(entries)) => {
                    for (key, value) in entries.iter().filter(|entry| !entry.1.is_null()) {
                        self.entry(field, key, value, &Path::key(&path, key), depth, out)?;
                    }
                    true
                }
                (Label::Map, _) => return Err(field_error(&path, "an object", value)),
                (Label::Repeated, Value::Array(items)) => {
                    for (i, item) in items.iter().enumerate().filter(|item| !item.1.is_null()) {
                        self.value(field, item, &Path::element(&path, i), depth, out)?;
                    }
                    true
                }
                _ => self.value(field, value, &path, depth, out)?,
            };
            seen |= u64::from(written) << position;
        }
        self.tally.note(schema, seen, at);
        Ok(())
    }

    /// Encodes one map entry, which protobuf represents as a key-value message.
    fn entry(
        &mut self,
        field: &'static Field,
        key: &str,
        value: &Value,
        path: &Path<'_>,
        depth: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), JsonError> {
        let Some([of_key, of_value]) = field.kind.as_message().map(|entry| entry.fields) else {
            return Ok(());
        };
        let mut entry = Vec::new();
        self.value(of_key, &Value::String(key.to_string()), path, depth, &mut entry)?;
        if self.value(of_value, value, path, depth + 1, &mut entry)? {
            length_delimited(field.number, &entry, out);
        }
        Ok(())
    }

    /// Encodes one value. Returns false if it is an unknown enum name and was dropped.
    fn value(
        &mut self,
        field: &'static Field,
        value: &Value,
        path: &Path<'_>,
        depth: usize,
        out: &mut Vec<u8>,
    ) -> Result<bool, JsonError> {
        let varint = |out: &mut Vec<u8>, value: u64| {
            encode_key(field.number, WireType::Varint, out);
            encode_varint(value, out);
        };
        // Protobuf sign-extends negative 32-bit integers to 64 bits.
        let signed = |out: &mut Vec<u8>, value: i64| varint(out, value.cast_unsigned());
        match (field.kind, value) {
            (Kind::Message(_), Value::Object(object)) => {
                let Some(schema) = field.kind.as_message() else { return Ok(false) };
                let mut inner = Vec::new();
                self.message(schema, object, Some(path), depth + 1, &mut inner)?;
                length_delimited(field.number, &inner, out);
            }
            (Kind::Message(_), _) => return Err(field_error(path, "an object", value)),
            (Kind::String, Value::String(text)) => length_delimited(field.number, text.as_bytes(), out),
            (Kind::String, _) => return Err(field_error(path, "a string", value)),
            (Kind::Bytes, Value::String(text)) => {
                let bytes = BASE64.decode(text).map_err(|_| field_error(path, "bytes in base64", value))?;
                length_delimited(field.number, &bytes, out);
            }
            (Kind::Bytes, _) => return Err(field_error(path, "a string of bytes in base64", value)),
            (Kind::Bool, Value::Bool(it)) => varint(out, u64::from(*it)),
            (Kind::Bool, Value::String(text)) if text == "true" || text == "false" => {
                varint(out, u64::from(text == "true"));
            }
            (Kind::Bool, _) => return Err(field_error(path, "true or false", value)),
            (Kind::Double, _) => {
                let number = double(value).ok_or_else(|| field_error(path, "a number", value))?;
                encode_key(field.number, WireType::SixtyFourBit, out);
                out.extend_from_slice(&number.to_le_bytes());
            }
            (Kind::Uint32, _) => varint(out, integer(value, path, 0, u32::MAX.into())? as u64),
            (Kind::Uint64, _) => varint(out, integer(value, path, 0, u64::MAX.into())? as u64),
            (Kind::Int32, _) => signed(out, integer(value, path, i32::MIN.into(), i32::MAX.into())? as i64),
            (Kind::Int64, _) => signed(out, integer(value, path, i64::MIN.into(), i64::MAX.into())? as i64),
            (Kind::Enum(_), Value::String(name)) => {
                let Some(it) = field.kind.as_enum() else { return Ok(false) };
                match it.number(name) {
                    Some(number) => signed(out, number.into()),
                    None if self.is_strict || field.label == Label::Required => {
                        return Err(field_error(path, names(it), value));
                    }
                    None => return Ok(false),
                }
            }
            (Kind::Enum(_), _) => {
                let expected = field.kind.as_enum().map(names).unwrap_or_default();
                return Err(field_error(path, expected, value));
            }
        }
        Ok(true)
    }
}

fn length_delimited(number: u32, bytes: &[u8], out: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// Parses a number, which may be quoted.
fn double(value: &Value) -> Option<f64> {
    match value {
        Value::Number(number) => number.as_f64(),
        Value::String(text) => match text.as_str() {
            "Infinity" => Some(f64::INFINITY),
            "-Infinity" => Some(f64::NEG_INFINITY),
            // Rust's parser would also accept "nan" and "inf".
            text if text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte)) => {
                text.parse().ok().filter(|number: &f64| number.is_finite())
            }
            _ => None,
        },
        _ => None,
    }
}

/// Parses an integer in `min..=max`, truncating any fraction.
fn integer(value: &Value, path: &Path<'_>, min: i128, max: i128) -> Result<i128, JsonError> {
    let exact = match value {
        Value::Number(number) => number.as_i64().map(i128::from).or(number.as_u64().map(i128::from)),
        Value::String(text) => text.parse::<i128>().ok(),
        _ => None,
    };
    // A number that is too large saturates here, and is then out of bounds.
    let number = exact.or_else(|| double(value).map(|number| number as i128));
    number.filter(|number| (min..=max).contains(number)).ok_or_else(|| {
        let expected = format!("a whole number from {min} to {max}");
        field_error(path, expected, value)
    })
}

fn field_error(path: &Path<'_>, expected: impl Into<String>, value: &Value) -> JsonError {
    JsonError::Field { path: path.to_string(), expected: expected.into(), found: describe(value) }
}

fn names(it: &Enum) -> String {
    let names: Vec<&str> = it.values.iter().map(|value| value.0).collect();
    format!("one of {}", names.join(", "))
}

/// Describes a value for an error message, truncating long strings.
fn describe(value: &Value) -> String {
    match value {
        Value::Null => "null".into(),
        Value::Bool(it) => it.to_string(),
        Value::Number(number) => format!("the number {number}"),
        Value::String(text) if text.chars().count() > 64 => {
            format!("the string {:?}...", text.chars().take(64).collect::<String>())
        }
        Value::String(text) => format!("the string {text:?}"),
        Value::Array(_) => "an array".into(),
        Value::Object(_) => "an object".into(),
    }
}
