//! Converts messages to and from Mesos's JSON format.
//!
//! The format differs from protobuf's canonical JSON mapping: fields keep their `.proto` names, 64-bit
//! integers are numbers, doubles always have a fraction or an exponent, and unset fields with a default are
//! written. Parsing is lenient: numbers may be quoted, a single value may stand for a list, and unknown
//! fields are ignored.

mod input;
mod output;

pub use input::{DEPTH_MAX, JsonError, from_slice, from_value, from_value_strict};
use serde::Serialize;
use serde_json::Value;

/// Serializes a message, or any other value with string map keys, as JSON.
///
/// # Panics
///
/// Panics if the value cannot be represented as JSON, which never happens for this crate's messages.
pub fn to_vec(message: &(impl Serialize + ?Sized)) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    write(&mut out, message);
    out
}

/// Appends a message to `out` as JSON.
pub fn write(out: &mut Vec<u8>, message: &(impl Serialize + ?Sized)) {
    // Writing to a `Vec` cannot fail, and every message can be represented as JSON.
    if let Err(error) = serde_json::to_writer(out, message) {
        unreachable!("a message always has a JSON form: {error}");
    }
}

/// Serializes a message as a JSON string.
pub fn to_string(message: &(impl Serialize + ?Sized)) -> String {
    // serde_json writes UTF-8 only.
    String::from_utf8(to_vec(message)).unwrap_or_default()
}

/// Converts a message to a JSON value, for inspection or extension.
pub fn to_value(message: &(impl Serialize + ?Sized)) -> Value {
    match serde_json::to_value(message) {
        Ok(value) => value,
        Err(error) => unreachable!("a message always has a JSON form: {error}"),
    }
}
