//! `mesos cp`: fetches the results of a job, or copies files from a sandbox.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{bail, ensure};
use clap::Args;

use super::jobs::session::QueueSession;
use super::submit;
use crate::client::ClusterFlags;
use crate::commands::sandbox_copy::{copy, copy_file, is_name};
use crate::commands::task_names::{sandbox_task, split_path};
use crate::error::CommandError;
use crate::terminal::TaskOutput;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos cp train                   what the job has written so far, to the directory that it was submitted from
  mesos cp train .                 only its train.results, as on another machine
  mesos cp web:core.1234 .         one file, to this directory
  mesos cp web:logs /tmp/logs      a directory, recursively
  mesos cp web:out - | grep error  to stdout

New files get the permissions of the originals, less the umask. Entries of a directory that cannot be copied, such as FIFOs,
dangling symlinks and names that are not UTF-8, are listed on stderr; the rest is copied, and the exit code is 1.

To copy into a sandbox: mesos exec web -- sh -c 'cat > file' < file")]
pub(crate) struct CpFlags {
    /// A job; or a service, a job or a task, with a path in its sandbox.
    #[arg(value_name = "NAME[:PATH]")]
    from: String,
    /// Local destination file or directory. Use `-` for stdout.
    #[arg(value_name = "FILE", allow_hyphen_values = true)]
    to: Option<PathBuf>,
    /// After fetching a job, delete the masters' copy. The job must have ended, and cannot be retried in a copy of its directory.
    #[arg(long = "release")]
    release: bool,
    /// With NAME:PATH, overwrite files without asking. A job's results are always replaced by newer ones.
    #[arg(short = 'y', long = "yes")]
    yes: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(crate) fn run(flags: CpFlags) -> anyhow::Result<ExitCode> {
    let client = flags.cluster.client()?;
    let Some((task, path)) = split_path(&client, &flags.from) else {
        submit::fetch(&QueueSession::patient(&client), &flags.from, flags.to, flags.release).map_err(
            |error| match error.downcast_ref() {
                Some(CommandError::Usage(why)) => {
                    CommandError::Usage(format!("{why}. For one file, write NAME:PATH, such as web:stdout"))
                        .into()
                }
                _ => error,
            },
        )?;
        return Ok(ExitCode::SUCCESS);
    };
    let Some(to) = flags.to.filter(|_| !flags.release) else {
        bail!(CommandError::Usage(
            "NAME:PATH needs a destination, such as `.`, and takes no --release".to_owned(),
        ));
    };
    let task = sandbox_task(&client, task)?;
    let sandbox = task.sandbox(&client)?;
    let missing = || {
        CommandError::NotFound(format!(
            "task {} has no file `{path}` in its sandbox, where a job's directory is `work/`; `mesos exec TASK -- cat PATH` reads other files of its container",
            task.id
        ))
    };
    if to == Path::new("-") {
        copy_file(&sandbox, path, &mut TaskOutput::Stdout)?.ok_or_else(missing)?;
        return Ok(ExitCode::SUCCESS);
    }
    // Same rule as cp(1).
    let name = path.trim_end_matches('/').rsplit('/').next().filter(|name| is_name(name)).unwrap_or(&task.id);
    let to = if to.is_dir() { to.join(name) } else { to };
    let n_skipped = copy(&sandbox, path, &to, flags.yes)?.ok_or_else(missing)?;
    ensure!(n_skipped == 0, "the copy in `{}` is incomplete: {n_skipped} skipped", to.display());
    Ok(ExitCode::SUCCESS)
}
