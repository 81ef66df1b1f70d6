//! `mesos cp`: fetches the results of a job, or copies files from a sandbox.

use std::collections::BTreeSet;
use std::fs::DirBuilder;
use std::io::{Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use clap::Args;

use super::jobs::session::QueueSession;
use super::submit;
use crate::change::confirm;
use crate::client::ClusterFlags;
use crate::commands::task_names::{sandbox_task, split_path};
use crate::error::CommandError;
use crate::output_file::{OutputFile, is_descriptor};
use crate::task_io::sandbox::Sandbox;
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
            "task {} has no file `{path}` in its sandbox; `mesos exec TASK -- cat PATH` reads other files of its container",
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
    let mut copier = Copier { sandbox: &sandbox, overwrites: flags.yes, n_skipped: 0 };
    copier.copy(path, &to, listed_permissions(&sandbox, path)?)?.ok_or_else(missing)?;
    ensure!(
        copier.n_skipped == 0,
        "the copy in `{}` is incomplete: {} skipped",
        to.display(),
        copier.n_skipped
    );
    Ok(ExitCode::SUCCESS)
}

/// Returns whether `name` is a single path component. A malicious agent could otherwise cause writes outside
/// the destination.
fn is_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && !name.contains('/')
}

/// Parses the permission bits of a mode in the format of ls(1), such as `-rwxr-x---`. Drops setuid, setgid and sticky.
fn permissions(mode: &str) -> Option<u32> {
    let letters = mode.as_bytes().get(1..10)?;
    Some(letters.iter().fold(0u32, |bits, letter| (bits << 1) | u32::from(letter.is_ascii_lowercase())))
}

/// Looks up the permissions of `path` in the listing of its parent directory.
fn listed_permissions(sandbox: &Sandbox, path: &str) -> anyhow::Result<Option<u32>> {
    let path = path.trim_end_matches('/');
    let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
    let files = match sandbox.list(parent) {
        // The file may be readable although its directory is not.
        Err(error) if affects_one_entry(&error) => None,
        files => files?,
    };
    let file = files.unwrap_or_default().into_iter().find(|file| file.path.rsplit('/').next() == Some(name));
    Ok(file.and_then(|file| permissions(&file.mode)))
}

/// The state of a recursive copy.
struct Copier<'a> {
    sandbox: &'a Sandbox,
    /// Whether to replace files without a prompt.
    overwrites: bool,
    n_skipped: usize,
}

impl Copier<'_> {
    /// Copies a file, or a directory recursively. Returns `None` if `path` does not exist.
    fn copy(&mut self, path: &str, to: &Path, mode: Option<u32>) -> anyhow::Result<Option<()>> {
        let sandbox = self.sandbox;
        // Listing a regular file yields no entries.
        let files = sandbox.list(path)?;
        let is_file = || match sandbox.read(path, 0) {
            // It is a directory.
            Err(error) if is_refused(&error) => Ok(false),
            read => read.map(|read| read.is_some()),
        };
        if files.as_ref().is_none_or(Vec::is_empty) && is_file()? {
            let has_contents = std::fs::metadata(to).is_ok_and(|it| it.is_file() && it.len() > 0);
            if !self.overwrites && has_contents && !is_descriptor(to) {
                confirm("", &format!("`{}` will be overwritten", to.display()))
                    .map_err(|error| CommandError::Conflict(error.to_string()))?;
            }
            // As with cp(1), an existing file keeps its permissions.
            let mut file = OutputFile::create(to, mode.filter(|_| !to.exists()).unwrap_or(0o666))?;
            return copy_file(sandbox, path, &mut file)?.map(|()| file.commit()).transpose();
        }
        let Some(files) = files else { return Ok(None) };
        // The owner needs access to fill the directory.
        let created = DirBuilder::new().recursive(true).mode(mode.unwrap_or(0o777) | 0o700).create(to);
        created.with_context(|| format!("could not create `{}`", to.display()))?;
        let mut names = BTreeSet::new();
        for file in &files {
            let name = file.path.rsplit('/').next().unwrap_or_default();
            ensure!(is_name(name), "the agent lists a file with the name `{name}`");
            let entry = format!("{}/{name}", path.trim_end_matches('/'));
            // The agent replaces invalid UTF-8 in a name, so the name is not found, or collides with another name.
            let copied = match file.mode.chars().next() {
                _ if !names.insert(name) => Ok(None),
                Some('-' | 'd') => self.copy(&entry, &to.join(name), permissions(&file.mode)),
                // For other symlinks, the listing shows the target's mode.
                Some('l') => Err(anyhow::anyhow!("it is a dangling or cyclic symlink")),
                _ => Err(anyhow::anyhow!("it is a FIFO, a socket or a device")),
            };
            let reason = match copied {
                Ok(Some(())) => continue,
                Ok(None) if name.contains(char::REPLACEMENT_CHARACTER) => {
                    "its name is not UTF-8; copy it with `mesos exec TASK -- tar c DIRECTORY`".to_owned()
                }
                Ok(None) => "it no longer exists".to_owned(),
                Err(error) if affects_one_entry(&error) => format!("{error:#}"),
                Err(error) => return Err(error),
            };
            eprintln!("mesos: skipped `{}`: {reason}", entry.trim_start_matches('/'));
            self.n_skipped += 1;
        }
        Ok(Some(()))
    }
}

/// Returns whether the other entries of a directory can still be copied after `error`. They cannot if the agent is
/// unreachable or the user has declined a prompt.
fn affects_one_entry(error: &anyhow::Error) -> bool {
    match error.downcast_ref::<mesos_client::Error>() {
        // The agent responds with 500 if it cannot read a file.
        Some(error) => matches!(error, mesos_client::Error::Api { status: 500, .. }),
        None => is_refused(error) || !error.is::<CommandError>(),
    }
}

/// Returns whether the agent refused a read because the path is a directory or leaves the sandbox.
fn is_refused(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(CommandError::Usage(_)))
}

/// Returns `None` if the file does not exist.
fn copy_file(sandbox: &Sandbox, path: &str, to: &mut impl Write) -> anyhow::Result<Option<()>> {
    // Get the size first, to detect a truncated download.
    let Some((size, _)) = sandbox.read(path, u64::MAX >> 1)? else { return Ok(None) };
    let Some(file) = sandbox.open(path)? else { return Ok(None) };
    // The file may grow during the copy.
    let mut file = file.take(size);
    if let Err(error) = std::io::copy(&mut file, to).and_then(|_| to.flush())
        && error.kind() != std::io::ErrorKind::UnexpectedEof
    {
        return Err(error).with_context(|| format!("could not copy `{path}`"));
    }
    let copied = size - file.limit();
    ensure!(copied == size, "lost the connection after {copied} of the {size} bytes of `{path}`");
    Ok(Some(()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_are_parsed_without_special_bits() {
        let parsed = ["-rw-------", "drwxr-xr-x", "-rwsr-Sr-T", "-"].map(permissions);
        assert_eq!(parsed, [Some(0o600), Some(0o755), Some(0o744), None]);
    }
}
