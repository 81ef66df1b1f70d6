//! Slurm's commands, as `mesos slurm sbatch` or through a link named `sbatch`.
//!
//! They bypass clap, and have Slurm's messages and exit codes. [`mesos_slurm`] parses their options and formats their output.
//!
//! A command reports a job as unknown only if the leader's queue has said so.

mod connection;
mod install;
mod interactive;
mod listings;
mod notices;
mod salloc;
mod sbatch;
mod scancel;
mod scontrol;
mod signals;
mod srun;
mod submission;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{anyhow, bail};
use clap::{Args, Subcommand};
use connection::{LoadError, NO_CONTROLLER, connect, is_unavailable};
use mesos_api::Timestamp;
use mesos_batch_worker::steps;
use mesos_slurm::{Clock, UsageError};

use crate::output::{self, outln};

/// Takes the arguments after the command's name.
type Main = fn(&[String]) -> anyhow::Result<ExitCode>;

const COMMANDS: &[(&str, Main)] = &[
    ("sacct", listings::sacct),
    ("sacctmgr", listings::sacctmgr),
    ("salloc", salloc::run),
    ("sbatch", sbatch::run),
    ("scancel", scancel::run),
    ("scontrol", scontrol::run),
    ("seff", listings::seff),
    ("sinfo", listings::sinfo),
    ("sprio", listings::sprio),
    ("squeue", listings::squeue),
    ("srun", srun::run),
    ("sshare", listings::sshare),
    ("sstat", listings::sstat),
];

/// Slurm's other commands, and what to use instead.
const UNSUPPORTED: [(&str, &str); 4] = [
    ("sattach", "`mesos logs`"),
    ("sbcast", "a shared directory or `mesos submit`"),
    ("scrontab", "`mesos run --cron`"),
    ("strigger", "`mesos events`"),
];

#[derive(Args, Debug, Clone)]
#[command(after_help = "Slurm's commands, each with its own --help:
  sbatch, srun, salloc, squeue, sacct, scancel, sinfo, scontrol, sacctmgr, seff, sprio, sshare, sstat
They use the current context, or MESOS_MASTER, MESOS_CONTEXT, MESOS_KEYS and MESOS_CREDENTIAL.

Examples:
  mesos slurm sbatch --wrap hostname         submit a job
  mesos slurm install ~/.local/bin           make sbatch and the others available by name")]
pub(crate) struct SlurmFlags {
    #[command(subcommand)]
    command: SlurmCommand,
}

#[derive(Subcommand, Debug, Clone)]
enum SlurmCommand {
    /// Create links to this program named sbatch, squeue and so on.
    Install {
        /// Where to create the links. Jobs that call srun need this directory on every agent.
        dir: PathBuf,
        /// Replace existing files.
        #[arg(long = "force")]
        force: bool,
    },
}

pub(crate) fn run(flags: SlurmFlags) -> anyhow::Result<ExitCode> {
    let SlurmCommand::Install { dir, force } = flags.command;
    install::run(&dir, force)
}

/// Runs one of Slurm's commands, if the program's name or its arguments select one.
pub(crate) fn run_if_invoked() -> Option<ExitCode> {
    let words: Vec<_> = std::env::args_os().collect();
    let known = |word: &OsString| {
        let name = Path::new(word).file_name()?;
        COMMANDS.iter().map(|it| it.0).chain(UNSUPPORTED.map(|it| it.0)).find(|it| *it == name)
    };
    let (name, args) = match (known(words.first()?), &words[1..]) {
        (Some(name), args) => (name, args),
        (None, [slurm, name, args @ ..]) if slurm == "slurm" => (known(name)?, args),
        _ => return None,
    };
    Some(execute(name, args).unwrap_or_else(|error| report(name, &error)))
}

fn execute(name: &str, args: &[OsString]) -> anyhow::Result<ExitCode> {
    let Some((_, main)) = COMMANDS.iter().find(|it| it.0 == name) else {
        let instead: String = UNSUPPORTED.iter().filter(|it| it.0 == name).map(|it| it.1).collect();
        bail!("{name} is not supported by Mesos; use {instead}");
    };
    let text =
        |word: &OsString| word.clone().into_string().map_err(|it| anyhow!("`{}` is not UTF-8", it.display()));
    let code = main(&args.iter().map(text).collect::<Result<Vec<_>, _>>()?).or_else(|error| {
        let Some(UsageError::Information(text)) = error.downcast_ref() else { return Err(error) };
        outln!("{text}");
        Ok(ExitCode::SUCCESS)
    })?;
    output::check_written().map(|()| code)
}

/// Prints an error, and returns Slurm's exit code for it.
fn report(name: &str, error: &anyhow::Error) -> ExitCode {
    let prefix = match error.downcast_ref() {
        Some(UsageError::Rejected { .. }) if name == "sbatch" => format!("{name}: error: {}", sbatch::FAILED),
        _ if error.is::<LoadError>() => "slurm_load_jobs error".to_owned(),
        _ if is_unavailable(error) => format!("{name}: error: {NO_CONTROLLER}"),
        _ => format!("{name}: error"),
    };
    eprintln!("{prefix}: {error:#}");
    let is_syntax = error.downcast_ref().is_some_and(|it| !matches!(it, UsageError::Rejected { .. }));
    ExitCode::from(if is_syntax && matches!(name, "sbatch" | "srun" | "salloc") { 255 } else { 1 })
}

fn clock() -> Clock {
    Clock { now: Timestamp((output::now() * 1000.0) as u64), zone: jiff::tz::TimeZone::system }
}

/// Prints the whole output of a successful command.
fn finish(text: &str) -> anyhow::Result<ExitCode> {
    output::print(text);
    Ok(ExitCode::SUCCESS)
}

/// Returns this process's entry in the user database.
fn user() -> anyhow::Result<nix::unistd::User> {
    let uid = nix::unistd::Uid::effective();
    let hint = mesos_agent::linkage::unknown_user_hint();
    nix::unistd::User::from_uid(uid)?
        .ok_or_else(|| anyhow::anyhow!("UID {uid} is not in the user database{hint}"))
}

/// Returns a client of the job's steps, or `None` if the job is pending.
fn attach(queue: &crate::queue::Queue, job: mesos_batch_api::JobId) -> anyhow::Result<Option<steps::Client>> {
    let key = steps::PrivateKey::generate()?;
    let allocation = queue.attach(&mesos_batch_api::Attach { job: job.into(), key: key.public().clone() })?;
    Ok(allocation.map(|it| steps::Client::new(it, key)))
}
