//! `mesos run --one-off`: a one-off command with the image, volumes and network of a service.

use std::io::{IsTerminal, Read};
use std::os::fd::AsFd;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use mesos_api::wait_status::shell_status_in;
use mesos_services_api::stacks::{Change, Outcome, StackStatus};
use nix::poll::{PollFd, PollFlags, poll};

use super::services::why;
use crate::commands::logs;
use crate::commands::services::api::{NOT_A_SCHEDULER, Services};
use crate::commands::services::apply::{DeploymentFlags, request};
use crate::commands::services::follow::is_transient;
use crate::error::CommandError;

const EXPLAIN_AFTER: Duration = Duration::from_secs(5);
/// How many milliseconds a parent has to close an empty pipe.
const EOF_WAIT_MS: u16 = 2000;

/// Exits with the status of the command.
pub(crate) fn run(service: String, command: Vec<String>, go: &DeploymentFlags) -> anyhow::Result<ExitCode> {
    let services = go.services()?;
    let change = request(Change::RunOnce { service, command });
    if go.change.dry_run {
        return go.apply(&services, change);
    }
    if may_have_input() {
        let why = "the command would not get this input; use `mesos exec`, which passes it on, or add `< /dev/null`";
        bail!(CommandError::Usage(why.to_owned()));
    }
    let id = services.apply(&change)?.stacks.into_keys().next().context(NOT_A_SCHEDULER)?;
    eprintln!("running as {id}");
    if !go.wait {
        eprintln!("`mesos logs {id}` shows its output, and `mesos rm {id}` removes it");
        return Ok(ExitCode::SUCCESS);
    }
    eprintln!("Ctrl-C leaves it running; `mesos rm {id}` stops it");
    let result = attend(&services, &id, go);
    services
        .apply(&request(Change::Remove(vec![id.clone()])))
        .with_context(|| format!("could not remove {id}"))?;
    result
}

/// Returns whether stdin is redirected, and not at its end. A command such as `cat > file` would take lost input for none.
fn may_have_input() -> bool {
    let stdin = std::io::stdin();
    if stdin.is_terminal() {
        return false;
    }
    let is_readable = poll(&mut [PollFd::new(stdin.as_fd(), PollFlags::POLLIN)], EOF_WAIT_MS) == Ok(1);
    if !is_readable {
        return true;
    }
    stdin.lock().read(&mut [0]).is_ok_and(|n| n > 0)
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
