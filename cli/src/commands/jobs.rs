//! `mesos jobs`: manages scheduled jobs, and in [`queued`] the jobs of the batch queue.

pub(crate) mod describe;
pub(crate) mod queued;
pub(crate) mod session;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::{Args, Subcommand};
use mesos_api::problems::{Condition, Workload};
use mesos_batch::jobs::FRAMEWORK;
use mesos_batch::jobs::responses::{Job, Run, RunStatus};
use mesos_detector::HostPort;
use mesos_services::responses::AppRow;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::queued::{QUEUED, QueueCommand, QueuedRow};
use self::session::{QueueSession, is_not_found};
use crate::args::without_list;
use crate::change::{ChangeFlags, counted};
use crate::client::{Client, ClusterFlags, percent_encode};
use crate::commands::apps::schedule;
use crate::commands::scheduler_error::SchedulerError;
use crate::error::CommandError;
use crate::http::{self, Response};
use crate::lists::{List, OutputFlags, amount, column, find_scheduler, print_all, print_filtered};
use crate::output::{Rows, now, number, outln, print, span};
use crate::problems::{Problem, conditions};
use crate::task_flags::TaskFlags;

/// How long to retry while the scheduler is starting.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos jobs                                 list submitted jobs and scheduled jobs
  mesos jobs wait 12                         wait for a job of `mesos submit --detach`, and collect its results
  mesos jobs logs -f 12_3                    follow the output of task 3 of array 12
  mesos jobs retry 12                        run its failed tasks again
  mesos jobs show report                     show a job and its recent runs
  mesos jobs add report --cron='0 6 * * MON-FRI' --time_zone=Europe/Berlin -- ./report
  mesos jobs add backup --cron=@daily --image=postgres:18 --mem=1G --volume=/srv/backups:/out -- pg_dump -h db -f /out/db.sql
  mesos jobs add mail --after=report -- ./mail
  mesos jobs run report                      run it now; `mesos logs report` shows its output
  mesos jobs stop report                     stop its active runs

Scheduled jobs require masters started with --services, or a `mesos service`.")]
pub(crate) struct JobsFlags {
    #[command(subcommand)]
    change: Option<JobsCommand>,
    /// Only list jobs whose names contain these words.
    #[arg(value_name = "FILTER")]
    filter: Vec<String>,
    /// List the whole history of submitted jobs, instead of the active jobs and the last 20 that have ended.
    #[arg(short = 'a', long = "all", default_value_t = false, action = clap::ArgAction::Set)]
    all: bool,
    #[command(flatten)]
    form: OutputFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum JobsCommand {
    #[command(flatten)]
    Queued(QueueCommand),
    /// Show a submitted job, or a scheduled job and its recent runs.
    Show {
        name: String,
        #[command(flatten)]
        cluster: ClusterFlags,
    },
    /// Add a scheduled job, or replace its command, resources, schedule and dependencies.
    Add(Box<AddFlags>),
    /// Run scheduled jobs now.
    Run {
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Stop the active runs of scheduled jobs. Future runs start as scheduled.
    Stop {
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Remove scheduled jobs and stop their active runs.
    Remove {
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
}

#[derive(Args, Debug, Clone)]
struct AddFlags {
    /// Job name. The job eng.nightly belongs to the team eng.
    name: String,
    #[command(flatten)]
    task: TaskFlags,
    /// Shell command to run, instead of a command after `--`.
    #[arg(long = "command", value_name = "COMMAND", conflicts_with = "arguments")]
    command: Option<String>,
    /// Docker or OCI image to run, e.g. alpine:3.
    #[arg(long = "image", value_name = "NAME")]
    image: Option<String>,
    /// Cron schedule: minute, hour, day, month and day of week; or @hourly, @daily, @weekly, @monthly or @yearly. By default
    /// the job has no schedule.
    #[arg(long = "cron", value_name = "CRON")]
    cron: Option<String>,
    /// Time zone for --cron.
    #[arg(long = "time_zone", value_name = "ZONE", default_value = "UTC")]
    time_zone: String,
    /// Skip a run of --cron while the previous run is still active. By default, runs may overlap, as with cron.
    #[arg(long = "forbid_overlap", default_value_t = false, action = clap::ArgAction::Set)]
    forbid_overlap: bool,
    /// Run after these jobs have succeeded.
    #[arg(long = "after", value_name = "JOB,…", value_delimiter = ',', action = clap::ArgAction::Set)]
    after: Vec<String>,
    /// Unix user to run as. In a team, defaults to the team's user.
    #[arg(long = "user")]
    user: Option<String>,
    /// Resources for each run. --cpus, --mem, --disk and --gpus take precedence.
    #[arg(long = "resources", default_value = "cpus:0.1;mem:64")]
    resources: String,
    #[command(flatten)]
    change: ChangeFlags,
}

/// A row of `mesos jobs`. Times are in Unix seconds.
#[derive(Serialize)]
struct JobRow {
    name: String,
    state: &'static str,
    schedule: String,
    next: Option<f64>,
    successes: u64,
    failures: u64,
    /// When the latest run finished.
    last: Option<f64>,
    outcome: &'static str,
    #[serde(flatten)]
    queued: Option<QueuedRow>,
}

static JOBS: List<JobRow> = List {
    view: "jobs",
    name: "name",
    key: &["name"],
    name_fields: &["name"],
    columns: &[
        column("NAME", |row| row.name.clone()),
        column("STATE", |row| row.state.to_owned()),
        column("SCHEDULE", |row| row.schedule.clone()),
        column("NEXT", |row| match row.next {
            Some(next) => format!("in {}", span(next - now())),
            None => "–".to_owned(),
        }),
        amount("SUCCESSES", |row| number(row.successes as f64)),
        amount("FAILURES", |row| number(row.failures as f64)),
        column("LAST", |row| match row.last {
            Some(last) => format!("{} {} ago", row.outcome, span(now() - last)),
            None => "–".to_owned(),
        }),
    ],
};

pub(crate) fn run(flags: JobsFlags) -> anyhow::Result<ExitCode> {
    match flags.change {
        None => list(&flags)?,
        Some(JobsCommand::Queued(command)) => return queued::run(command),
        Some(JobsCommand::Show { name, .. }) if is_app(&name) => {
            return Err(CommandError::Usage(format!(
                "{name} is the ID of an app; use `mesos apps show {name}`"
            ))
            .into());
        }
        Some(JobsCommand::Stop { names, .. } | JobsCommand::Remove { names, .. })
            if names.iter().any(|it| is_app(it)) =>
        {
            let why = "a job from a Compose file is an app; `mesos apps restart` stops its run, and `mesos apps remove` removes it";
            return Err(CommandError::Usage(why.to_owned()).into());
        }
        Some(JobsCommand::Show { name, cluster }) => {
            let client = cluster.client()?;
            match show(&client, &name) {
                Err(error) if is_not_found(&error) || client.queue().has_job_token() => {
                    queued::show(&QueueSession::of(&client), &name)?
                }
                shown => shown?,
            }
        }
        Some(JobsCommand::Add(flags)) => add(&flags)?,
        Some(JobsCommand::Run { names, flags }) => {
            let client = flags.client()?;
            let api = JobsClient::of(&client)?;
            let (apps, jobs): (Vec<_>, Vec<_>) = names.iter().cloned().partition(|name| is_app(name));
            api.find_all(&jobs)?;
            flags.confirm(&format!("{}: a run will start", names.join(", ")), false)?;
            for id in apps {
                schedule::start_run(&client, &id)?;
                outln!("{id}: run started");
            }
            for name in jobs {
                let run: Run = serde_json::from_value(api.ask(
                    "POST",
                    &format!("/v1/jobs/{}/runs", percent_encode(&name)),
                    "",
                )?)?;
                outln!("{name}: run {} started", run.id);
            }
        }
        Some(JobsCommand::Stop { names, flags }) => {
            let api = JobsClient::of(&flags.client()?)?;
            let mut runs = Vec::new();
            for name in &names {
                let found: Vec<Run> = api.get(&format!("/v1/jobs/{}/runs", percent_encode(name)))?;
                let ids = found.iter().map(|run| &run.id);
                runs.extend(
                    ids.map(|id| format!("/v1/jobs/{}/runs/{id}/actions/stop", percent_encode(name))),
                );
            }
            if runs.is_empty() {
                return Err(CommandError::NotFound(format!("{}: no run to stop", names.join(", "))).into());
            }
            let plan = format!("{}: {} will be stopped", names.join(", "), counted(runs.len() as f64, "run"));
            flags.confirm(&plan, true)?;
            runs.iter().try_for_each(|run| api.ask("POST", run, "").map(drop))?;
            outln!("{}: stopping {}", names.join(", "), counted(runs.len() as f64, "run"));
        }
        Some(JobsCommand::Remove { names, flags }) => {
            let api = JobsClient::of(&flags.client()?)?;
            api.find_all(&names)?;
            refuse_dependents(&api.all::<Job>()?, &names)?;
            flags.confirm(&format!("{}: will be removed, with their run history", names.join(", ")), true)?;
            for name in names {
                api.ask(
                    "DELETE",
                    &format!("/v1/jobs/{}?stopCurrentJobRuns=true", percent_encode(&name)),
                    "",
                )?;
                outln!("{name}: removed");
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn scheduled_rows(client: &Client) -> anyhow::Result<Vec<JobRow>> {
    let jobs: Vec<Job> = match JobsClient::of(client) {
        // Without services, a cluster has only the queue.
        Err(error) if is_not_found(&error) => Vec::new(),
        api => api?.all()?,
    };
    let absent = on_absent_agents(client)?;
    let apps = schedule::apps(client)?.into_iter().filter_map(app_row);
    Ok(jobs.iter().map(|job| row(job, &absent)).chain(apps).collect())
}

fn list(flags: &JobsFlags) -> anyhow::Result<()> {
    if let Some(term) = flags.filter.iter().find(|word| word.contains(':')) {
        let why = format!("`{term}` is unknown; this filter only matches parts of names");
        return Err(CommandError::Usage(why).into());
    }
    let client = flags.cluster.client()?;
    let is_wanted =
        |job: &JobRow| without_list(&flags.filter).iter().all(|word| job.name.contains(word.as_str()));
    let mut rows = if client.queue().has_job_token() { Vec::new() } else { scheduled_rows(&client)? };
    rows.retain(is_wanted);
    let mut submitted = match queued::rows(&QueueSession::of(&client), flags.all) {
        Err(error) if error.is::<crate::queue::NoQueue>() => {
            eprintln!("warning: {error}");
            Vec::new()
        }
        submitted => submitted?,
    };
    submitted.retain(is_wanted);
    // Programs read one list, and people read a table of each kind.
    if submitted.is_empty() || flags.form.output().is_some_and(|form| form != "wide") {
        rows.extend(submitted);
        return Ok(print_filtered(&JOBS, &rows, &flags.filter, &flags.form)?);
    }
    print_all(&QUEUED, &submitted, &flags.form);
    if !rows.is_empty() {
        print("\n");
        print_all(&JOBS, &rows, &flags.form);
    }
    Ok(())
}

/// The API drops a removed job from the dependencies of others, which would then run without waiting for it.
fn refuse_dependents(all: &[Job], removed: &[String]) -> Result<(), CommandError> {
    let depends =
        |job: &&Job| !removed.contains(&job.id) && job.dependencies.iter().any(|it| removed.contains(&it.id));
    let dependents: Vec<_> = all.iter().filter(depends).map(|job| job.id.as_str()).collect();
    if dependents.is_empty() {
        return Ok(());
    }
    let (removed, dependents) = (removed.join(", "), dependents.join(", "));
    Err(CommandError::Conflict(format!(
        "{removed}: needed by {dependents}; remove those jobs too, or change their --after"
    )))
}

fn add(flags: &AddFlags) -> anyhow::Result<()> {
    if flags.command.is_none() && flags.task.arguments.is_empty() && flags.image.is_none() {
        return Err(
            CommandError::Usage("nothing to run; pass a command after `--`, or --image".to_owned()).into()
        );
    }
    let needed = flags.task.resources(&flags.resources)?.to_messages();
    if let Some(other) = needed.iter().find(|it| !["cpus", "mem", "disk", "gpus"].contains(&&*it.name)) {
        let why = format!("--resources: a job cannot have `{}`, only cpus, mem, disk and gpus", other.name);
        return Err(CommandError::Usage(why).into());
    }
    let amount = |name: &str| {
        needed.iter().filter(|it| it.name == name).map(mesos_api::resources::amount).fold(0.0, |a, b| a + b)
    };
    if amount("gpus").fract() != 0.0 {
        return Err(CommandError::Usage("--resources: gpus must be an integer".to_owned()).into());
    }
    let api = JobsClient::of(&flags.change.client()?)?;
    let schedule = |cron: &String| {
        json!({
            "id": "default", "cron": cron, "dayMatch": "EITHER", "timezone": flags.time_zone,
            "concurrencyPolicy": if flags.forbid_overlap { "FORBID" } else { "ALLOW" },
        })
    };
    let mut job = json!({
        "id": flags.name, "schedules": flags.cron.iter().map(schedule).collect::<Vec<_>>(),
        "dependencies": flags.after.iter().map(|id| json!({"id": id})).collect::<Vec<_>>(),
        "run": {
            "cmd": flags.command, "cpus": amount("cpus"), "mem": amount("mem"), "disk": amount("disk"),
            "gpus": amount("gpus") as u32,
        },
    });
    if let Some(user) = &flags.user {
        job["run"]["user"] = user.as_str().into();
    }
    let old = api.all::<Value>()?.into_iter().find(|job| job["id"] == *flags.name);
    let is_known = old.is_some();
    // Keep the fields that no flag sets. Without its `user`, the job would run as the default user.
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
    if let Some(image) = &flags.image {
        match job["run"].get_mut("docker") {
            Some(docker) => docker["image"] = json!(image),
            None => job["run"]["ucr"]["image"]["id"] = json!(image),
        }
    }
    if let Some(run) = job["run"].as_object_mut() {
        run.retain(|_, value| !value.is_null());
        let has_image = run.contains_key("ucr") || run.contains_key("docker");
        flags.task.apply(run, has_image)?;
        flags.task.volumes.iter().try_for_each(|volume| volume.add_to_job(run))?;
        flags.task.secrets.apply_to_job(run)?;
    }
    let plan = if is_known {
        "its command, resources, schedule and dependencies are replaced"
    } else {
        "will be added"
    };
    flags.change.confirm(&format!("{}: {plan}", flags.name), false)?;
    match is_known {
        true => {
            api.ask("PUT", &format!("/v0/scheduled-jobs/{}", percent_encode(&flags.name)), &job.to_string())?
        }
        false => api.ask("POST", "/v0/scheduled-jobs", &job.to_string())?,
    };
    outln!("{}: {}", flags.name, if is_known { "changed" } else { "added" });
    Ok(())
}

/// The job scheduler's address and API path prefix.
struct JobsClient(HostPort, &'static str);

impl JobsClient {
    /// Locates the job scheduler: in the leading master, or else a registered `mesos service`.
    fn of(client: &Client) -> anyhow::Result<JobsClient> {
        let leader = client.leader()?;
        if http::send(&leader, "GET", "/jobs/info", "").is_ok_and(|answer| answer.status != 404) {
            return Ok(JobsClient(leader, "/jobs"));
        }
        Ok(JobsClient(find_scheduler(client, FRAMEWORK, "job")?, ""))
    }

    #[expect(clippy::disallowed_methods, reason = "not an actor; waits for a scheduler that starts")]
    fn ask(&self, method: &str, path: &str, body: &str) -> anyhow::Result<Value> {
        let end = Instant::now() + STARTUP_TIMEOUT;
        let Response { status, body, .. } = loop {
            let answer = http::send(&self.0, method, &format!("{}{path}", self.1), body)?;
            if answer.status != 503 || http::may_have_changed(method, &answer) || Instant::now() > end {
                break crate::client::known(answer)?;
            }
            std::thread::sleep(RETRY_INTERVAL);
        };
        let answer = serde_json::from_str::<Value>(&body);
        if (200..300).contains(&status) {
            anyhow::ensure!(
                answer.is_ok() || body.trim().is_empty(),
                "the response from {} is not JSON; check that it is a job scheduler",
                self.0
            );
            return Ok(answer.unwrap_or_default());
        }
        let error = SchedulerError::from_body(&answer.unwrap_or_default());
        let details =
            error.details.iter().filter_map(|it| Some(format!("{}: {}", it.path, it.errors.first()?)));
        let why = details.reduce(|all, one| all + "; " + &one).or(error.message).unwrap_or(body);
        Err(match status {
            400 | 422 => CommandError::Usage(why),
            403 => crate::client::forbidden(why),
            404 => CommandError::NotFound(why + " (`mesos jobs`)"),
            409 => CommandError::Conflict(why),
            _ => anyhow::bail!(why),
        }
        .into())
    }

    /// Fails unless all these jobs exist, so that a typo changes none of them.
    fn find_all(&self, names: &[String]) -> anyhow::Result<()> {
        names
            .iter()
            .try_for_each(|name| self.ask("GET", &format!("/v1/jobs/{}", percent_encode(name)), "").map(drop))
    }

    fn get<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        serde_json::from_value(self.ask("GET", path, "")?).with_context(|| {
            format!("unexpected response from {}; check that it is a Mesos master with --services", self.0)
        })
    }

    fn job(&self, name: &str) -> anyhow::Result<Job> {
        let embedded = "embed=activeRuns&embed=schedules&embed=historySummary&embed=history";
        self.get(&format!("/v1/jobs/{}?{embedded}", percent_encode(name)))
    }

    fn all<T: DeserializeOwned>(&self) -> anyhow::Result<Vec<T>> {
        self.get("/v1/jobs?embed=activeRuns&embed=schedules&embed=historySummary")
    }
}

/// Parses a timestamp into seconds since the Unix epoch.
fn time(text: &str) -> Option<f64> {
    text.parse::<jiff::Timestamp>().ok().map(|at| at.as_millisecond() as f64 / 1000.0)
}

/// Returns the workloads with tasks on disconnected agents. Metronome's API still shows their runs as active.
fn on_absent_agents(client: &Client) -> anyhow::Result<Vec<Problem>> {
    conditions(client, &format!("kind:{}", Condition::AgentAbsent.name()))
}

fn is_disconnected(job: &Job, absent: &[Problem]) -> bool {
    let workload = Workload::Job(job.id.clone()).to_string();
    absent.iter().any(|it| it.workload.as_deref() == Some(workload.as_str()))
}

/// Returns the names of all jobs.
pub(crate) fn job_names(client: &Client) -> anyhow::Result<Vec<String>> {
    Ok(JobsClient::of(client)?.all::<Job>()?.into_iter().map(|job| job.id).collect())
}

/// Describes a job that has no problem.
pub(crate) fn job_state(client: &Client, name: &str) -> anyhow::Result<String> {
    let job = JobsClient::of(client)?.job(name)?;
    let JobRow { state, schedule, next, last, outcome, .. } = row(&job, &[]);
    let last =
        last.map(|at| format!(" Its last run {outcome} {} ago.", span(now() - at))).unwrap_or_default();
    let next = match next {
        Some(at) => format!("in {}", span(at - now())),
        None if job.dependencies.is_empty() => "on demand".to_owned(),
        None => schedule,
    };
    Ok(format!("Job {name} is {state}.{last} Its next run starts {next}."))
}

/// Converts a job into a row of the list. `absent` is the result of [`on_absent_agents`].
fn row(job: &Job, absent: &[Problem]) -> JobRow {
    let schedules = || job.schedules.iter().filter(|it| it.enabled);
    let crons: Vec<_> = schedules().map(|it| it.cron.as_str()).collect();
    let after: Vec<_> = job.dependencies.iter().map(|it| it.id.as_str()).collect();
    let schedule = match (&crons[..], &after[..]) {
        ([], []) if !job.schedules.is_empty() => "disabled".to_owned(),
        ([], []) => "–".to_owned(),
        ([], after) => format!("after {}", after.join(", ")),
        (crons, _) => crons.join("; "),
    };
    let states =
        job.active_runs.iter().map(|run| if run.status == RunStatus::Active { "running" } else { "waiting" });
    let past = &job.history_summary;
    let [good, bad] = [&past.last_success_at, &past.last_failure_at].map(|at| at.as_deref().and_then(time));
    JobRow {
        name: job.id.clone(),
        state: if is_disconnected(job, absent) { "disconnected" } else { states.min().unwrap_or("idle") },
        schedule,
        next: schedules().filter_map(|it| time(it.next_run_at.as_deref()?)).reduce(f64::min),
        successes: past.success_count,
        failures: past.failure_count,
        last: if good >= bad { good } else { bad },
        outcome: if good >= bad { "finished" } else { "failed" },
        queued: None,
    }
}

/// Returns whether `name` stands for an app with a schedule. The name of a job has no slash.
fn is_app(name: &str) -> bool {
    name.contains('/')
}

fn app_row(app: AppRow) -> Option<JobRow> {
    let (status, seconds) = (app.schedule?, |at: mesos_api::Timestamp| at.0 as f64 / 1000.0);
    Some(JobRow {
        name: app.id,
        state: match (status.is_active, app.running) {
            (false, _) => "idle",
            (true, 0) => "waiting",
            (true, _) => "running",
        },
        schedule: status.cron,
        next: status.next_run_at.map(seconds),
        successes: status.n_successes,
        failures: status.n_failures,
        last: status.last_run_at.map(seconds),
        outcome: if status.has_last_run_failed { "failed" } else { "finished" },
        queued: None,
    })
}

fn show(client: &Client, name: &str) -> anyhow::Result<()> {
    let job = JobsClient::of(client)?.job(name)?;
    let absent = on_absent_agents(client)?;
    let summary = row(&job, &absent);
    let mut facts = vec![
        ("name", name.to_owned()),
        ("command", job.run.cmd.clone().unwrap_or_else(|| job.run.args.join(" "))),
        ("resources", format!("cpus:{:?};mem:{:?}", job.run.cpus, job.run.mem)),
        ("schedule", summary.schedule),
    ];
    facts.extend(summary.next.map(|next| ("next", format!("in {}", span(next - now())))));
    let facts: Vec<_> = facts.into_iter().map(|(name, value)| vec![name.to_owned(), value]).collect();
    print(&Rows::new(vec![("", false); 2], false).lines(&facts));

    let mut rows = Vec::new();
    let mut add = |state: &str, created_at: &str, finished_at: Option<&str>, task: Option<&String>| {
        let created = time(created_at).unwrap_or_default();
        let took = finished_at.and_then(time).unwrap_or_else(now) - created;
        let started = match now() - created {
            // The scheduler had a wrong date.
            age if age < -60.0 => format!("{} ahead", span(-age)),
            age => format!("{} ago", span(age)),
        };
        rows.push(vec![started, state.to_owned(), span(took), task.cloned().unwrap_or_default()]);
    };
    for run in job.active_runs.iter().rev() {
        let state = match run.status {
            RunStatus::Initial => "initial",
            _ if is_disconnected(&job, &absent) => "disconnected",
            RunStatus::Starting => "starting",
            RunStatus::Active => "active",
        };
        add(state, &run.created_at, None, run.tasks.last().map(|task| &task.id));
    }
    for (run, has_succeeded) in job.history.newest_first() {
        let state = if has_succeeded { "finished" } else { "failed" };
        add(state, &run.created_at, Some(run.finished_at.as_str()), run.tasks.last());
    }
    let heads = vec![("STARTED", false), ("STATE", false), ("TOOK", true), ("TASK", false)];
    if !rows.is_empty() {
        print(&format!("\n{}", Rows::new(heads, true).lines(&rows)));
    }
    Ok(())
}
