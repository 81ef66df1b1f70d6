//! `mesos ps`: lists services and jobs.

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::Args;
use mesos_api::names::Kind;
use mesos_api::row_filter::matches;
use mesos_services::responses::ServiceRow;
use serde::Serialize;

use super::jobs::session::QueueSession;
use super::jobs::show::{JOBS, JobRow, row};
use super::services::Services;
use super::services::show::SERVICES;
use crate::args::without_list;
use crate::client::{Client, ClusterFlags};
use crate::error::CommandError;
use crate::lists::{List, Object, OutputFlags, fields, lines_of, print_filtered};
use crate::names::is_missing;
use crate::output::{WatchFrame, print, watch};

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos ps                                   services, active jobs, and the last 20 jobs that have ended
  mesos ps shop                              those with `shop` in their name
  mesos ps kind:job user:ada state:failed -a all failed jobs of a user
  mesos ps not:state:running -w              watch what is not running")]
pub(crate) struct PsFlags {
    /// Parts of names, and terms such as state:waiting, kind:job, user:ada, stack:/eng/shop or not:state:running.
    #[arg(value_name = "FILTER")]
    filter: Vec<String>,
    /// List the whole history of jobs.
    #[arg(short = 'a', long = "all")]
    all: bool,
    /// Keep running and print changes.
    #[arg(short = 'w', long = "watch")]
    watch: bool,
    #[command(flatten)]
    form: OutputFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// Programs read one list, and people read a table of each kind.
static BOTH: List =
    List { view: "services or jobs", name: "id", key: &["id"], name_fields: &["id"], columns: &[] };

struct Work {
    services: Vec<ServiceRow>,
    jobs: Vec<JobRow>,
}

fn tagged(kind: Kind, row: &impl Serialize) -> Object {
    let mut row = fields(row);
    row.insert("kind".to_owned(), kind.to_string().into());
    row
}

impl Work {
    fn list(client: &Client, has_all: bool, filter: &[&str]) -> anyhow::Result<Work> {
        let services =
            match (!client.queue().has_job_token()).then(|| Services::of(client).rows("")).transpose() {
                // The masters may run without --services.
                Err(error) if is_missing(&error) => None,
                rows => rows?,
            };
        let is_wanted = |row: Object| matches(&row, filter) == Ok(true);
        let services =
            services.into_iter().flatten().filter(|it| is_wanted(tagged(Kind::Service, it))).collect();
        let jobs = QueueSession::of(client).list(has_all, |it| is_wanted(tagged(Kind::Job, &row(it))))?;
        Ok(Work { services, jobs: jobs.iter().map(row).collect() })
    }

    fn retain(&mut self, mut keep: impl FnMut(Object) -> bool) {
        self.services.retain(|it| keep(tagged(Kind::Service, it)));
        self.jobs.retain(|it| keep(tagged(Kind::Job, it)));
    }

    fn rows(&self) -> Vec<Object> {
        let services = self.services.iter().map(|it| tagged(Kind::Service, it));
        services.chain(self.jobs.iter().map(|it| tagged(Kind::Job, it))).collect()
    }

    fn text(&self, form: &OutputFlags) -> String {
        if !form.is_table() {
            return lines_of(&BOTH, &self.rows(), form);
        }
        let tables = [lines_of(&SERVICES, &self.services, form), lines_of(&JOBS, &self.jobs, form)];
        Vec::from_iter(tables.into_iter().filter(|it| !it.is_empty())).join("\n")
    }
}

pub(crate) fn run(flags: PsFlags) -> anyhow::Result<ExitCode> {
    let filter = Vec::from_iter(without_list(&flags.filter).iter().map(String::as_str));
    matches(&Object::new(), &filter).map_err(|why| CommandError::Usage(why.to_string()))?;
    let client = flags.cluster.client()?;
    let list = || Work::list(&client, flags.all, &filter);
    if flags.watch {
        let mut known = BTreeSet::new();
        return watch(|| {
            let mut work = list()?;
            let (whole, earlier) = (work.text(&flags.form), std::mem::take(&mut known));
            work.retain(|row| {
                let text = serde_json::Value::Object(row).to_string();
                known.insert(text.clone()) && !earlier.contains(&text)
            });
            Ok(WatchFrame { whole, delta: work.text(&flags.form) })
        });
    }
    let work = list()?;
    match work.rows() {
        rows if rows.is_empty() || !flags.form.is_table() => {
            print_filtered(&BOTH, &rows, &flags.filter, &flags.form)?
        }
        _ => _ = print(&work.text(&flags.form)),
    }
    Ok(ExitCode::SUCCESS)
}
