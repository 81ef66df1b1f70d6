//! The HTTP APIs: `stacks` under `/v1`, and Marathon's under `/v2`.
//!
//! | module | paths under `/v2` |
//! | --- | --- |
//! | `apps` | `apps`: definitions, versions, restarts |
//! | `groups` | `groups`: the tree of apps by ID path |
//! | `tasks` | `tasks`, `apps/…/tasks` |
//! | `deployments` | `deployments`, `queue` |
//! | `info` | `info`, `leader`, `events`, `plugins`, the empty `pods`, and `endpoints` (not in Marathon) |
//! | `monitoring` | none; serves the top-level `/metrics` and `/logging` |
//! | `views` | `views/apps`: a summary list for display (not in Marathon) |
//! | `plans` | none; Marathon's deployments and their events, derived from revisions |
//! | `authorize` | none; what the client may see and change |
//! | `dialect` | none; whether the client knows the keys that Marathon lacks |
//! | `parameters` | the query parameters of every path |

mod addresses;
mod apps;
mod authorize;
mod deployments;
mod dialect;
mod groups;
mod info;
mod labels;
mod monitoring;
mod parameters;
mod plans;
mod render;
mod stacks;
mod tasks;
mod views;
mod volumes;

use std::collections::BTreeSet;

use dialect::Dialect;
pub(super) use groups::GroupReader;
use libprocess::http::{Method, Request, Response, StatusCode};
use mesos_api::error::ErrorCode;
use mesos_auth::Permissions;
pub(super) use plans::DeploymentEvents;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::core::{ChangeError, Timestamp};
use super::definition::{IgnoredField, Invalid, PathId};
use super::scheduler::{Calls, Marathon};
use mesos_host::{BodyError, check_query, has_flag, parse_body, response};

/// The maximum request body size in bytes.
const BODY_MAX: usize = 8 << 20;

/// An error response.
pub(crate) struct ApiError {
    status: u16,
    body: Value,
    /// Set if the status alone is ambiguous.
    code: Option<ErrorCode>,
}

type ApiResult = Result<Response, ApiError>;

/// The context of a request handler.
pub(super) struct Call<'a, 'b> {
    marathon: &'a mut Marathon,
    calls: &'a mut Calls<'b>,
    request: Request,
    permissions: Permissions,
    now: Timestamp,
    /// Reported in the `Warning` header.
    ignored: Vec<IgnoredField>,
    /// See [`Apply::planned_secrets`](crate::stacks::Apply::planned_secrets).
    planned_secrets: BTreeSet<String>,
}

/// The ID and version of a request's revisions.
struct StartedDeployment {
    id: String,
    version: Timestamp,
}

impl ApiError {
    fn new(status: u16, message: impl Into<String>) -> ApiError {
        ApiError { status, body: json!({"message": message.into()}), code: None }
    }

    fn already_exists(message: String) -> ApiError {
        ApiError { code: Some(ErrorCode::AlreadyExists), ..ApiError::new(409, message) }
    }

    /// Returns a one-line, user-facing description.
    pub(super) fn text(&self) -> String {
        let problems = self.body["details"].as_array().into_iter().flatten();
        let problems = problems.map(|it| {
            let errors = it["errors"].as_array().into_iter().flatten().filter_map(Value::as_str);
            format!("{}: {}", it["path"].as_str().unwrap_or_default(), errors.collect::<Vec<_>>().join(", "))
        });
        let problems: Vec<_> = problems.collect();
        if problems.is_empty() {
            return self.body["message"].as_str().unwrap_or_default().to_owned();
        }
        problems.join("; ")
    }

    fn locked(deployments: &BTreeSet<&String>) -> ApiError {
        let message = format!(
            "App is locked by one or more deployments. Override with the option '?force=true'. View details at '/v2/deployments/{}'.",
            deployments.first().map_or("", |it| it.as_str())
        );
        let deployments: Vec<_> = deployments.iter().map(|id| json!({"id": id})).collect();
        ApiError { status: 409, body: json!({"message": message, "deployments": deployments}), code: None }
    }

    fn no_app(id: &str) -> ApiError {
        ApiError::new(404, format!("App '{id}' does not exist"))
    }

    /// Prefixes the paths of all validation errors with `outer`, for a nested definition.
    fn within(mut self, outer: &str) -> ApiError {
        for detail in self.body.get_mut("details").and_then(Value::as_array_mut).into_iter().flatten() {
            detail["path"] = format!("{outer}{}", detail["path"].as_str().unwrap_or_default()).into();
        }
        self
    }
}

impl From<Invalid> for ApiError {
    fn from(invalid: Invalid) -> ApiError {
        ApiError {
            status: invalid.status,
            body: serde_json::to_value(&invalid).unwrap_or_default(),
            code: None,
        }
    }
}

impl From<ChangeError> for ApiError {
    fn from(refusal: ChangeError) -> ApiError {
        match refusal {
            ChangeError::Order(error) => Invalid::value("/dependencies", error.to_string()).into(),
            ChangeError::NoServicePort => ApiError::new(422, refusal.to_string()),
            ChangeError::Invalid(invalid) => invalid.into(),
        }
    }
}

pub(super) fn answer(
    marathon: &mut Marathon,
    calls: &mut Calls<'_>,
    route: &str,
    request: Request,
    permissions: Permissions,
) -> Response {
    let now = marathon.now(calls);
    let mut call = Call {
        marathon,
        calls,
        request,
        permissions,
        now,
        ignored: Vec::new(),
        planned_secrets: BTreeSet::new(),
    };
    call.route(route).map(|response| call.with_warnings(response)).unwrap_or_else(|failure| {
        let response =
            response(StatusCode::from_u16(failure.status).unwrap_or(StatusCode::BAD_REQUEST), &failure.body);
        match failure.code {
            Some(code) => response.header(ErrorCode::HEADER, &code.name()),
            None => response,
        }
    })
}

/// Extracts a definition's ID, so that the client can be authorized before the rest is parsed.
fn id_in(definition: &Map<String, Value>, group: &PathId) -> Result<PathId, Invalid> {
    let id = match definition.get("id") {
        Some(Value::String(id)) => id,
        None | Some(Value::Null) => return Err(Invalid::value("/id", "must not be empty")),
        Some(_) => return Err(Invalid::json("/id", "expected a string")),
    };
    PathId::resolve(id, group).map_err(|why| Invalid::value("/id", why.to_string()))
}

fn ok(body: &impl Serialize) -> ApiResult {
    Ok(response(StatusCode::OK, body))
}

/// Builds the response to an update. Clients poll until the deployment is no longer listed.
fn deployed(started: &StartedDeployment) -> ApiResult {
    let body = json!(crate::responses::DeploymentStarted {
        deployment_id: started.id.clone(),
        version: started.version.to_string()
    });
    Ok(response(StatusCode::OK, &body).header("Marathon-Deployment-Id", &started.id))
}

/// Builds the response to an upsert that created the object. Clients expect the deployment fields here too.
fn created_by_change(started: &StartedDeployment, mut body: Value) -> ApiResult {
    body["deploymentId"] = json!(started.id);
    body["version"] = json!(started.version);
    created(started, &body)
}

/// Builds the response to a create request, which contains the new object.
fn created(started: &StartedDeployment, body: &Value) -> ApiResult {
    let location = format!("/v2/apps{}", body["id"].as_str().unwrap_or_default());
    Ok(response(StatusCode::CREATED, body)
        .header("Location", &location)
        .header("Marathon-Deployment-Id", &started.id))
}

impl Call<'_, '_> {
    fn route(&mut self, route: &str) -> ApiResult {
        crate::access::check_api(&self.permissions)?;
        let path = std::mem::take(&mut self.request.rest);
        let path: Vec<&str> = path.iter().map(String::as_str).filter(|part| !part.is_empty()).collect();
        let is_read = matches!(self.request.method, Method::GET | Method::HEAD);
        if matches!(route, "/v1" | "/v2") && !is_read {
            self.check_any_change()?;
        }
        let known = if route == "/v1" {
            stacks::parameters(&path)
        } else {
            parameters::of(&path, &self.request.method)
        };
        check_query(&self.request, known).map_err(|error| ApiError::new(400, error.to_string()))?;
        match path[..] {
            _ if route == "/v1" => self.stacks_api(&path),
            _ if route == "/logging" => self.logging(),
            _ if route.starts_with("/metrics") => self.metrics(route == "/metrics/prometheus"),
            ["apps", ref path @ ..] => self.apps(path),
            ["groups", ref path @ ..] => self.groups(path),
            ["tasks", ref path @ ..] => self.tasks(path),
            ["deployments", ref path @ ..] => self.deployments(path),
            ["volumes"] => self.volumes(),
            ["queue", ref path @ ..] => self.queue(path),
            ["info" | "events" | "endpoints" | "addresses" | "plugins"] if !is_read => {
                self.method_not_allowed()
            }
            ["info"] => self.info(),
            ["leader"] => self.leader(),
            ["events"] => self.events(),
            ["addresses"] => self.addresses(),
            ["endpoints"] => self.endpoints(),
            ["views", ref path @ ..] => self.views(path),
            ["plugins"] => ok(&json!({"plugins": []})),
            ["pods"] | ["pods", "::status"] if is_read => ok(&json!([])),
            ["pods", ..] => Err(ApiError::new(if is_read { 404 } else { 422 }, crate::definition::NO_PODS)),
            _ => Err(self.no_such_path()),
        }
    }

    fn no_such_path(&self) -> ApiError {
        ApiError::new(404, format!("`{}` is not a path of this API", self.request.path))
    }

    fn dialect(&self) -> Dialect {
        Dialect::of(&self.request)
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

    fn object(&self) -> Result<Map<String, Value>, ApiError> {
        match self.body()? {
            Value::Object(object) => Ok(object),
            _ => Err(Invalid::json("/", "expected an object").into()),
        }
    }

    fn list(&self) -> Result<Vec<Map<String, Value>>, ApiError> {
        let Value::Array(list) = self.body()? else {
            return Err(Invalid::json("/", "expected a list").into());
        };
        let object = |value| match value {
            Value::Object(object) => Ok(object),
            _ => Err(Invalid::json("/", "expected a list of objects").into()),
        };
        list.into_iter().map(object).collect()
    }
}
