//! `mesos ps`: lists services and jobs.

use std::process::ExitCode;

use anyhow::bail;
use clap::Args;
use mesos_api::filter::{Filter, JsonRow};
use mesos_services_api::responses::ServiceRow;
use serde::Serialize;

use super::job_show::{JOBS, JobRow, row};
use super::jobs::session::QueueSession;
use super::services::Services;
use super::services::show::SERVICES;
use crate::error::{CommandError, is_missing};
use crate::lists::{List, ListFlags, OutputFlags, fields, lines_of};
use crate::output::now;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos ps                                   services, active jobs, and the last 20 jobs that have ended
  mesos ps shop                              those with `shop` in their name
  mesos ps kind:job user:ada state:failed -a all failed jobs of a user
  mesos ps not:state:running -w              watch what is not running")]
pub(crate) struct PsFlags {
    /// List the whole history of jobs.
    #[arg(short = 'a', long = "all")]
    all: bool,
    #[command(flatten)]
    list: ListFlags,
}

#[derive(Serialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
enum Work {
    Service(Box<ServiceRow>),
    Job(JobRow),
}

#[rustfmt::skip]
const STATES: &[&str] = &[
    "running", "failed", "pending", "stopping", "succeeded", "cancelled", "starting", "deploying", "canary", "waiting", "blocked", "crashing",
    "unhealthy", "disconnected", "unreachable", "scheduled", "finished", "stopped", "unknown",
];

static BOTH: List<Work> = List::of("services or jobs", &["id", "name"]);

/// Programs read one list, and people read a table of each kind.
fn format(rows: &[Work], form: &OutputFlags) -> String {
    if !form.is_table() {
        return lines_of(&BOTH, rows, form);
    }
    let (mut services, mut jobs) = (Vec::new(), Vec::new());
    rows.iter().for_each(|row| match row {
        Work::Service(it) => services.push((**it).clone()),
        Work::Job(it) => jobs.push(it.clone()),
    });
    let tables = [lines_of(&SERVICES, &services, form), lines_of(&JOBS, &jobs, form)];
    Vec::from_iter(tables.into_iter().filter(|it| !it.is_empty())).join("\n")
}

pub(crate) fn run(PsFlags { all, list }: PsFlags) -> anyhow::Result<ExitCode> {
    // `print` reports an invalid filter.
    let parse = |more: &str| Filter::parse(&format!("{} {more}", list.rows.filter())).unwrap_or_default();
    if let Some(state) = parse(list.rows.until.as_deref().unwrap_or_default()).unknown_state(STATES) {
        bail!(CommandError::Usage(format!(
            "`{state}` is not a valid state; expected one of {}",
            STATES.join(", ")
        )));
    }
    let (client, filter) = (list.cluster.client()?, parse(""));
    let fetch = || {
        let services =
            match (!client.queue().has_job_token()).then(|| Services::of(&client).rows("")).transpose() {
                // The masters may run without --services.
                Err(error) if is_missing(&error) => None,
                rows => rows?,
            };
        let is_wanted =
            |it: &_| filter.matches(&JsonRow(&fields(&Work::Job(row(it))), BOTH.name_fields), now());
        let jobs = QueueSession::of(&client).list(all, is_wanted)?.into_iter().map(|it| Work::Job(row(&it)));
        Ok(services.into_iter().flatten().map(Box::new).map(Work::Service).chain(jobs).collect())
    };
    let service = ServiceRow { healthy: Some(0), secrets: [String::new()].into(), ..ServiceRow::default() };
    list.rows.print(
        &BOTH,
        &[Work::Service(Box::new(service)), Work::Job(JobRow::default())],
        fetch,
        format,
    )?;
    Ok(ExitCode::SUCCESS)
}
