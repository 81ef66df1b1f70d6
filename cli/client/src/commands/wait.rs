//! `mesos wait`: waits for jobs, revisions and scheduled runs.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use mesos_api::names::Kind;
use mesos_batch_api::JobRef;
use mesos_services_api::stacks::{Outcome, Phase};

use super::job_show::row;
use super::jobs::session::QueueSession;
use super::services::{Services, follow};
use super::submit;
use crate::client::ClusterFlags;
use crate::error::CommandError;
use crate::names;
use crate::output::{captured, outln, record, span};
use crate::poll::{INTERVAL, poll, retry_during_outage};

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos wait train                           wait for a job of `mesos submit --detach`, and fetch its results
  mesos wait shop                            wait until the stack's latest revision has ended, and its services are up
  mesos run report && mesos wait report      wait for the run of a scheduled service

Exits as `mesos submit` does for the first job that fails, and as `mesos deploy` does for a revision.")]
pub(crate) struct WaitFlags {
    /// Jobs, stacks or services.
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    /// How long to wait. On timeout the exit code is 7, and nothing is stopped. By default there is no limit.
    #[arg(long = "timeout", value_name = "DURATION", value_parser = crate::flags::duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    cluster: ClusterFlags,
}

pub(crate) fn run(flags: WaitFlags) -> anyhow::Result<ExitCode> {
    let Some(timeout) = flags.timeout else { return wait(&flags) };
    let names = Vec::from_iter(flags.names.iter().map(|name| crate::output::shell_word(name))).join(" ");
    // A thread, so that the limit also covers long requests, outages and fetches. The next wait repeats an unfinished fetch.
    let (sender, receiver) = mpsc::sync_channel(1);
    std::thread::spawn(move || sender.send(wait(&flags)).is_ok());
    match receiver.recv_timeout(timeout) {
        Err(RecvTimeoutError::Timeout) => {
            let after = span(timeout.as_secs_f64());
            bail!(CommandError::TimedOut(format!(
                "timed out after {after}; `mesos wait {names}` waits again"
            )))
        }
        result => result.context("the wait has panicked")?,
    }
}

fn wait(flags: &WaitFlags) -> anyhow::Result<ExitCode> {
    let queue = QueueSession::patient(&flags.cluster.client()?);
    let objects = queue.retry(|| names::resolve_all(&queue.master, &flags.names, Kind::ALL))?;
    let (jobs, others): (Vec<_>, Vec<_>) = objects.into_iter().partition(|it| it.kind == Kind::Job);
    let mut views = Vec::new();
    for job in jobs {
        let job: JobRef = job.id.parse()?;
        if job.indices.is_some() {
            bail!(CommandError::Usage(format!("cannot wait for a part of an array; pass {}", job.id)));
        }
        views.push(queue.view(job)?);
    }
    // An error of one job must not keep the files of the next from being fetched.
    let (mut codes, mut first_error) = (Vec::new(), None);
    for view in &views {
        match submit::wait(&queue, &view.job) {
            Ok(code) => codes.push(code),
            Err(error) if first_error.is_some() => eprintln!("mesos: {error:#}"),
            Err(error) => first_error = Some(error),
        }
    }
    first_error.map_or(Ok(()), Err)?;
    if captured().is_some() {
        record(
            "jobs",
            &views
                .iter()
                .map(|it| Ok(row(&queue.view(it.job.id.into())?)))
                .collect::<anyhow::Result<Vec<_>>>()?,
        );
    }
    let services = Services::of(&queue.master);
    for object in others {
        if retry_during_outage(|| depends_on_revision(&services, &object.id))? {
            wait_for_recovery(&services, &object.id)?;
            follow::follow(&services, &follow::latest(&services, &object.id)?, Duration::MAX)?;
        }
        if services.row(&object.id)?.schedule.is_some() {
            wait_for_run(&services, &object.id)?;
        }
    }
    Ok(codes.into_iter().find(|code| *code != 0).unwrap_or(0).into())
}

/// Returns false for a scheduled service that its stack's latest revision has left alone. Its runs go on however that ends.
fn depends_on_revision(services: &Services, id: &str) -> anyhow::Result<bool> {
    let stack = services.stack(id, None)?;
    let is_scheduled = stack.services.get(id).is_some_and(|it| matches!(it.phase, Phase::Scheduled(_)));
    Ok(!is_scheduled || follow::latest_requested(&stack).is_some_and(|it| it.changes.contains_key(id)))
}

/// Waits while services of a good revision are down, and the scheduler is still trying to start them.
fn wait_for_recovery(services: &Services, id: &str) -> anyhow::Result<()> {
    let mut shown = BTreeSet::new();
    let is_recovering = || {
        let status = match services.stack(id, None) {
            Err(error) if follow::is_transient(&error) => return Ok(true),
            status => status?,
        };
        let Some(Outcome::Degraded(down)) = &status.outcome else { return Ok(false) };
        for id in down {
            if status.services.get(id).is_none_or(|it| it.phase != Phase::Degraded) {
                return Ok(false);
            } else if shown.insert(id.clone()) {
                eprintln!("{id}: waiting until it is up again; see `mesos why {id}`");
            }
        }
        Ok(true)
    };
    poll(Duration::MAX, INTERVAL, is_recovering, |it: &anyhow::Result<bool>| !matches!(it, Ok(true)))
        .map(drop)
}

/// Fails unless the active run, or else the last one, succeeds.
fn wait_for_run(services: &Services, id: &str) -> anyhow::Result<()> {
    let status = || {
        retry_during_outage(|| services.row(id))?
            .schedule
            .with_context(|| format!("{id} was changed or removed"))
    };
    let runs = poll(Duration::MAX, INTERVAL, status, |it| !it.as_ref().is_ok_and(|it| it.is_active))?.runs;
    let last = runs.last().with_context(|| format!("{id} has not run yet; `mesos run {id}` starts it"))?;
    ensure!(!last.has_failed, "the run of {id} failed; see `mesos logs {id}`");
    outln!("{id}: the run finished");
    Ok(())
}
