//! `mesos apps` as a list.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::{ArgAction, Args};
use serde::Deserialize;
use serde_json::Value;

use super::api::{SchedulerFlags, Services};
use super::show;
use crate::args::without_list;
use crate::client::{ClusterFlags, path};
use crate::commands::look::lists::{
    FormFlags, List, Object, age, amount, column, float, lines_of, print_filtered, text,
};
use crate::output::{Look, megabytes, number, watch};
use crate::refusal::Refusal;

#[derive(Args, Debug, Clone)]
pub(super) struct AppListFlags {
    /// What to show: parts of names, and terms such as state:waiting or not:state:running. `show NAME` shows all about one.
    #[arg(value_name = "FILTER")]
    filter: Vec<String>,
    /// Go on, and show what changes.
    #[arg(short = 'w', long = "watch", default_value_t = false, action = ArgAction::Set)]
    watch: bool,
    #[command(flatten)]
    form: FormFlags,
    #[command(flatten)]
    at: SchedulerFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

static APPS: List = List {
    view: "apps",
    name: "id",
    key: &["id"],
    called: &["id"],
    columns: &[
        column("APP", |row| text(row, "id")),
        column("STATE", |row| text(row, "state")),
        amount("RUNNING", |row| {
            format!("{}/{}", number(float(row, "running")), number(float(row, "instances")))
        }),
        amount("HEALTHY", |row| row.get("healthy").and_then(Value::as_f64).map_or("–".to_owned(), number)),
        amount("CPUS", |row| number(float(row, "cpus"))),
        amount("MEM", |row| megabytes(float(row, "mem"))),
        column("CHANGED", |row| age(row, "since")),
        column("RUNS", |row| text(row, "runs")),
    ],
};

/// The rows of one request.
const PART: usize = 1000;

#[derive(Deserialize)]
struct Part {
    rows: Vec<Object>,
}

pub(super) fn run(flags: AppListFlags) -> anyhow::Result<ExitCode> {
    let services = flags.at.of(flags.cluster.client()?);
    let words: Vec<&str> = flags.filter.iter().map(String::as_str).collect();
    let words = match &words[..] {
        ["show" | "inspect", name] => return show::run(&services, name, flags.form.output()),
        ["show" | "inspect", ..] => {
            return Err(Refusal::Usage("`mesos apps show` takes one app".to_owned()).into());
        }
        all => without_list(all),
    };
    let filter = words.join(" ");
    if flags.watch {
        let mut known = BTreeMap::new();
        return watch(|| {
            let rows = rows(&services, &filter)?;
            let whole = lines_of(&APPS, &rows, &flags.form);
            let news: Vec<_> =
                rows.iter().filter(|row| known.get(&text(row, "id")) != Some(*row)).cloned().collect();
            known = rows.iter().map(|row| (text(row, "id"), row.clone())).collect();
            Ok(Look { whole, news: lines_of(&APPS, &news, &flags.form) })
        });
    }
    print_filtered(&APPS, &rows(&services, &filter)?, &flags.filter, &flags.form)?;
    Ok(ExitCode::SUCCESS)
}

fn rows(services: &Services, filter: &str) -> anyhow::Result<Vec<Object>> {
    let mut rows = Vec::new();
    loop {
        let asked = [("filter", filter), ("from", &rows.len().to_string()), ("rows", &PART.to_string())];
        let part: Part = serde_json::from_value(services.get(&path("/views/apps", &asked))?)?;
        let is_last = part.rows.len() < PART;
        rows.extend(part.rows);
        if is_last {
            return Ok(rows);
        }
    }
}

/// What the list says of one app.
pub(super) fn row(services: &Services, id: &str) -> anyhow::Result<Object> {
    Ok(rows(services, &format!("id:={id}"))?.pop().unwrap_or_default())
}
