//! The list view of `mesos apps`.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::{ArgAction, Args};
use mesos_api::views::Page;
use mesos_services::responses::AppRow;

use super::api::{SchedulerFlags, Services};
use super::show;
use crate::args::without_list;
use crate::client::{ClusterFlags, with_query};
use crate::error::CommandError;
use crate::lists::{List, OutputFlags, age, amount, column, lines_of, print_filtered};
use crate::output::{WatchFrame, megabytes, number, watch};

#[derive(Args, Debug, Clone)]
pub(crate) struct AppListFlags {
    /// Filter by name substrings and terms such as state:waiting or not:state:running. `show NAME` prints
    /// details of one app.
    #[arg(value_name = "FILTER")]
    filter: Vec<String>,
    /// Keep running and print changes.
    #[arg(short = 'w', long = "watch", default_value_t = false, action = ArgAction::Set)]
    watch: bool,
    #[command(flatten)]
    form: OutputFlags,
    #[command(flatten)]
    at: SchedulerFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

static APPS: List<AppRow> = List {
    view: "apps",
    name: "id",
    key: &["id"],
    name_fields: &["id"],
    columns: &[
        column("APP", |row| row.id.clone()),
        column("STATE", |row| row.state.clone()),
        amount("RUNNING", |row| format!("{}/{}", running(row), number(row.instances as f64))),
        amount("HEALTHY", |row| {
            row.healthy.filter(|_| !row.is_held).map_or("–".to_owned(), |n| number(n as f64))
        }),
        amount("CPUS", |row| number(row.cpus)),
        amount("MEM", |row| megabytes(row.mem)),
        column("CHANGED", |row| age(Some(row.since))),
        column("RUNS", |row| row.pull_progress.as_ref().unwrap_or(&row.runs).clone()),
    ],
};

/// Formats the number of running instances, or `?` if it is unknown.
pub(super) fn running(row: &AppRow) -> String {
    if row.is_held { "?".to_owned() } else { number(row.running as f64) }
}

/// Rows per request.
const PAGE_SIZE: usize = 1000;

pub(crate) fn run(flags: AppListFlags) -> anyhow::Result<ExitCode> {
    let services = flags.at.of(flags.cluster.client()?);
    let words: Vec<&str> = flags.filter.iter().map(String::as_str).collect();
    let words = match &words[..] {
        ["show" | "inspect", name] => return show::run(&services, name, flags.form.output()),
        ["show" | "inspect", ..] => {
            return Err(CommandError::Usage("`mesos apps show` takes one app".to_owned()).into());
        }
        all => without_list(all),
    };
    let filter = words.join(" ");
    if flags.watch {
        let mut known = BTreeMap::<String, AppRow>::new();
        return watch(|| {
            let rows = rows(&services, &filter)?;
            let whole = lines_of(&APPS, &rows, &flags.form);
            let delta: Vec<_> = rows.iter().filter(|row| known.get(&row.id) != Some(*row)).cloned().collect();
            known = rows.iter().map(|row| (row.id.clone(), row.clone())).collect();
            Ok(WatchFrame { whole, delta: lines_of(&APPS, &delta, &flags.form) })
        });
    }
    print_filtered(&APPS, &rows(&services, &filter)?, &flags.filter, &flags.form)?;
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn rows(services: &Services, filter: &str) -> anyhow::Result<Vec<AppRow>> {
    let mut rows = Vec::new();
    loop {
        let asked = [("filter", filter), ("from", &rows.len().to_string()), ("rows", &PAGE_SIZE.to_string())];
        let part: Page<AppRow> = services.get_json(&with_query("/views/apps", &asked))?;
        let is_last = part.rows.len() < PAGE_SIZE;
        rows.extend(part.rows);
        if is_last {
            return Ok(rows);
        }
    }
}

/// Returns one app's row of the list.
pub(crate) fn row(services: &Services, id: &str) -> anyhow::Result<AppRow> {
    Ok(rows(services, &format!("id:={id}"))?.pop().unwrap_or_default())
}
