//! The errors of all codecs.

/// An error from encoding a message.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct EncodeError(String);

impl EncodeError {
    /// Creates an error that says why the value cannot be encoded.
    pub fn new(reason: impl ToString) -> EncodeError {
        EncodeError(reason.to_string())
    }
}

/// An error from decoding a message body.
#[derive(Debug, thiserror::Error)]
#[error("could not decode `{message}`: {reason}")]
pub struct DecodeError {
    /// The wire name of the message.
    pub message: String,
    /// What is wrong with the body.
    pub reason: String,
}

impl DecodeError {
    /// Creates an error for the message with the wire name `message`.
    pub fn new(message: impl Into<String>, reason: impl ToString) -> DecodeError {
        DecodeError { message: message.into(), reason: reason.to_string() }
    }
}
