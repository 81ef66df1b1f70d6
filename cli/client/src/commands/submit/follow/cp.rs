//! `mesos cp JOB`: fetches the files that a job has so far.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use mesos_batch_api::{Filter, Job, JobRef, JobView, Output, Query, Watch};
use mesos_batch_shipping::Remote;

use super::delivery::Delivery;
use super::{check_delivered, collect_predecessors};
use crate::client::Client;
use crate::commands::jobs::describe::overall_state;
use crate::commands::jobs::session::{QueueSession, with_history};
use crate::commands::submit::results::{Results, is_superseded, local_directory};
use crate::commands::submit::shipments::{discard, stored_archives};
use crate::error::CommandError;
use crate::names::Scope;
use crate::output::{counted, outln};

/// How many saves of a running job are tried, if each is replaced during its download.
const SAVE_ATTEMPTS: usize = 3;

/// Fetches what this user has not collected of any job, before the cluster is deleted.
///
/// # Errors
///
/// Fails if the queue does not answer, or if any files could not be fetched. Each job's reason goes to stderr.
pub fn fetch_remaining(master: &Client) -> anyhow::Result<()> {
    let queue = &QueueSession::patient(master);
    let query = Query { is_newest_first: false, ..with_history(Filter::default()) };
    let mut n_lost = 0;
    for JobView { job, .. } in queue.retry(|| queue.api.query_all(&query))?.jobs {
        if let Err(error) = fetch_rest(queue, &job) {
            eprintln!("job {}: {error:#}", job.id);
            n_lost += 1;
        }
    }
    ensure!(
        n_lost == 0,
        "the files of {} could not be fetched, and stay in the cluster's directory",
        counted(n_lost.into(), "job")
    );
    Ok(())
}

/// The masters keep the files of a failed job for a retry, so they may all be here already.
fn fetch_rest(queue: &QueueSession, job: &Job) -> anyhow::Result<()> {
    let (Some(shipment), Output::Directory(name)) = (&job.spec.shipment, &job.output) else { return Ok(()) };
    if !job.spec.returns_output() || is_superseded(job) || stored_archives(queue, shipment.id)?.is_empty() {
        return Ok(());
    }
    let mut results = open_destination(job, Path::new(name), None)?;
    let n_bytes_before = results.journal.n_bytes;
    let n_files = fetch_into(queue, &queue.view(job.id.into())?, &mut results)?;
    if n_files > 0 || results.journal.n_bytes > n_bytes_before {
        report(n_files, &results);
    }
    Ok(())
}

fn report(n_files: usize, results: &Results) {
    outln!("fetched {} to {}", counted(n_files as f64, "file"), results.directory.display());
}

/// Fetches to the directory that the job was submitted from, or only its results to `to`. Then deletes the masters' copy if
/// `discards`.
pub(crate) fn fetch(
    queue: &QueueSession,
    word: &str,
    to: Option<PathBuf>,
    discards: bool,
) -> anyhow::Result<()> {
    let scope = if to.is_some() && !discards { Scope::Anywhere } else { Scope::Here };
    let view = queue.view(queue.resolve_in(scope, word)?.id.into())?;
    let job = &view.job;
    let id = job.id;
    let missing = || {
        CommandError::NotFound(format!(
            "the masters have no files of job {id} for you: it ran without a copy, or they were fetched or have expired"
        ))
    };
    let (Some(shipment), Output::Directory(name)) = (&job.spec.shipment, &job.output) else {
        bail!(missing())
    };
    if shipment.is_hidden() && job.spec.returns_output() {
        let submitter = &shipment.namespace;
        bail!(CommandError::NotAllowed(format!(
            "only the submitter of job {id}, {submitter}, can fetch its files"
        )));
    }
    if to.is_some() && shipment.continues_sweep && word.trim_start_matches("job:").parse::<JobRef>().is_err()
    {
        bail!(CommandError::Conflict(format!(
            "job {id} ran only the rest of `{word}`. Copy `{name}` from {}, or give the ID to get only the files of this job",
            job.submit_directory()
        )));
    }
    if Remote::new(queue, shipment.id).records()?.is_empty() {
        bail!(missing());
    }
    if discards && !overall_state(&view).is_terminal() {
        bail!(CommandError::Conflict(format!("job {id} has not ended; fetch its files without --release")));
    }
    let mut results = open_destination(job, Path::new(name), to)?;
    let n_files = fetch_into(queue, &view, &mut results)?;
    report(n_files, &results);
    if discards {
        discard(queue, shipment.id, &results.directory)?;
    }
    Ok(())
}

/// Locks the job's own results directory, or else the directory `name` in `to`.
fn open_destination(job: &Job, name: &Path, to: Option<PathBuf>) -> anyhow::Result<Results> {
    let id = job.id;
    if let Some(root) = &to {
        fs::create_dir_all(root).with_context(|| format!("cannot create {}", root.display()))?;
    }
    let elsewhere = to.zip(name.file_name()).map(|(root, name)| root.join(name));
    let Some(directory) = elsewhere.or_else(|| local_directory(job)) else {
        bail!(CommandError::Usage(format!(
            "the results directory of job {id} is not here, or another job has taken it over; name a directory, as in `mesos cp {id} .`"
        )));
    };
    let Some(mut results) = Results::lock(&directory)? else {
        bail!(CommandError::Conflict(format!("another process is fetching to `{}`", directory.display())));
    };
    if results.is_of(job) {
        return Ok(results);
    }
    if results.job.is_some() || results.foreign_entry()?.is_some() {
        bail!(CommandError::Conflict(format!(
            "`{}` has other results than those of job {id}; name another directory",
            directory.display()
        )));
    }
    results.adopt(job)?;
    Ok(results)
}

/// Delivers the tasks that have ended, and fetches the saves of the others. Returns the number of files.
fn fetch_into(queue: &QueueSession, view: &JobView, results: &mut Results) -> anyhow::Result<usize> {
    let id = view.job.id;
    collect_predecessors(queue, &view.job, results)?;
    let mut delivery = Delivery::new(queue, &view.job, results);
    let mut watch = Watch { id, ..Watch::default() };
    loop {
        let progress = queue.watch(&watch)?;
        delivery.deliver(&progress.results)?;
        watch.cursor = progress.cursor;
        if progress.is_done || progress.results.is_empty() {
            break;
        }
    }
    delivery.deliver_unseen(view)?;
    check_delivered(id, &delivery.undelivered)?;
    let Delivery { fetcher: Some(mut fetcher), results, .. } = delivery else { return Ok(0) };
    // A task that was delivered meanwhile keeps its result.
    let view = &queue.view(id.into())?;
    let is_running = |index: u32| match view.job.spec.array {
        Some(_) => view.indices.iter().any(|(state, tasks)| !state.is_terminal() && tasks.contains(index)),
        None => !overall_state(view).is_terminal(),
    };
    for _ in 0..SAVE_ATTEMPTS {
        if fetcher
            .fetch_saves(|index| is_running(index) && !results.journal.succeeded.contains(index), results)?
        {
            results.check_present(id)?;
            return Ok(fetcher.n_files);
        }
    }
    bail!(
        "job {id} replaces its saves faster than they can be downloaded, so only a part is here; repeat this, or use `mesos wait {id}`"
    )
}
