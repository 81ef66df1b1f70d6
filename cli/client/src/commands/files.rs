//! `mesos files`: lists and prints files in a task's sandbox.

use std::io::ErrorKind;
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;

use crate::client::ClusterFlags;
use crate::error::CommandError;
use crate::names::{sandbox_task, split_path};
use crate::output::{Rows, now, number, print, span};
use crate::terminal::TaskOutput;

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
    cluster: ClusterFlags,
}

pub(crate) fn run(flags: FilesFlags) -> anyhow::Result<ExitCode> {
    let client = flags.cluster.client()?;
    let (task, path) = split_path(&client, &flags.file).unwrap_or((&flags.file, ""));
    let task = sandbox_task(&client, task)?;
    let sandbox = task.sandbox(&client)?;
    let files = sandbox.list(path)?.filter(|files| !files.is_empty());
    if let Some(files) = files {
        let heads = vec![("MODE", false), ("USER", false), ("SIZE", true), ("AGE", false), ("NAME", false)];
        let row = |file: &crate::task_io::sandbox::File| {
            let name = file.path.rsplit('/').next().unwrap_or_default();
            let name = if file.mode.starts_with('d') { format!("{name}/") } else { name.to_owned() };
            vec![
                file.mode.clone(),
                file.uid.clone(),
                number(file.size as f64),
                span(now() - file.mtime),
                name,
            ]
        };
        print(&Rows::new(heads, true).lines(&files.iter().map(row).collect::<Vec<_>>()));
        return Ok(ExitCode::SUCCESS);
    }
    let Some(mut file) = sandbox.open(path)? else {
        return Err(CommandError::NotFound(format!("task {} has no file `{path}`", task.id)).into());
    };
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
