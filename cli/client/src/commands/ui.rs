//! `mesos ui`: prints a URL of the web UI.

use std::process::ExitCode;

use clap::Args;
use mesos_api::names::Kind;

use crate::client::{ClusterFlags, percent_encode};
use crate::http::scheme;
use crate::output::print;

/// As in `master/ui/assets/app.js`.
#[rustfmt::skip]
const PAGES: [&str; 14] = [
    "actors", "agents", "events", "flags", "frameworks", "jobs", "log", "maintenance", "map", "masters", "offers", "roles", "stacks", "tasks",
];

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos ui                         http://m2:5050/
  mesos ui shop                    the page of a stack, a service or a job
  mesos ui tasks state:failed      http://m2:5050/#/tasks?filter=state:failed
  xdg-open $(mesos ui)")]
pub(crate) struct UiFlags {
    /// A stack, a service or a job; or a page: stacks, jobs, agents, events, map, or a list of Mesos's objects, such as tasks.
    #[arg(value_name = "NAME")]
    page: Option<String>,
    /// Filter for the page's list.
    #[arg(value_name = "FILTER")]
    filter: Vec<String>,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(crate) fn run(flags: UiFlags) -> anyhow::Result<ExitCode> {
    let client = flags.cluster.client()?;
    let page = match flags.page {
        None => String::new(),
        // `agents/ID` is the page of one agent.
        Some(page) if PAGES.contains(&page.split(['/', '?']).next().unwrap_or_default()) => {
            format!("#/{page}")
        }
        Some(name) => crate::names::resolve_in(crate::names::Scope::Anywhere, &client, &name, Kind::ALL)
            .map(|it| format!("#/{}s/{}", it.kind, percent_encode(&it.id)))?,
    };
    let filter = percent_encode(&flags.filter.join(" "));
    let filter = if filter.is_empty() { filter } else { format!("?filter={filter}") };
    print(&format!("{}://{}/{page}{filter}\n", scheme(), client.first()));
    Ok(ExitCode::SUCCESS)
}
