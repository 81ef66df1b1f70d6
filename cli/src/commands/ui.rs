//! `mesos ui`: prints a URL of the web UI.

use std::process::ExitCode;

use clap::Args;

use crate::client::{ClusterFlags, percent_encode};
use crate::error::CommandError;
use crate::http::scheme;
use crate::output::print;

/// As in `master/ui/assets/app.js`.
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
    /// Page to link to: agents, tasks, frameworks, roles, offers, events, map.
    #[arg(value_name = "PAGE")]
    page: Option<String>,
    /// Filter for the page's list.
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
        return Err(CommandError::Usage(format!(
            "unknown page `{page}`; expected one of {}",
            PAGES.join(", ")
        ))
        .into());
    }
    let client = flags.cluster.client()?;
    let page = flags.page.map(|page| format!("#/{page}")).unwrap_or_default();
    let filter = percent_encode(&flags.filter.join(" "));
    let filter = if filter.is_empty() { filter } else { format!("?filter={filter}") };
    print(&format!("{}://{}/{page}{filter}\n", scheme(), client.first()));
    Ok(ExitCode::SUCCESS)
}
