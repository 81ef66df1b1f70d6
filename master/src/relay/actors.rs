//! `/relay/actors/ACTOR/…`: the endpoints of an actor that runs as a task. See [`mesos_api::inspection`].

use std::time::Duration;

use libprocess::http::{Answer, Response, StatusCode};
use libprocess::{Context, quoted};
use mesos_api::inspection::{self, InspectTask, Inspection};
use mesos_auth::Action;

use super::Relay;
use crate::LeaderRequest;

/// Longer than the longest recording of activity.
const TIMEOUT: Duration = Duration::from_secs(15);

impl Relay {
    /// `ACTOR` is the name or the task ID of an actor whose sandbox the client may read.
    pub(super) fn actors(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let LeaderRequest { request, permissions, cluster } = call;
        let [name, what @ ..] = &request.rest[..] else { return Response::new(StatusCode::NOT_FOUND).into() };
        let (path, content_type) = match what.join("/").as_str() {
            "" => ("/health", "text/plain"),
            "activity" => ("/__processes__/activity", "application/json"),
            "metrics" => ("/metrics", "text/plain; version=0.0.4; charset=utf-8"),
            "metrics/snapshot" => ("/metrics/snapshot", "application/json"),
            _ => return Response::new(StatusCode::NOT_FOUND).into(),
        };
        let mut found = Vec::new();
        for framework in cluster.frameworks().filter(|it| inspection::is_supported_by(&it.info)) {
            for task in framework.tasks.values().filter(|task| task.holds_resources()) {
                let user = task.brief().user.as_deref().unwrap_or(&framework.info.user);
                if (task.task_id.as_str() == name || *task.brief().name == **name)
                    && permissions.allow_owned(
                        Action::AccessSandbox,
                        Some(user),
                        task.resources().allocation_role(),
                    )
                {
                    found.push((task.task_id.to_string(), framework.pid()));
                }
            }
        }
        let (status, why) = match &found[..] {
            [(task_id, Some(driver))] => {
                let inspect = InspectTask {
                    task_id: task_id.clone(),
                    path: format!("{path}?{}", request.query_string),
                };
                return ctx
                    .ask(driver, inspect, TIMEOUT)
                    .outcome()
                    .map(|reply| response(reply, content_type))
                    .into();
            }
            [] => (StatusCode::NOT_FOUND, format!("no running actor is named `{}`", quoted(name))),
            [_] => (StatusCode::SERVICE_UNAVAILABLE, "the actor's program is not connected".to_owned()),
            [(task_id, _), ..] => (
                StatusCode::CONFLICT,
                format!("{} actors have that name; give a task ID, such as {task_id}", found.len()),
            ),
        };
        Response::text(status, why).into()
    }
}

/// The document is a tenant's, so a browser must not guess its type.
fn response(reply: Result<Inspection, libprocess::FutureError>, content_type: &str) -> Response {
    let response = match reply {
        Ok(Inspection::Document(document)) => {
            Response::ok().header("Content-Type", content_type).body(document)
        }
        Ok(Inspection::Failed(why)) => Response::text(StatusCode::BAD_GATEWAY, quoted(&why).to_string()),
        Err(error) => {
            Response::text(StatusCode::BAD_GATEWAY, format!("the actor's program did not answer: {error}"))
        }
    };
    response.header("X-Content-Type-Options", "nosniff")
}
