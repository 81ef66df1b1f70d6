//! `mesos volumes export` and `import`: a one-off service mounts the volume, and an exec session streams it.

use std::io::IsTerminal;
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use mesos_api::built_in::volume::{EXPORT, IMPORT};
use mesos_services::spec::parse_persistence_id;
use mesos_services::stacks::Change;
use serde_json::json;

use crate::commands::apps::api::NOT_A_SCHEDULER;
use crate::commands::apps::run_once::wait_until;
use crate::commands::apps::{DeploymentFlags, Services, request};
use crate::commands::exec::running;
use crate::error::CommandError;
use crate::task_io::{SessionOptions, exec_session};

#[derive(Args, Debug, Clone)]
pub(super) struct CopyFlags {
    /// The volume's stack and its name in the Compose file, such as shop/data, or its ID.
    #[arg(value_name = "STACK/NAME")]
    volume: String,
    #[command(flatten)]
    go: DeploymentFlags,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Direction {
    Export,
    Import,
}

pub(super) fn run(flags: &CopyFlags, direction: Direction) -> anyhow::Result<ExitCode> {
    let (go, write) = (&flags.go, direction == Direction::Import);
    let usage = |why: &str| Err(CommandError::Usage(why.to_owned()).into());
    if !go.wait {
        return usage("a copy needs this command until it has ended, so it cannot take --no-wait");
    }
    if if write { std::io::stdin().is_terminal() } else { std::io::stdout().is_terminal() } {
        return usage(if write { "add `< FILE.tar`, or a pipe" } else { "add `> FILE.tar`, or a pipe" });
    }
    let services = go.services()?;
    let volume = match (parse_persistence_id(&flags.volume), flags.volume.rsplit_once('/')) {
        (Some((stack, name)), _) => format!("{stack}/{name}"),
        (None, Some((stack, name))) => format!("{}/{name}", services.find_group(stack)?),
        (None, None) => {
            return usage("name the volume with its stack, such as shop/data; `mesos volumes` lists them");
        }
    };
    let plan = if write { "its contents will be replaced" } else { "it will be written to stdout" };
    go.change.confirm(&format!("{volume}: {plan}"), write)?;
    let opened = services.apply(&request(Change::OpenVolume { volume: volume.clone(), write }))?;
    let id = opened.stacks.into_keys().next().context(NOT_A_SCHEDULER)?;
    eprintln!("{volume}: mounting it in {id}; after Ctrl-C, remove that with `mesos apps remove`");
    let copied = stream(&services, &id, go, write);
    let removed = services.apply(&request(Change::Remove(vec![id.clone()])));
    let n_bytes = copied.with_context(|| format!("could not copy {volume}"))?;
    removed.with_context(|| format!("could not remove {id}"))?;
    eprintln!("{volume}: {} {}", if write { "imported" } else { "exported" }, HumanBytes(n_bytes));
    Ok(ExitCode::SUCCESS)
}

/// Returns the size of the archive.
fn stream(services: &Services, id: &str, go: &DeploymentFlags, write: bool) -> anyhow::Result<u64> {
    let status = wait_until(services, id, go.timeout, |it| {
        it.outcome.is_some() || it.services.values().any(|it| it.running > 0)
    })?;
    anyhow::ensure!(status.outcome.is_none(), "its container has failed; see `mesos tasks app:{id}`");
    let task = running(&services.client, &format!("app:{id}"))?;
    let command = [if write { IMPORT } else { EXPORT }];
    let run = json!({"run": {"framework_id": task.framework_id, "task_id": task.id, "command": command}});
    let progress =
        ProgressBar::new_spinner().with_style(ProgressStyle::with_template("{bytes}  {bytes_per_sec}")?);
    let options =
        SessionOptions { input: write, progress: Some(progress.clone()), ..SessionOptions::default() };
    let code = exec_session(&task.endpoints(&services.client)?, &run, options);
    progress.finish_and_clear();
    anyhow::ensure!(code? == ExitCode::SUCCESS, "the copy has failed");
    Ok(progress.position())
}
