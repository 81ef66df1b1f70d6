//! What commands need to know about the files of a job, and their removal from the masters.

use std::fs;
use std::path::Path;

use anyhow::{Context, bail};
use mesos_batch_api::{Job, JobRow, JobView, Output, Shipment};
use mesos_batch_shipping::protocol::{ArchiveName, DISCARDED, INPUT};
use mesos_batch_shipping::{Remote, ShipError, is_results_directory};

use super::Marker;
use crate::commands::jobs::session::QueueSession;
use crate::commands::submit::results::{LOST, Receipt, Results, is_superseded};
use crate::commands::submit::stages::next_sequence;
use crate::error::CommandError;

pub(crate) fn has_stored_files(queue: &QueueSession, shipment: &Shipment) -> Result<bool, ShipError> {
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
    if let Some(shipment) = job.spec.shipment.as_ref().filter(|it| it.id == 0 && job.spec.returns_output()) {
        eprintln!(
            "the job's files were not fetched: only its submitter, {}, can fetch them",
            shipment.namespace
        );
    }
}

/// Reminds a user who resumes or retries a job that it does not see later edits.
pub(crate) fn mention_old_copy(job: &Job) {
    if job.spec.runs_in_copy() {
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
        let refusal =
            |why| CommandError::Conflict(format!("job {id} cannot be requeued: {why}; submit it again"));
        if !has_marker && is_superseded(job) {
            bail!(refusal(format!("another job has taken over `{name}`")));
        } else if job.spec.runs_in_copy() && !remote.has(INPUT)? {
            bail!(refusal(LOST.to_owned()));
        }
        for dependency in &shipment.after {
            if !Remote::new(queue, dependency.id).has(INPUT)? {
                bail!(refusal(format!("the masters no longer have the files of job {}", dependency.job)));
            }
        }
    }
    mention_old_copy(job);
    Ok(())
}

/// Returns whether the output in `results` may be from an earlier attempt than the row's.
pub(crate) fn has_stale_output(job: &Job, results: &Path, row: &JobRow) -> anyhow::Result<bool> {
    let Some(shipment) = job.spec.shipment.as_ref().filter(|_| row.restarts > 0) else { return Ok(false) };
    let Some(marker) = Marker::read(&shipment.marker(results))? else { return Ok(false) };
    let is_fetched = row.state.is_terminal() && row.n_archives > 0 && marker.has_files_of(row);
    Ok(!is_fetched && job.spec.returns_output())
}

/// Creates the results directory again if the job was submitted from the current directory, and it has been removed.
pub(crate) fn recreate_results(job: &Job) -> anyhow::Result<()> {
    let (Some(shipment), Output::Directory(name)) = (&job.spec.shipment, &job.output) else { return Ok(()) };
    let directory = Path::new(name);
    // The job may be another user's, who must not choose where this user writes.
    let is_here = is_results_directory(directory)
        && nix::unistd::gethostname().is_ok_and(|it| it.to_string_lossy() == job.submit_host)
        && std::env::current_dir().is_ok_and(|it| it == Path::new(job.submit_directory()));
    if is_here
        && !directory.exists()
        && let Some(_lock) = Results::lock(directory)?
    {
        eprintln!(
            "warning: {name:?} is not here; it gets what the masters still have, and no --output is copied into place"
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
            mode: shipment.mode,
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
