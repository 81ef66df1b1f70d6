//! Client for the service scheduler's APIs.

use std::time::Duration;

use anyhow::Context;
use mesos_api::error::ErrorCode;
use mesos_api::names::{Kind, Object};
use mesos_api::views::Page;
use mesos_services::marathon::responses::{AppStatus, Task};
use mesos_services::responses::AppRow;
use mesos_services::stacks::{Apply, Plan, StackSpecs, StackStatus};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::client::{Client, known, percent_encode, with_query};
use crate::commands::scheduler_error::SchedulerError;
use crate::error::CommandError;
use crate::http;

/// Retry count for a scheduler that is still starting.
const STARTUP_RETRIES: usize = 40;
const STARTUP_RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Rows per request.
const PAGE_SIZE: usize = 1000;
/// The context of an error for a successful response that the scheduler would not send.
pub(crate) const NOT_A_SCHEDULER: &str =
    "unexpected response; check that the server is a Mesos master with --services";

/// A client for the service scheduler.
pub(crate) struct Services {
    pub(crate) client: Client,
}

/// An app as the scheduler returns it: its ID and its runtime state.
pub(crate) struct App {
    id: String,
    pub(crate) status: AppStatus,
    /// The whole response, for `-o json`.
    pub(crate) json: Value,
}

impl App {
    pub(crate) fn parse(json: Value) -> anyhow::Result<App> {
        let id = json["id"].as_str().context(NOT_A_SCHEDULER)?.to_owned();
        let status = AppStatus::deserialize(&json).context(NOT_A_SCHEDULER)?;
        Ok(App { id, status, json })
    }

    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    pub(crate) fn tasks(&self) -> &[Task] {
        self.status.tasks.as_deref().unwrap_or_default()
    }
}

impl Services {
    /// Returns the scheduler in the leading master.
    pub(crate) fn of(client: &Client) -> Services {
        Services { client: client.clone() }
    }

    /// Sends `GET /v2{path}`.
    pub(crate) fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.ask("GET", path, None)
    }

    /// Sends a request to a path under `/v2`, which is Marathon's API.
    pub(crate) fn ask(&self, method: &str, path: &str, body: Option<&Value>) -> anyhow::Result<Value> {
        self.send(method, &format!("/v2{path}"), body)
    }

    /// Applies a change, or returns its plan.
    pub(crate) fn apply(&self, request: &Apply) -> anyhow::Result<Plan> {
        parse(self.send("POST", "/v1/apply", Some(&json!(request)))?)
    }

    /// Returns the status of a stack. `id` names the stack or one of its services. `revision` defaults to the latest.
    pub(crate) fn stack(&self, id: &str, revision: Option<u64>) -> anyhow::Result<StackStatus> {
        parse(self.send("GET", &stack_path("stacks", id, revision), None)?)
    }

    pub(crate) fn specs(&self, id: &str, revision: Option<u64>) -> anyhow::Result<StackSpecs> {
        parse(self.send("GET", &stack_path("specs", id, revision), None)?)
    }

    pub(crate) fn promote(&self, id: &str, force: bool) -> anyhow::Result<()> {
        self.send("POST", &format!("{}?force={force}", stack_path("promote", id, None)), None).map(drop)
    }

    /// Starts a run of a scheduled service now.
    pub(crate) fn start_run(&self, id: &str) -> anyhow::Result<()> {
        self.send("POST", &stack_path("run", id, None), None).map(drop)
    }

    /// Returns the rows of the services that match `filter`.
    pub(crate) fn rows(&self, filter: &str) -> anyhow::Result<Vec<AppRow>> {
        let mut rows = Vec::new();
        loop {
            let asked =
                [("filter", filter), ("from", &rows.len().to_string()), ("rows", &PAGE_SIZE.to_string())];
            let part: Page<AppRow> = self.get_json(&with_query("/views/apps", &asked))?;
            let is_last = part.rows.len() < PAGE_SIZE;
            rows.extend(part.rows);
            if is_last {
                return Ok(rows);
            }
        }
    }

    /// Returns the row of one service.
    pub(crate) fn row(&self, id: &str) -> anyhow::Result<AppRow> {
        Ok(self.rows(&format!("id:={id}"))?.pop().unwrap_or_default())
    }

    /// Returns the rows of a service, or of the services of a stack.
    pub(crate) fn members(&self, object: &Object) -> anyhow::Result<Vec<AppRow>> {
        self.rows(&format!("{}{}", if object.kind == Kind::Stack { "stack:" } else { "id:=" }, object.id))
    }

    /// Returns null for an empty response. Retries while the scheduler is starting, which is safe because it rejects requests
    /// without applying them.
    #[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
    fn send(&self, method: &str, path: &str, body: Option<&Value>) -> anyhow::Result<Value> {
        for _ in 0..STARTUP_RETRIES {
            match self.send_once(method, path, body) {
                Err(error) if matches!(error.downcast_ref(), Some(CommandError::Starting(_))) => {
                    std::thread::sleep(STARTUP_RETRY_INTERVAL);
                }
                reply => return reply,
            }
        }
        self.send_once(method, path, body)
    }

    fn send_once(&self, method: &str, path: &str, body: Option<&Value>) -> anyhow::Result<Value> {
        let (at, path) = (self.client.leader()?, format!("/services{path}"));
        let body = body.map(Value::to_string).unwrap_or_default();
        let response = http::send(&at, method, &path, &body).map_err(|error| {
            error.downcast().unwrap_or_else(|error| CommandError::SchedulerUnreachable(format!("{error:#}")))
        })?;
        let response = known(response)?;
        let reply = serde_json::from_str::<Value>(&response.body).ok();
        let why = match &reply {
            Some(reply) => text(reply),
            None if response.status == 404 => {
                format!("{at} runs no service scheduler; start the masters with --services")
            }
            None => response.body.trim().to_owned(),
        };
        Err(match response.status {
            200..=299 if reply.is_some() || why.is_empty() => return Ok(reply.unwrap_or_default()),
            200..=299 => {
                anyhow::anyhow!("the response from {at} is not JSON; check that it is a service scheduler")
            }
            400 | 422 => CommandError::Usage(why).into(),
            409 if response.code() == ErrorCode::AlreadyExists => CommandError::AlreadyExists(why).into(),
            409 => CommandError::Conflict(why).into(),
            403 => crate::client::forbidden(why).into(),
            404 => CommandError::NotFound(why).into(),
            503 if http::may_have_changed(method, &response) => {
                CommandError::SchedulerUnreachable(why).into()
            }
            503 => CommandError::Starting(why).into(),
            _ => anyhow::anyhow!("{why}"),
        })
    }

    /// Like [`Services::get`], and deserializes the response.
    pub(crate) fn get_json<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        parse(self.get(path)?)
    }

    pub(crate) fn apps(&self) -> anyhow::Result<Vec<Value>> {
        let mut reply = self.get("/apps")?;
        reply.get_mut("apps").and_then(Value::as_array_mut).map(std::mem::take).context(NOT_A_SCHEDULER)
    }

    /// Returns an app with its instances and last failure.
    pub(crate) fn app(&self, id: &str) -> anyhow::Result<App> {
        App::parse(self.get(&path_of(id))?.get_mut("app").map(Value::take).context(NOT_A_SCHEDULER)?)
    }
}

pub(crate) fn id(app: &Value) -> &str {
    app["id"].as_str().unwrap_or_default()
}

/// Returns the API path of an app.
fn path_of(id: &str) -> String {
    format!("/apps/{}", percent_encode(id.trim_matches('/')))
}

fn stack_path(resource: &str, id: &str, revision: Option<u64>) -> String {
    let query = revision.map(|it| format!("?revision={it}")).unwrap_or_default();
    format!("/v1/{resource}/{}{query}", percent_encode(id.trim_matches('/')))
}

fn parse<T: DeserializeOwned>(reply: Value) -> anyhow::Result<T> {
    serde_json::from_value(reply).context(NOT_A_SCHEDULER)
}

/// Formats an error response, including the invalid fields.
fn text(reply: &Value) -> String {
    let error = SchedulerError::from_body(reply);
    let problems: Vec<_> =
        error.details.iter().map(|it| format!("{}: {}", it.path, it.errors.join(", "))).collect();
    if problems.is_empty() { error.message.unwrap_or_default() } else { problems.join("; ") }
}
