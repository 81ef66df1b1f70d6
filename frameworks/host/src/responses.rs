//! HTTP responses in Marathon's format.

use libprocess::http::{Response, StatusCode};
use serde::Serialize;
use serde_json::json;

/// The request header with which a client declares, by the value `1`, that it knows our additions to the API.
pub const EXTENSIONS_HEADER: &str = "mesos-extensions";

/// Builds a JSON response.
pub fn response(status: StatusCode, body: &impl Serialize) -> Response {
    let body = serde_json::to_vec(body).unwrap_or_default();
    Response::new(status).header("Content-Type", "application/json").body(body)
}

pub(super) fn message(status: StatusCode, text: &str) -> Response {
    response(status, &json!({"message": text}))
}

/// Builds the 503 response that is sent while no scheduler is active.
pub(super) fn unavailable(text: &str) -> Response {
    message(StatusCode::SERVICE_UNAVAILABLE, text).header("Retry-After", "1")
}

/// Answers `/ping`: in JSON if the `Accept` header names JSON and no text type.
pub(super) fn pong(accept: &str) -> Response {
    if accept.contains("application/json") && !accept.contains("text/") {
        response(StatusCode::OK, &"pong")
    } else {
        Response::text(StatusCode::OK, "pong")
    }
}
