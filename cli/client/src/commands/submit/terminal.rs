//! `mesos submit --tty`: the user's command runs in an exec session, and the job lasts as long as that session.
//!
//! The job's own command reads a FIFO in the sandbox. The session holds the FIFO open, and writes its exit status to it. If the session
//! is lost, the job reads the end of the file.

use std::io::IsTerminal;

use mesos_batch_api::{Job, State, Watch};

use super::output::task_of;
use crate::commands::exec::{in_job, run_in};
use crate::commands::jobs::describe;
use crate::commands::jobs::session::QueueSession;
use crate::task_io::session::SessionOptions;

/// Gives up if no session has opened the FIFO within five minutes. 129 is the status after a hangup.
const HOLD: &str = r#"fifo=$MESOS_SANDBOX/.terminal; mkfifo "$fifo" || exit 125
(sleep 300; : > "$fifo") &
read -r status < "$fifo"; exit "${status:-129}""#;

/// The FIFO appears once the node has the job's files. The trap keeps Ctrl-C from ending this shell before the command.
const SESSION: &str = r#"fifo=$MESOS_SANDBOX/.terminal; until [ -p "$fifo" ]; do sleep 0.1; done
exec 9> "$fifo"; trap : INT QUIT; "$@" 9>&-; echo $? >&9"#;

/// Returns the command of the job.
pub(super) fn holder() -> Vec<String> {
    ["/bin/sh", "-c", HOLD].map(str::to_owned).to_vec()
}

/// Returns the command of `--tty` without arguments.
pub(super) fn shell() -> Vec<String> {
    ["/bin/sh", "-c", "exec \"$(command -v bash || echo sh)\""].map(str::to_owned).to_vec()
}

/// Waits for the job to start, and runs `command` in it with this terminal. Does nothing if the job ends first.
pub(super) fn attend(queue: &QueueSession, job: &Job, command: &[String]) -> anyhow::Result<()> {
    let mut watch = Watch { id: job.id, ..Watch::default() };
    let mut shown = None;
    let node = loop {
        let progress = queue.watch(&watch)?;
        if progress.is_done {
            return Ok(());
        }
        let Some(row) = progress.active.first() else { return Ok(()) };
        if let (State::Running, Some(node)) = (row.state, row.nodes.first()) {
            break node.clone();
        }
        if shown.replace(row.reason).is_some_and(|reason| reason != row.reason) {
            eprintln!("job {} {}", job.id, describe::status(row));
        }
        (watch.cursor, watch.counts) = (progress.cursor, progress.counts);
    };
    eprintln!("job {} runs on {}, and ends with this session", job.id, node.host);
    let session =
        [["/bin/sh", "-c", SESSION, "mesos"].map(str::to_owned).to_vec(), in_job(command.to_vec())].concat();
    let is_terminal = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
    let options = SessionOptions { input: true, is_terminal, ..SessionOptions::default() };
    run_in(&queue.master, &task_of(queue, &node)?, &session, options).map(drop)
}
