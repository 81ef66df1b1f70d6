//! `salloc`: holds nodes while a local program runs.

use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::Context;
use mesos_batch_api::{Exit, environment};
use mesos_batch_worker::steps::Contact;
use mesos_slurm::options::{Options, Tool};
use nix::libc::{SIGINT, SIGQUIT, SIGWINCH};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::interactive::{self, InteractiveJob, node_failure};
use super::notices::Notices;
use super::signals::Signals;
use super::submission;

pub(super) fn run(args: &[String]) -> anyhow::Result<ExitCode> {
    let options = submission::parse(Tool::Salloc, args)?;
    let notices = Notices::new(Tool::Salloc, &options);
    interactive::block_on(async {
        let (mut job, mut signals) = InteractiveJob::allocate(&options, "interactive", notices).await?;
        notices.info(format_args!("Granted job allocation {}", job.id()));
        let outcome = supervise(&options, &mut job, &mut signals, notices).await;
        notices.info(format_args!("Relinquishing job allocation {}", job.id()));
        job.end(outcome).await
    })
}

async fn supervise(
    options: &Options,
    job: &mut InteractiveJob,
    signals: &mut Signals,
    notices: Notices,
) -> anyhow::Result<Exit> {
    let private = tempfile::tempdir().context("cannot create a temporary directory")?;
    let mut command = command(options, job, private.path())?;
    let mut child =
        command.spawn().with_context(|| format!("Unable to exec command {:?}", command.get_program()))?;
    let pid = Pid::from_raw(child.id().try_into()?);
    let mut exited = tokio::task::spawn_blocking(move || child.wait());
    let mut is_revoked = false;
    let status = loop {
        tokio::select! {
            biased;
            status = &mut exited => break status??,
            // The terminal sends its signals to the program too.
            signal = signals.next() => if !matches!(signal, SIGINT | SIGQUIT | SIGWINCH) {
                let _ = kill(pid, Signal::try_from(signal)?);
            },
            () = job.hold.revoked(node_failure(job.client.allocation())), if !is_revoked => {
                is_revoked = true;
                notices.warn(format_args!("Job allocation {} has been revoked.", job.id()));
            }
        }
    };
    Ok(Exit { code: status.code().unwrap_or(0), signal: status.signal().unwrap_or(0) })
}

/// Leaves a [`Contact`] for the program in the directory `private`.
fn command(options: &Options, job: &InteractiveJob, private: &Path) -> anyhow::Result<Command> {
    let allocation = job.client.allocation();
    job.client.contact()?.write(private)?;
    let shell = || std::env::var_os("SHELL").unwrap_or_else(|| "/bin/sh".into());
    let mut command = Command::new(options.command.first().map_or_else(shell, Into::into));
    let inherited =
        std::env::vars_os().filter(|(name, _)| !name.to_str().is_some_and(environment::describes_job));
    command.args(options.command.iter().skip(1)).env_clear().envs(inherited);
    command.envs(interactive::job_variables(allocation)?).envs([Contact::variable(private)]);
    if let Some(directory) = &options.chdir {
        command.current_dir(directory);
    }
    Ok(command)
}
