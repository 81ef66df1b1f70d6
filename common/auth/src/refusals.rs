//! The HTTP responses to a request that is not authorized, or exceeds a rate limit.

use std::time::Duration;

use libprocess::http::{Response, StatusCode};

/// Returns a `429 Too Many Requests` response that asks the client to retry after `wait`.
pub fn too_many(what: &str, wait: Duration) -> Response {
    // `Retry-After` is in whole seconds.
    let secs = wait.as_secs_f64().ceil();
    let why = format!("Too many {what}. Retry in {secs} s.");
    Response::text(StatusCode::TOO_MANY_REQUESTS, why).header("Retry-After", &secs.to_string())
}

/// Returns the `403 Forbidden` response for an unauthorized request.
pub fn forbidden() -> Response {
    Response::text(StatusCode::FORBIDDEN, "403 Forbidden.")
}
