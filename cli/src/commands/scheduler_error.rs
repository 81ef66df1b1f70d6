//! The error body that the service scheduler and the job scheduler have in common.

use serde::Deserialize;
use serde_json::Value;

/// An error response in Marathon's format.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct SchedulerError {
    pub(super) message: Option<String>,
    pub(super) details: Vec<InvalidField>,
}

/// The validation errors of one field of a definition.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct InvalidField {
    pub(super) path: String,
    pub(super) errors: Vec<String>,
}

impl SchedulerError {
    /// Reads a response body. A body of another shape, such as a proxy's, yields an empty error.
    pub(super) fn from_body(body: &Value) -> SchedulerError {
        SchedulerError::deserialize(body).unwrap_or_default()
    }
}
