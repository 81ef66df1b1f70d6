//! The error type for invalid `LIBPROCESS_*` environment variables.

/// An environment variable with an invalid value.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{variable} is `{value}`; it must be {expected}")]
pub struct EnvironmentError {
    variable: String,
    value: String,
    expected: &'static str,
}

impl EnvironmentError {
    pub(crate) fn new(variable: &str, value: &str, expected: &'static str) -> EnvironmentError {
        EnvironmentError { variable: variable.to_owned(), value: value.to_owned(), expected }
    }
}
