//! `mesos exec`: runs a command in a task's container.

use std::io::IsTerminal;
use std::process::ExitCode;

use anyhow::bail;
use clap::{ArgAction, Args};
use mesos_batch_api::protocol::{ENTRY_SCRIPT, WORKER_PREFIX};
use serde_json::json;

use super::task_names;
use crate::client::{Client, ClusterFlags};
use crate::error::CommandError;
use crate::names;
use crate::output::shell_word;
use crate::task_io::sandbox::{Task, is_workload, only, tasks};
use crate::task_io::session::{SessionOptions, exec_session, size};

/// The exit code for a failure of `mesos exec` itself, as in `docker exec`.
const SESSION_FAILED: u8 = 125;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos exec web                       open a shell in an instance of web
  mesos exec web -- ls -l              one command
  mesos exec web -- tar c . > web.tar  output is binary-safe
  mesos exec -u root web -- id         as another user of the image
  mesos exec -i=false web -- cat       without stdin

On a terminal, the command gets a pseudo-TTY. Exits with the command's exit code: 127 if the program does not exist, and 126 if it
cannot be executed. Exits with 125 if the session cannot be opened, its connection is lost or stdin cannot be read, and with
141 if stdout is closed. Each of these kills the command. If the agent crashes, a command outside Docker sees the end of its input
and runs until the agent is back, so have it verify an upload before it uses the upload.")]
pub(crate) struct ExecFlags {
    /// A service, a running job or a task.
    #[arg(value_name = "NAME")]
    task: String,
    /// Command and arguments. Defaults to a shell. Flags of `mesos` must come before it.
    #[arg(value_name = "COMMAND", trailing_var_arg = true)]
    command: Vec<String>,
    /// Forward stdin to the command.
    #[arg(short = 'i', long = "interactive", default_value_t = true, action = ArgAction::Set)]
    interactive: bool,
    /// Allocate a pseudo-TTY. Enabled by default if stdin and stdout are terminals.
    #[arg(short = 't', long = "tty", action = ArgAction::Set)]
    tty: Option<bool>,
    /// Run as this user of the image, by name or number, instead of the task's user. Only for a team's image.
    #[arg(short = 'u', long = "user", value_name = "USER[:GROUP]")]
    user: Option<String>,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(crate) fn run(flags: ExecFlags) -> anyhow::Result<ExitCode> {
    match exec(flags) {
        Err(error) if error.downcast_ref::<CommandError>().is_none() => {
            eprintln!("mesos: {error:#}");
            Ok(ExitCode::from(SESSION_FAILED))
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
    let mut command = if flags.command.is_empty() { shell() } else { flags.command };
    // The ID of its task leads into the bare container, which need not have a shell.
    if task.id.starts_with(WORKER_PREFIX) && flags.task.trim_start_matches("task:") != task.id {
        command = in_job(command);
    }
    run_in(
        &client,
        &task,
        &command,
        SessionOptions {
            input: flags.interactive,
            is_terminal,
            user: flags.user,
            ..SessionOptions::default()
        },
    )
}

/// Runs a command in a task's container, and returns its exit code.
pub(crate) fn run_in(
    client: &Client,
    task: &Task,
    command: &[String],
    options: SessionOptions,
) -> anyhow::Result<ExitCode> {
    let kind = if options.user.is_some() { "run_as" } else { "run" };
    let run = json!({ kind: {
        "framework_id": task.framework_id, "task_id": task.id, "command": command,
        "terminal": options.is_terminal.then(size), "binary": true, "user": options.user,
    } });
    exec_session(&task.endpoints(client)?, &run, options)
}

/// Returns a command that runs `command` in the directory of a job's own command, with its variables.
pub(crate) fn in_job(command: Vec<String>) -> Vec<String> {
    let script =
        format!(r#"entry=$MESOS_SANDBOX/{ENTRY_SCRIPT}; if [ -r "$entry" ]; then . "$entry"; fi; exec "$@""#);
    [vec!["/bin/sh".to_owned(), "-c".to_owned(), script, "mesos".to_owned()], command].concat()
}

/// Finds the only running task that matches.
pub(crate) fn running(client: &Client, word: &str) -> anyhow::Result<Task> {
    let wanted = &task_names::containers(names::Scope::Here, client, word)?;
    let mut found = tasks(client, wanted)?;
    if let [last] = &found[..]
        && last.has_ended()
        && (wanted != word || is_workload(wanted))
    {
        let why =
            format!("{word} has no running task; `mesos logs {}` shows its last output", shell_word(word));
        bail!(CommandError::NotFound(why));
    }
    found.retain(|task| !task.has_ended());
    only(found, wanted, "running task").map_err(|error| names::or_unknown(error, wanted))
}
