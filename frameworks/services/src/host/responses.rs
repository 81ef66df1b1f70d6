//! Answers in the form of Marathon's.

use libprocess::http::{Response, StatusCode};
use serde::Serialize;
use serde_json::json;

/// An answer in JSON.
pub(crate) fn response(status: StatusCode, body: &impl Serialize) -> Response {
    let body = serde_json::to_vec(body).unwrap_or_default();
    Response::new(status).header("Content-Type", "application/json").body(body)
}

pub(super) fn message(status: StatusCode, text: &str) -> Response {
    response(status, &json!({"message": text}))
}

/// The answer while no scheduler works.
pub(super) fn unavailable(text: &str) -> Response {
    message(StatusCode::SERVICE_UNAVAILABLE, text).header("Retry-After", "1")
}
