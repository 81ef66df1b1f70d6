//! The bincode codec, for the frames of links and for `#[message(codec = libprocess::codec::bincode)]`.
//!
//! bincode writes neither names nor types. It is smaller and faster than the [default codec](super), but carries
//! only plain structs and enums. Do not use it for a type that is recursive, because it has no depth limit, or that
//! has a serde attribute such as `skip_serializing_if`, `flatten` or `tag`. Fields cannot be removed or reordered.
//!
//! bincode is no longer maintained. So it is used only here, and only between running nodes, never for data on disk.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{DecodeError, EncodeError};

/// Limits the memory that a peer can make this node allocate while decoding, in bytes.
const LIMIT: usize = 64 << 20;

fn config() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<LIMIT>()
}

/// Appends the encoding of `value` to `out`.
///
/// # Errors
///
/// Fails if the value's `Serialize` fails, or writes a map or sequence of unknown length. `out` is then unchanged.
pub fn encode<T: Serialize>(value: &T, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    let start = out.len();
    let encoded = bincode::serde::encode_into_writer(value, &mut VecWriter(out), config());
    encoded.map_err(EncodeError::new).inspect_err(|_| out.truncate(start))
}

/// Decodes the body of the message with the wire name `name`. Trailing bytes are ignored, so that a later version
/// can append fields. That version has to decode the shorter form itself.
///
/// # Errors
///
/// Fails if `body` is invalid or truncated.
pub fn decode<T: DeserializeOwned>(name: &str, body: &[u8]) -> Result<T, DecodeError> {
    let decoded = bincode::serde::decode_from_slice(body, config());
    decoded.map(|(value, _)| value).map_err(|error| DecodeError::new(name, error))
}

/// Appends an encoded value of one of this crate's types.
pub(crate) fn append<T: bincode::Encode>(value: &T, out: &mut Vec<u8>) {
    // Cannot fail: the type is known and the vector grows.
    let _ = bincode::encode_into_writer(value, VecWriter(out), config());
}

/// Decodes a value that borrows from `bytes`. Also returns the number of bytes read.
pub(crate) fn borrow<'a, T: bincode::BorrowDecode<'a, ()>>(
    bytes: &'a [u8],
) -> Result<(T, usize), bincode::error::DecodeError> {
    bincode::borrow_decode_from_slice(bytes, config())
}

struct VecWriter<'a>(&'a mut Vec<u8>);

impl bincode::enc::write::Writer for VecWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), bincode::error::EncodeError> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}
