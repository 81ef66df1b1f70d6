//! `mesos jobs`: lists the jobs of `mesos service`, and adds, runs, stops and removes them.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::{Args, Subcommand};
use detector::HostPort;
use frameworks::jobs::FRAMEWORK;
use serde_json::{Value, json};

use super::change::{ChangeFlags, counted, resources};
use super::look::lists::{
    FRAMEWORKS, FormFlags, List, Object, amount, column, find, float, print_filtered, text,
};
use crate::args::without_list;
use crate::client::{Client, ClusterFlags, encoded};
use crate::http::{self, Response};
use crate::output::{Rows, now, number, print, span};
use crate::refusal::Refusal;

/// How long a scheduler may take until it works, and how often it is asked.
const START: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos jobs                                 all jobs, and when they run
  mesos jobs show report                     one, with its last runs
  mesos jobs add report --cron='0 6 * * MON-FRI' --time_zone=Europe/Berlin --command=./report
  mesos jobs add mail --after=report --command=./mail
  mesos jobs run report                      now; `mesos logs report` shows what it writes
  mesos jobs stop report                     end what runs

The masters run them, if they were started with --services, or `mesos service`.")]
pub(crate) struct JobsFlags {
    #[command(subcommand)]
    change: Option<Change>,
    /// Only jobs with these words in their names.
    #[arg(value_name = "FILTER")]
    filter: Vec<String>,
    #[command(flatten)]
    form: FormFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum Change {
    /// Show a job with its last runs.
    Show {
        name: String,
        #[command(flatten)]
        cluster: ClusterFlags,
    },
    /// Add a job, or replace its command, resources, schedule and dependencies.
    Add(Box<AddFlags>),
    /// Start a run of each of these jobs now.
    Run {
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// End the runs of these jobs. The next ones start as planned.
    Stop {
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Delete these jobs, and end their runs.
    Remove {
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
}

#[derive(Args, Debug, Clone)]
struct AddFlags {
    name: String,
    /// The shell command.
    #[arg(long = "command", value_name = "COMMAND")]
    command: String,
    /// When it runs: minute, hour, day, month and day of week. Without it, when a person or a program starts it.
    #[arg(long = "cron", value_name = "CRON")]
    cron: Option<String>,
    /// The time zone of --cron.
    #[arg(long = "time_zone", value_name = "ZONE", default_value = "UTC")]
    time_zone: String,
    /// Run when these jobs have succeeded.
    #[arg(long = "after", value_name = "JOB,…", value_delimiter = ',', action = clap::ArgAction::Set)]
    after: Vec<String>,
    /// What each run gets.
    #[arg(long = "resources", default_value = "cpus:0.1;mem:64")]
    resources: String,
    #[command(flatten)]
    change: ChangeFlags,
}

static JOBS: List = List {
    view: "jobs",
    name: "name",
    key: &["name"],
    called: &["name"],
    columns: &[
        column("NAME", |row| text(row, "name")),
        column("STATE", |row| text(row, "state")),
        column("SCHEDULE", |row| text(row, "schedule")),
        column("NEXT", |row| match row.get("next").and_then(Value::as_f64) {
            Some(next) => format!("in {}", span(next - now())),
            None => "–".to_owned(),
        }),
        amount("SUCCESSES", |row| number(float(row, "successes"))),
        amount("FAILURES", |row| number(float(row, "failures"))),
        column("LAST", |row| match row.get("last").and_then(Value::as_f64) {
            Some(last) => format!("{} {} ago", text(row, "outcome"), span(now() - last)),
            None => "–".to_owned(),
        }),
    ],
};

pub(crate) fn run(flags: JobsFlags) -> anyhow::Result<ExitCode> {
    match flags.change {
        None => {
            if let Some(term) = flags.filter.iter().find(|word| word.contains(':')) {
                return Err(Refusal::Usage(format!(
                    "`{term}` is unknown; this filter has only parts of names"
                ))
                .into());
            }
            let jobs = Api::of(&flags.cluster.client()?)?.all()?;
            let is_wanted = |job: &Object| {
                without_list(&flags.filter).iter().all(|word| text(job, "name").contains(word.as_str()))
            };
            let rows: Vec<_> = jobs.iter().map(row).filter(is_wanted).collect();
            print_filtered(&JOBS, &rows, &flags.filter, &flags.form)?;
        }
        Some(Change::Show { name, cluster }) => show(&Api::of(&cluster.client()?)?, &name)?,
        Some(Change::Add(flags)) => add(&flags)?,
        Some(Change::Run { names, flags }) => {
            let api = Api::of(&flags.client()?)?;
            api.find_all(&names)?;
            flags.go_on(&format!("{}: a run starts", names.join(", ")), false)?;
            for name in names {
                let run = api.ask("POST", &format!("/v1/jobs/{}/runs", encoded(&name)), "")?;
                println!("{name}: run {} started", run["id"].as_str().unwrap_or_default());
            }
        }
        Some(Change::Stop { names, flags }) => {
            let api = Api::of(&flags.client()?)?;
            let mut runs = Vec::new();
            for name in &names {
                let found = api.ask("GET", &format!("/v1/jobs/{}/runs", encoded(name)), "")?;
                let ids = found.as_array().into_iter().flatten().filter_map(|run| run["id"].as_str());
                runs.extend(ids.map(|id| format!("/v1/jobs/{}/runs/{id}/actions/stop", encoded(name))));
            }
            if runs.is_empty() {
                return Err(Refusal::NotFound(format!("{}: no run to stop", names.join(", "))).into());
            }
            let plan = format!("{}: {} will be stopped", names.join(", "), counted(runs.len() as f64, "run"));
            flags.go_on(&plan, true)?;
            runs.iter().try_for_each(|run| api.ask("POST", run, "").map(drop))?;
            println!("{}: {} stopped", names.join(", "), counted(runs.len() as f64, "run"));
        }
        Some(Change::Remove { names, flags }) => {
            let api = Api::of(&flags.client()?)?;
            api.find_all(&names)?;
            refuse_dependents(&api.all()?, &names)?;
            flags.go_on(&format!("{}: deleted, with the past of their runs", names.join(", ")), true)?;
            for name in names {
                api.ask("DELETE", &format!("/v1/jobs/{}?stopCurrentJobRuns=true", encoded(&name)), "")?;
                println!("{name}: removed");
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The API drops a removed job from the dependencies of others, which would then run without waiting for it.
fn refuse_dependents(all: &[Value], removed: &[String]) -> Result<(), Refusal> {
    let is_removed = |job: &Value| removed.iter().any(|name| job["id"] == **name);
    let depends = |job: &&Value| {
        !is_removed(job) && job["dependencies"].as_array().is_some_and(|it| it.iter().any(is_removed))
    };
    let dependents: Vec<_> = all.iter().filter(depends).filter_map(|job| job["id"].as_str()).collect();
    if dependents.is_empty() {
        return Ok(());
    }
    let (removed, dependents) = (removed.join(", "), dependents.join(", "));
    Err(Refusal::Conflict(format!(
        "{removed}: needed by {dependents}; remove those jobs too, or change their --after"
    )))
}

fn add(flags: &AddFlags) -> anyhow::Result<()> {
    let needed = resources(&flags.resources)?.to_messages();
    if let Some(other) = needed.iter().find(|it| !["cpus", "mem", "disk", "gpus"].contains(&&*it.name)) {
        let why = format!("--resources: a job cannot have `{}`, only cpus, mem, disk and gpus", other.name);
        return Err(Refusal::Usage(why).into());
    }
    let amount = |name: &str| {
        needed.iter().filter(|it| it.name == name).map(api::resources::amount).fold(0.0, |a, b| a + b)
    };
    if amount("gpus").fract() != 0.0 {
        return Err(Refusal::Usage("--resources: gpus have to be a whole number".to_owned()).into());
    }
    let api = Api::of(&flags.change.client()?)?;
    let schedule = |cron: &String| json!({"id": "default", "cron": cron, "timezone": flags.time_zone});
    let mut job = json!({
        "id": flags.name, "schedules": flags.cron.iter().map(schedule).collect::<Vec<_>>(),
        "dependencies": flags.after.iter().map(|id| json!({"id": id})).collect::<Vec<_>>(),
        "run": {
            "cmd": flags.command, "cpus": amount("cpus"), "mem": amount("mem"), "disk": amount("disk"),
            "gpus": amount("gpus") as u32,
        },
    });
    let old = api.all()?.into_iter().find(|job| job["id"] == *flags.name);
    let is_known = old.is_some();
    // What no flag can express stays. Without its `user`, a job would run as the scheduler's.
    if let Some(old) = old {
        for (name, value) in old["run"].as_object().into_iter().flatten().filter(|(name, _)| *name != "args")
        {
            if job["run"].get(name).is_none() {
                job["run"][name] = value.clone();
            }
        }
        for name in ["description", "labels"].into_iter().filter(|name| !old[name].is_null()) {
            job[name] = old[name].clone();
        }
    }
    let plan =
        if is_known { "its command, resources, schedule and dependencies are replaced" } else { "it is new" };
    flags.change.go_on(&format!("{}: {plan}", flags.name), false)?;
    match is_known {
        true => api.ask("PUT", &format!("/v0/scheduled-jobs/{}", encoded(&flags.name)), &job.to_string())?,
        false => api.ask("POST", "/v0/scheduled-jobs", &job.to_string())?,
    };
    println!("{}: {}", flags.name, if is_known { "changed" } else { "added" });
    Ok(())
}

/// The API of the scheduler of jobs, and what its paths begin with.
struct Api(HostPort, &'static str);

impl Api {
    /// Beside the leading master, or a `mesos service` whose framework is registered.
    fn of(client: &Client) -> anyhow::Result<Api> {
        let leader = client.leader()?;
        if http::send(&leader, "GET", "/jobs/info", "").is_ok_and(|answer| answer.status != 404) {
            return Ok(Api(leader, "/jobs"));
        }
        let framework =
            find(&FRAMEWORKS, client, FRAMEWORK, "state:connected").map_err(|error| {
                match error.downcast() {
                    Ok(Refusal::NotFound(_)) => Refusal::NotFound(
                        "no scheduler of jobs runs on this cluster; start masters with --services, or `mesos service`".to_owned(),
                    )
                    .into(),
                    Ok(other) => other.into(),
                    Err(error) => error,
                }
            })?;
        let url = text(&framework, "url");
        let address = url.split_once("://").map_or(&*url, |(_, address)| address).trim_end_matches('/');
        let address = address.parse();
        Ok(Api(address.with_context(|| format!("`{url}` is not the address of a scheduler of jobs"))?, ""))
    }

    #[expect(clippy::disallowed_methods, reason = "not an actor; waits for a scheduler that starts")]
    fn ask(&self, method: &str, path: &str, body: &str) -> anyhow::Result<Value> {
        let end = Instant::now() + START;
        let Response { status, body, .. } = loop {
            let answer = http::send(&self.0, method, &format!("{}{path}", self.1), body)?;
            if answer.status != 503 || Instant::now() > end {
                break answer;
            }
            std::thread::sleep(PAUSE);
        };
        let answer: Value = serde_json::from_str(&body).unwrap_or_default();
        if (200..300).contains(&status) {
            return Ok(answer);
        }
        let detail = |it: &Value| Some(format!("{}: {}", it["path"].as_str()?, it["errors"][0].as_str()?));
        let details = answer["details"].as_array().into_iter().flatten().filter_map(detail);
        let why = details.reduce(|all, one| all + "; " + &one);
        let why = why.or(answer["message"].as_str().map(str::to_owned)).unwrap_or(body);
        Err(match status {
            400 | 422 => Refusal::Usage(why),
            401 | 403 => Refusal::NotAllowed(why),
            404 => Refusal::NotFound(why + " (`mesos jobs`)"),
            409 => Refusal::Conflict(why),
            _ => anyhow::bail!(why),
        }
        .into())
    }

    /// Fails unless all these jobs exist, so that a wrong name changes none of them.
    fn find_all(&self, names: &[String]) -> anyhow::Result<()> {
        names
            .iter()
            .try_for_each(|name| self.ask("GET", &format!("/v1/jobs/{}", encoded(name)), "").map(drop))
    }

    fn all(&self) -> anyhow::Result<Vec<Value>> {
        let jobs = self.ask("GET", "/v1/jobs?embed=activeRuns&embed=schedules&embed=historySummary", "")?;
        Ok(jobs.as_array().cloned().unwrap_or_default())
    }
}

/// Seconds since 1970.
fn time(value: &Value) -> Option<f64> {
    value.as_str()?.parse::<jiff::Timestamp>().ok().map(|at| at.as_millisecond() as f64 / 1000.0)
}

/// A job as it is listed.
fn row(job: &Value) -> Object {
    let (schedules, past) = (job["schedules"].as_array(), &job["historySummary"]);
    let schedules = || schedules.into_iter().flatten().filter(|it| it["enabled"] != false);
    let crons: Vec<_> = schedules().filter_map(|it| it["cron"].as_str()).collect();
    let after: Vec<_> =
        job["dependencies"].as_array().into_iter().flatten().filter_map(|it| it["id"].as_str()).collect();
    let schedule = match (&crons[..], &after[..]) {
        ([], []) => "–".to_owned(),
        ([], after) => format!("after {}", after.join(", ")),
        (crons, _) => crons.join("; "),
    };
    let runs = job["activeRuns"].as_array().into_iter().flatten();
    let state =
        runs.map(|run| if run["status"] == "ACTIVE" { "running" } else { "waiting" }).min().unwrap_or("idle");
    let (good, bad) = (time(&past["lastSuccessAt"]), time(&past["lastFailureAt"]));
    let row = json!({
        "name": job["id"], "state": state, "schedule": schedule,
        "next": schedules().filter_map(|it| time(&it["nextRunAt"])).reduce(f64::min),
        "successes": past["successCount"], "failures": past["failureCount"],
        "last": if good >= bad { good } else { bad }, "outcome": if good >= bad { "finished" } else { "failed" },
    });
    row.as_object().cloned().unwrap_or_default()
}

fn show(api: &Api, name: &str) -> anyhow::Result<()> {
    let embedded = "embed=activeRuns&embed=schedules&embed=historySummary&embed=history";
    let job = api.ask("GET", &format!("/v1/jobs/{}?{embedded}", encoded(name)), "")?;
    let run = &job["run"];
    let arguments =
        run["args"].as_array().into_iter().flatten().filter_map(Value::as_str).collect::<Vec<_>>();
    let command = run["cmd"].as_str().map_or(arguments.join(" "), str::to_owned);
    let summary = row(&job);
    let mut facts = vec![
        ("name", name.to_owned()),
        ("command", command),
        ("resources", format!("cpus:{};mem:{}", run["cpus"], run["mem"])),
        ("schedule", text(&summary, "schedule")),
    ];
    facts.extend(summary["next"].as_f64().map(|next| ("next", format!("in {}", span(next - now())))));
    let facts: Vec<_> = facts.into_iter().map(|(name, value)| vec![name.to_owned(), value]).collect();
    print(&Rows::new(vec![("", false); 2], false).lines(&facts));

    let mut runs: Vec<(f64, Vec<String>)> = Vec::new();
    let mut add = |runs_of: &Value, state: &str| {
        for run in runs_of.as_array().into_iter().flatten() {
            let created = time(&run["createdAt"]).unwrap_or_default();
            let took = time(&run["finishedAt"]).unwrap_or_else(now) - created;
            // A task is an object while it runs, and its id later.
            let task = run["tasks"].as_array().and_then(|tasks| tasks.last());
            let task = task.and_then(|it| it.as_str().or(it["id"].as_str())).unwrap_or_default();
            let state = if state.is_empty() {
                run["status"].as_str().unwrap_or_default().to_lowercase()
            } else {
                state.to_owned()
            };
            runs.push((
                created,
                vec![format!("{} ago", span(now() - created)), state, span(took), task.to_owned()],
            ));
        }
    };
    add(&job["activeRuns"], "");
    add(&job["history"]["successfulFinishedRuns"], "finished");
    add(&job["history"]["failedFinishedRuns"], "failed");
    runs.sort_by(|a, b| b.0.total_cmp(&a.0));
    let heads = vec![("STARTED", false), ("STATE", false), ("TOOK", true), ("TASK", false)];
    let rows: Vec<_> = runs.into_iter().map(|(_, row)| row).collect();
    if !rows.is_empty() {
        print(&format!("\n{}", Rows::new(heads, true).lines(&rows)));
    }
    Ok(())
}
