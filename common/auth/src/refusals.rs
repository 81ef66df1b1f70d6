//! The HTTP responses to a request that is not authorized, or exceeds a rate limit.

use std::time::Duration;

use libprocess::http::{Response, StatusCode};

use crate::Permissions;
use crate::directory::teams::Level;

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

impl Permissions {
    /// Refuses a request that is for cluster admins.
    pub fn only_admins(&self) -> Response {
        self.refusal("only a cluster admin may do this")
    }

    /// Refuses a request that needs `level` in the team that owns its object.
    pub fn only_team(&self, level: Level) -> Response {
        self.refusal(&format!(
            "this needs the level `{level}` in the team that it concerns, or a cluster admin"
        ))
    }

    /// Without teams, the ACLs decide who may, and the body is that of Apache Mesos.
    fn refusal(&self, who_may: &str) -> Response {
        if self.directory().is_none() {
            return forbidden();
        }
        Response::text(StatusCode::FORBIDDEN, format!("403 Forbidden: {who_may}."))
    }
}
