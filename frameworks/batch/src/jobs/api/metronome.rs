//! The Metronome API.

use std::collections::BTreeMap;

use libprocess::http::{Method, Response};
use mesos_services::definition::{Invalid, SHORT_LIST_MAX, check_count, is_blank, normalize_scalars};
use mesos_services::host::{EXTENSIONS_HEADER, has_flag};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::schedule_spec::{ScheduleSpec, time};
use super::spec::{JobSpec, RunSpec};
use super::{ApiError, ApiResult, Call, EMBEDS, created, ok};
use crate::jobs::core::{
    FinishedRun, History, Job, JobError, JobRecord, Overrides, Run, Schedule, Stage, Task,
};
use crate::jobs::responses::{self, RunStatus, RunTask};

/// Response-only fields. They are ignored in requests, because clients round-trip responses.
const READ_ONLY: [&str; 3] = ["activeRuns", "history", "historySummary"];

impl Call<'_> {
    pub(super) fn jobs(&mut self, path: &[&str]) -> ApiResult {
        match (path, &self.request.method) {
            ([], &Method::GET) => {
                let embedded = self.embedded();
                let jobs = self.visible().map(|record| {
                    let mut job = self.shape(record, &embedded);
                    // Metronome omits an empty list here, and `dcos job list` shows every job with the field as running.
                    if !self.wants_extensions()
                        && let Some(fields) = job.as_object_mut()
                    {
                        fields.retain(|name, runs| name != "activeRuns" || !is_blank(runs));
                    }
                    job
                });
                ok(&jobs.collect::<Vec<_>>())
            }
            ([], &Method::POST) => self.create(),
            ([id], &Method::GET) => ok(&self.shape(self.record(id)?, &self.embedded())),
            ([id], &Method::PUT) => self.replace(id, false),
            ([id], &Method::DELETE) => {
                let stops = has_flag(&self.request, "stopCurrentJobRuns");
                self.check_change(id)?;
                self.check_dependents_of(id)?;
                self.scheduler.jobs.remove(id, stops)?;
                Ok(Response::ok())
            }
            ([id, "schedules", path @ ..], _) => self.schedules(id, path),
            ([id, "runs", path @ ..], _) => self.runs(id, path),
            _ => self.method_not_allowed(),
        }
    }

    /// Handles `/v0/scheduled-jobs`, where jobs include their schedules.
    pub(super) fn scheduled_jobs(&mut self, path: &[&str]) -> ApiResult {
        match (path, &self.request.method) {
            ([], &Method::GET) => {
                let jobs = self.visible().map(|record| self.shape(record, &["schedules"]));
                ok(&jobs.collect::<Vec<_>>())
            }
            ([], &Method::POST) => self.create(),
            ([id], &Method::PUT) => self.replace(id, true),
            _ => self.method_not_allowed(),
        }
    }

    fn read<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        let mut body = self.body()?;
        if let Value::Object(object) = &mut body {
            normalize_scalars(object);
            object.retain(|name, _| !READ_ONLY.contains(&name.as_str()));
        }
        serde_path_to_error::deserialize(body).map_err(|error| {
            let path = format!(
                "/{}",
                error.path().to_string().trim_matches('.').replace(['.', '['], "/").replace(']', "")
            );
            Invalid::value(path, error.inner().to_string()).into()
        })
    }

    fn create(&mut self) -> ApiResult {
        let spec: JobSpec = self.read()?;
        self.authorize_owner(&spec.id, spec.user())?;
        if self.scheduler.jobs.get(&spec.id).is_some() {
            return Err(JobError::Exists(spec.id).into());
        }
        let (id, job) = (spec.id.clone(), spec.into_job()?);
        self.put(job)?;
        created(&self.shape(self.record(&id)?, &[]))
    }

    fn replace(&mut self, id: &str, with_schedules: bool) -> ApiResult {
        self.check_change(id)?;
        let old = self.record(id)?.job.clone();
        let mut spec: JobSpec = self.read()?;
        self.authorize_owner(id, spec.user())?;
        spec.schedules.iter_mut().for_each(|it| it.keep_day_match(&old.schedules));
        if spec.id != id {
            return Err(Invalid::value("/id", format!("must be `{id}`, as in the path")).into());
        }
        let mut job = Job { notes: old.notes, is_disabled: old.is_disabled, ..spec.into_job()? };
        if !with_schedules && job.schedules.is_empty() {
            job.schedules = old.schedules;
        }
        self.put(job)?;
        ok(&self.shape(self.record(id)?, &[]))
    }

    fn schedules(&mut self, id: &str, path: &[&str]) -> ApiResult {
        if self.request.method != Method::GET {
            self.check_change(id)?;
        }
        let mut job = self.record(id)?.job.clone();
        let missing = |schedule: &str| ApiError::new(404, format!("Schedule '{schedule}' does not exist"));
        let at = |job: &Job, schedule: &str| job.schedules.iter().position(|it| it.id == schedule);
        match (path, &self.request.method) {
            ([], &Method::GET) => {
                ok(&job.schedules.iter().map(|it| self.schedule_spec(it)).collect::<Vec<_>>())
            }
            ([schedule], &Method::GET) => {
                let n = at(&job, schedule).ok_or_else(|| missing(schedule))?;
                ok(&self.schedule_spec(&job.schedules[n]))
            }
            ([], &Method::POST) => {
                let spec: ScheduleSpec = self.read()?;
                if at(&job, &spec.id).is_some() {
                    return Err(ApiError::new(409, format!("A schedule with id {} already exists", spec.id)));
                }
                check_count(job.schedules.len() + 1, SHORT_LIST_MAX, "/schedules")?;
                let schedule = spec.into_schedule("")?;
                let name = schedule.id.clone();
                job.schedules.push(schedule);
                self.put(job)?;
                created(&self.schedule(id, &name))
            }
            ([schedule], &Method::PUT) => {
                let n = at(&job, schedule).ok_or_else(|| missing(schedule))?;
                let mut spec: ScheduleSpec = self.read()?;
                (*schedule).clone_into(&mut spec.id);
                spec.keep_day_match(&job.schedules);
                job.schedules[n] = spec.into_schedule("")?;
                self.put(job)?;
                ok(&self.schedule(id, schedule))
            }
            ([schedule], &Method::DELETE) => {
                let n = at(&job, schedule).ok_or_else(|| missing(schedule))?;
                job.schedules.remove(n);
                self.put(job)?;
                Ok(Response::ok())
            }
            _ => self.method_not_allowed(),
        }
    }

    fn wants_extensions(&self) -> bool {
        self.request.header(EXTENSIONS_HEADER) == Some("1")
    }

    fn schedule_spec(&self, schedule: &Schedule) -> ScheduleSpec {
        ScheduleSpec::of(schedule, self.wants_extensions())
    }

    fn schedule(&self, job: &str, id: &str) -> Option<ScheduleSpec> {
        let schedules = &self.scheduler.jobs.get(job)?.job.schedules;
        schedules.iter().find(|it| it.id == id).map(|it| self.schedule_spec(it))
    }

    fn runs(&mut self, id: &str, path: &[&str]) -> ApiResult {
        self.record(id)?;
        if self.request.method != Method::GET {
            self.check_change(id)?;
        }
        let jobs = &mut self.scheduler.jobs;
        match (path, &self.request.method) {
            ([], &Method::GET) => ok(&jobs.runs_of(id).map(run).collect::<Vec<_>>()),
            ([], &Method::POST) => {
                let overrides =
                    if self.request.body.is_empty() { Overrides::default() } else { self.overrides()? };
                let jobs = &mut self.scheduler.jobs;
                let started = jobs.start(id, overrides, self.now)?;
                created(&jobs.run(&started).map(run))
            }
            ([wanted, rest @ ..], method) => {
                let found = jobs.run(wanted).filter(|run| run.job == id);
                let found =
                    found.ok_or_else(|| ApiError::new(404, format!("JobRun '{wanted}' does not exist")))?;
                match (rest, method) {
                    ([], &Method::GET) => ok(&run(found)),
                    // Metronome's documentation says `action`, but its clients use `actions`.
                    (["actions" | "action", "stop"], &Method::POST) => {
                        jobs.stop(wanted, self.now);
                        Ok(Response::ok())
                    }
                    _ => self.method_not_allowed(),
                }
            }
            _ => self.method_not_allowed(),
        }
    }

    fn overrides(&self) -> Result<Overrides, ApiError> {
        let Value::Object(mut given) = self.read()? else {
            return Err(Invalid::value("/", "expected an object with env and placement").into());
        };
        let constraints = given.contains_key("placement").then_some(());
        // Placeholders for the required fields, so that the overrides parse as a `RunSpec`.
        let complete = json!({"cmd": "-", "cpus": 1, "mem": 32, "disk": 0});
        if let Some(unknown) = given.keys().find(|key| !["env", "placement"].contains(&key.as_str())) {
            return Err(Invalid::value(
                format!("/{unknown}"),
                "only env and placement can be overridden for a run",
            )
            .into());
        }
        if let Value::Object(complete) = complete {
            given.extend(complete);
        }
        let run: RunSpec = serde_json::from_value(Value::Object(given))
            .map_err(|error| ApiError::from(Invalid::value("/", error.to_string())))?;
        let app = run.into_app()?;
        Ok(Overrides {
            env: app.env,
            constraints: constraints.map(|()| app.constraints),
            arguments: Vec::new(),
        })
    }

    pub(super) fn queue(&self) -> ApiResult {
        let mut jobs: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
        for run in self.scheduler.jobs.queue().filter(|run| self.record(&run.job).is_ok()) {
            jobs.entry(&run.job).or_default().push(json!({"runId": run.id}));
        }
        ok(&jobs.into_iter().map(|(job, runs)| json!({"jobId": job, "runs": runs})).collect::<Vec<_>>())
    }

    pub(super) fn metrics(&self) -> ApiResult {
        if !mesos_services::access::may_read_metrics(&self.permissions) {
            return Err(ApiError::new(403, "not authorized to read metrics"));
        }
        let jobs = &self.scheduler.jobs;
        let gauge = |value: usize| json!({"value": value});
        let gauges = json!({
            "metronome.jobs": gauge(jobs.iter().count()), "metronome.runs.queued": gauge(jobs.queue().count()),
            "metronome.runs.launched": gauge(jobs.tasks().count()),
        });
        ok(
            &json!({"version": "4.0.0", "gauges": gauges, "counters": {}, "histograms": {}, "meters": {}, "timers": {}}),
        )
    }

    /// Returns the extra fields that the client requested: `?embed=history&embed=schedules`.
    fn embedded(&self) -> Vec<&'static str> {
        let named = |name: &str| {
            self.request.query_string.split('&').any(|it| it.strip_prefix("embed=") == Some(name))
        };
        EMBEDS.into_iter().filter(|name| named(name) || has_flag(&self.request, name)).collect()
    }

    fn shape(&self, record: &JobRecord, embedded: &[&str]) -> Value {
        let mut shape = serde_json::to_value(JobSpec::of(&record.job)).unwrap_or_default();
        let Value::Object(object) = &mut shape else { return shape };
        // Later versions of Metronome always embed schedules, but its Python client fails on them.
        for name in embedded {
            let value = match *name {
                "activeRuns" => self.scheduler.jobs.runs_of(&record.job.id).map(run).collect(),
                "schedules" => {
                    let specs = record.job.schedules.iter().map(|it| self.schedule_spec(it));
                    // Chronos disables a whole job, and Metronome only its schedules.
                    json!(Vec::from_iter(specs.map(|it| if record.job.is_disabled {
                        it.disabled()
                    } else {
                        it
                    })))
                }
                "history" => history(&record.history, true),
                "historySummary" => history(&record.history, false),
                _ => continue,
            };
            object.insert((*name).to_owned(), value);
        }
        shape
    }
}

fn run(run: &Run) -> Value {
    let status = match run.stage() {
        Stage::Initial => RunStatus::Initial,
        Stage::Starting => RunStatus::Starting,
        Stage::Active => RunStatus::Active,
    };
    json!(responses::Run {
        id: run.id.clone(),
        job_id: run.job.clone(),
        status,
        created_at: time(run.created_at),
        completed_at: None,
        tasks: run.tasks.iter().map(task).collect(),
    })
}

fn task(task: &Task) -> RunTask {
    // Clients do not recognize any other states.
    let status = match task.state.as_str() {
        known @ ("TASK_STAGING" | "TASK_STARTING" | "TASK_RUNNING" | "TASK_FINISHED" | "TASK_FAILED"
        | "TASK_KILLED") => known,
        "TASK_KILLING" | "TASK_UNREACHABLE" => "TASK_RUNNING",
        _ => "TASK_FAILED",
    };
    RunTask {
        id: task.id.clone(),
        status: status.to_owned(),
        started_at: time(task.started_at.unwrap_or(task.staged_at)),
        completed_at: task.completed_at.map(time),
    }
}

fn history(history: &History, with_runs: bool) -> Value {
    let (good, bad) = (&history.successes, &history.failures);
    json!(responses::History {
        success_count: good.count,
        failure_count: bad.count,
        last_success_at: good.last_at.map(time),
        last_failure_at: bad.last_at.map(time),
        successful_finished_runs: with_runs.then(|| good.runs.iter().map(finished).collect()),
        failed_finished_runs: with_runs.then(|| bad.runs.iter().map(finished).collect()),
    })
}

fn finished(run: &FinishedRun) -> responses::FinishedRun {
    responses::FinishedRun {
        sequence: run.sequence,
        id: run.id.clone(),
        created_at: time(run.created_at),
        finished_at: time(run.finished_at),
        tasks: run.tasks.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_serialized_job_deserializes_as_the_response_type() {
        let spec = json!({"id": "mail", "dependencies": [{"id": "report"}], "run": {"cmd": "./mail", "cpus": 0.5, "mem": 64, "disk": 0}});
        let schedule: ScheduleSpec =
            serde_json::from_value(json!({"cron": "0 6 * * *", "nextRunAt": "soon"})).unwrap();
        let mut body = json!(serde_json::from_value::<JobSpec>(spec).unwrap());
        body["schedules"] = json!([schedule]);
        body["historySummary"] = history(&History::default(), false);

        let job: responses::Job = serde_json::from_value(body).unwrap();
        assert_eq!(job.dependencies, [responses::Dependency { id: "report".to_owned() }]);
        assert_eq!(
            job.run,
            responses::Command { cmd: Some("./mail".to_owned()), args: Vec::new(), cpus: 0.5, mem: 64.0 }
        );
        let (cron, next_run_at) = ("0 6 * * *".to_owned(), Some("soon".to_owned()));
        assert_eq!(job.schedules, [responses::Schedule { cron, enabled: true, next_run_at }]);
    }
}
