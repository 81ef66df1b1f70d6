//! `mesos jobs`: lists the jobs of the batch queue and the apps that run on a schedule. [`queued`] manages the former.

pub(crate) mod describe;
pub(crate) mod queued;
pub(crate) mod session;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use mesos_services::responses::AppRow;
use serde::Serialize;

use self::queued::{QUEUED, QueueCommand, QueuedRow};
use self::session::QueueSession;
use crate::args::without_list;
use crate::change::ChangeFlags;
use crate::client::ClusterFlags;
use crate::commands::apps::{Services, schedule};
use crate::error::CommandError;
use crate::lists::{List, OutputFlags, amount, column, print_all, print_filtered};
use crate::output::{now, number, outln, print, span};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos jobs                                 list submitted jobs and scheduled apps
  mesos jobs wait 12                         wait for a job of `mesos submit --detach`, and collect its results
  mesos jobs logs -f 12_3                    follow the output of task 3 of array 12
  mesos jobs retry 12                        run its failed tasks again
  mesos jobs run report                      start a scheduled app now; `mesos logs app:report` shows its output

`mesos run NAME --cron=@daily -- COMMAND` creates a scheduled app, and `mesos apps` changes and removes it.")]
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
    /// Show a submitted job.
    Show {
        /// A job's ID or name, or an array task such as 12_3.
        job: String,
        #[command(flatten)]
        cluster: ClusterFlags,
    },
    /// Start a run of scheduled apps now.
    Run {
        #[arg(value_name = "APP", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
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
    /// How that run ended.
    outcome: Option<&'static str>,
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
        column("LAST", |row| match row.last.zip(row.outcome) {
            Some((last, outcome)) => format!("{outcome} {} ago", span(now() - last)),
            None => "–".to_owned(),
        }),
    ],
};

pub(crate) fn run(flags: JobsFlags) -> anyhow::Result<ExitCode> {
    match flags.change {
        None => list(&flags)?,
        Some(JobsCommand::Queued(command)) => return queued::run(command),
        Some(JobsCommand::Show { job, .. }) if job.starts_with('/') => {
            return Err(CommandError::Usage(format!(
                "{job} is the ID of an app; use `mesos apps show {job}`"
            ))
            .into());
        }
        Some(JobsCommand::Show { job, cluster }) => {
            queued::show(&QueueSession::of(&cluster.client()?), &job)?
        }
        Some(JobsCommand::Run { names, flags }) => start_runs(&names, &flags)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn start_runs(names: &[String], flags: &ChangeFlags) -> anyhow::Result<()> {
    let services = Services::of(&flags.client()?);
    // All names are resolved first, so that a typo starts no run.
    let find = |name: &String| Ok(services.find(name)?.id().to_owned());
    let ids = names.iter().map(find).collect::<anyhow::Result<Vec<_>>>()?;
    flags.confirm(&format!("{}: a run will start", ids.join(", ")), false)?;
    for id in ids {
        services.start_run(&id)?;
        outln!("{id}: run started");
    }
    Ok(())
}

fn list(flags: &JobsFlags) -> anyhow::Result<()> {
    if let Some(term) = flags.filter.iter().find(|word| word.contains(':')) {
        let why = format!("`{term}` is unknown; this filter only matches parts of names");
        return Err(CommandError::Usage(why).into());
    }
    let client = flags.cluster.client()?;
    let is_wanted =
        |job: &JobRow| without_list(&flags.filter).iter().all(|word| job.name.contains(word.as_str()));
    let apps = if client.queue().has_job_token() { Vec::new() } else { schedule::apps(&client)? };
    let mut rows: Vec<_> = apps.into_iter().filter_map(app_row).collect();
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
        last: status.runs.last().map(|it| seconds(it.ended_at)),
        outcome: status.runs.last().map(|it| if it.has_failed { "failed" } else { "finished" }),
        queued: None,
    })
}
