//! Parses the JSON body of a request within limits.

use serde_json::Value;

/// The most objects and lists in a body. A parsed object takes about 100 times the memory of `{"a":0}`.
const CONTAINERS_MAX: usize = 200_000;
/// The most values in a body.
const VALUES_MAX: usize = 1_000_000;

/// Why a body is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    #[error("the body is longer than {0} bytes")]
    TooLong(usize),
    #[error(
        "the body has more than {CONTAINERS_MAX} objects and lists, or more than {VALUES_MAX} values; send it in parts"
    )]
    TooManyValues,
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
}

/// Parses a body of at most `bytes_max` bytes. The parser limits nesting to 128 levels.
pub(crate) fn parse_body(body: &[u8], bytes_max: usize) -> Result<Value, BodyError> {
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
