//! The codec of `#[message(local)]`. It refuses every value, because such a message is only ever moved within its node.

use super::error::{DecodeError, EncodeError};

const WHY: &str = "it is declared `#[message(local)]`, so it cannot travel between nodes";

/// Refuses to encode a message.
///
/// # Errors
///
/// Always fails.
pub fn encode<T>(_: &T, _: &mut Vec<u8>) -> Result<(), EncodeError> {
    Err(EncodeError::new(WHY))
}

/// Refuses to decode the message with the wire name `name`.
///
/// # Errors
///
/// Always fails.
pub fn decode<T>(name: &str, _: &[u8]) -> Result<T, DecodeError> {
    Err(DecodeError::new(name, WHY))
}
