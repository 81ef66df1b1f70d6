//! `mesos ui`: the address of a page.

use std::process::ExitCode;

use clap::Args;

use crate::client::{ClusterFlags, encoded};
use crate::http::scheme;
use crate::output::print;
use crate::refusal::Refusal;

/// As in `ui/assets/app.js`.
#[rustfmt::skip]
const PAGES: [&str; 14] = [
    "agents", "apps", "deployments", "events", "flags", "frameworks", "jobs", "log", "maintenance", "map", "masters", "offers",
    "roles", "tasks",
];

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos ui                         http://m2:5050/
  mesos ui tasks state:failed      http://m2:5050/#/tasks?filter=state:failed
  xdg-open $(mesos ui)")]
pub(crate) struct UiFlags {
    /// A page: agents, tasks, frameworks, roles, offers, events, map.
    #[arg(value_name = "PAGE")]
    page: Option<String>,
    /// A filter for its list.
    #[arg(value_name = "FILTER")]
    filter: Vec<String>,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(crate) fn run(flags: UiFlags) -> anyhow::Result<ExitCode> {
    // `agents/ID` is the page of one agent.
    if let Some(page) = &flags.page
        && !PAGES.contains(&page.split(['/', '?']).next().unwrap_or_default())
    {
        return Err(
            Refusal::Usage(format!("there is no page `{page}`; there are {}", PAGES.join(", "))).into()
        );
    }
    let client = flags.cluster.client()?;
    let page = flags.page.map(|page| format!("#/{page}")).unwrap_or_default();
    let filter = encoded(&flags.filter.join(" "));
    let filter = if filter.is_empty() { filter } else { format!("?filter={filter}") };
    print(&format!("{}://{}/{page}{filter}\n", scheme(), client.first()));
    Ok(ExitCode::SUCCESS)
}
