//! Converts jobs to and from Chronos's JSON format.

use jiff::{SignedDuration, Span, SpanRelativeTo};
use libprocess::quoted;
use mesos_api::Timestamp;
use mesos_services::definition::{
    App, Constraint, Container, Docker, EnvValue, Fetch, Invalid, LONG_LIST_MAX, Network, RequestBudget,
    SHORT_LIST_MAX, Volume, check_count, is_blank, refuse_lost_fields,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::spec::{ConstraintError, check_constraint};
use crate::jobs::core::{Job, JobRecord, Recurrence, Retry, Schedule, ScheduleError};

/// The default for how late a run may start.
const EPSILON: &str = "PT60S";
/// How long a run waits for an offer, in seconds. Chronos has no limit.
const MAX_LAUNCH_DELAY: u64 = 7 * 24 * 60 * 60;
/// The ID of a Chronos job's only schedule.
const SCHEDULE: &str = "iso8601";
/// Response-only fields. They are ignored in requests, because clients round-trip responses.
const READ_ONLY: [&str; 5] =
    ["successCount", "errorCount", "lastSuccess", "lastError", "errorsSinceLastSuccess"];

/// Chronos fields that are rejected unless they have their default value, each with the reason.
const UNSUPPORTED: [(&str, &str); 5] = [
    ("executor", "custom executors are not supported"),
    ("executorFlags", "custom executors are not supported"),
    ("taskInfoData", "custom executors are not supported"),
    ("async", "a run finishes when its command exits; completion callbacks are not supported"),
    ("dataJob", "the progress of runs is not tracked"),
];

#[derive(Serialize, Deserialize)]
struct Variable {
    name: String,
    #[serde(default)]
    value: String,
}

#[derive(Serialize, Deserialize)]
struct NetworkInfo {
    name: Option<String>,
}

/// The fields of a definition, consumed one by one. Any that remain are rejected.
struct Fields(Map<String, Value>);

/// Why a Chronos job definition is rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum JobError {
    #[error("{}", message(.name, .invalid))]
    InvalidField { name: String, invalid: Invalid },
    #[error("`{name}` is invalid: {error}")]
    WrongType { name: String, error: serde_json::Error },
    #[error("`{}` is not supported: {why}", quoted(.name))]
    UnsupportedField { name: String, why: &'static str },
    #[error("`{name}` must be a non-negative number")]
    InvalidNumber { name: String },
    #[error("a job needs a name")]
    MissingName,
    #[error("`{name}` is not a valid name: it may contain letters, digits, spaces, and . _ # -")]
    InvalidName { name: String },
    #[error("a job needs either a schedule or parents")]
    ScheduleOrParents,
    #[error("`epsilon` is `{epsilon}`; expected a duration such as PT15M")]
    InvalidEpsilon { epsilon: String },
    #[error("a job needs a command, or a container")]
    MissingCommand,
    #[error("`arguments` needs `shell: false`; with a shell, put them into `command`")]
    ArgumentsWithShell,
    #[error("a container needs an image")]
    MissingImage,
    #[error("`{other}` is not a valid network; use HOST, BRIDGE or USER")]
    UnknownNetwork { other: String },
    #[error("the `type` of a container must be DOCKER or MESOS")]
    UnknownContainerType,
    #[error("`privileged` and `parameters` are only for the container type DOCKER")]
    DockerOnlyOption,
    #[error("each of `volumes` needs either `hostPath` or `external`, and its `mode` is RO or RW")]
    InvalidVolume,
    #[error("`{operator}` is not a valid operator; use EQUALS, LIKE or UNLIKE")]
    UnknownOperator { operator: String },
    #[error(transparent)]
    Constraint(ConstraintError),
    #[error(transparent)]
    Schedule(#[from] ScheduleError),
}

/// Flattens validation errors into the single message that Chronos returns. `field` is the enclosing field.
fn message(field: &str, invalid: &Invalid) -> String {
    let problems = invalid.details.iter().map(|it| format!("`{field}{}` {}", it.path, it.errors.join(", ")));
    problems.collect::<Vec<_>>().join("; ")
}

impl Fields {
    fn take<T: DeserializeOwned + Serialize>(&mut self, name: &str) -> Result<Option<T>, JobError> {
        let Some(value) = self.0.remove(name).filter(|value| !value.is_null()) else { return Ok(None) };
        let read =
            T::deserialize(&value).map_err(|error| JobError::WrongType { name: name.to_owned(), error })?;
        refuse_lost_fields(&value, &read)
            .map_err(|invalid| JobError::InvalidField { name: name.to_owned(), invalid })?;
        Ok(Some(read))
    }

    fn list<T: DeserializeOwned + Serialize>(&mut self, name: &str, max: usize) -> Result<Vec<T>, JobError> {
        let length = self.0.get(name).and_then(Value::as_array).map_or(0, Vec::len);
        check_count(length, max, "")
            .map_err(|invalid| JobError::InvalidField { name: name.to_owned(), invalid })?;
        Ok(self.take(name)?.unwrap_or_default())
    }

    /// Rejects any unconsumed field that is not blank.
    fn finish(self) -> Result<(), JobError> {
        let Some((name, _)) = self.0.iter().find(|(_, value)| !is_blank(value)) else { return Ok(()) };
        let known = UNSUPPORTED.iter().find(|(field, _)| field == name);
        let why = known.map_or("check the spelling, or leave it out", |(_, why)| why);
        Err(JobError::UnsupportedField { name: name.to_owned(), why })
    }

    fn text(&mut self, name: &str) -> Result<Option<String>, JobError> {
        Ok(self.take::<String>(name)?.filter(|text| !text.is_empty()))
    }

    /// Takes a non-negative number. Some clients send numbers as strings.
    fn number(&mut self, name: &str, default: f64) -> Result<f64, JobError> {
        let wrong = || JobError::InvalidNumber { name: name.to_owned() };
        let number = match self.0.remove(name) {
            None | Some(Value::Null) => Some(default),
            Some(Value::String(text)) => text.trim().parse().ok(),
            Some(value) => value.as_f64(),
        };
        number.filter(|number| (0.0..1e12).contains(number)).ok_or_else(wrong)
    }
}

/// Parses and validates a Chronos job definition.
///
/// # Errors
///
/// Returns a user-facing message for the first invalid field.
pub(super) fn read(definition: Map<String, Value>, now: Timestamp) -> Result<Job, JobError> {
    let mut fields = Fields(definition);
    READ_ONLY.iter().for_each(|name| drop(fields.0.remove(*name)));
    let name = fields.text("name")?.ok_or(JobError::MissingName)?;
    let is_allowed = |c: char| c.is_alphanumeric() || c.is_whitespace() || "._#-".contains(c);
    if !name.chars().all(is_allowed) || name.trim() != name {
        return Err(JobError::InvalidName { name });
    }
    let may_overlap = fields.take("concurrent")?.unwrap_or(false);
    let (schedules, parents) =
        (schedule(&mut fields, may_overlap, now)?, fields.list::<String>("parents", LONG_LIST_MAX)?);
    if schedules.is_empty() == parents.is_empty() {
        return Err(JobError::ScheduleOrParents);
    }
    let retries = fields.number("retries", 2.0)? as u32;
    let max_completion_secs =
        Some(fields.number("maxCompletionTime", 0.0)?.ceil() as u32).filter(|secs| *secs > 0);
    let is_disabled = fields.take("disabled")?.unwrap_or(false);
    let description = fields.text("description")?;
    let app = app(&mut fields)?;
    let mut notes = Map::new();
    for name in Job::NOTES {
        let value = match name {
            "softError" | "highPriority" => fields.take::<bool>(name)?.map(Value::from),
            _ => fields.text(name)?.map(Value::from),
        };
        notes.extend(value.map(|value| (name.to_owned(), value)));
    }
    fields.finish()?;
    Ok(Job {
        id: name,
        description,
        app,
        schedules,
        parents,
        may_overlap,
        retry: Retry { times: Some(retries), within_secs: None },
        max_launch_delay: MAX_LAUNCH_DELAY,
        max_completion_secs,
        is_disabled,
        notes,
    })
}

fn schedule(fields: &mut Fields, may_overlap: bool, now: Timestamp) -> Result<Vec<Schedule>, JobError> {
    let (text, zone) = (fields.text("schedule")?, fields.text("scheduleTimeZone")?);
    // Leave the field in place, so that it is stored as the user wrote it.
    let epsilon =
        fields.0.get("epsilon").and_then(Value::as_str).filter(|it| !it.is_empty()).unwrap_or(EPSILON);
    let deadline_secs =
        seconds(epsilon).ok_or_else(|| JobError::InvalidEpsilon { epsilon: epsilon.to_owned() })?;
    let Some(text) = text else { return Ok(Vec::new()) };
    let when = Recurrence::repeat(&text, zone.as_deref(), now)?;
    Ok(vec![Schedule {
        id: SCHEDULE.to_owned(),
        when,
        deadline_secs,
        may_overlap,
        is_enabled: true,
        due: None,
        past: Default::default(),
    }])
}

fn seconds(text: &str) -> Option<u64> {
    let span: Span = text.parse().ok()?;
    let duration: SignedDuration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    u64::try_from(duration.as_secs()).ok()
}

fn app(fields: &mut Fields) -> Result<App, JobError> {
    let command = fields.text("command")?;
    let arguments: Vec<String> = fields.take("arguments")?.unwrap_or_default();
    let is_shell = fields.take("shell")?.unwrap_or(true);
    let container = fields.take::<Map<String, Value>>("container")?.map(container).transpose()?;
    if command.is_none() && container.is_none() {
        return Err(JobError::MissingCommand);
    }
    if is_shell && !arguments.is_empty() {
        return Err(JobError::ArgumentsWithShell);
    }
    let args = || command.clone().into_iter().chain(arguments).collect();
    let variables: Vec<Variable> = fields.take("environmentVariables")?.unwrap_or_default();
    let mut fetch: Vec<Fetch> = fields.take("fetch")?.unwrap_or_default();
    for uri in fields.take::<Vec<String>>("uris")?.unwrap_or_default() {
        fetch.push(Fetch { uri, extract: true, executable: false, cache: false, dest_path: None });
    }
    let (mut constraints, mut budget) = (Vec::new(), RequestBudget::default());
    for [field_name, operator, value] in fields.list::<[String; 3]>("constraints", SHORT_LIST_MAX)? {
        let operator = if operator == "EQUALS" { "IS".to_owned() } else { operator };
        check_constraint(&operator, &value, &mut budget).map_err(|error| match error {
            ConstraintError::UnknownOperator { operator } => JobError::UnknownOperator { operator },
            error => JobError::Constraint(error),
        })?;
        constraints.push(Constraint { field_name, operator, value: Some(value) });
    }
    let (networks, container) = container.unzip();
    Ok(App {
        args: (!is_shell).then(args),
        cmd: command.filter(|_| is_shell),
        cpus: fields.number("cpus", 0.1)?.max(0.001),
        mem: fields.number("mem", 128.0)?,
        disk: fields.number("disk", 256.0)?,
        env: variables.into_iter().map(|it| (it.name, EnvValue::Text(it.value))).collect(),
        user: fields.text("runAsUser")?,
        constraints,
        fetch,
        networks: vec![networks.unwrap_or_else(Network::host)],
        port_definitions: Some(Vec::new()),
        container,
        ..App::default()
    })
}

fn container(definition: Map<String, Value>) -> Result<(Network, Container), JobError> {
    let mut fields = Fields(definition);
    let kind = fields.text("type")?.unwrap_or_else(|| "DOCKER".to_owned()).to_uppercase();
    let image = fields.text("image")?.ok_or(JobError::MissingImage)?;
    let default =
        if fields.0.get("networkInfos").is_some_and(|it| it[0].is_object()) { "USER" } else { "HOST" };
    let network = match fields.text("network")?.unwrap_or_else(|| default.to_owned()).to_uppercase().as_str()
    {
        "HOST" => Network::host(),
        "BRIDGE" => Network { mode: "container/bridge".to_owned(), ..Network::host() },
        // A named network, as older Chronos versions specify it.
        "USER" | "NONE" => {
            Network { mode: "container".to_owned(), name: network_name(&mut fields)?, ..Network::host() }
        }
        other => return Err(JobError::UnknownNetwork { other: other.to_owned() }),
    };
    let docker = Docker {
        image,
        force_pull_image: fields.take("forcePullImage")?.unwrap_or(false),
        privileged: fields.take("privileged")?.unwrap_or(false),
        parameters: fields.take("parameters")?.unwrap_or_default(),
        pull_config: None,
    };
    if !matches!(&*kind, "DOCKER" | "MESOS") {
        return Err(JobError::UnknownContainerType);
    }
    if kind == "MESOS" && (docker.privileged || !docker.parameters.is_empty()) {
        return Err(JobError::DockerOnlyOption);
    }
    let volumes: Vec<Volume> = fields.take("volumes")?.unwrap_or_default();
    let is_supported = |it: &Volume| {
        let has_source = it.host_path.is_some() != it.external.is_some();
        has_source
            && it.persistent.is_none()
            && it.secret.is_none()
            && matches!(it.mode.as_deref(), None | Some("RO" | "RW"))
    };
    if !volumes.iter().all(is_supported) {
        return Err(JobError::InvalidVolume);
    }
    fields.finish()?;
    let docker = Some(docker);
    Ok((network, Container { kind, docker, port_mappings: None, volumes, linux_info: None }))
}

fn network_name(fields: &mut Fields) -> Result<Option<String>, JobError> {
    let info = fields.list::<NetworkInfo>("networkInfos", 1)?.pop();
    Ok(fields.text("networkName")?.or(info.and_then(|it| it.name)))
}

/// Returns the job's shell command, or its first argument.
pub(super) fn command(job: &Job) -> &str {
    let first = job.app.args.as_ref().and_then(|args| args.first());
    job.app.cmd.as_ref().or(first).map_or("", String::as_str)
}

pub(super) fn write(record: &JobRecord) -> Value {
    let (job, app) = (&record.job, &record.job.app);
    let (good, bad) = (&record.history.successes, &record.history.failures);
    let time = |at: Option<Timestamp>| at.map(|at| at.to_string()).unwrap_or_default();
    let variable = |(name, value): (&String, &EnvValue)| match value {
        EnvValue::Text(value) => Some(json!({"name": name, "value": value})),
        // Chronos has no secrets.
        EnvValue::Secret { .. } => None,
    };
    let constraint = |it: &Constraint| {
        json!([it.field_name, if it.operator == "IS" { "EQUALS" } else { &it.operator }, it.value])
    };
    let fetch = |it: &Fetch| json!({"uri": it.uri, "extract": it.extract, "executable": it.executable, "cache": it.cache});
    let mut shape = json!({
        "name": job.id, "command": command(job), "shell": app.args.is_none(),
        "arguments": app.args.iter().flatten().skip(1).collect::<Vec<_>>(),
        "executor": "", "executorFlags": "", "taskInfoData": "", "owner": "", "ownerName": "",
        "description": job.description.as_deref().unwrap_or_default(), "retries": job.retry.times.unwrap_or(u32::MAX),
        "cpus": app.cpus, "mem": app.mem, "disk": app.disk, "disabled": job.is_disabled,
        "concurrent": job.schedules.first().map_or(job.may_overlap, |it| it.may_overlap), "async": false, "dataJob": false,
        "softError": false, "highPriority": false, "epsilon": EPSILON,
        "runAsUser": app.user.as_deref().unwrap_or_default(), "uris": [],
        "environmentVariables": app.env.iter().filter_map(variable).collect::<Vec<_>>(),
        "fetch": app.fetch.iter().map(fetch).collect::<Vec<_>>(),
        "constraints": app.constraints.iter().map(constraint).collect::<Vec<_>>(),
        "successCount": good.count, "errorCount": bad.count, "lastSuccess": time(good.last_at), "lastError": time(bad.last_at),
    });
    let Value::Object(object) = &mut shape else { return shape };
    object.extend(job.notes.clone());
    object.extend(job.max_completion_secs.map(|secs| ("maxCompletionTime".to_owned(), secs.into())));
    if let Some(container) = &app.container
        && let Some(docker) = &container.docker
    {
        let network = match app.networks.first().map(|network| network.mode.as_str()) {
            Some("container/bridge") => "BRIDGE",
            Some("container") => "USER",
            _ => "HOST",
        };
        let container = json!({
            "type": container.kind, "image": docker.image, "forcePullImage": docker.force_pull_image, "network": network,
            "parameters": docker.parameters, "volumes": container.volumes,
        });
        object.insert("container".to_owned(), container);
    }
    match job.schedules.first() {
        Some(schedule) => {
            let (text, zone) = match &schedule.when {
                Recurrence::Cron { cron, zone, .. } => (cron.clone(), Some(zone.clone())),
                when @ Recurrence::Repeat { zone, .. } => {
                    (when.to_iso(schedule.due).unwrap_or_default(), zone.clone())
                }
            };
            object.insert("schedule".to_owned(), text.into());
            object.insert("scheduleTimeZone".to_owned(), zone.unwrap_or_default().into());
        }
        None => _ = object.insert("parents".to_owned(), json!(job.parents)),
    }
    shape
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(definition: Value) -> Result<Job, JobError> {
        let Value::Object(definition) = definition else { panic!("an object") };
        read(definition, Timestamp::parse("2026-12-21T12:00:00Z").unwrap())
    }

    #[test]
    fn definitions_round_trip() {
        let given = json!({
            "name": "SAMPLE_JOB 1", "command": "/bin/report", "arguments": ["-v"], "shell": false, "epsilon": "PT15M",
            "schedule": "R10/2026-12-24T05:52:00.000Z/PT2S", "scheduleTimeZone": "", "owner": "bob@example.org",
            "async": false, "cpus": "0.5", "mem": 64, "retries": 1, "maxCompletionTime": 90, "constraints": [["rack", "EQUALS", "r1"]],
            "environmentVariables": [{"name": "A", "value": "1"}], "executor": "", "lastError": "2014-03-01T00:10:15.957Z",
        });
        let mut job = job(given.clone()).unwrap();
        assert_eq!((job.app.args.as_ref().unwrap().len(), job.app.cpus, job.retry.times), (2, 0.5, Some(1)));
        assert_eq!(job.schedules[0].deadline_secs, 900);
        job.schedules[0].begin(Timestamp::parse("2026-12-21T12:00:00Z").unwrap());
        let record = JobRecord { job, history: Default::default(), ready_parents: Default::default() };
        let written = write(&record);
        for (name, value) in given
            .as_object()
            .unwrap()
            .iter()
            .filter(|(name, _)| !["cpus", "lastError"].contains(&name.as_str()))
        {
            let is_equal = written[name] == *value
                || written[name].as_f64().is_some_and(|it| Some(it) == value.as_f64());
            assert!(is_equal, "{name}: {} is not {value}", written[name]);
        }
    }

    #[test]
    fn wrong_definitions_are_refused() {
        let with = |name: &str, value: Value| {
            let mut definition = json!({"name": "a", "command": "x", "schedule": "R//PT1H"});
            definition[name] = value;
            job(definition)
        };
        assert!(with("cpus", 1.into()).is_ok());
        for (name, value) in [
            ("name", json!("a/b")),
            ("parents", json!(["b"])),
            ("schedule", json!("* * * * *")),
            ("cpus", json!("-1")),
            ("executor", json!("/bin/mine")),
            ("constraints", json!([["rack", "NEAR", "r1"]])),
            ("epsilon", json!("soon")),
        ] {
            assert!(with(name, value).is_err(), "{name}");
        }
        for (name, value) in [
            ("async", json!(true)),
            ("dataJob", json!(true)),
            ("executorFlags", json!("-v")),
            ("retrys", json!(5)),
            ("arguments", json!(["-v"])),
            ("owner", json!(["a"])),
            ("environmentVariables", json!([{"name": "A", "valeu": "1"}])),
        ] {
            assert!(with(name, value).unwrap_err().to_string().contains(name), "{name}");
        }
    }
}
