//! The HTTP APIs.
//!
//! | module | contents |
//! | --- | --- |
//! | `stacks` | the stacks API under `/v1` |
//! | `marathon` | Marathon's API under `/v2`, `/metrics` and `/logging` |
//! | `addresses` | the endpoints for load balancers, under `/v2` |
//! | `authorize` | what the client may see and change |
//! | `submit` | the checks that every change passes, and its way into the core |

mod addresses;
mod authorize;
pub(crate) mod marathon;
mod stacks;
mod submit;

use std::collections::BTreeSet;

use libprocess::http::{Method, Request, Response, StatusCode};
use mesos_api::error::ErrorCode;
use mesos_auth::Permissions;
use mesos_host::{BodyError, Parameter, check_query, has_flag, parse_body, response};
use mesos_services_api::marathon::groups::ReadError;
use serde::Serialize;
use serde_json::Value;

pub use self::stacks::openapi::describe;
use super::{Calls, ServiceScheduler};
use crate::core::{ChangeError, Timestamp};
use crate::spec::{Invalid, PathId};

/// The maximum request body size in bytes.
const BODY_MAX: usize = 8 << 20;

/// An error response.
pub(crate) struct ApiError {
    body: Invalid,
    /// Set if the status alone is ambiguous.
    code: Option<ErrorCode>,
    /// A further field of the body.
    extra: Option<(&'static str, Value)>,
}

type ApiResult = Result<Response, ApiError>;

/// The context of a request handler.
pub(super) struct Call<'a, 'b> {
    scheduler: &'a mut ServiceScheduler,
    calls: &'a mut Calls<'b>,
    request: Request,
    permissions: Permissions,
    now: Timestamp,
    /// See [`Apply::planned_secrets`](crate::stacks::Apply::planned_secrets).
    planned_secrets: BTreeSet<String>,
}

impl ApiError {
    fn new(status: u16, message: impl Into<String>) -> ApiError {
        Invalid { status, message: message.into(), details: Vec::new() }.into()
    }

    fn already_exists(message: String) -> ApiError {
        ApiError { code: Some(ErrorCode::AlreadyExists), ..ApiError::new(409, message) }
    }

    /// Prefixes the paths of all validation errors with `outer`, for a nested spec.
    fn into_response(self) -> Response {
        let mut body = serde_json::json!(self.body);
        self.extra.into_iter().for_each(|(name, value)| body[name] = value);
        let response =
            response(StatusCode::from_u16(self.body.status).unwrap_or(StatusCode::BAD_REQUEST), &body);
        self.code.into_iter().fold(response, |it, code| it.header(ErrorCode::HEADER, &code.name()))
    }
}

impl ReadError for ApiError {
    fn within(self, outer: &str) -> ApiError {
        ApiError { body: self.body.within(outer), ..self }
    }
}

impl From<Invalid> for ApiError {
    fn from(body: Invalid) -> ApiError {
        ApiError { body, code: None, extra: None }
    }
}

impl From<ChangeError> for ApiError {
    fn from(refusal: ChangeError) -> ApiError {
        match refusal {
            ChangeError::Order(error) => Invalid::value("/needs", error.to_string()).into(),
            ChangeError::NoServicePort => ApiError::new(422, refusal.to_string()),
            ChangeError::Invalid(invalid) => invalid.into(),
        }
    }
}

pub(super) fn answer(
    scheduler: &mut ServiceScheduler,
    calls: &mut Calls<'_>,
    route: &str,
    request: Request,
    permissions: Permissions,
) -> Response {
    let now = scheduler.now(calls);
    let mut call = Call { scheduler, calls, request, permissions, now, planned_secrets: BTreeSet::new() };
    call.route(route).unwrap_or_else(ApiError::into_response)
}

fn ok(body: &impl Serialize) -> ApiResult {
    Ok(response(StatusCode::OK, body))
}

/// Parses the ID of a service from the segments of a URL.
fn path_id(parts: &[&str]) -> Result<PathId, ApiError> {
    // A generated client sends the whole ID as one segment.
    let text = format!("/{}", parts.join("/").trim_start_matches('/'));
    PathId::resolve(&text, &PathId::root())
        .map_err(|why| ApiError::new(404, format!("`{}` is not an ID: {why}", libprocess::quoted(&text))))
}

impl Call<'_, '_> {
    fn route(&mut self, route: &str) -> ApiResult {
        crate::access::check_api(&self.permissions)?;
        let path = std::mem::take(&mut self.request.rest);
        let path: Vec<&str> = path.iter().map(String::as_str).filter(|part| !part.is_empty()).collect();
        if matches!(route, "/v1" | "/v2") && !self.is_read() {
            self.check_any_change()?;
        }
        if route == "/v1" { self.stacks_api(&path) } else { self.marathon_api(route, &path) }
    }

    fn is_read(&self) -> bool {
        matches!(self.request.method, Method::GET | Method::HEAD)
    }

    fn check_query(&self, known: &'static [Parameter]) -> Result<(), ApiError> {
        check_query(&self.request, known).map_err(|error| ApiError::new(400, error.to_string()))
    }

    /// Clients of Marathon match on its text.
    fn no_service(&self, id: &PathId) -> ApiError {
        match self.request.path.contains("/v2/") {
            true => ApiError::new(404, format!("App '{id}' does not exist")),
            false => ApiError::new(404, format!("there is no service {id}, or you may not view it")),
        }
    }

    fn no_such_path(&self) -> ApiError {
        ApiError::new(404, format!("`{}` is not a path of this API", self.request.path))
    }

    fn has(&self, flag: &str) -> bool {
        has_flag(&self.request, flag)
    }

    fn method_not_allowed<T>(&self) -> Result<T, ApiError> {
        Err(ApiError::new(405, format!("{} is not allowed on `{}`", self.request.method, self.request.path)))
    }

    fn body(&self) -> Result<Value, ApiError> {
        parse_body(&self.request.body, BODY_MAX).map_err(|error| match error {
            BodyError::Syntax(error) => Invalid::json("/", error.to_string()).into(),
            too_large => ApiError::new(413, too_large.to_string()),
        })
    }
}

/// The ID and the version of a request's revisions.
pub(super) struct Submitted {
    pub(super) id: String,
    pub(super) version: Timestamp,
}
