//! The HTTP APIs of Metronome and Chronos, for the same jobs.
//!
//! | file | |
//! | --- | --- |
//! | `metronome` | `/v1/jobs`, `/v1/queue`, `/v0/scheduled-jobs` |
//! | `spec`, `schedule_spec`, `image` | jobs and schedules as Metronome writes them |
//! | `chronos` | `/v1/scheduler` |
//! | `chronos_job` | jobs as Chronos writes them |

mod chronos;
mod chronos_job;
mod image;
mod metronome;
mod schedule_spec;
mod spec;

use auth::{Action, Rights};
use libprocess::http::{Method, Request, Response, StatusCode};
use libprocess::quoted;
use serde::Serialize;
use serde_json::{Value, json};

use super::core::{Job, Kept, Refusal};
use super::scheduler::{Calls, JobScheduler};
use crate::host::Parameter::{self, Flag, Number, Text, Word};
use crate::host::{BodyError, check_query, parse_body, response};
use crate::services::Moment;
use crate::services::definition::{App, Invalid};

/// The paths of the APIs. Before its version 3, Chronos had no version in its paths.
pub(super) const PATHS: &[(&str, &str)] = &[
    ("/v0", "Jobs with their schedules, as Metronome has them."),
    ("/v1", "Jobs, as Metronome and Chronos have them."),
    ("/scheduler", "Jobs, as Chronos had them."),
    ("/info", "The version of this API."),
    ("/metrics", "Counts of jobs and runs."),
    ("/leader", "The address of the scheduler of jobs."),
];

/// The version of Metronome whose API this is.
const VERSION: &str = "0.6.0";

/// The longest body of a request: a job with its history, as clients send it back.
const BODY_MAX: usize = 1 << 20;
/// What can be added to a job of Metronome.
const EMBEDS: [&str; 4] = ["activeRuns", "schedules", "history", "historySummary"];

/// The query parameters of a path.
fn parameters(first: &str, path: &[&str], method: &Method) -> &'static [Parameter] {
    match (first, path, method) {
        ("v1", ["scheduler", path @ ..], _) => parameters("scheduler", path, method),
        ("scheduler", ["jobs", "search"], _) => {
            &[Text("name"), Text("command"), Text("any"), Number("limit"), Number("offset")]
        }
        ("v1", ["jobs"] | ["jobs", _], &Method::GET) => &[
            Word("embed", &EMBEDS),
            // The Python client asks for them like this.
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

/// An answer that is not what the client wants.
struct Failure {
    status: u16,
    body: Value,
}

type Answered = Result<Response, Failure>;

/// What a handler needs: the jobs, the request, and the time.
struct Call<'a> {
    scheduler: &'a mut JobScheduler,
    request: Request,
    rights: Rights,
    now: Moment,
}

impl Failure {
    fn new(status: u16, message: impl Into<String>) -> Failure {
        Failure { status, body: json!({"message": message.into()}) }
    }
}

impl From<Invalid> for Failure {
    fn from(invalid: Invalid) -> Failure {
        Failure { status: invalid.status, body: serde_json::to_value(&invalid).unwrap_or_default() }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        let status = match refusal {
            Refusal::NoJob(_) => 404,
            Refusal::Exists(_) | Refusal::Runs => 409,
            Refusal::NoParent(_) | Refusal::Circle(_) | Refusal::LongId | Refusal::LongDefinition => 422,
            Refusal::TooManyRuns => 403,
        };
        Failure::new(status, refusal.to_string())
    }
}

pub(super) fn answer(
    scheduler: &mut JobScheduler,
    calls: &mut Calls<'_>,
    path: &str,
    request: Request,
    rights: Rights,
) -> Response {
    let now = Moment::of(calls.now());
    Call { scheduler, request, rights, now }.route(path).unwrap_or_else(|failure| {
        response(StatusCode::from_u16(failure.status).unwrap_or(StatusCode::BAD_REQUEST), &failure.body)
    })
}

fn ok(body: &impl Serialize) -> Answered {
    Ok(response(StatusCode::OK, body))
}

fn created(body: &impl Serialize) -> Answered {
    Ok(response(StatusCode::CREATED, body))
}

impl Call<'_> {
    fn route(&mut self, below: &str) -> Answered {
        if !self.rights.allow(Action::ViewFramework, Some(&crate::user())) {
            return Err(Failure::new(403, "you may not see this framework"));
        }
        let path = std::mem::take(&mut self.request.rest);
        let path: Vec<&str> = path.iter().map(String::as_str).filter(|part| !part.is_empty()).collect();
        let is_read = matches!(self.request.method, Method::GET | Method::HEAD);
        // Before the body is parsed.
        if !is_read && !self.rights.allow_some(Action::RunTask) {
            return Err(Failure::new(403, "you may not run tasks; see `run_tasks` in --acls"));
        }
        let first = below.trim_start_matches('/');
        check_query(&self.request, parameters(first, &path, &self.request.method))
            .map_err(|error| Failure::new(400, error.to_string()))?;
        match (first, &path[..]) {
            ("v1", ["queue" | "metrics"]) | ("metrics" | "info" | "leader", []) if !is_read => {
                self.other_method()
            }
            ("v1", ["jobs", path @ ..]) => self.jobs(path),
            ("v1", ["queue"]) => self.queue(),
            ("v1", ["metrics"]) | ("metrics", []) => self.metrics(),
            ("v1", ["scheduler", path @ ..]) => self.chronos(path),
            ("scheduler", path) => self.chronos(path),
            ("v0", ["scheduled-jobs", path @ ..]) => self.scheduled_jobs(path),
            ("info", []) => ok(&json!({"version": VERSION, "libVersion": "1.10.0"})),
            ("leader", []) => ok(&json!({"leader": self.request.header("Host").unwrap_or_default()})),
            _ => Err(Failure::new(404, format!("`{}` is not a path of this API", self.request.path))),
        }
    }

    /// Whether the client may run tasks as the user of this app. Only then may it change a job, or end its runs.
    fn check_user(&self, app: &App) -> Result<(), Failure> {
        app.users().into_iter().try_for_each(|user| self.check_user_named(user))
    }

    /// `None` is the user of the scheduler.
    fn check_user_named(&self, user: Option<&str>) -> Result<(), Failure> {
        let user = user.map_or_else(crate::user, str::to_owned);
        if self.rights.allow(Action::RunTask, Some(&user)) {
            return Ok(());
        }
        Err(Failure::new(403, format!("you may not run tasks as the user '{}'", quoted(&user))))
    }

    /// Removing a job changes the jobs that depend on it, so the client needs the right to them, too.
    fn check_dependents_of(&self, id: &str) -> Result<(), Failure> {
        let jobs = self.scheduler.jobs.iter().map(|kept| &kept.job);
        jobs.filter(|job| job.parents.iter().any(|parent| parent == id))
            .try_for_each(|job| self.check_user(&job.app))
    }

    /// The same for a job that exists.
    fn check_user_of(&self, id: &str) -> Result<(), Failure> {
        self.scheduler.jobs.get(id).map_or(Ok(()), |kept| self.check_user(&kept.job.app))
    }

    fn put(&mut self, job: Job) -> Result<(), Failure> {
        self.check_user_of(&job.id)?;
        self.check_user(&job.app)?;
        Ok(self.scheduler.jobs.put(job, self.now)?)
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

    fn kept(&self, id: &str) -> Result<&Kept, Failure> {
        self.scheduler.jobs.get(id).ok_or_else(|| Refusal::NoJob(id.to_owned()).into())
    }
}
