//! The default codec of `#[derive(Message)]`: a self-describing binary form of
//! [serde's data model](https://serde.rs/data-model.html).
//!
//! Every value carries its type and every field its name, so `flatten`, `skip_serializing_if`, tagged and untagged
//! enums and `serde_json::Value` all work, and fields can be added, removed and reordered between versions. JSON,
//! CBOR and MessagePack are not used because they write `Some(None)` and `Some(())` as `None`, which would change
//! a message on its way. serde itself cannot read a 128-bit integer inside an internally tagged or untagged enum, or a flattened struct.
//!
//! The codec cannot restore what a type's own serde implementation loses: a field with `#[serde(skip)]`, or the
//! variant of an untagged enum whose variants have the same shape.
//!
//! The messages between masters keep bincode, so that rolling upgrades work.
//!
//! # Format
//!
//! A value is a tag byte and its content. Lengths and integers are unsigned LEB128.
//!
//! | tag | value | content |
//! | --- | --- | --- |
//! | `0x00`–`0x7f` | that integer | |
//! | `0x80`, `0x81` | an integer `n`, or `-1 - n` | `n` |
//! | `0x82`, `0x83` | `f32`, `f64` | IEEE 754, little-endian |
//! | `0x84`, `0x85` | `false`, `true` | |
//! | `0x86`, `0x87`, `0x88` | `()`, `None`, `Some` | for `Some`, a value |
//! | `0x89` | `char` | its code point |
//! | `0x8a`, `0x8b` | a string, bytes | the length and the bytes |
//! | `0x8c` | a field or variant name, which gets the next index | like a string |
//! | `0x8d` | an earlier name | its index, one byte |
//! | `0x8e` | a sequence or tuple | values, then `0x90` |
//! | `0x8f` | a map or struct | keys and values in turn, then `0x90` |
//!
//! A unit variant is its name. Any other variant is a map from its name to its content.

pub mod bincode;
mod de;
pub(crate) mod error;
#[doc(hidden)]
pub mod local;
mod ser;

use error::{DecodeError, EncodeError};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The deepest nesting of options, newtypes, sequences, maps and structs. serde recurses for each level, so this
/// limit keeps a peer from overflowing the stack.
pub const MAX_DEPTH: usize = 128;

/// The most names that get an index. Further names are written as strings.
const MAX_NAMES: usize = 256;
/// The longest name that gets an index, in bytes. Bounds the memory that two bytes of input can allocate.
const MAX_NAME_LENGTH: usize = 64;

mod tag {
    pub(super) const MAX_SMALL: u8 = 0x7f;
    pub(super) const POSITIVE: u8 = 0x80;
    pub(super) const NEGATIVE: u8 = 0x81;
    pub(super) const F32: u8 = 0x82;
    pub(super) const F64: u8 = 0x83;
    pub(super) const FALSE: u8 = 0x84;
    pub(super) const TRUE: u8 = 0x85;
    pub(super) const UNIT: u8 = 0x86;
    pub(super) const NONE: u8 = 0x87;
    pub(super) const SOME: u8 = 0x88;
    pub(super) const CHAR: u8 = 0x89;
    pub(super) const STRING: u8 = 0x8a;
    pub(super) const BYTES: u8 = 0x8b;
    pub(super) const NEW_NAME: u8 = 0x8c;
    pub(super) const KNOWN_NAME: u8 = 0x8d;
    pub(super) const SEQUENCE: u8 = 0x8e;
    pub(super) const MAP: u8 = 0x8f;
    pub(super) const END: u8 = 0x90;
}

/// Appends the encoding of `value` to `out`.
///
/// # Errors
///
/// Fails if the value's `Serialize` fails, or if it is nested deeper than [`MAX_DEPTH`]. `out` is then unchanged.
pub fn encode<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    let start = out.len();
    let encoded = value.serialize(&mut ser::Encoder::new(out));
    encoded.inspect_err(|_| out.truncate(start))
}

/// Decodes the body of the message with the wire name `name`. Unknown fields are ignored. A missing field is an
/// error, unless it is an `Option` or has `#[serde(default)]`.
///
/// # Errors
///
/// Fails if `body` is truncated, has trailing bytes, is nested deeper than [`MAX_DEPTH`], or does not fit `T`.
pub fn decode<T: DeserializeOwned>(name: &str, body: &[u8]) -> Result<T, DecodeError> {
    let mut decoder = de::Decoder::new(body);
    let value = T::deserialize(&mut decoder).and_then(|value| decoder.finish().map(|()| value));
    value.map_err(|error| DecodeError::new(name, error))
}
