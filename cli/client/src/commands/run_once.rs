//! `mesos run --one-off`: a one-off command with the image, volumes and network of a service.

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use mesos_api::built_in::OWN_COMMAND;
use mesos_api::wait_status::shell_status_in;
use mesos_services_api::stacks::{Change, Outcome, StackStatus};
use nix::poll::{PollFd, PollFlags, poll};

use super::services::why;
use crate::commands::services::api::{NOT_A_SCHEDULER, Services};
use crate::commands::services::apply::{DeploymentFlags, request};
use crate::commands::services::follow::is_transient;
use crate::commands::{exec, logs};
use crate::error::CommandError;
use crate::task_io::SessionOptions;

const EXPLAIN_AFTER: Duration = Duration::from_secs(5);
/// How many milliseconds a parent has to close an empty pipe.
const EOF_WAIT_MS: u16 = 2000;

/// Exits with the status of the command.
pub(crate) fn run(service: String, command: Vec<String>, go: &DeploymentFlags) -> anyhow::Result<ExitCode> {
    let services = go.services()?;
    let with_input = !go.change.dry_run && may_have_input();
    let change = request(Change::RunOnce { service, command, with_input });
    if go.change.dry_run {
        return go.apply(&services, change);
    }
    if with_input && !go.wait {
        let why =
            "with --no-wait, the command would not get this input; leave that flag out, or add `< /dev/null`";
        bail!(CommandError::Usage(why.to_owned()));
    }
    let id = services.apply(&change)?.stacks.into_keys().next().context(NOT_A_SCHEDULER)?;
    eprintln!("running as {id}");
    if !go.wait {
        eprintln!("`mesos logs {id}` shows its output, and `mesos rm {id}` removes it");
        return Ok(ExitCode::SUCCESS);
    }
    let result = if with_input {
        eprintln!(
            "it reads this stdin, and stops with this command; with `< /dev/null` it would run on its own"
        );
        run_with_input(&services, &id, go)
    } else {
        eprintln!("Ctrl-C leaves it running; `mesos rm {id}` stops it");
        attend(&services, &id, go)
    };
    services
        .apply(&request(Change::Remove(vec![id.clone()])))
        .with_context(|| format!("could not remove {id}"))?;
    result
}

/// Returns whether stdin is a file, or a pipe that is not at its end.
fn may_have_input() -> bool {
    let stdin = std::io::stdin();
    let file = stdin.as_fd().try_clone_to_owned().map(File::from);
    let Ok(metadata) = file.and_then(|file| file.metadata()) else { return false };
    if metadata.file_type().is_char_device() {
        // A terminal, or `/dev/null`.
        return false;
    }
    let mut polled = [PollFd::new(stdin.as_fd(), PollFlags::POLLIN)];
    let is_closed =
        poll(&mut polled, EOF_WAIT_MS) == Ok(1) && polled[0].revents() == Some(PollFlags::POLLHUP);
    !is_closed
}

/// Runs the command of the waiting service `id` in a session, which has this process's stdin and stdout.
fn run_with_input(services: &Services, id: &str, go: &DeploymentFlags) -> anyhow::Result<ExitCode> {
    if let Some(Outcome::Failed { failure, .. }) = wait_until_started(services, id, go.timeout)?.outcome {
        bail!("{failure}: {}", failure.fault.as_ref().map_or("", |fault| &fault.message));
    }
    let task = exec::running(&services.client, &format!("service:{id}"))?;
    let options = SessionOptions { input: true, ..SessionOptions::default() };
    exec::run_in(&services.client, &task, &[OWN_COMMAND.to_owned()], options)
}

fn attend(services: &Services, id: &str, go: &DeploymentFlags) -> anyhow::Result<ExitCode> {
    wait_until_started(services, id, go.timeout)?;
    let shown = logs::follow(go.change.cluster().clone(), format!("service:{id}"));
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

/// Waits until the one-off service `id` runs or has ended. Meanwhile, it prints why no agent takes it.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub(crate) fn wait_until_started(
    services: &Services,
    id: &str,
    timeout: Duration,
) -> anyhow::Result<StackStatus> {
    let (begin, mut shown) = (Instant::now(), None);
    wait_until(services, id, timeout, |status| {
        let has_started = status.outcome.is_some() || status.services.values().any(|it| it.running > 0);
        if !has_started && shown.is_none() && begin.elapsed() > EXPLAIN_AFTER {
            shown = why::obstacle(services, id);
            shown.iter().for_each(|reason| eprintln!("{id} is not placed yet: {reason}"));
        }
        has_started
    })
}

fn wait_until(
    services: &Services,
    id: &str,
    timeout: Duration,
    mut holds: impl FnMut(&StackStatus) -> bool,
) -> anyhow::Result<StackStatus> {
    let status = crate::poll::until(timeout, || match services.stack(id, Some(1)) {
        Err(error) if !is_transient(&error) => Err(error),
        status => Ok(status.ok().filter(&mut holds)),
    });
    Ok(status?
        .ok_or_else(|| CommandError::TimedOut(format!("{id} did not start in time; see `mesos status`")))?)
}
