//! Asks the scheduler of services. Its API is that of Marathon.

use std::time::Duration;

use clap::Args;
use detector::HostPort;
use serde_json::Value;

use crate::client::{Client, encoded, known};
use crate::http;
use crate::refusal::Refusal;

/// How often, and after which time, a scheduler that is starting is asked again.
const STARTS: usize = 40;
const START: Duration = Duration::from_millis(250);
/// The most apps that an error names.
const CANDIDATES_MAX: usize = 10;

#[derive(Args, Debug, Clone)]
pub(crate) struct SchedulerFlags {
    /// The `mesos service` to ask, if the masters keep no services.
    #[arg(long = "service", value_name = "HOST:PORT")]
    service: Option<HostPort>,
}

/// The scheduler of services.
pub(crate) struct Services {
    pub(super) client: Client,
    own: Option<HostPort>,
}

impl SchedulerFlags {
    pub(crate) fn of(&self, client: Client) -> Services {
        Services { client, own: self.service.clone() }
    }
}

impl Services {
    /// The answer to `GET /v2…`.
    pub(super) fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.ask("GET", path, None)
    }

    /// The answer to a request below `/v2`. It is null if there is none. A scheduler that has just started refuses all requests for a
    /// moment, without a change.
    #[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
    pub(super) fn ask(&self, method: &str, path: &str, body: Option<&Value>) -> anyhow::Result<Value> {
        for _ in 0..STARTS {
            match self.ask_once(method, path, body) {
                Err(error) if matches!(error.downcast_ref(), Some(Refusal::Starting(_))) => {
                    std::thread::sleep(START);
                }
                said => return said,
            }
        }
        self.ask_once(method, path, body)
    }

    fn ask_once(&self, method: &str, path: &str, body: Option<&Value>) -> anyhow::Result<Value> {
        let (at, path) = match &self.own {
            Some(own) => (own.clone(), format!("/v2{path}")),
            None => (self.client.leader()?, format!("/services/v2{path}")),
        };
        let body = body.map(Value::to_string).unwrap_or_default();
        let response =
            http::send(&at, method, &path, &body).map_err(|error| Refusal::Silent(format!("{error:#}")))?;
        let response = known(response)?;
        let said = serde_json::from_str::<Value>(&response.body).ok();
        let why = match &said {
            Some(said) => text(said),
            None if response.status == 404 => {
                format!(
                    "{at} keeps no services; start masters with --services, or name a `mesos service` with --service"
                )
            }
            None => response.body.trim().to_owned(),
        };
        Err(match response.status {
            200..=299 => return Ok(said.unwrap_or_default()),
            400 | 422 => Refusal::Usage(why).into(),
            409 => Refusal::Conflict(why).into(),
            401 | 403 => Refusal::NotAllowed(why).into(),
            404 => Refusal::NotFound(why).into(),
            503 => Refusal::Starting(why).into(),
            _ => anyhow::anyhow!("{why}"),
        })
    }

    pub(super) fn apps(&self) -> anyhow::Result<Vec<Value>> {
        let mut said = self.get("/apps")?;
        Ok(said["apps"].as_array_mut().map(std::mem::take).unwrap_or_default())
    }

    /// An app, with its instances and its last failure.
    pub(super) fn app(&self, id: &str) -> anyhow::Result<Value> {
        Ok(self.get(&path_of(id))?["app"].take())
    }

    /// The app with this id, or the only one with this name in any group.
    pub(super) fn find(&self, name: &str) -> anyhow::Result<Value> {
        let apps = self.apps()?;
        let wanted = format!("/{}", name.trim_matches('/'));
        if let Some(app) = apps.iter().find(|app| id(app) == wanted) {
            return Ok(app.clone());
        }
        let named: Vec<_> = apps.iter().filter(|app| id(app).ends_with(&wanted)).collect();
        let list = |apps: &[&Value]| {
            apps.iter().take(CANDIDATES_MAX).map(|app| id(app)).collect::<Vec<_>>().join(", ")
        };
        Err(match &named[..] {
            [one] => return Ok((*one).clone()),
            [] if apps.is_empty() => Refusal::NotFound(format!("no app `{name}`; there is none")),
            [] => {
                let all: Vec<_> = apps.iter().collect();
                Refusal::NotFound(format!("no app `{name}`; there are {} (`mesos apps`)", list(&all)))
            }
            several => Refusal::Usage(format!(
                "{} apps are called `{name}`; name one by its id: {}",
                several.len(),
                list(several)
            )),
        }
        .into())
    }
}

/// Whether a definition is that of a pod: several containers that run together.
pub(super) fn is_pod(definition: &Value) -> bool {
    definition["containers"].is_array()
}

pub(super) fn id(app: &Value) -> &str {
    app["id"].as_str().unwrap_or_default()
}

/// Where the API has an app.
pub(super) fn path_of(id: &str) -> String {
    format!("/apps/{}", encoded(id.trim_matches('/')))
}

pub(super) fn path_of_pod(id: &str) -> String {
    format!("/pods/{}", encoded(id.trim_matches('/')))
}

/// What a refusal says, with the fields that are wrong.
fn text(said: &Value) -> String {
    let message = said["message"].as_str().unwrap_or_default();
    let problems = said["details"].as_array().into_iter().flatten().map(|it| {
        let errors = it["errors"].as_array().into_iter().flatten().filter_map(Value::as_str);
        format!("{}: {}", it["path"].as_str().unwrap_or_default(), errors.collect::<Vec<_>>().join(", "))
    });
    let problems = problems.collect::<Vec<_>>().join("; ");
    match said["deployments"].as_array() {
        Some(locks) if !locks.is_empty() => {
            "another change is going on; --force replaces it, and `mesos apps` shows it".to_owned()
        }
        _ if problems.is_empty() => message.to_owned(),
        _ => problems,
    }
}
