//! `mesos apps run`: a one-off command with the image, volumes and network of a service.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context;
use mesos_agent::wait_status::shell_status_in;
use mesos_services::stacks::{Change, Outcome, StackStatus};

use super::api::{NOT_A_SCHEDULER, Services};
use super::apply::{DeploymentFlags, request};
use super::follow::is_transient;
use crate::commands::logs;
use crate::error::CommandError;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Exits with the status of the command.
pub(super) fn run(name: &str, command: Vec<String>, go: &DeploymentFlags) -> anyhow::Result<ExitCode> {
    let services = go.services()?;
    let change = request(Change::RunOnce { service: services.find(name)?.id().to_owned(), command });
    if go.change.dry_run {
        return go.apply(&services, change);
    }
    let id = services.apply(&change)?.stacks.into_keys().next().context(NOT_A_SCHEDULER)?;
    eprintln!("running as {id}");
    if !go.wait {
        eprintln!("`mesos logs app:{id}` shows its output, and `mesos apps remove {id}` removes it");
        return Ok(ExitCode::SUCCESS);
    }
    let result = attend(&services, &id, go);
    services
        .apply(&request(Change::Remove(vec![id.clone()])))
        .with_context(|| format!("could not remove {id}"))?;
    result
}

fn attend(services: &Services, id: &str, go: &DeploymentFlags) -> anyhow::Result<ExitCode> {
    let has_started =
        |it: &StackStatus| it.outcome.is_some() || it.services.values().any(|it| it.running > 0);
    wait_until(services, id, go.timeout, has_started)?;
    let shown = logs::follow(go.change.cluster().clone(), format!("app:{id}"));
    match wait_until(services, id, Duration::MAX, |it| it.outcome.is_some())?.outcome {
        Some(Outcome::Good) => shown,
        Some(Outcome::Failed { failure, .. }) => {
            let message = failure.fault.as_ref().map_or("", |it| &it.message);
            shell_status_in(message)
                .filter(|it| *it != 0)
                .map(ExitCode::from)
                .with_context(|| format!("{failure}: {message}"))
        }
        _ => Err(CommandError::Conflict(format!("{id} was changed, or a restore is pending")).into()),
    }
}

#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
fn wait_until(
    services: &Services,
    id: &str,
    timeout: Duration,
    holds: impl Fn(&StackStatus) -> bool,
) -> anyhow::Result<StackStatus> {
    let begin = Instant::now();
    while begin.elapsed() < timeout {
        match services.stack(id, Some(1)) {
            Ok(status) if holds(&status) => return Ok(status),
            Err(error) if !is_transient(&error) => return Err(error),
            _ => std::thread::sleep(POLL_INTERVAL),
        }
    }
    Err(CommandError::TimedOut(format!("{id} did not start in time; see `mesos status`")).into())
}
