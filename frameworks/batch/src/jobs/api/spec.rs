//! Jobs in Metronome's JSON format. Unset fields are omitted, because some clients fail on unknown fields.

use std::collections::BTreeMap;

use libprocess::quoted;
use mesos_services::definition::{
    App, Constraint, Container, Docker, Env, EnvValue, Fetch, Invalid, LONG_LIST_MAX, Network, RequestBudget,
    SHORT_LIST_MAX, Secrets, Volume, check_count, number, refuse_lost_fields,
};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Number, Value};

use super::image::{DockerSpec, Ucr};
use super::schedule_spec::ScheduleSpec;
use crate::jobs::core::{Job, Retry};
use crate::jobs::responses::Dependency;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct JobSpec {
    pub(super) id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    description: Option<String>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    dependencies: Vec<Dependency>,
    #[serde(default, skip_serializing)]
    pub(super) schedules: Vec<ScheduleSpec>,
    run: RunSpec,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RunSpec {
    #[serde(serialize_with = "number")]
    cpus: f64,
    #[serde(serialize_with = "number")]
    mem: f64,
    #[serde(default, serialize_with = "number")]
    disk: f64,
    #[serde(default, skip_serializing_if = "is_zero")]
    gpus: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cmd: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    args: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    #[serde(default)]
    env: Env,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "strict")]
    secrets: Secrets,
    #[serde(default)]
    placement: Placement,
    #[serde(default)]
    artifacts: Vec<Artifact>,
    #[serde(default = "max_launch_delay")]
    max_launch_delay: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    docker: Option<DockerSpec>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ucr: Option<Ucr>,
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "strict")]
    networks: Vec<Network>,
    #[serde(default, deserialize_with = "strict")]
    volumes: Vec<Volume>,
    #[serde(default)]
    restart: Restart,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    task_kill_grace_period_seconds: Option<Number>,
}

/// `deny_unknown_fields` for the types that are shared with services.
fn strict<'de, D: Deserializer<'de>, T: DeserializeOwned + Serialize>(
    deserializer: D,
) -> Result<T, D::Error> {
    let given = Value::deserialize(deserializer)?;
    let read = T::deserialize(&given).map_err(D::Error::custom)?;
    refuse_lost_fields(&given, &read).map_err(|invalid| {
        D::Error::custom(format!("unknown field `{}`", invalid.details.first().map_or("", |it| &it.path)))
    })?;
    Ok(read)
}

fn is_zero(n: &u32) -> bool {
    *n == 0
}

fn max_launch_delay() -> u64 {
    3600
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Placement {
    #[serde(default)]
    constraints: Vec<ConstraintSpec>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ConstraintSpec {
    attribute: String,
    operator: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Artifact {
    uri: String,
    #[serde(default = "yes")]
    extract: bool,
    #[serde(default)]
    executable: bool,
    #[serde(default)]
    cache: bool,
}

fn yes() -> bool {
    true
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Restart {
    policy: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    active_deadline_seconds: Option<u64>,
}

impl Default for Restart {
    fn default() -> Restart {
        Restart { policy: "NEVER".to_owned(), active_deadline_seconds: None }
    }
}

impl JobSpec {
    pub(super) fn user(&self) -> Option<&str> {
        self.run.user.as_deref()
    }

    /// Validates the definition and converts it to a job.
    ///
    /// # Errors
    ///
    /// Reports the first invalid field.
    pub(super) fn into_job(self) -> Result<Job, Invalid> {
        let is_name = |part: &str| {
            let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
            !part.is_empty() && part.chars().all(is_allowed) && !part.starts_with('-') && !part.ends_with('-')
        };
        if !self.id.split('.').all(is_name) {
            return Err(Invalid::value("/id", "must consist of dot-separated segments of a-z, 0-9 and -"));
        }
        check_count(self.schedules.len(), SHORT_LIST_MAX, "/schedules")?;
        check_count(self.dependencies.len(), LONG_LIST_MAX, "/dependencies")?;
        check_count(self.labels.len(), LONG_LIST_MAX, "/labels")?;
        let schedules = self.schedules.into_iter().enumerate();
        let schedules = schedules.map(|(n, spec)| spec.into_schedule(&format!("/schedules/{n}")));
        let schedules = schedules.collect::<Result<_, _>>()?;
        let retry = match (self.run.restart.policy.as_str(), self.run.restart.active_deadline_seconds) {
            ("NEVER", _) => Retry { times: Some(0), within_secs: None },
            ("ON_FAILURE", within_secs) => Retry { times: None, within_secs },
            _ => return Err(Invalid::value("/run/restart/policy", "must be NEVER or ON_FAILURE")),
        };
        Ok(Job {
            id: self.id,
            description: self.description,
            max_launch_delay: self.run.max_launch_delay,
            max_completion_secs: None,
            app: App { labels: self.labels, ..self.run.into_app()? },
            schedules,
            parents: self.dependencies.into_iter().map(|it| it.id).collect(),
            may_overlap: true,
            retry,
            is_disabled: false,
            notes: Map::new(),
        })
    }

    pub(super) fn of(job: &Job) -> JobSpec {
        JobSpec {
            id: job.id.clone(),
            description: job.description.clone(),
            labels: job.app.labels.clone(),
            dependencies: job.parents.iter().map(|id| Dependency { id: id.clone() }).collect(),
            schedules: Vec::new(),
            run: RunSpec::of(job),
        }
    }
}

impl RunSpec {
    /// Validates the run specification and converts it to an app definition.
    ///
    /// # Errors
    ///
    /// Reports the first invalid field.
    pub(super) fn into_app(mut self) -> Result<App, Invalid> {
        // Clients send empty values for the fields that they leave unset.
        self.cmd.take_if(|it| it.is_empty());
        self.args.take_if(|it| it.is_empty());
        let wrong = |path: &str, error: &str| Err(Invalid::value(format!("/run/{path}"), error));
        let has_image = self.docker.is_some() || self.ucr.is_some();
        if self.cpus < 0.01 || !self.cpus.is_finite() {
            return wrong("cpus", "is less than 0.01");
        }
        if self.mem < 32.0 || !self.mem.is_finite() {
            return wrong("mem", "is less than 32");
        }
        if self.disk < 0.0 || !self.disk.is_finite() {
            return wrong("disk", "is less than 0");
        }
        if self.cmd.is_some() && self.args.is_some()
            || self.cmd.is_none() && self.args.is_none() && !has_image
        {
            return wrong("", "must have one of cmd, args, docker and ucr, and not both cmd and args");
        }
        if self.docker.is_some() && self.ucr.is_some() {
            return wrong("ucr", "cannot be used together with docker");
        }
        let unknown = self.env.iter().find(|(_, value)| match value {
            EnvValue::Text(_) => false,
            EnvValue::Secret { secret } => !self.secrets.contains_key(secret),
        });
        if let Some((name, _)) = unknown {
            return wrong(&format!("env/{name}"), "names a secret that is not in secrets");
        }
        if let Some(field) = self.ucr.as_ref().and_then(Ucr::unsupported_field) {
            return wrong(field, "is not supported: ucr runs Docker images without privileges");
        }
        check_count(self.placement.constraints.len(), SHORT_LIST_MAX, "/run/placement/constraints")?;
        check_count(self.networks.len(), SHORT_LIST_MAX, "/run/networks")?;
        let (mut constraints, mut budget) = (Vec::new(), RequestBudget::default());
        for (n, it) in self.placement.constraints.into_iter().enumerate() {
            let operator = if it.operator == "EQ" { "IS".to_owned() } else { it.operator };
            let value = it.value.unwrap_or_default();
            check_constraint(&operator, &value, &mut budget)
                .map_err(|why| Invalid::value(format!("/run/placement/constraints/{n}"), why.to_string()))?;
            constraints.push(Constraint { field_name: it.attribute, operator, value: Some(value) });
        }
        let is_known = |it: &Volume| match &it.secret {
            _ if it.persistent.is_some() || it.external.is_some() => false,
            Some(secret) => it.host_path.is_none() && self.secrets.contains_key(secret),
            None => it.host_path.is_some(),
        };
        if let Some(n) = self.volumes.iter().position(|it| !is_known(it)) {
            return wrong(&format!("volumes/{n}"), "needs a hostPath, or one of the secrets");
        }
        let is_mode = |it: &Volume| matches!(it.mode.as_deref(), None | Some("RO" | "RW"));
        if let Some(n) = self.volumes.iter().position(|it| !is_mode(it)) {
            return wrong(&format!("volumes/{n}/mode"), "must be RO or RW");
        }
        let is_mode = |it: &Network| it.is_host() || it.is_bridge() || it.mode == "container";
        if let Some(n) = self.networks.iter().position(|it| !is_mode(it)) {
            return wrong(&format!("networks/{n}/mode"), "must be host, container or container/bridge");
        }
        let is_ucr = self.ucr.is_some();
        let docker = self.docker.map(Docker::from).or(self.ucr.map(Docker::from));
        let has_network = !self.networks.iter().all(Network::is_host);
        let container = (docker.is_some() || !self.volumes.is_empty() || has_network).then(|| Container {
            kind: if is_ucr || docker.is_none() { "MESOS" } else { "DOCKER" }.to_owned(),
            docker,
            port_mappings: None,
            volumes: self.volumes,
            linux_info: None,
        });
        let fetch = |it: Artifact| Fetch {
            uri: it.uri,
            extract: it.extract,
            executable: it.executable,
            cache: it.cache,
            dest_path: None,
        };
        Ok(App {
            cmd: self.cmd,
            args: self.args,
            cpus: self.cpus,
            mem: self.mem,
            disk: self.disk,
            gpus: self.gpus,
            env: self.env,
            secrets: self.secrets,
            user: self.user,
            constraints,
            fetch: self.artifacts.into_iter().map(fetch).collect(),
            networks: if self.networks.is_empty() { vec![Network::host()] } else { self.networks },
            port_definitions: Some(Vec::new()),
            container,
            task_kill_grace_period_seconds: self
                .task_kill_grace_period_seconds
                .and_then(|it| it.as_f64())
                .map(|secs| secs as u32),
            ..App::default()
        })
    }

    fn of(job: &Job) -> RunSpec {
        let app = &job.app;
        let container = app.container.as_ref();
        let image = container.and_then(|it| it.docker.clone());
        let is_ucr = container.is_some_and(|it| it.kind == "MESOS");
        let constraint = |it: &Constraint| ConstraintSpec {
            attribute: it.field_name.clone(),
            operator: it.operator.clone(),
            value: it.value.clone(),
        };
        let artifact = |it: &Fetch| Artifact {
            uri: it.uri.clone(),
            extract: it.extract,
            executable: it.executable,
            cache: it.cache,
        };
        let policy = if job.retry.times == Some(0) { "NEVER" } else { "ON_FAILURE" };
        RunSpec {
            cpus: app.cpus,
            mem: app.mem,
            disk: app.disk,
            gpus: app.gpus,
            cmd: app.cmd.clone(),
            args: app.args.clone(),
            user: app.user.clone(),
            env: app.env.clone(),
            secrets: app.secrets.clone(),
            placement: Placement { constraints: app.constraints.iter().map(constraint).collect() },
            artifacts: app.fetch.iter().map(artifact).collect(),
            max_launch_delay: job.max_launch_delay,
            docker: image.clone().filter(|_| !is_ucr).map(DockerSpec::from),
            ucr: image.filter(|_| is_ucr).map(Ucr::from),
            networks: app.networks.iter().filter(|it| !it.is_host()).cloned().collect(),
            volumes: container.map(|it| it.volumes.clone()).unwrap_or_default(),
            restart: Restart { policy: policy.to_owned(), active_deadline_seconds: job.retry.within_secs },
            task_kill_grace_period_seconds: app.task_kill_grace_period_seconds.map(Number::from),
        }
    }
}

/// Why a placement constraint is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ConstraintError {
    #[error("`{}` is not a valid regular expression: {error}", quoted(.value))]
    InvalidRegex { value: String, error: mesos_api::pattern::PatternError },
    #[error("`{operator}` is not a valid operator; use IS, LIKE or UNLIKE")]
    UnknownOperator { operator: String },
}

/// Validates a placement constraint.
///
/// # Errors
///
/// Returns a user-facing message if the operator is unknown or the regular expression is invalid.
pub(super) fn check_constraint(
    operator: &str,
    value: &str,
    budget: &mut RequestBudget,
) -> Result<(), ConstraintError> {
    match operator {
        "IS" => Ok(()),
        "LIKE" | "UNLIKE" => budget
            .check_pattern(value)
            .map_err(|error| ConstraintError::InvalidRegex { value: value.to_owned(), error }),
        _ => Err(ConstraintError::UnknownOperator { operator: operator.to_owned() }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(value: Value) -> JobSpec {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn a_job_round_trips() {
        let given = json!({
            "id": "prod.mail", "description": "Mail", "labels": {"a": "b"}, "dependencies": [{"id": "other"}],
            "run": {
                "cpus": 0.1, "mem": 32, "disk": 0, "cmd": "send", "env": {"A": "1"}, "maxLaunchDelay": 60,
                "placement": {"constraints": [{"attribute": "rack", "operator": "IS", "value": "r1"}]},
                "artifacts": [{"uri": "http://a/b", "extract": true, "executable": false, "cache": false}],
                "ucr": {"image": {"id": "alpine", "kind": "docker", "forcePull": false}, "privileged": false},
                "volumes": [{"containerPath": "/a", "hostPath": "/b", "mode": "RO"}],
                "restart": {"policy": "ON_FAILURE", "activeDeadlineSeconds": 120},
            }
        });
        let job = read(given.clone()).into_job().unwrap();
        assert_eq!(serde_json::to_value(JobSpec::of(&job)).unwrap(), given);
    }

    #[test]
    fn errors_name_the_field() {
        let path = |id: &str, changes: Value| {
            let mut job = json!({"id": id, "run": {"cpus": 1, "mem": 32, "disk": 0, "cmd": "x"}});
            changes.as_object().unwrap().iter().for_each(|(name, value)| job["run"][name] = value.clone());
            read(job).into_job().map_or_else(|invalid| invalid.details[0].path.clone(), |_| "none".to_owned())
        };
        assert_eq!(path("a", json!({})), "none");
        assert_eq!(path("A", json!({})), "/id");
        assert_eq!(path("a", json!({"mem": 31})), "/run/mem");
        assert_eq!(path("a", json!({"args": ["x"]})), "/run/");
        assert_eq!(path("a", json!({"env": {"S": {"secret": "s"}}})), "/run/env/S");
        let near = json!({"constraints": [{"attribute": "rack", "operator": "NEAR"}]});
        assert_eq!(path("a", json!({"placement": near})), "/run/placement/constraints/0");
    }
}
