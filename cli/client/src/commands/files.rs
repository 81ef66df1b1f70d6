//! `mesos files`: lists and prints files in a task's sandbox.

use std::io::ErrorKind;
use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::Args;

use crate::client::ClusterFlags;
use crate::commands::task_names::{sandbox_task, split_path};
use crate::error::CommandError;
use crate::lists::{List, OutputFlags, age, amount, column, lines_of};
use crate::output::{number, print};
use crate::task_io::sandbox::File;
use crate::terminal::TaskOutput;

static FILES: List<File> = List {
    columns: &[
        column("MODE", |it| it.mode.clone()),
        column("USER", |it| it.uid.clone()),
        amount("SIZE", |it| number(it.size as f64)),
        column("AGE", |it| age(Some(it.mtime))),
        column("NAME", |it| {
            it.path.rsplit('/').next().unwrap_or_default().to_owned()
                + if it.mode.starts_with('d') { "/" } else { "" }
        }),
    ],
    ..List::of("files", &["path"])
};

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos files web                  list the sandbox of task web
  mesos files web:logs             list its logs directory
  mesos files web:logs/a.txt       print a file

Exits with 3 if there is no such task or file.")]
pub(crate) struct FilesFlags {
    /// A service, a job or a task, and optionally a path in its sandbox.
    #[arg(value_name = "TASK[:PATH]")]
    file: String,
    #[command(flatten)]
    form: OutputFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(crate) fn run(flags: FilesFlags) -> anyhow::Result<ExitCode> {
    let client = flags.cluster.client()?;
    let (task, path) = split_path(&client, &flags.file).unwrap_or((&flags.file, ""));
    let task = sandbox_task(&client, task)?;
    let sandbox = task.sandbox(&client)?;
    if let Some(files) = sandbox.list(path)?.filter(|files| !files.is_empty()) {
        print(&lines_of(&FILES, &files, &flags.form));
        return Ok(ExitCode::SUCCESS);
    }
    let Some(mut file) = sandbox.open(path)? else {
        bail!(CommandError::NotFound(format!("task {} has no file `{path}`", task.id)));
    };
    anyhow::ensure!(
        flags.form.is_table(),
        CommandError::Usage(format!("`{path}` is a file, which has no other format"))
    );
    match std::io::copy(&mut file, &mut TaskOutput::Stdout)
        .and_then(|_| std::io::Write::flush(&mut std::io::stdout()))
    {
        // Ignore a closed pipe, as in `mesos files web:log | head`.
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(error).context(format!("could not copy `{path}` to stdout"))
        }
        _ => Ok(ExitCode::SUCCESS),
    }
}
