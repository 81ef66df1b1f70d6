//! `mesos cp JOB`: fetches the files that a job has so far.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use mesos_batch_api::{Filter, Job, JobRef, JobView, Output, Query};
use mesos_batch_shipping::Remote;
use mesos_batch_shipping::protocol::DISCARDED;

use super::fetcher::Fetcher;
use crate::client::Client;
use crate::commands::jobs::describe::overall_state;
use crate::commands::jobs::session::{QueueSession, with_history};
use crate::commands::submit::results::{Receipt, Results, is_superseded, local_directory};
use crate::commands::submit::shipping::{Marker, discard, has_stored_files};
use crate::error::CommandError;
use crate::names::Scope;
use crate::output::{counted, outln};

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
        if let Err(error) = fetch_unless_collected(queue, &job) {
            eprintln!("job {}: {error:#}", job.id);
            n_lost += 1;
        }
    }
    ensure!(
        n_lost == 0,
        "the unfetched files of {} are deleted with the cluster",
        counted(n_lost.into(), "job")
    );
    Ok(())
}

fn fetch_unless_collected(queue: &QueueSession, job: &Job) -> anyhow::Result<()> {
    let Some(shipment) = job.spec.shipment.as_ref().filter(|_| job.spec.returns_output()) else {
        return Ok(());
    };
    // The masters keep the files of a failed job for a retry.
    let marker = local_directory(job).map(|it| Marker::read(&shipment.marker(&it))).transpose()?.flatten();
    if marker.is_some_and(|it| it.is_collected) || is_superseded(job) || !has_stored_files(queue, shipment)? {
        return Ok(());
    }
    fetch(queue, &job.id.to_string(), None, false)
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
    let (job, id) = (&view.job, view.job.id);
    let missing = || {
        CommandError::NotFound(format!(
            "the masters have no files of job {id} for you: it ran without a copy, or they were fetched or have expired"
        ))
    };
    let (Some(shipment), Output::Directory(name)) = (&job.spec.shipment, &job.output) else {
        bail!(missing())
    };
    if shipment.id == 0 && job.spec.returns_output() {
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
    if let Some(root) = &to {
        fs::create_dir_all(root).with_context(|| format!("cannot create {}", root.display()))?;
    }
    let elsewhere = to.zip(Path::new(name).file_name()).map(|(root, name)| root.join(name));
    let Some(directory) = elsewhere.or_else(|| local_directory(job)) else {
        bail!(CommandError::Usage(format!(
            "the results directory of job {id} is not here, or another job has taken it over; name a directory, as in `mesos cp {id} .`"
        )));
    };
    let Some(results) = Results::lock(&directory)? else {
        bail!(CommandError::Conflict(format!("another process is fetching to `{}`", directory.display())));
    };
    let marker = Marker::read(&shipment.marker(&directory))?;
    let receipt = Receipt::read(&directory)?;
    let is_own = receipt.as_ref().map_or(marker.is_some(), |it| it.is_of(job));
    if !is_own && (receipt.is_some() || results.any_output()?.is_some()) {
        bail!(CommandError::Conflict(format!(
            "`{}` has other results than those of job {id}; name another directory",
            directory.display()
        )));
    }
    // The masters delete discarded files with a delay. A second fetch could undo later changes.
    if marker.is_none() && receipt.is_some() && Remote::new(queue, shipment.id).has(DISCARDED)? {
        bail!(missing());
    }
    if !is_own {
        // Claims the directory, so that an interrupted copy can be repeated.
        Marker::default().write(&shipment.marker(&directory))?;
    }
    let n_files = Fetcher::new(queue, job, shipment, &directory, marker.unwrap_or_default())?.fetch_all()?;
    results.check_present(id)?;
    outln!("fetched {} to {}", counted(n_files as f64, "file"), directory.display());
    if discards {
        discard(queue, shipment.id, &shipment.marker(&directory))?;
    }
    Ok(())
}
