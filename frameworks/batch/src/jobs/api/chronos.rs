//! The Chronos API, under `/v1/scheduler`.

use libprocess::http::{Method, Response, StatusCode};
use serde_json::{Value, json};

use super::{ApiError, ApiResult, Call, chronos_job, ok};
use crate::jobs::core::{JobRecord, Overrides, Stage};

/// The percentiles that `/stats` supports.
const PERCENTILES: [(&str, f64); 5] = [
    ("99thPercentile", 0.99),
    ("98thPercentile", 0.98),
    ("95thPercentile", 0.95),
    ("75thPercentile", 0.75),
    ("median", 0.5),
];

/// Chronos responds to changes with an empty body.
fn done() -> ApiResult {
    Ok(Response::new(StatusCode::NO_CONTENT))
}

impl Call<'_> {
    pub(super) fn chronos(&mut self, path: &[&str]) -> ApiResult {
        match (path, &self.request.method) {
            (["jobs"], &Method::GET) => ok(&self.visible().map(chronos_job::write).collect::<Vec<_>>()),
            (["jobs", "search"], &Method::GET) => self.search(),
            // Early Chronos versions used PUT.
            (["iso8601" | "dependency"], &Method::POST | &Method::PUT) => self.define(),
            (["job", "success", name], &Method::PUT) => {
                self.check_change(name)?;
                self.scheduler.jobs.record_success(name, self.now)?;
                ok(&true)
            }
            // Chronos has a task history only with Cassandra.
            (["job", "stat", name], &Method::GET) => {
                ok(&json!({"histogram": stat(self.record(name)?), "taskStatHistory": []}))
            }
            (["job", name], &Method::PUT) => {
                let arguments = self.request.query.get("arguments").map(|it| it.split_whitespace());
                let arguments = arguments.into_iter().flatten().map(str::to_owned).collect();
                self.check_change(name)?;
                self.scheduler.jobs.start(name, Overrides { arguments, ..Overrides::default() }, self.now)?;
                done()
            }
            (["job", name], &Method::DELETE) => {
                self.check_change(name)?;
                self.check_dependents_of(name)?;
                self.scheduler.jobs.remove(name, true)?;
                done()
            }
            (["task", "kill", name], &Method::DELETE) => {
                self.record(name)?;
                self.check_change(name)?;
                let runs: Vec<String> = self.scheduler.jobs.runs_of(name).map(|run| run.id.clone()).collect();
                runs.iter().for_each(|run| self.scheduler.jobs.stop(run, self.now));
                done()
            }
            (["graph", "dot"], &Method::GET) => Ok(Response::text(StatusCode::OK, self.graph_dot())),
            (["graph", "csv"], &Method::GET) => Ok(Response::text(StatusCode::OK, self.graph_csv())),
            (["stats", name], &Method::GET) => self.stats(name),
            (["leader"], &Method::GET) => {
                ok(&json!({"leader": self.request.header("Host").unwrap_or_default()}))
            }
            _ => self.method_not_allowed(),
        }
    }

    fn define(&mut self) -> ApiResult {
        let Value::Object(definition) = self.body()? else {
            return Err(ApiError::new(400, "expected an object"));
        };
        let text = |name: &str| definition.get(name).and_then(Value::as_str).filter(|it| !it.is_empty());
        self.authorize_owner(text("name").unwrap_or_default(), text("runAsUser"))?;
        let job =
            chronos_job::read(definition, self.now).map_err(|why| ApiError::new(400, why.to_string()))?;
        // Chronos uses 400 for every invalid definition.
        self.put(job).map_err(|failure| match failure.status {
            403 => failure,
            _ => ApiError { status: 400, ..failure },
        })?;
        done()
    }

    fn search(&self) -> ApiResult {
        let wanted = |name: &str| self.request.query.get(name).map(|text| text.to_lowercase());
        let (name, command, any) = (wanted("name"), wanted("command"), wanted("any"));
        let has = |text: &str, part: &Option<String>| part.as_ref().is_none_or(|part| text.contains(part));
        let matches = |record: &&JobRecord| {
            let (id, cmd) = (record.job.id.to_lowercase(), chronos_job::command(&record.job).to_lowercase());
            has(&id, &name) && has(&cmd, &command) && (has(&id, &any) || has(&cmd, &any))
        };
        let number = |name: &str| self.request.query.get(name).and_then(|it| it.parse().ok());
        let found = self.visible().filter(matches).skip(number("offset").unwrap_or(0));
        ok(&found.take(number("limit").unwrap_or(usize::MAX)).map(chronos_job::write).collect::<Vec<_>>())
    }

    fn graph_dot(&self) -> String {
        let mut text = "digraph G {\n".to_owned();
        for record in self.visible() {
            text += &format!("  \"{}\"\n", record.job.id);
            text.extend(
                record.job.parents.iter().map(|parent| format!("  \"{parent}\" -> \"{}\"\n", record.job.id)),
            );
        }
        text + "}\n"
    }

    fn graph_csv(&self) -> String {
        let mut text = String::new();
        for record in self.visible() {
            let (good, bad) = (record.history.successes.last_at, record.history.failures.last_at);
            let last = match (good, bad) {
                (None, None) => "fresh",
                _ if good >= bad => "success",
                _ => "failure",
            };
            let stages: Vec<Stage> =
                self.scheduler.jobs.runs_of(&record.job.id).map(|run| run.stage()).collect();
            let state = match &stages[..] {
                [] => "idle",
                stages if stages.contains(&Stage::Active) => "running",
                _ => "queued",
            };
            text += &format!("node,{},{last},{state}\n", record.job.id);
        }
        let jobs = self.visible();
        text.extend(jobs.flat_map(|record| {
            record.job.parents.iter().map(|parent| format!("link,{parent},{}\n", record.job.id))
        }));
        text
    }

    fn stats(&self, name: &str) -> ApiResult {
        let of = |record: &JobRecord| {
            let time = stat(record).get(name)?.clone();
            Some(json!({"jobNameLabel": record.job.id, "time": time}))
        };
        if name != "mean" && PERCENTILES.iter().all(|(known, _)| *known != name) {
            return Err(ApiError::new(404, format!("unknown statistic `{name}`")));
        }
        ok(&self.visible().filter_map(of).collect::<Vec<Value>>())
    }
}

/// Returns duration statistics of the recent successful runs, in milliseconds. All are 0 without a run.
fn stat(record: &JobRecord) -> Value {
    let runs = record.history.successes.runs.iter();
    let mut took: Vec<f64> = runs
        .map(|run| run.finished_at.0.saturating_sub(run.started_at.unwrap_or(run.created_at).0) as f64)
        .collect();
    took.sort_by(f64::total_cmp);
    let mut stat = json!({"count": took.len(), "mean": took.iter().fold(0.0, |sum, it| sum + it) / took.len().max(1) as f64});
    for (name, part) in PERCENTILES {
        let rank = (part * took.len().saturating_sub(1) as f64).round() as usize;
        stat[name] = took.get(rank).copied().unwrap_or_default().into();
    }
    stat
}
