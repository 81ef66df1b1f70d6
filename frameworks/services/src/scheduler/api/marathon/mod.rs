//! The adapter for [Marathon's API](https://mesosphere.github.io/marathon/api-console/index.html).
//!
//! It converts apps to specs and back, and derives deployments from revisions. It stores only the settings of groups, and the last
//! deletions.
//!
//! # Invariants
//!
//! - The core works on `ServiceSpec` alone, and a spec survives the way through an app unchanged.
//! - The CLI and the web UI use this API only to import Marathon's apps. The browser tests fail on any
//!   request to it.

// | module | contents |
// | --- | --- |
// | `apps`, `groups`, `tasks`, `deployments`, `info`, `monitoring` | the handlers |
// | `import` | definitions that `mesos deploy` sends |
// | `tree`, `history` | the settings of groups, and their earlier versions |
// | `plans`, `events` | deployments and events, derived from what the core reports |
// | `render`, `dialect` | the bodies of responses |
// | `parameters`, `labels` | query parameters |
// | `variables` | the environment of tasks |
mod apps;
mod deployments;
mod dialect;
mod events;
mod groups;
mod history;
mod import;
mod info;
mod labels;
mod monitoring;
mod parameters;
mod plans;
mod render;
mod tasks;
mod tree;
mod variables;

use std::collections::BTreeSet;

use dialect::Dialect;
#[cfg(test)]
pub(crate) use history::HistoryError;
use libprocess::http::StatusCode;
use mesos_host::response;
use mesos_services_api::marathon::definition::{self, App, is_blank};
use mesos_services_api::marathon::groups::id_in;
pub(crate) use mesos_services_api::marathon::groups::{Group, GroupEdits};
use mesos_services_api::marathon::responses;
use serde_json::{Map, Value, json};
pub(crate) use tree::Groups;
pub(crate) use variables::variables;

use super::{ApiError, ApiResult, Call, Submitted, ok, path_id};
use crate::access::Audience;
use crate::core::{Request, Services, Timestamp, Transition};
use crate::spec::Invalid;
use crate::stacks::RevisionState;

/// The adapter's state.
pub(crate) struct Adapter {
    pub(crate) groups: Groups,
    pub(crate) events: events::EventStream,
    deployments: plans::DeploymentEvents,
}

impl Adapter {
    pub(crate) fn new(groups: Groups, services: &Services) -> Adapter {
        Adapter { groups, events: Default::default(), deployments: plans::DeploymentEvents::new(services) }
    }

    /// Follows what has happened in the core. Returns the events to publish once that is stored.
    pub(crate) fn follow(&mut self, transitions: Vec<Transition>, now: Timestamp) -> Vec<(Value, Audience)> {
        self.groups.follow(&transitions);
        self.deployments.follow(transitions, now)
    }

    /// Applies the rules of Marathon that hold whichever API a request comes from.
    pub(super) fn apply_rules(
        &self,
        services: &Services,
        request: &mut Request,
        groups: &GroupEdits,
    ) -> Result<(), Invalid> {
        for spec in request.services.values().flatten().filter(|it| it.instances > 1) {
            if spec.template.labels.get("MARATHON_SINGLE_INSTANCE_APP").is_some_and(|it| it == "true") {
                return Err(Invalid::value("/instances", "Single instance app may only have one instance"));
            }
        }
        self.groups.check(services, request, groups)?;
        self.groups.pass_down(services, request, groups)
    }
}

impl ApiError {
    /// Translates the paths of the errors that were found after definitions had become specs.
    pub(super) fn with_marathons_paths(mut self) -> ApiError {
        self.body.details.iter_mut().for_each(|it| it.path = definition::path_in_definition(&it.path, true));
        self
    }
}

/// Builds the response to an update. Clients poll until the deployment is no longer listed.
fn deployed(started: &Submitted) -> ApiResult {
    let body = json!(responses::DeploymentStarted {
        deployment_id: started.id.clone(),
        version: started.version.to_string()
    });
    Ok(response(StatusCode::OK, &body).header("Marathon-Deployment-Id", &started.id))
}

/// Builds the response to an upsert that created the object. Clients expect the deployment fields here too.
fn created_by_change(started: &Submitted, mut body: Value) -> ApiResult {
    body["deploymentId"] = json!(started.id);
    body["version"] = json!(started.version);
    created(started, body)
}

/// Builds the response to a create request, which contains the new object.
fn created(started: &Submitted, body: Value) -> ApiResult {
    let location = format!("/v2/apps{}", body["id"].as_str().unwrap_or_default());
    Ok(response(StatusCode::CREATED, &body)
        .header("Location", &location)
        .header("Marathon-Deployment-Id", &started.id))
}

fn locked(deployments: &BTreeSet<&String>) -> ApiError {
    let message = format!(
        "App is locked by one or more deployments. Override with the option '?force=true'. View details at '/v2/deployments/{}'.",
        deployments.first().map_or("", |it| it.as_str())
    );
    let deployments = deployments.iter().map(|id| json!({"id": id})).collect();
    ApiError { extra: Some(("deployments", deployments)), ..ApiError::new(409, message) }
}

impl Call<'_, '_> {
    pub(super) fn marathon_api(&mut self, route: &str, path: &[&str]) -> ApiResult {
        self.check_query(parameters::of(path, &self.request.method))?;
        let is_read = self.is_read();
        let result = match *path {
            _ if route == "/logging" => self.logging(),
            _ if route.starts_with("/metrics") => self.metrics(route == "/metrics/prometheus"),
            ["apps", ref path @ ..] => self.apps(path),
            ["groups", ref path @ ..] => self.groups(path),
            ["tasks", ref path @ ..] => self.tasks(path),
            ["deployments", ref path @ ..] => self.deployments(path),
            ["queue", ref path @ ..] => self.queue(path),
            ["info" | "events" | "endpoints" | "addresses" | "plugins"] if !is_read => {
                self.method_not_allowed()
            }
            ["info"] => self.info(),
            ["leader"] => self.leader(),
            ["events"] => self.events(),
            ["addresses"] => self.addresses(),
            ["endpoints"] => self.endpoints(),
            ["plugins"] => ok(&json!({"plugins": []})),
            ["pods"] | ["pods", "::status"] if is_read => ok(&json!([])),
            ["pods", ..] => Err(ApiError::new(if is_read { 404 } else { 422 }, definition::NO_PODS)),
            _ => Err(self.no_such_path()),
        };
        result.map_err(ApiError::with_marathons_paths)
    }

    fn dialect(&self) -> Dialect {
        Dialect::of(&self.request)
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

    fn update(&mut self, request: Request) -> Result<Submitted, ApiError> {
        self.update_unless_locked(request, &GroupEdits::new(), false)
    }

    fn update_unless_locked(
        &mut self,
        mut request: Request,
        groups: &GroupEdits,
        force: bool,
    ) -> Result<Submitted, ApiError> {
        self.check(&mut request, groups)?;
        self.check_locks(&request, force)?;
        self.submit(&request, groups)
    }

    /// As in Marathon, a change of an app that is being deployed needs `force`. A failed revision locks nothing.
    fn check_locks(&self, request: &Request, force: bool) -> Result<(), ApiError> {
        let revisions = request.services.keys().filter_map(|id| self.scheduler.services.deployment_of(id));
        let locking = revisions.filter(|it| !matches!(it.state, RevisionState::Failed(..)));
        let ids: BTreeSet<_> = locking.map(|it| &it.request_id).collect();
        if ids.is_empty() || force || self.has("force") { Ok(()) } else { Err(locked(&ids)) }
    }

    /// Publishes the event for a request that has changed one app.
    pub(super) fn announce(&mut self, request: &Request) {
        let mut specs = request.services.iter();
        let (Some((id, Some(spec))), None) = (specs.next(), specs.next()) else { return };
        let uri = self.request.path.split_once("/v2/").map_or("", |(_, rest)| rest);
        let event = json!({
            "eventType": "api_post_event", "timestamp": self.now, "uri": format!("/v2/{uri}"),
            "clientIp": self.request.peer.map(|peer| peer.ip().to_string()).unwrap_or_default(),
            "appDefinition": Dialect::Marathon.without_unknown_keys(App::of(id, &spec.redacted())),
        });
        self.scheduler.publish_when_stored(event, Audience::of([spec]));
    }
}
