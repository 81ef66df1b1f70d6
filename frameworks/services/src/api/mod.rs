//! Marathon's HTTP API.
//!
//! | file | paths below `/v2` |
//! | --- | --- |
//! | `apps` | `apps`: definitions, versions, restarts |
//! | `groups` | `groups`: apps by the parts of their paths |
//! | `tasks` | `tasks`, `apps/…/tasks` |
//! | `deployments` | `deployments`, `queue` |
//! | `pods`, `pod_status` | `pods` |
//! | `info` | `info`, `leader`, `events`, `plugins`, and `endpoints`, which Marathon does not have |
//! | `monitoring` | none, but `/metrics` and `/logging` beside it |
//! | `views` | `views/apps`: a list for people, which Marathon does not have either |
//! | `parameters` | the query parameters of all of them |

mod apps;
mod deployments;
mod groups;
mod info;
mod labels;
mod monitoring;
mod parameters;
mod pod_status;
mod pods;
mod shapes;
mod tasks;
mod views;

use auth::{Action, Rights};
use libprocess::http::{Method, Request, Response, StatusCode};
use libprocess::quoted;
use serde::Serialize;
use serde_json::{Map, Value, json};

pub(super) use groups::GroupReader;

use super::core::{Moment, Refusal, Started};
use super::definition::{Invalid, PathId, Service};
use super::scheduler::{Calls, Marathon};
use crate::host::{BodyError, check_query, has_flag, parse_body, response};

/// The longest body of a request.
const BODY_MAX: usize = 8 << 20;

/// An answer that is not what the client wants.
pub(in crate::services) struct Failure {
    status: u16,
    body: Value,
}

type Answered = Result<Response, Failure>;

/// What a handler needs: the apps, the request, and the time.
pub(super) struct Call<'a, 'b> {
    marathon: &'a mut Marathon,
    calls: &'a mut Calls<'b>,
    request: Request,
    rights: Rights,
    now: Moment,
}

impl Failure {
    fn new(status: u16, message: impl Into<String>) -> Failure {
        Failure { status, body: json!({"message": message.into()}) }
    }

    /// For people.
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

    fn no_app(id: &str) -> Failure {
        Failure::new(404, format!("App '{id}' does not exist"))
    }

    /// The same for a definition within another one.
    fn within(mut self, outer: &str) -> Failure {
        for detail in self.body["details"].as_array_mut().into_iter().flatten() {
            detail["path"] = format!("{outer}{}", detail["path"].as_str().unwrap_or_default()).into();
        }
        self
    }
}

impl From<Invalid> for Failure {
    fn from(invalid: Invalid) -> Failure {
        Failure { status: invalid.status, body: serde_json::to_value(&invalid).unwrap_or_default() }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        match refusal {
            Refusal::Locked(deployments) => {
                let first = deployments.first().cloned().unwrap_or_default();
                let message = format!(
                    "App is locked by one or more deployments. Override with the option '?force=true'. View details at \
                     '/v2/deployments/{first}'."
                );
                let deployments: Vec<_> = deployments.iter().map(|id| json!({"id": id})).collect();
                Failure { status: 409, body: json!({"message": message, "deployments": deployments}) }
            }
            Refusal::Order(error) => Invalid::value("/dependencies", error.to_string()).into(),
            Refusal::TooManyDeployments => {
                Failure::new(403, "Max deployments are running; wait for one of them")
            }
            Refusal::NoServicePort => Failure::new(422, "No service port is free between 10000 and 20000"),
            Refusal::Invalid(invalid) => invalid.into(),
        }
    }
}

pub(super) fn answer(
    marathon: &mut Marathon,
    calls: &mut Calls<'_>,
    route: &str,
    request: Request,
    rights: Rights,
) -> Response {
    let now = Moment::of(calls.now());
    Call { marathon, calls, request, rights, now }.route(route).unwrap_or_else(|failure| {
        response(StatusCode::from_u16(failure.status).unwrap_or(StatusCode::BAD_REQUEST), &failure.body)
    })
}

/// The id that a definition names, so that the client can be authorized before the rest is read.
fn id_in(definition: &Map<String, Value>, group: &PathId) -> Result<PathId, Invalid> {
    let id = match definition.get("id") {
        Some(Value::String(id)) => id,
        None | Some(Value::Null) => return Err(Invalid::value("/id", "must not be empty")),
        Some(_) => return Err(Invalid::json("/id", "expected a string")),
    };
    PathId::resolve(id, group).map_err(|why| Invalid::value("/id", why))
}

fn ok(body: &impl Serialize) -> Answered {
    Ok(response(StatusCode::OK, body))
}

/// The answer to a change: the client waits until the deployment is not listed any more.
fn deployed(started: &Started) -> Answered {
    let body = json!({"version": started.version, "deploymentId": started.id});
    Ok(response(StatusCode::OK, &body).header("Marathon-Deployment-Id", &started.id))
}

/// The answer to a creation by a call that may also change: clients expect the deployment from it, too.
fn created_by_change(started: &Started, mut body: Value) -> Answered {
    body["deploymentId"] = json!(started.id);
    body["version"] = json!(started.version);
    created(started, &body)
}

/// The answer to a creation: the new object.
fn created(started: &Started, body: &Value) -> Answered {
    Ok(response(StatusCode::CREATED, body).header("Marathon-Deployment-Id", &started.id))
}

impl Call<'_, '_> {
    fn route(&mut self, route: &str) -> Answered {
        if !self.rights.allow(Action::ViewFramework, Some(&self.marathon.user)) {
            return Err(Failure::new(403, "you may not see this framework"));
        }
        let path = std::mem::take(&mut self.request.rest);
        let path: Vec<&str> = path.iter().map(String::as_str).filter(|part| !part.is_empty()).collect();
        let is_read = matches!(self.request.method, Method::GET | Method::HEAD);
        if route == "/v2" && !is_read {
            self.check_any_change()?;
        }
        check_query(&self.request, parameters::of(&path, &self.request.method))
            .map_err(|error| Failure::new(400, error.to_string()))?;
        match path[..] {
            _ if route == "/logging" => self.logging(),
            _ if route.starts_with("/metrics") => self.metrics(route == "/metrics/prometheus"),
            ["apps", ref path @ ..] => self.apps(path),
            ["groups", ref path @ ..] => self.groups(path),
            ["tasks", ref path @ ..] => self.tasks(path),
            ["deployments", ref path @ ..] => self.deployments(path),
            ["queue", ref path @ ..] => self.queue(path),
            ["info" | "events" | "endpoints" | "plugins"] if !is_read => self.other_method(),
            ["info"] => self.info(),
            ["leader"] => self.leader(),
            ["events"] => self.events(),
            ["endpoints"] => self.endpoints(),
            ["views", ref path @ ..] => self.views(path),
            ["plugins"] => ok(&json!({"plugins": []})),
            ["pods", ref path @ ..] => self.pods(path),
            _ => Err(Failure::new(404, format!("`{}` is not a path of this API", self.request.path))),
        }
    }

    /// Whether the client may run tasks as the users of this service. Only then may it change or end them.
    fn check_users(&self, service: &Service) -> Result<(), Failure> {
        let users = service.users().into_iter().map(|user| user.unwrap_or(&self.marathon.user));
        for user in users {
            if !self.rights.allow(Action::RunTask, Some(user)) {
                return Err(Failure::new(
                    403,
                    format!("you may not run tasks as the user '{}'", quoted(user)),
                ));
            }
        }
        Ok(())
    }

    /// Whether the client may change anything. Checked before the body is parsed.
    fn check_any_change(&self) -> Result<(), Failure> {
        if !self.rights.allow_some(Action::DeployService) {
            return Err(Failure::new(403, "you may not change services; see `deploy_services` in --acls"));
        }
        if !self.rights.allow_some(Action::RunTask) {
            return Err(Failure::new(403, "you may not run tasks; see `run_tasks` in --acls"));
        }
        Ok(())
    }

    /// Whether the client may change the service or group with this id, which need not exist yet.
    fn check_change(&self, id: &PathId) -> Result<(), Failure> {
        if !self.rights.allow(Action::DeployService, Some(id.as_str())) {
            return Err(Failure::new(
                403,
                format!("you may not change {}; see `deploy_services` in --acls", quoted(id)),
            ));
        }
        self.marathon.services.all.get(id).map_or(Ok(()), |managed| self.check_users(managed.service()))
    }

    fn has(&self, flag: &str) -> bool {
        has_flag(&self.request, flag)
    }

    fn other_method<T>(&self) -> Result<T, Failure> {
        Err(Failure::new(405, format!("{} is not possible at `{}`", self.request.method, self.request.path)))
    }

    fn body(&self) -> Result<Value, Failure> {
        parse_body(&self.request.body, BODY_MAX).map_err(|error| match error {
            BodyError::Syntax(error) => Invalid::json("/", error.to_string()).into(),
            too_large => Failure::new(413, too_large.to_string()),
        })
    }

    fn object(&self) -> Result<Map<String, Value>, Failure> {
        match self.body()? {
            Value::Object(object) => Ok(object),
            _ => Err(Invalid::json("/", "expected an object").into()),
        }
    }

    fn list(&self) -> Result<Vec<Map<String, Value>>, Failure> {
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
