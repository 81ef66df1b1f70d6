//! `mesos cp`: copies files from the sandbox of a task.

use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::{ArgAction, Args};

use super::sandbox::{Sandbox, one};
use crate::client::ClusterFlags;
use crate::commands::change::confirm;
use crate::refusal::Refusal;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos cp web:core.1234 .         one file, to this directory
  mesos cp web:logs /tmp/logs      a directory with all that is in it
  mesos cp web:out - | grep error  to the standard output

The other way: mesos exec web -- sh -c 'cat > file' < file")]
pub(crate) struct CpFlags {
    /// A task by its name or id, and a path in its sandbox.
    #[arg(value_name = "TASK:PATH")]
    from: String,
    /// A file or directory here. `-` is the standard output.
    #[arg(value_name = "FILE", allow_hyphen_values = true)]
    to: PathBuf,
    /// Overwrite files without asking.
    #[arg(short = 'y', long = "yes", default_value_t = false, action = ArgAction::Set)]
    yes: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(crate) fn run(flags: CpFlags) -> anyhow::Result<ExitCode> {
    let Some((task, path)) = flags.from.split_once(':') else {
        let why = format!("`{}` names no file; write TASK:PATH, such as web:stdout", flags.from);
        return Err(Refusal::Usage(why).into());
    };
    let client = flags.cluster.client()?;
    let task = one(&client, task)?;
    let sandbox = task.sandbox(&client)?;
    let missing = || Refusal::NotFound(format!("task {} has no file `{path}`", task.id));
    if flags.to == Path::new("-") {
        copy_file(&sandbox, path, &mut std::io::stdout().lock())?.ok_or_else(missing)?;
        return Ok(ExitCode::SUCCESS);
    }
    // As `cp` does it.
    let name = path.trim_end_matches('/').rsplit('/').next().filter(|name| is_name(name)).unwrap_or(&task.id);
    let to = if flags.to.is_dir() { flags.to.join(name) } else { flags.to };
    copy(&sandbox, path, &to, flags.yes)?.ok_or_else(missing)?;
    Ok(ExitCode::SUCCESS)
}

/// An agent could send others, to have files written elsewhere.
fn is_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && !name.contains('/')
}

/// Copies a file, or a directory with all that is in it. `None` if there is none. Without `overwrites`, it asks for each
/// file that exists.
fn copy(sandbox: &Sandbox, path: &str, to: &Path, overwrites: bool) -> anyhow::Result<Option<()>> {
    // A file has no list, or an empty one.
    let files = sandbox.list(path)?;
    let is_file = || match sandbox.read(path, 0) {
        // It is a directory.
        Err(error) if is_refused(&error) => Ok(false),
        read => read.map(|read| read.is_some()),
    };
    if files.as_ref().is_none_or(Vec::is_empty) && is_file()? {
        if !overwrites && std::fs::metadata(to).is_ok_and(|it| it.is_file() && it.len() > 0) {
            confirm("", &format!("`{}` will be overwritten", to.display()))
                .map_err(|error| Refusal::Conflict(error.to_string()))?;
        }
        let shown = || format!("could not write `{}`", to.display());
        return copy_file(sandbox, path, &mut File::create(to).with_context(shown)?);
    }
    let Some(files) = files else { return Ok(None) };
    std::fs::create_dir_all(to).with_context(|| format!("could not create `{}`", to.display()))?;
    for file in files {
        let name = file.path.rsplit('/').next().unwrap_or_default();
        ensure!(is_name(name), "the agent lists a file with the name `{name}`");
        // Links may lead anywhere, and devices have no contents.
        if file.mode.starts_with(['-', 'd']) {
            match copy(sandbox, &format!("{path}/{name}"), &to.join(name), overwrites) {
                // A link out of the sandbox: the list shows what it leads to.
                Err(error) if is_refused(&error) => eprintln!("left out: {error}"),
                copied => {
                    copied?;
                }
            }
        }
    }
    Ok(Some(()))
}

/// The agent does not read this: it is a directory, or leads out of the sandbox.
fn is_refused(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Refusal::Usage(_)))
}

/// `None` if there is no such file.
fn copy_file(sandbox: &Sandbox, path: &str, to: &mut impl Write) -> anyhow::Result<Option<()>> {
    // The size tells whether all has arrived.
    let Some((size, _)) = sandbox.read(path, u64::MAX >> 1)? else { return Ok(None) };
    let Some(file) = sandbox.open(path)? else { return Ok(None) };
    // It may grow meanwhile.
    let copied =
        std::io::copy(&mut file.take(size), to).with_context(|| format!("could not copy `{path}`"))?;
    ensure!(copied == size, "lost the connection after {copied} of the {size} bytes of `{path}`");
    Ok(Some(()))
}
