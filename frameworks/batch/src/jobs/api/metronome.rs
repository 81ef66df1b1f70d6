//! The paths of Metronome.

use std::collections::BTreeMap;

use libprocess::http::{Method, Response};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::schedule_spec::{ScheduleSpec, time};
use super::spec::{JobSpec, RunSpec};
use super::{Answered, Call, EMBEDS, Failure, created, ok};
use crate::host::has_flag;
use crate::jobs::core::{Finished, History, Job, Kept, Overrides, Refusal, Run, Stage, Task};
use crate::services::definition::{Invalid, SHORT_LIST_MAX, check_count};

/// What answers have and definitions do not. Clients send back what they got.
const READ_ONLY: [&str; 3] = ["activeRuns", "history", "historySummary"];

impl Call<'_> {
    pub(super) fn jobs(&mut self, path: &[&str]) -> Answered {
        match (path, &self.request.method) {
            ([], &Method::GET) => {
                let embedded = self.embedded();
                let jobs = self.scheduler.jobs.iter().map(|kept| self.shape(kept, &embedded));
                ok(&jobs.collect::<Vec<_>>())
            }
            ([], &Method::POST) => self.create(),
            ([id], &Method::GET) => ok(&self.shape(self.kept(id)?, &self.embedded())),
            ([id], &Method::PUT) => self.replace(id, false),
            ([id], &Method::DELETE) => {
                let stops = has_flag(&self.request, "stopCurrentJobRuns");
                self.check_user_of(id)?;
                self.check_dependents_of(id)?;
                self.scheduler.jobs.remove(id, stops, self.now)?;
                Ok(Response::ok())
            }
            ([id, "schedules", path @ ..], _) => self.schedules(id, path),
            ([id, "runs", path @ ..], _) => self.runs(id, path),
            _ => self.other_method(),
        }
    }

    /// Jobs together with their schedules.
    pub(super) fn scheduled_jobs(&mut self, path: &[&str]) -> Answered {
        match (path, &self.request.method) {
            ([], &Method::GET) => {
                let jobs = self.scheduler.jobs.iter().map(|kept| self.shape(kept, &["schedules"]));
                ok(&jobs.collect::<Vec<_>>())
            }
            ([], &Method::POST) => self.create(),
            ([id], &Method::PUT) => self.replace(id, true),
            _ => self.other_method(),
        }
    }

    fn read<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        let mut body = self.body()?;
        if let Value::Object(object) = &mut body {
            object.retain(|name, value| !value.is_null() && !READ_ONLY.contains(&name.as_str()));
        }
        serde_path_to_error::deserialize(body).map_err(|error| {
            let path = format!(
                "/{}",
                error.path().to_string().trim_matches('.').replace(['.', '['], "/").replace(']', "")
            );
            Invalid::value(path, error.inner().to_string()).into()
        })
    }

    fn create(&mut self) -> Answered {
        let spec: JobSpec = self.read()?;
        self.check_user_named(spec.user())?;
        if self.scheduler.jobs.get(&spec.id).is_some() {
            return Err(Refusal::Exists(spec.id).into());
        }
        let (id, job) = (spec.id.clone(), spec.into_job()?);
        self.put(job)?;
        created(&self.shape(self.kept(&id)?, &[]))
    }

    fn replace(&mut self, id: &str, with_schedules: bool) -> Answered {
        self.check_user_of(id)?;
        let old = self.kept(id)?.job.clone();
        let spec: JobSpec = self.read()?;
        self.check_user_named(spec.user())?;
        if spec.id != id {
            return Err(Invalid::value("/id", format!("has to be `{id}`, as in the path")).into());
        }
        let mut job = Job { notes: old.notes, is_disabled: old.is_disabled, ..spec.into_job()? };
        if !with_schedules && job.schedules.is_empty() {
            job.schedules = old.schedules;
        }
        self.put(job)?;
        ok(&self.shape(self.kept(id)?, &[]))
    }

    fn schedules(&mut self, id: &str, path: &[&str]) -> Answered {
        if self.request.method != Method::GET {
            self.check_user_of(id)?;
        }
        let mut job = self.kept(id)?.job.clone();
        let missing = |schedule: &str| Failure::new(404, format!("Schedule '{schedule}' does not exist"));
        let at = |job: &Job, schedule: &str| job.schedules.iter().position(|it| it.id == schedule);
        match (path, &self.request.method) {
            ([], &Method::GET) => ok(&job.schedules.iter().map(ScheduleSpec::of).collect::<Vec<_>>()),
            ([schedule], &Method::GET) => {
                let n = at(&job, schedule).ok_or_else(|| missing(schedule))?;
                ok(&ScheduleSpec::of(&job.schedules[n]))
            }
            ([], &Method::POST) => {
                let spec: ScheduleSpec = self.read()?;
                if at(&job, &spec.id).is_some() {
                    return Err(Failure::new(409, format!("A schedule with id {} already exists", spec.id)));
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
            _ => self.other_method(),
        }
    }

    fn schedule(&self, job: &str, id: &str) -> Option<ScheduleSpec> {
        let schedules = &self.scheduler.jobs.get(job)?.job.schedules;
        schedules.iter().find(|it| it.id == id).map(ScheduleSpec::of)
    }

    fn runs(&mut self, id: &str, path: &[&str]) -> Answered {
        self.kept(id)?;
        if self.request.method != Method::GET {
            self.check_user_of(id)?;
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
                    found.ok_or_else(|| Failure::new(404, format!("JobRun '{wanted}' does not exist")))?;
                match (rest, method) {
                    ([], &Method::GET) => ok(&run(found)),
                    // Its documentation has `action`, and its clients use `actions`.
                    (["actions" | "action", "stop"], &Method::POST) => {
                        jobs.stop(wanted, self.now);
                        Ok(Response::ok())
                    }
                    _ => self.other_method(),
                }
            }
            _ => self.other_method(),
        }
    }

    fn overrides(&self) -> Result<Overrides, Failure> {
        let Value::Object(mut given) = self.read()? else {
            return Err(Invalid::value("/", "expected an object with env and placement").into());
        };
        let constraints = given.contains_key("placement").then_some(());
        // The rest is there for the definition to be complete.
        let complete = json!({"cmd": "-", "cpus": 1, "mem": 32, "disk": 0});
        if let Some(unknown) = given.keys().find(|key| !["env", "placement"].contains(&key.as_str())) {
            return Err(
                Invalid::value(format!("/{unknown}"), "only env and placement change for one run").into()
            );
        }
        if let Value::Object(complete) = complete {
            given.extend(complete);
        }
        let run: RunSpec = serde_json::from_value(Value::Object(given))
            .map_err(|error| Failure::from(Invalid::value("/", error.to_string())))?;
        let app = run.into_app()?;
        Ok(Overrides {
            env: app.env,
            constraints: constraints.map(|()| app.constraints),
            arguments: Vec::new(),
        })
    }

    pub(super) fn queue(&self) -> Answered {
        let mut jobs: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
        for run in self.scheduler.jobs.queue() {
            jobs.entry(&run.job).or_default().push(json!({"runId": run.id}));
        }
        ok(&jobs.into_iter().map(|(job, runs)| json!({"jobId": job, "runs": runs})).collect::<Vec<_>>())
    }

    pub(super) fn metrics(&self) -> Answered {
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

    /// What to add to jobs: `?embed=history&embed=schedules`.
    fn embedded(&self) -> Vec<&'static str> {
        let named = |name: &str| {
            self.request.query_string.split('&').any(|it| it.strip_prefix("embed=") == Some(name))
        };
        EMBEDS.into_iter().filter(|name| named(name) || has_flag(&self.request, name)).collect()
    }

    fn shape(&self, kept: &Kept, embedded: &[&str]) -> Value {
        let mut shape = serde_json::to_value(JobSpec::of(&kept.job)).unwrap_or_default();
        let Value::Object(object) = &mut shape else { return shape };
        for name in embedded {
            let value = match *name {
                "activeRuns" => self.scheduler.jobs.runs_of(&kept.job.id).map(run).collect(),
                "schedules" => json!(kept.job.schedules.iter().map(ScheduleSpec::of).collect::<Vec<_>>()),
                "history" => history(&kept.history, true),
                "historySummary" => history(&kept.history, false),
                _ => continue,
            };
            object.insert((*name).to_owned(), value);
        }
        shape
    }
}

fn run(run: &Run) -> Value {
    let status = match run.stage() {
        Stage::Initial => "INITIAL",
        Stage::Starting => "STARTING",
        Stage::Active => "ACTIVE",
    };
    json!({
        "id": run.id, "jobId": run.job, "status": status, "createdAt": time(run.created_at), "completedAt": null,
        "tasks": run.tasks.iter().map(task).collect::<Vec<_>>(),
    })
}

fn task(task: &Task) -> Value {
    // Clients know no other states.
    let status = match task.state.as_str() {
        known @ ("TASK_STAGING" | "TASK_STARTING" | "TASK_RUNNING" | "TASK_FINISHED" | "TASK_FAILED"
        | "TASK_KILLED") => known,
        "TASK_KILLING" | "TASK_UNREACHABLE" => "TASK_RUNNING",
        _ => "TASK_FAILED",
    };
    let mut shape = Map::new();
    shape.insert("id".to_owned(), task.id.clone().into());
    shape.insert("status".to_owned(), status.into());
    for (name, at) in
        [("startedAt", task.started_at.or(Some(task.staged_at))), ("completedAt", task.completed_at)]
    {
        shape.extend(at.map(|at| (name.to_owned(), time(at).into())));
    }
    Value::Object(shape)
}

fn history(history: &History, with_runs: bool) -> Value {
    let (good, bad) = (&history.successes, &history.failures);
    let mut shape = json!({
        "successCount": good.count, "failureCount": bad.count, "lastSuccessAt": good.last_at.map(time),
        "lastFailureAt": bad.last_at.map(time),
    });
    if with_runs {
        let runs = |runs: &std::collections::VecDeque<Finished>| runs.iter().map(finished).collect::<Value>();
        shape["successfulFinishedRuns"] = runs(&good.runs);
        shape["failedFinishedRuns"] = runs(&bad.runs);
    }
    shape
}

fn finished(run: &Finished) -> Value {
    json!({
        "id": run.id, "createdAt": time(run.created_at), "finishedAt": time(run.finished_at), "tasks": run.tasks,
    })
}
