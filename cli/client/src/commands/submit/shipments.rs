//! The submitter's way to the files on the masters.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, bail};
use mesos_batch_api::{Job, JobView, Output, Shipment};
use mesos_batch_shipping::batch::{BATCH_MEDIA_TYPE, Batch};
use mesos_batch_shipping::protocol::{ArchiveName, DISCARDED, INPUT, Operation, Reply, Request, StoreError};
use mesos_batch_shipping::{Remote, ShipError, Transport};

use super::results::is_superseded;
use crate::commands::jobs::session::QueueSession;
use crate::error::CommandError;
use crate::output::now;
use crate::poll::{OUTAGE_TIMEOUT, poll};
use crate::queue::Queue;

pub(super) const LOST: &str =
    "the masters no longer have its files: they were released, have expired, or were lost in a restore";
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How many connections a transfer uses.
const LANES: usize = 6;
/// How often a transfer reports its progress if stderr is not a terminal.
const REPORT_SECS: u64 = 10;
/// How long a repair may take before it is mentioned.
const QUIET_SECS: f64 = 3.0;

static IS_BATCH_REFUSED: AtomicBool = AtomicBool::new(false);

impl Transport for QueueSession {
    fn call(&self, requests: &[Request]) -> Result<Vec<Reply>, ShipError> {
        call_until_available(self, || send(&self.api, requests))
    }

    fn n_lanes(&self) -> usize {
        LANES
    }
}

/// Repeats a batch while the masters or their store are unavailable.
pub(crate) fn call_until_available(
    queue: &QueueSession,
    send: impl Fn() -> anyhow::Result<Vec<Reply>>,
) -> Result<Vec<Reply>, ShipError> {
    let send = || queue.retry(&send).map(Reply::until_unavailable);
    match poll(OUTAGE_TIMEOUT, RETRY_INTERVAL, send, |replies| !replies.as_ref().is_ok_and(Vec::is_empty)) {
        Ok(replies) if replies.is_empty() => Err(StoreError::Unavailable.into()),
        replies => replies.map_err(|error| ShipError::Transport(error.into())),
    }
}

/// Returns the replies to the first requests. A master of 1.0.0 refuses a batch, and takes one request at a time.
fn send(queue: &Queue, requests: &[Request]) -> anyhow::Result<Vec<Reply>> {
    if !IS_BATCH_REFUSED.load(Ordering::Relaxed) {
        match queue.post_bytes("files", BATCH_MEDIA_TYPE, &Batch::encode(0, requests)) {
            Err(error) if matches!(error.downcast_ref(), Some(CommandError::Usage(_))) => {
                IS_BATCH_REFUSED.store(true, Ordering::Relaxed)
            }
            response => {
                return Ok(Batch::decode_shared(&response?.into())
                    .context("the masters have sent an invalid reply")?
                    .items);
            }
        }
    }
    requests.iter().take(1).map(|request| queue.post("files", request)).collect()
}

/// Blocks until the masters have copied their shipped files to each other. Returns the masters that may still lack some.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub fn repair_shipments(queue: &QueueSession) -> anyhow::Result<BTreeSet<String>> {
    let mut awaited = None;
    let mut report_at = Some(now() + QUIET_SECS);
    loop {
        match Remote::new(queue, 0).call(Operation::Repair(awaited))? {
            Reply::Repaired(lagging) => return Ok(lagging),
            Reply::Repairing(pass) => awaited = Some(pass),
            _ => bail!(ShipError::Corrupt),
        }
        if report_at.take_if(|at| now() > *at).is_some() {
            eprintln!("waiting: the masters are copying the files of batch jobs to each other");
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// Returns a [`Progress`](mesos_batch_shipping::Progress) that shows a long transfer on stderr.
pub(crate) fn progress(verb: &'static str) -> impl Fn(f64) + Sync {
    let bar = crate::progress::bar("{msg} {wide_bar} {percent}%, {eta} left").with_message(verb);
    bar.set_length(1000);
    let started = now();
    let n_reports = AtomicU64::new(0);
    move |done| {
        let n_due = (now() - started) as u64 / REPORT_SECS;
        let n_reported = n_reports.swap(n_due, Ordering::Relaxed);
        if bar.is_hidden() && n_reported < n_due {
            eprintln!("{verb}: {:.0}%", 100.0 * done);
        } else if now() > started + 0.5 {
            bar.set_position((1000.0 * done) as u64);
        }
    }
}

/// Returns the archives that the job's workers have stored, unless the shipment is discarded.
pub(super) fn stored_archives(queue: &QueueSession, shipment: u64) -> Result<Vec<ArchiveName>, ShipError> {
    let records = Remote::new(queue, shipment).records()?;
    if records.iter().any(|record| record == DISCARDED) {
        return Ok(Vec::new());
    }
    Ok(records.iter().filter_map(|record| ArchiveName::parse(record)).collect())
}

/// Lets the masters delete a shipment, and removes its [marker](Shipment::marker) from `results`.
pub(super) fn discard(queue: &QueueSession, id: u64, results: &Path) -> anyhow::Result<()> {
    Remote::new(queue, id).mark(DISCARDED)?;
    let marker = Shipment { id, ..Shipment::default() }.marker(results);
    if marker.exists() {
        std::fs::remove_file(&marker).with_context(|| format!("cannot remove {}", marker.display()))?;
    }
    Ok(())
}

/// Reminds a user who resumes or retries a job that it does not see later edits.
pub(super) fn mention_old_copy(job: &Job) {
    if job.spec.runs_in_copy() {
        eprintln!("job {} uses the directory as it was shipped; only a new job sees later edits", job.id);
    }
}

/// Fails if a job that has ended could not start again, or could not return its files. Otherwise says which directory it uses.
pub(crate) fn check_retry(queue: &QueueSession, view: &JobView) -> anyhow::Result<()> {
    let job = &view.job;
    let refusal =
        |why| CommandError::Conflict(format!("job {} cannot be requeued: {why}; submit it again", job.id));
    // The queue refuses another user's job.
    if let (Some(shipment), Output::Directory(name)) = (&job.spec.shipment, &job.output)
        && !shipment.is_hidden()
    {
        if is_superseded(job) {
            bail!(refusal(format!("another job has taken over `{name}`")));
        } else if job.spec.runs_in_copy() && !Remote::new(queue, shipment.id).has(INPUT)? {
            bail!(refusal(LOST.to_owned()));
        }
        for earlier in &shipment.after {
            if let Some(id) = earlier.unfetched_id()
                && !Remote::new(queue, id).has(INPUT)?
            {
                bail!(refusal(format!("the masters no longer have the files of job {}", earlier.job)));
            }
        }
    }
    mention_old_copy(job);
    Ok(())
}
