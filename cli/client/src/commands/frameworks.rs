//! `mesos frameworks`: lists and tears down frameworks.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use mesos_api::v1::master::call;
use mesos_api::views::FrameworkRow;

use crate::change::{ChangeFlags, may_hide_tasks, visible_tasks};
use crate::lists;
use crate::lists::{ListFlags, find_all, or_empty};
use crate::output::outln;

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos frameworks state:disconnected        list disconnected frameworks
  mesos why spark                            why it gets no offers; `mesos why spark a2` for one agent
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

pub(crate) fn run(flags: FrameworksFlags) -> anyhow::Result<ExitCode> {
    let Some(FrameworksCommand::Teardown { names, flags }) = flags.change else {
        return lists::run(&lists::FRAMEWORKS, flags.list);
    };
    let client = flags.client()?;
    let frameworks: Vec<FrameworkRow<'_>> = find_all(&lists::FRAMEWORKS, &client, &names, "not:state:ended")?;
    let named: Vec<_> = frameworks.iter().map(|it| or_empty(&it.name)).collect();
    let may_hide_tasks = may_hide_tasks(&client)?;
    let tasks = visible_tasks(frameworks.iter().map(|it| it.tasks as f64).sum(), may_hide_tasks);
    flags.confirm(&format!("{}: {tasks} will be killed", named.join(", ")), true)?;
    for (framework, name) in frameworks.iter().zip(named) {
        client.call(call::Teardown { framework_id: (&*framework.id).into() })?;
        outln!("{name}: torn down, with {}", visible_tasks(framework.tasks as f64, may_hide_tasks));
    }
    Ok(ExitCode::SUCCESS)
}
