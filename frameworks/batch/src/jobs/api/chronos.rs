//! The paths of Chronos, below `/v1/scheduler`.

use libprocess::http::{Method, Response, StatusCode};
use serde_json::{Value, json};

use super::{Answered, Call, Failure, chronos_job, ok};
use crate::jobs::core::{Kept, Overrides, Stage};

/// What `/stats` knows: the part of the runs that took less.
const PERCENTILES: [(&str, f64); 5] = [
    ("99thPercentile", 0.99),
    ("98thPercentile", 0.98),
    ("95thPercentile", 0.95),
    ("75thPercentile", 0.75),
    ("median", 0.5),
];

/// Chronos answers changes without a body.
fn done() -> Answered {
    Ok(Response::new(StatusCode::NO_CONTENT))
}

impl Call<'_> {
    pub(super) fn chronos(&mut self, path: &[&str]) -> Answered {
        match (path, &self.request.method) {
            (["jobs"], &Method::GET) => {
                ok(&self.scheduler.jobs.iter().map(chronos_job::write).collect::<Vec<_>>())
            }
            (["jobs", "search"], &Method::GET) => self.search(),
            // PUT is that of its first versions.
            (["iso8601" | "dependency"], &Method::POST | &Method::PUT) => self.define(),
            (["job", "success", name], &Method::PUT) => {
                self.check_user_of(name)?;
                self.scheduler.jobs.note_success(name, self.now)?;
                ok(&true)
            }
            (["job", "stat", name], &Method::GET) => ok(&stat(self.kept(name)?)),
            (["job", name], &Method::PUT) => {
                let arguments = self.request.query.get("arguments").map(|it| it.split_whitespace());
                let arguments = arguments.into_iter().flatten().map(str::to_owned).collect();
                self.check_user_of(name)?;
                self.scheduler.jobs.start(name, Overrides { arguments, ..Overrides::default() }, self.now)?;
                done()
            }
            (["job", name], &Method::DELETE) => {
                self.check_user_of(name)?;
                self.check_dependents_of(name)?;
                self.scheduler.jobs.remove(name, true, self.now)?;
                done()
            }
            (["task", "kill", name], &Method::DELETE) => {
                self.kept(name)?;
                self.check_user_of(name)?;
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
            _ => self.other_method(),
        }
    }

    fn define(&mut self) -> Answered {
        let Value::Object(definition) = self.body()? else {
            return Err(Failure::new(400, "expected an object"));
        };
        let text = |name: &str| definition.get(name).and_then(Value::as_str).filter(|it| !it.is_empty());
        self.check_user_of(text("name").unwrap_or_default())?;
        self.check_user_named(text("runAsUser"))?;
        let job = chronos_job::read(definition, self.now).map_err(|why| Failure::new(400, why))?;
        // Chronos has only one status for a wrong definition.
        self.put(job).map_err(|failure| match failure.status {
            403 => failure,
            _ => Failure { status: 400, ..failure },
        })?;
        done()
    }

    fn search(&self) -> Answered {
        let wanted = |name: &str| self.request.query.get(name).map(|text| text.to_lowercase());
        let (name, command, any) = (wanted("name"), wanted("command"), wanted("any"));
        let has = |text: &str, part: &Option<String>| part.as_ref().is_none_or(|part| text.contains(part));
        let matches = |kept: &&Kept| {
            let (id, cmd) = (kept.job.id.to_lowercase(), chronos_job::command(&kept.job).to_lowercase());
            has(&id, &name) && has(&cmd, &command) && (has(&id, &any) || has(&cmd, &any))
        };
        let number = |name: &str| self.request.query.get(name).and_then(|it| it.parse().ok());
        let found = self.scheduler.jobs.iter().filter(matches).skip(number("offset").unwrap_or(0));
        ok(&found.take(number("limit").unwrap_or(usize::MAX)).map(chronos_job::write).collect::<Vec<_>>())
    }

    fn graph_dot(&self) -> String {
        let mut text = "digraph G {\n".to_owned();
        for kept in self.scheduler.jobs.iter() {
            text += &format!("  \"{}\"\n", kept.job.id);
            text.extend(
                kept.job.parents.iter().map(|parent| format!("  \"{parent}\" -> \"{}\"\n", kept.job.id)),
            );
        }
        text + "}\n"
    }

    fn graph_csv(&self) -> String {
        let mut text = String::new();
        for kept in self.scheduler.jobs.iter() {
            let (good, bad) = (kept.history.successes.last_at, kept.history.failures.last_at);
            let last = match (good, bad) {
                (None, None) => "fresh",
                _ if good >= bad => "success",
                _ => "failure",
            };
            let stages: Vec<Stage> =
                self.scheduler.jobs.runs_of(&kept.job.id).map(|run| run.stage()).collect();
            let state = match &stages[..] {
                [] => "idle",
                stages if stages.contains(&Stage::Active) => "running",
                _ => "queued",
            };
            text += &format!("node,{},{last},{state}\n", kept.job.id);
        }
        let jobs = self.scheduler.jobs.iter();
        text.extend(jobs.flat_map(|kept| {
            kept.job.parents.iter().map(|parent| format!("link,{parent},{}\n", kept.job.id))
        }));
        text
    }

    fn stats(&self, name: &str) -> Answered {
        let of = |kept: &Kept| {
            let time = stat(kept).get(name)?.clone();
            Some(json!({"jobNameLabel": kept.job.id, "time": time}))
        };
        if name != "mean" && PERCENTILES.iter().all(|(known, _)| *known != name) {
            return Err(Failure::new(404, format!("there is no statistic `{name}`")));
        }
        ok(&self.scheduler.jobs.iter().filter_map(of).collect::<Vec<Value>>())
    }
}

/// How long the last successful runs took, in seconds.
fn stat(kept: &Kept) -> Value {
    let runs = kept.history.successes.runs.iter();
    let mut took: Vec<f64> = runs
        .map(|run| {
            run.finished_at.0.saturating_sub(run.started_at.unwrap_or(run.created_at).0) as f64 / 1000.0
        })
        .collect();
    took.sort_by(f64::total_cmp);
    let mut stat = json!({"count": took.len()});
    if let Some(last) = took.len().checked_sub(1) {
        stat["mean"] = (took.iter().sum::<f64>() / took.len() as f64).into();
        for (name, part) in PERCENTILES {
            stat[name] = took[(part * last as f64).round() as usize].into();
        }
    }
    stat
}
