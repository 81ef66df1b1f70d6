//! What commands need to know about the files of a job, and their removal from the masters.

use std::fs;
use std::path::Path;

use anyhow::{Context, bail};
use mesos_batch_api::{Job, JobRow, JobView, Output, Shipment};
use mesos_batch_shipping::protocol::{ArchiveName, DISCARDED, INPUT, SHARED};
use mesos_batch_shipping::{Remote, ShipError, is_results_directory};

use super::Marker;
use crate::commands::jobs::session::QueueSession;
use crate::commands::submit::results::{LOST, Receipt, Results, is_superseded};
use crate::commands::submit::stages::next_sequence;
use crate::error::CommandError;

pub(super) fn has_stored_files(queue: &QueueSession, shipment: &Shipment) -> Result<bool, ShipError> {
    let records = Remote::new(queue, shipment.id).records()?;
    Ok(records.iter().any(|it| ArchiveName::parse(it).is_some()) && !records.iter().any(|it| it == DISCARDED))
}

/// Tells a user who has waited outside the job's directory about its files.
pub(crate) fn mention_unfetched(queue: &QueueSession, job: &Job) {
    // A viewer may wait for a job, but has no shipments.
    if job.spec.shipment.as_ref().is_some_and(|it| has_stored_files(queue, it).unwrap_or(false)) {
        eprintln!("the job's files were not fetched by this command; `mesos cp {} DIR` does that", job.id);
    }
}

/// Tells a user who has waited for another submitter's job that its files have not come here.
pub(crate) fn mention_foreign(job: &Job) {
    if let Some(shipment) = job.spec.shipment.as_ref().filter(|it| it.id == 0 && it.is_uploaded) {
        eprintln!(
            "the job's files were not fetched: only its submitter, {}, can fetch them",
            shipment.namespace
        );
    }
}

/// Reminds a user who resumes or retries a job that it does not see later edits.
pub(crate) fn mention_old_copy(queue: &QueueSession, job: &Job) {
    if runs_in_copy(queue, job) {
        eprintln!("job {} uses the directory as it was shipped; only a new job sees later edits", job.id);
    }
}

/// Fails if a job that has ended could not start again, or could not return its files. Otherwise says which directory it uses.
pub(crate) fn check_retry(queue: &QueueSession, view: &JobView) -> anyhow::Result<()> {
    let (job, id) = (&view.job, view.job.id);
    // The queue refuses another user's job.
    if let (Some(shipment), Output::Directory(name)) = (&job.spec.shipment, &job.output)
        && shipment.id != 0
    {
        let (remote, original) =
            (Remote::new(queue, shipment.id), Path::new(job.submit_directory()).join(name));
        let has_marker = [Path::new(name), &original].iter().any(|it| shipment.marker(it).exists());
        let is_lost = shipment.is_uploaded && !remote.has(INPUT)?;
        let refusal =
            |why| CommandError::Conflict(format!("job {id} cannot be requeued: {why}; submit it again"));
        if !has_marker && is_superseded(job) {
            bail!(refusal(format!("another job has taken over `{name}`")));
        } else if is_lost && !has_marker {
            bail!(refusal(LOST.to_owned()));
        } else if is_lost {
            eprintln!(
                "warning: the masters no longer have the directory of job {id}; run `mesos wait {id}` to ship it again"
            );
        }
    }
    mention_old_copy(queue, job);
    Ok(())
}

/// Returns whether the output in `results` may be from an earlier attempt than the row's.
pub(crate) fn has_stale_output(
    queue: &QueueSession,
    job: &Job,
    results: &Path,
    row: &JobRow,
) -> anyhow::Result<bool> {
    let Some(shipment) = job.spec.shipment.as_ref().filter(|_| row.restarts > 0) else { return Ok(false) };
    let Some(marker) = Marker::read(&shipment.marker(results))? else { return Ok(false) };
    let is_fetched = row.state.is_terminal() && row.n_archives > 0 && marker.has_files_of(row);
    Ok(!is_fetched && runs_in_copy(queue, job))
}

/// Returns false if that is unknown.
pub(crate) fn runs_in_copy(queue: &QueueSession, job: &Job) -> bool {
    let remote = job.spec.shipment.as_ref().map(|it| Remote::new(queue, it.id));
    remote.is_some_and(|it| matches!((it.has(INPUT), it.has(SHARED)), (Ok(true), Ok(false))))
}

/// Notes in the job's receipt what the masters forget when they discard its files.
pub(crate) fn record_copy(queue: &QueueSession, job: &Job, results: &Path) -> anyhow::Result<()> {
    let Some(shipment) = job.spec.shipment.as_ref().filter(|it| it.id != 0) else { return Ok(()) };
    let remote = Remote::new(queue, shipment.id);
    if let Some(receipt) = Receipt::read(results)?.filter(|it| !it.ran_in_copy && !it.is_collected)
        && shipment.mode.ran_only_in_copies(remote.has(INPUT)?, remote.has(SHARED)?)
    {
        Receipt { ran_in_copy: true, ..receipt }.write(results)?;
    }
    Ok(())
}

/// Creates the results directory again if the job was submitted from the current directory, and it has been removed.
pub(crate) fn recreate_results(job: &Job) -> anyhow::Result<()> {
    let (Some(shipment), Output::Directory(name)) = (&job.spec.shipment, &job.output) else { return Ok(()) };
    let directory = Path::new(name);
    // The job may be another user's, who must not choose where this user writes.
    let is_here = is_results_directory(directory)
        && std::env::current_dir().is_ok_and(|it| it == Path::new(job.submit_directory()));
    if is_here
        && !directory.exists()
        && let Some(_lock) = Results::lock(directory)?
    {
        eprintln!(
            "warning: {name:?} was removed; it gets what the masters still have, and no --output is copied into place"
        );
        Marker::default().write(&shipment.marker(directory))?;
        let (id, outputs) = (Some(job.id), shipment.outputs.clone());
        // Its place is unknown, so the stages after it count as stale.
        let sequence = next_sequence()?;
        Receipt {
            id,
            submitted_at: job.submitted_at,
            sequence,
            outputs,
            is_recreated: true,
            ..Receipt::new()
        }
        .write(directory)?;
    }
    Ok(())
}

/// Discards the shipments of failed submissions, and of the collected jobs that had the results directory before `current`.
pub(crate) fn discard_unused(
    queue: &QueueSession,
    current: Option<&Shipment>,
    directory: &Path,
) -> anyhow::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let Some(id) = Shipment::id_of_marker(&path) else { continue };
        if current.is_some_and(|it| it.id == id) {
            continue;
        }
        let is_collected = Marker::read(&path)?.is_some_and(|it| it.is_collected);
        if is_collected || Remote::new(queue, id).archives()?.is_empty() {
            discard(queue, id, &path)?;
        }
    }
    Ok(())
}

/// The marker goes first: a marker without a shipment means that files have expired.
pub(crate) fn discard(queue: &QueueSession, shipment: u64, marker: &Path) -> anyhow::Result<()> {
    if marker.exists() {
        fs::remove_file(marker).with_context(|| format!("cannot remove {}", marker.display()))?;
    }
    Ok(Remote::new(queue, shipment).mark(DISCARDED)?)
}
