//! `mesos attach`: the terminal of a task.

use std::process::ExitCode;

use clap::{ArgAction, Args};

use super::exec::running;
use super::talk::{Wishes, talk};
use crate::client::ClusterFlags;
use crate::refusal::Refusal;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos execute --name=game --command=nethack --tty &
  mesos attach game                  play; Ctrl-P Ctrl-Q leaves, and the game goes on

Only tasks that were started with a terminal have one: `mesos execute --tty`, or `tty_info` in the container of a task. For
other tasks, `mesos exec` starts a shell beside them.")]
pub(crate) struct AttachFlags {
    /// A task that runs, by its name or id.
    #[arg(value_name = "TASK")]
    task: String,
    /// Pass on what is typed. With --no-stdin, only look.
    #[arg(long = "stdin", default_value_t = true, action = ArgAction::Set)]
    input: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(crate) fn run(flags: AttachFlags) -> anyhow::Result<ExitCode> {
    let client = flags.cluster.client()?;
    let task = running(&client, &flags.task)?;
    let wishes = Wishes { input: flags.input, is_terminal: true, can_leave: true };
    let left = talk(&task.ways(&client)?, &task.attach(), wishes);
    left.map_err(|error| match format!("{error:#}") {
        why if why.contains("has no terminal") => {
            Refusal::NotFound(format!("{why}. A shell beside it: mesos exec {}", flags.task)).into()
        }
        _ => error,
    })
}
