//! Converts messages to and from Mesos's JSON.
//!
//! It differs from protobuf's own JSON: names are those of the `.proto` files, 64-bit integers are numbers, doubles
//! always have a fraction or an exponent, and an unset field with a default is written. Reading is lenient: numbers may
//! be in strings, a single value may stand for a list, and unknown names are ignored.

mod input;
mod output;

pub use input::{DEPTH_MAX, JsonError, from_slice, from_value, from_value_strict};

use serde::Serialize;
use serde_json::Value;

/// The JSON text of a message (or of anything that serde can write with string keys).
///
/// # Panics
/// Never with messages of this crate: their keys are strings, and JSON can hold all their values.
pub fn to_vec(message: &(impl Serialize + ?Sized)) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    write(&mut out, message);
    out
}

/// Appends the JSON text of a message.
pub fn write(out: &mut Vec<u8>, message: &(impl Serialize + ?Sized)) {
    // Writing to memory does not fail, and a message has nothing that JSON cannot hold.
    if let Err(error) = serde_json::to_writer(out, message) {
        unreachable!("a message always has a JSON form: {error}");
    }
}

/// The JSON text of a message.
pub fn to_string(message: &(impl Serialize + ?Sized)) -> String {
    // serde_json writes UTF-8 only.
    String::from_utf8(to_vec(message)).unwrap_or_default()
}

/// A message as a JSON tree, to add to or to look into.
pub fn to_value(message: &(impl Serialize + ?Sized)) -> Value {
    match serde_json::to_value(message) {
        Ok(value) => value,
        Err(error) => unreachable!("a message always has a JSON form: {error}"),
    }
}
