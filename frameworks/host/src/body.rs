//! Parses JSON request bodies with size limits.

use serde_json::Value;

/// The maximum number of objects and arrays in a body. A parsed object takes about 100 times the size of
/// `{"a":0}`.
const CONTAINERS_MAX: usize = 200_000;
/// The maximum number of values in a body.
const VALUES_MAX: usize = 1_000_000;

/// The reason a request body was rejected.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// The body exceeds this limit, in bytes.
    #[error("the body is longer than {0} bytes")]
    TooLong(usize),
    /// The body has too many JSON values to parse in bounded memory.
    #[error(
        "the body has more than {CONTAINERS_MAX} objects and lists, or more than {VALUES_MAX} values; send it in parts"
    )]
    TooManyValues,
    /// The body is not valid JSON.
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
}

/// Parses a body of at most `bytes_max` bytes. `serde_json` limits nesting to 128 levels.
pub fn parse_body(body: &[u8], bytes_max: usize) -> Result<Value, BodyError> {
    if body.len() > bytes_max {
        return Err(BodyError::TooLong(bytes_max));
    }
    let (mut n_containers, mut n_commas, mut is_in_string) = (0, 0, false);
    let mut bytes = body.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            b'{' | b'[' if !is_in_string => n_containers += 1,
            b',' if !is_in_string => n_commas += 1,
            _ => {}
        }
    }
    if n_containers > CONTAINERS_MAX || n_containers + n_commas > VALUES_MAX {
        return Err(BodyError::TooManyValues);
    }
    Ok(serde_json::from_slice(body)?)
}
