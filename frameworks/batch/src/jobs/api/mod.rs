//! The Metronome and Chronos HTTP APIs, which operate on the same jobs.
//!
//! | module | contents |
//! | --- | --- |
//! | `authorize` | what the client may see and change |
//! | `metronome` | `/v1/jobs`, `/v1/queue`, `/v0/scheduled-jobs` |
//! | `spec`, `schedule_spec`, `image` | Metronome's JSON format for jobs and schedules |
//! | `chronos` | `/v1/scheduler` |
//! | `chronos_job` | Chronos's JSON format for jobs |

mod authorize;
mod chronos;
mod chronos_job;
mod image;
mod metronome;
mod schedule_spec;
mod spec;

use libprocess::http::{Method, Request, Response, StatusCode};
use mesos_api::Timestamp;
use mesos_auth::Permissions;
use mesos_services::access;
use mesos_services::definition::{Invalid, Service};
use mesos_services::host::Parameter::{Flag, Number, Text, Word};
use mesos_services::host::{BodyError, Parameter, check_query, parse_body, response};
use serde::Serialize;
use serde_json::{Value, json};

use super::core::{Job, JobError};
use crate::scheduler::{Calls, JobScheduler};

/// The Metronome version that this API reports.
const VERSION: &str = "0.6.0";

/// The maximum request body size. It must fit a job with its history, because clients round-trip responses.
const BODY_MAX: usize = 1 << 20;
/// The values of Metronome's `embed` parameter.
const EMBEDS: [&str; 4] = ["activeRuns", "schedules", "history", "historySummary"];

/// Returns the query parameters that a path supports.
fn parameters(first: &str, path: &[&str], method: &Method) -> &'static [Parameter] {
    match (first, path, method) {
        ("v1", ["scheduler", path @ ..], _) => parameters("scheduler", path, method),
        ("scheduler", ["jobs", "search"], _) => {
            &[Text("name"), Text("command"), Text("any"), Number("limit"), Number("offset")]
        }
        ("v1", ["jobs"] | ["jobs", _], &Method::GET) => &[
            Word("embed", &EMBEDS),
            // The Python client passes these as flags.
            Flag("activeRuns"),
            Flag("schedules"),
            Flag("history"),
            Flag("historySummary"),
        ],
        ("v1", ["jobs", _], &Method::DELETE) => &[Flag("stopCurrentJobRuns")],
        ("scheduler", ["job", _], &Method::PUT) => &[Text("arguments")],
        _ => &[],
    }
}

/// An error response.
struct ApiError {
    status: u16,
    body: Value,
}

type ApiResult = Result<Response, ApiError>;

/// The context of a request handler.
struct Call<'a> {
    scheduler: &'a mut JobScheduler,
    request: Request,
    permissions: Permissions,
    now: Timestamp,
}

impl ApiError {
    fn new(status: u16, message: impl Into<String>) -> ApiError {
        ApiError { status, body: json!({"message": message.into()}) }
    }
}

impl From<Invalid> for ApiError {
    fn from(invalid: Invalid) -> ApiError {
        ApiError { status: invalid.status, body: serde_json::to_value(&invalid).unwrap_or_default() }
    }
}

impl From<JobError> for ApiError {
    fn from(refusal: JobError) -> ApiError {
        let status = match refusal {
            JobError::NoJob(_) => 404,
            JobError::Exists(_) | JobError::Runs => 409,
            JobError::NoParent(_) | JobError::Cycle(_) | JobError::LongId | JobError::LongDefinition => 422,
            JobError::TooManyRuns => 403,
        };
        ApiError::new(status, refusal.to_string())
    }
}

pub(crate) fn answer(
    scheduler: &mut JobScheduler,
    calls: &mut Calls<'_>,
    path: &str,
    request: Request,
    permissions: Permissions,
) -> Response {
    let now = scheduler.now(calls);
    Call { scheduler, request, permissions, now }.route(path).unwrap_or_else(|failure| {
        response(StatusCode::from_u16(failure.status).unwrap_or(StatusCode::BAD_REQUEST), &failure.body)
    })
}

fn ok(body: &impl Serialize) -> ApiResult {
    Ok(response(StatusCode::OK, body))
}

fn created(body: &impl Serialize) -> ApiResult {
    Ok(response(StatusCode::CREATED, body))
}

impl Call<'_> {
    fn route(&mut self, below: &str) -> ApiResult {
        access::check_api(&self.permissions)?;
        let path = std::mem::take(&mut self.request.rest);
        let path: Vec<&str> = path.iter().map(String::as_str).filter(|part| !part.is_empty()).collect();
        let is_read = matches!(self.request.method, Method::GET | Method::HEAD);
        if !is_read {
            self.check_any_change()?;
        }
        let first = below.trim_start_matches('/');
        check_query(&self.request, parameters(first, &path, &self.request.method))
            .map_err(|error| ApiError::new(400, error.to_string()))?;
        match (first, &path[..]) {
            ("v1", ["queue" | "metrics"]) | ("metrics" | "info" | "leader", []) if !is_read => {
                self.method_not_allowed()
            }
            ("v1", ["jobs", path @ ..]) => self.jobs(path),
            ("v1", ["queue"]) => self.queue(),
            ("v1", ["metrics"]) | ("metrics", []) => self.metrics(),
            ("v1", ["scheduler", path @ ..]) => self.chronos(path),
            ("scheduler", path) => self.chronos(path),
            ("v0", ["scheduled-jobs", path @ ..]) => self.scheduled_jobs(path),
            ("info", []) => ok(&json!({"version": VERSION, "libVersion": "1.10.0"})),
            ("leader", []) => ok(&json!({"leader": self.request.header("Host").unwrap_or_default()})),
            _ => Err(ApiError::new(404, format!("`{}` is not a path of this API", self.request.path))),
        }
    }

    fn put(&mut self, mut job: Job) -> Result<(), ApiError> {
        (job.app.role, job.app.user) = self.authorize_owner(&job.id, job.app.user.as_deref())?;
        self.check_job(&job)?;
        access::admit(&self.permissions, &Service::App(Box::new(job.app.clone())))?;
        self.check_parents(&job)?;
        Ok(self.scheduler.jobs.put(job, self.now)?)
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
