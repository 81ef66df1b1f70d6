//! `mesos exec`: runs a command beside a task, as `ssh` would.

use std::io::IsTerminal;
use std::process::ExitCode;

use clap::{ArgAction, Args};
use serde_json::json;

use super::sandbox::{Task, only, tasks};
use super::talk::{Wishes, size, talk};
use crate::client::{Client, ClusterFlags};
use crate::refusal::Refusal;

/// The exit code if the command was never started.
const NOT_STARTED: u8 = 125;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos exec web                       a shell in the directory of the task web
  mesos exec web -- ls -l              one command
  mesos exec web -- tar c . > web.tar  what it writes, byte by byte
  mesos exec -i=false web -- cat       without input

On a terminal, the command gets one, too. Exits as the command does; with 125 if it was never started.")]
pub(crate) struct ExecFlags {
    /// A task that runs, by its name or id.
    #[arg(value_name = "TASK")]
    task: String,
    /// The command and its arguments; a shell by default. Flags of `mesos` come before it.
    #[arg(value_name = "COMMAND", trailing_var_arg = true)]
    command: Vec<String>,
    /// Pass the input on.
    #[arg(short = 'i', long = "interactive", default_value_t = true, action = ArgAction::Set)]
    interactive: bool,
    /// Give the command a terminal; by default if input and output are one.
    #[arg(short = 't', long = "tty", action = ArgAction::Set)]
    tty: Option<bool>,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(crate) fn run(flags: ExecFlags) -> anyhow::Result<ExitCode> {
    match exec(flags) {
        Err(error) if error.downcast_ref::<Refusal>().is_none() => {
            eprintln!("mesos: {error:#}");
            Ok(ExitCode::from(NOT_STARTED))
        }
        done => done,
    }
}

fn exec(flags: ExecFlags) -> anyhow::Result<ExitCode> {
    let client = flags.cluster.client()?;
    let task = running(&client, &flags.task)?;
    let is_terminal = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
    let is_terminal = flags.tty.unwrap_or(is_terminal);
    let shell = || vec!["/bin/sh".to_owned()];
    let command = if flags.command.is_empty() { shell() } else { flags.command };
    let run = json!({ "run": {
        "framework_id": task.framework_id, "task_id": task.id, "command": command,
        "terminal": is_terminal.then(size),
    } });
    talk(&task.ways(&client)?, &run, Wishes { input: flags.interactive, is_terminal, can_leave: false })
}

/// The only running task that matches.
pub(super) fn running(client: &Client, wanted: &str) -> anyhow::Result<Task> {
    let mut found = tasks(client, wanted)?;
    found.retain(|task| !task.has_ended());
    only(found, wanted, "running task")
}
