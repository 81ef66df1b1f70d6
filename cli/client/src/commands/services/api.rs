//! Client for the service scheduler's APIs.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use mesos_api::error::ErrorCode;
use mesos_api::names::{Kind, Object};
use mesos_api::views::Page;
use mesos_client::{Error, NoLeader};
use mesos_services_api::responses::{ServiceDetail, ServiceRow};
use mesos_services_api::spec::{Invalid, parse_persistence_id};
use mesos_services_api::stacks::{Apply, Plan, StackSpecs, StackStatus, VolumeState};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::client::{Client, PAGE_SIZE, known, percent_encode, with_query};
use crate::error::CommandError;
use crate::http;
use crate::names::STARTUP_TIMEOUT;
use crate::poll::{INTERVAL, poll};

/// The context of an error for a successful response that the scheduler would not send.
pub(crate) const NOT_A_SCHEDULER: &str =
    "unexpected response; check that the server is a Mesos master with --services";

/// A client for the service scheduler.
pub(crate) struct Services {
    pub(crate) client: Client,
}

impl Services {
    /// Returns the scheduler in the leading master.
    pub(crate) fn of(client: &Client) -> Services {
        Services { client: client.clone() }
    }

    /// Sends a request without a body to a path below `/services`.
    pub(crate) fn ask<T: DeserializeOwned>(&self, method: &str, path: &str) -> anyhow::Result<T> {
        parse(self.send(method, path, None)?)
    }

    /// Applies a change, or returns its plan.
    pub(crate) fn apply(&self, request: &Apply) -> anyhow::Result<Plan> {
        parse(self.send("POST", "/v1/apply", Some(&json!(request)))?)
    }

    /// Returns the status of a stack. `id` names the stack or one of its services. `revision` defaults to the latest.
    pub(crate) fn stack(&self, id: &str, revision: Option<u64>) -> anyhow::Result<StackStatus> {
        self.ask("GET", &stack_path("stacks", id, revision))
    }

    pub(crate) fn specs(&self, id: &str, revision: Option<u64>) -> anyhow::Result<StackSpecs> {
        self.ask("GET", &stack_path("specs", id, revision))
    }

    /// Fails unless the service's canaries have the version that it has in `revision`.
    pub(crate) fn promote(&self, id: &str, revision: u64, force: bool) -> anyhow::Result<()> {
        self.send("POST", &format!("{}&force={force}", stack_path("promote", id, Some(revision))), None)
            .map(drop)
    }

    /// Returns the paths of the named volumes that services can mount, such as `/eng/shop/data`.
    pub(crate) fn attached_volumes(&self) -> anyhow::Result<BTreeSet<String>> {
        let states: BTreeMap<String, VolumeState> = self.ask("GET", "/v1/volumes")?;
        let attached = states.iter().filter(|(_, state)| **state == VolumeState::Attached);
        Ok(attached
            .filter_map(|(id, _)| parse_persistence_id(id))
            .map(|(stack, name)| format!("{stack}/{name}"))
            .collect())
    }

    /// Starts a run of a scheduled service now.
    pub(crate) fn start_run(&self, id: &str) -> anyhow::Result<()> {
        self.send("POST", &stack_path("run", id, None), None).map(drop)
    }

    /// Returns the rows of the services that match `filter`.
    pub(crate) fn rows(&self, filter: &str) -> anyhow::Result<Vec<ServiceRow>> {
        let mut rows = Vec::new();
        loop {
            let asked =
                [("filter", filter), ("from", &rows.len().to_string()), ("rows", &PAGE_SIZE.to_string())];
            let part: Page<ServiceRow> = self.ask("GET", &with_query("/v1/services", &asked))?;
            let is_last = part.rows.len() < PAGE_SIZE;
            rows.extend(part.rows);
            if is_last {
                return Ok(rows);
            }
        }
    }

    /// Returns the row of one service.
    pub(crate) fn row(&self, id: &str) -> anyhow::Result<ServiceRow> {
        Ok(self.rows(&format!("id:={id}"))?.pop().unwrap_or_default())
    }

    /// Returns the rows of a service, or of the services of a stack.
    pub(crate) fn members(&self, object: &Object) -> anyhow::Result<Vec<ServiceRow>> {
        self.rows(&format!("{}{}", if object.kind == Kind::Stack { "stack:=" } else { "id:=" }, object.id))
    }

    /// Returns null for an empty response. Retries while the scheduler is starting, which is safe because it rejects requests
    /// without applying them.
    fn send(&self, method: &str, path: &str, body: Option<&Value>) -> anyhow::Result<Value> {
        let is_starting =
            |error: &anyhow::Error| matches!(error.downcast_ref(), Some(CommandError::Starting(_)));
        poll(
            STARTUP_TIMEOUT,
            INTERVAL,
            || self.send_once(method, path, body),
            |it| !it.as_ref().is_err_and(is_starting),
        )
    }

    fn send_once(&self, method: &str, path: &str, body: Option<&Value>) -> anyhow::Result<Value> {
        let path = format!("/services{path}");
        let body = body.map(Value::to_string).unwrap_or_default();
        let response = self.client.send_to_leader(method, &path, &body).map_err(classify_failure)?;
        let response = known(response)?;
        let reply = serde_json::from_str::<Value>(&response.body).ok();
        let why = match &reply {
            Some(reply) => text(reply),
            None if response.status == 404 => {
                "the leader runs no service scheduler; start the masters with --services".to_owned()
            }
            None => response.body.trim().to_owned(),
        };
        Err(match response.status {
            200..=299 if reply.is_some() || why.is_empty() => return Ok(reply.unwrap_or_default()),
            200..=299 => {
                anyhow::anyhow!("the leader's response is not JSON; check that it is a service scheduler")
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

    pub(crate) fn detail(&self, id: &str) -> anyhow::Result<ServiceDetail> {
        self.ask("GET", &stack_path("services", id, None))
    }
}

/// Says of a request without a response whether it may have reached the scheduler.
fn classify_failure(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref() {
        Some(Error::NoLeader(NoLeader::Recovering(_))) => CommandError::Starting(format!("{error:#}")).into(),
        Some(Error::NoLeader(_)) | None => error,
        Some(_) => CommandError::SchedulerUnreachable(format!("{error:#}")).into(),
    }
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
    let Ok(error) = serde_json::from_value::<Invalid>(reply.clone()) else { return String::new() };
    let problems: Vec<_> =
        error.details.iter().map(|it| format!("{}: {}", it.path, it.errors.join(", "))).collect();
    if problems.is_empty() { error.to_string() } else { problems.join("; ") }
}
