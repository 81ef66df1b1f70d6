//! `mesos show`: describes a stack, a service, a job or a task.

use std::process::ExitCode;

use clap::Args;
use mesos_api::names::Kind;

use super::jobs::session::QueueSession;
use super::services::{Services, history, show};
use crate::client::ClusterFlags;
use crate::lists::{self, OutputFlags, TASKS};
use crate::names;
use crate::output::outln;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos show shop                            a stack's services, who deployed which revision, and how it ended
  mesos show shop --revision=3               the Compose file of that revision
  mesos show web                             a service's instances and addresses
  mesos show 12_3                            task 3 of job 12")]
pub(crate) struct ShowFlags {
    /// A stack, a service, a job or a task.
    name: String,
    /// Print the file that this revision of the stack was deployed from, or else its specs.
    #[arg(long = "revision", value_name = "N")]
    revision: Option<u64>,
    #[command(flatten)]
    form: OutputFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(crate) fn run(ShowFlags { name, revision, form, cluster }: ShowFlags) -> anyhow::Result<ExitCode> {
    let client = cluster.client()?;
    let (services, is_json) = (Services::of(&client), matches!(form.output(), Some("json" | "jsonl")));
    if let Some(revision) = revision {
        let id = names::resolve(&client, &name, &[Kind::Stack, Kind::Service])?.id;
        return history::print_revision(&services, &id, revision, is_json).map(|()| ExitCode::SUCCESS);
    }
    let Some(object) = names::find(names::Scope::Anywhere, &client, &name, Kind::ALL)? else {
        let task = name.strip_prefix("task:").unwrap_or(&name);
        return lists::show(&TASKS, &client, task, &form).map_err(|error| names::or_unknown(error, &name));
    };
    match object.kind {
        _ if form.output() == Some("name") => outln!("{}", object.id),
        Kind::Stack => show::stack(&services, &object, is_json)?,
        Kind::Service => show::service(&services, &object.id, is_json)?,
        Kind::Job => super::job_show::show(&QueueSession::of(&client), &object.id.parse()?, is_json)?,
    }
    Ok(ExitCode::SUCCESS)
}
