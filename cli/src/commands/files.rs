//! `mesos files`: what is in the sandbox of a task.

use std::io::ErrorKind;
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;

use super::sandbox::one;
use crate::client::ClusterFlags;
use crate::output::{Rows, now, number, print, span};
use crate::refusal::Refusal;

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos files web                  the files of the task web
  mesos files web:logs             those in its directory logs
  mesos files web:logs/a.txt       the contents of a file

Exits with 3 if there is no such task or file.")]
pub(crate) struct FilesFlags {
    /// A task by its name or id, and a path in its sandbox.
    #[arg(value_name = "TASK[:PATH]")]
    file: String,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(crate) fn run(flags: FilesFlags) -> anyhow::Result<ExitCode> {
    let client = flags.cluster.client()?;
    let (task, path) = flags.file.split_once(':').unwrap_or((&flags.file, ""));
    let task = one(&client, task)?;
    let sandbox = task.sandbox(&client)?;
    let files = sandbox.list(path)?.filter(|files| !files.is_empty());
    if let Some(files) = files {
        let heads = vec![("MODE", false), ("USER", false), ("SIZE", true), ("AGE", false), ("NAME", false)];
        let row = |file: &super::sandbox::File| {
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
        return Err(Refusal::NotFound(format!("task {} has no file `{path}`", task.id)).into());
    };
    match std::io::copy(&mut file, &mut std::io::stdout().lock()) {
        // Nobody reads any more: `mesos files web:log | head`.
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error).context("lost the connection"),
        _ => Ok(ExitCode::SUCCESS),
    }
}
