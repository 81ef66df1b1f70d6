//! `mesos attach`: attaches to a task's terminal.

use std::process::ExitCode;

use clap::{ArgAction, Args};
use mesos_api::error::ErrorCode;

use super::exec::running;
use crate::client::ClusterFlags;
use crate::error::CommandError;
use crate::task_io::session::{SessionOptions, SessionRefused, exec_session};

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos execute --name=game --command=nethack --tty &
  mesos attach game                  Ctrl-P Ctrl-Q detaches and leaves the task running

The task must have a TTY: start it with `mesos execute --tty`, or set `tty_info` in its container.
A task of the Docker containerizer needs none. For other tasks, `mesos exec` starts a shell in the container.")]
pub(crate) struct AttachFlags {
    /// A service or a running task.
    #[arg(value_name = "TASK")]
    task: String,
    /// Attach read-only.
    #[arg(long = "no-stdin", action = ArgAction::SetFalse)]
    input: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(crate) fn run(flags: AttachFlags) -> anyhow::Result<ExitCode> {
    let client = flags.cluster.client()?;
    let task = running(&client, &flags.task)?;
    let options = SessionOptions {
        input: flags.input,
        is_terminal: true,
        can_detach: true,
        ..SessionOptions::default()
    };
    let left = exec_session(&task.endpoints(&client)?, &task.attach(None), options);
    left.map_err(|error| match error.downcast_ref() {
        Some(SessionRefused { code: Some(ErrorCode::NoTerminal), message }) => {
            CommandError::NotFound(format!("{message}. To open a shell: mesos exec {}", flags.task)).into()
        }
        _ => error,
    })
}
