//! `mesos frameworks`: lists and tears down frameworks.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use mesos_api::v1::master::call;
use serde::Deserialize;

use crate::change::{ChangeFlags, may_hide_tasks, visible_tasks};
use crate::lists;
use crate::lists::{ListFlags, find_all};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos frameworks state:disconnected        list disconnected frameworks
  mesos frameworks teardown spark            remove a framework and kill its tasks
  mesos frameworks teardown state:disconnected --dry-run
                                             show what would be killed")]
pub(crate) struct FrameworksFlags {
    #[command(subcommand)]
    change: Option<FrameworksCommand>,
    #[command(flatten)]
    list: ListFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum FrameworksCommand {
    /// Remove frameworks and kill all their tasks. Their IDs cannot be reused.
    Teardown {
        /// Framework names, IDs or ID suffixes, or a filter.
        #[arg(value_name = "FRAMEWORK", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
}

#[derive(Deserialize)]
struct Framework {
    id: String,
    #[serde(default)]
    name: String,
    #[serde(default)]
    tasks: f64,
}

pub(crate) fn run(flags: FrameworksFlags) -> anyhow::Result<ExitCode> {
    let Some(FrameworksCommand::Teardown { names, flags }) = flags.change else {
        return lists::run(&lists::FRAMEWORKS, flags.list);
    };
    let client = flags.client()?;
    let frameworks: Vec<Framework> = find_all(&lists::FRAMEWORKS, &client, &names, "not:state:ended")?;
    let named: Vec<_> = frameworks.iter().map(|it| &*it.name).collect();
    let may_hide_tasks = may_hide_tasks(&client)?;
    let tasks = visible_tasks(frameworks.iter().map(|it| it.tasks).sum(), may_hide_tasks);
    flags.confirm(&format!("{}: {tasks} will be killed", named.join(", ")), true)?;
    for framework in frameworks {
        client.call(call::Teardown { framework_id: framework.id.into() })?;
        let ended = format!(
            "{}: torn down, with {}\n",
            framework.name,
            visible_tasks(framework.tasks, may_hide_tasks)
        );
        crate::output::print(&ended);
    }
    Ok(ExitCode::SUCCESS)
}
