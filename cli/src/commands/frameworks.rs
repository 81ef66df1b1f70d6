//! `mesos frameworks`: lists them, and ends some.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde::Deserialize;
use serde_json::json;

use super::{ChangeFlags, counted};
use crate::commands::look::lists::{self, ListFlags, find_all};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos frameworks state:disconnected        those whose schedulers are away
  mesos frameworks teardown spark            end one, with all its tasks
  mesos frameworks teardown state:disconnected --dry-run
                                             what that would end")]
pub(crate) struct FrameworksFlags {
    #[command(subcommand)]
    change: Option<Change>,
    #[command(flatten)]
    list: ListFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum Change {
    /// End frameworks, and all their tasks. Their ids cannot be used again.
    Teardown {
        /// The names of frameworks, their ids, or ends of those. Or a filter, as in the list.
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
    let Some(Change::Teardown { names, flags }) = flags.change else {
        return lists::run(&lists::FRAMEWORKS, flags.list);
    };
    let client = flags.client()?;
    let frameworks: Vec<Framework> = find_all(&lists::FRAMEWORKS, &client, &names, "not:state:ended")?;
    let named: Vec<_> = frameworks.iter().map(|it| &*it.name).collect();
    let tasks = counted(frameworks.iter().map(|it| it.tasks).sum(), "task");
    flags.go_on(&format!("{}: {tasks} will be killed", named.join(", ")), true)?;
    for framework in frameworks {
        let part = json!({ "framework_id": { "value": framework.id } });
        client.call(&json!({ "type": "TEARDOWN", "teardown": part }))?;
        let ended = format!("{}: ended, with {}\n", framework.name, counted(framework.tasks, "task"));
        crate::output::print(&ended);
    }
    Ok(ExitCode::SUCCESS)
}
