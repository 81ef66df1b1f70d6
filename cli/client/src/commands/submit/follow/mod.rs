//! Follows a job until it ends, delivers its results, and reports the outcome.

mod cp;
mod delivery;
mod display;
mod fetcher;
mod outputs;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use mesos_batch_api::{Job, JobId, JobView, Output, Progress, Shipment, State, Watch};
use mesos_batch_shipping::is_results_directory;
use mesos_batch_shipping::journal::Journal;

pub(crate) use self::cp::fetch;
pub use self::cp::fetch_remaining;
use self::delivery::Delivery;
use self::display::Display;
use super::output::LiveOutput;
use super::pipeline::{job_of, lineage};
use super::results::{Results, is_superseded, local_directory, removed_meanwhile};
use super::shipments::stored_archives;
use super::{array_tasks, interrupt};
use crate::commands::jobs::describe::{self, overall_state};
use crate::commands::jobs::session::QueueSession;
use crate::error::CommandError;
use crate::output::{now, number, outln, shell_word, span};

/// Maximum number of failed array tasks listed.
const FAILURES_SHOWN_MAX: usize = 10;
/// How long a lock may be taken before that is mentioned.
const QUIET_SECS: f64 = 1.0;
/// The pause between requests while many tasks remain, so that results arrive in batches.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);
const LOCK_INTERVAL: Duration = Duration::from_millis(100);
/// A response with more results than this indicates a backlog.
const BATCH_SIZE: usize = 200;

/// Waits for a job, and returns its exit code. Records the results if the job was submitted from this machine.
pub(crate) fn wait(queue: &QueueSession, job: &Job) -> anyhow::Result<u8> {
    recreate_results(job)?;
    let was_here = local_directory(job).is_some();
    let mut results = lock_results(job)?;
    if was_here && local_directory(job).is_none() {
        bail!(removed_meanwhile(job.id));
    }
    let mut follower = Follower::new(queue, job, results.as_mut());
    let view = follower.collect()?;
    outln!("{}", follower.summary(&view));
    follower.outcome(&view)
}

/// Creates the results directory again if the job was submitted from the current directory, and it has been removed.
fn recreate_results(job: &Job) -> anyhow::Result<()> {
    let (Some(_), Output::Directory(name)) = (&job.spec.shipment, &job.output) else { return Ok(()) };
    let directory = Path::new(name);
    // The job may be another user's, who must not choose where this user writes.
    let is_here = is_results_directory(directory)
        && nix::unistd::gethostname().is_ok_and(|host| host.to_string_lossy() == job.submit_host)
        && std::env::current_dir().is_ok_and(|current| current == Path::new(job.submit_directory()));
    if is_here
        && !directory.exists()
        && let Some(mut results) = Results::lock(directory)?
    {
        eprintln!(
            "warning: {name:?} is not here; it gets what the masters still have, and no --output is copied into place"
        );
        results.adopt(job)?;
    }
    Ok(())
}

/// Returns the job's results directory if it is on this machine, once no other process is writing to it.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for another process")]
fn lock_results(job: &Job) -> anyhow::Result<Option<Results>> {
    // Only the submitter may write to that directory.
    if job.spec.shipment.as_ref().is_some_and(Shipment::is_hidden) {
        return Ok(None);
    }
    let mut report_at = Some(now() + QUIET_SECS);
    // The files are not here until another follower has finished, and that follower may be killed.
    while let Some(directory) = local_directory(job) {
        if let Some(results) = Results::lock(&directory)? {
            // Another job may have taken the directory over meanwhile.
            return Ok(results.is_of(job).then_some(results));
        }
        if report_at.take_if(|at| now() > *at).is_some() {
            eprintln!("waiting: another process is writing results to `{}`", directory.display());
        }
        std::thread::sleep(LOCK_INTERVAL);
    }
    Ok(None)
}

/// Collects the jobs before `job` that have succeeded unnoticed, so that the directory changes in the order in which they ran.
fn collect_predecessors(queue: &QueueSession, job: &Job, results: &Results) -> anyhow::Result<()> {
    if !job.spec.runs_in_copy() {
        return Ok(());
    }
    let Some(file) = &results.job else { return Ok(()) };
    let root = results.directory.parent().unwrap_or(Path::new(""));
    for stage in lineage(root, &file.after, &job.spec.name)?.stages {
        let journal = Journal::read(&root.join(super::results::results_directory(&stage.name)))?;
        if journal.asked().difference(&journal.succeeded).is_empty() {
            continue;
        }
        let Some(view) = job_of(queue, &stage.file)? else { continue };
        if view.job.id < job.id && overall_state(&view) == State::Completed {
            let collected = collect_earlier(queue, &view.job, lock_results(&view.job)?.as_mut());
            collected.with_context(|| {
                format!("cannot fetch the files of job {}, which comes before it", view.job.id)
            })?;
        }
    }
    Ok(())
}

/// Records the results of a job that the user has not asked about. What cannot be delivered is only a warning.
pub(super) fn collect_earlier(
    queue: &QueueSession,
    job: &Job,
    results: Option<&mut Results>,
) -> anyhow::Result<()> {
    let mut follower = Follower::new(queue, job, results);
    follower.collect()?;
    if let Err(error) = check_delivered(job.id, &follower.undelivered) {
        eprintln!("warning: {error}");
    }
    Ok(())
}

/// Fails with the first reason for which a task whose command has succeeded has not been delivered.
fn check_delivered(job: JobId, undelivered: &BTreeMap<u32, String>) -> Result<(), CommandError> {
    match undelivered.first_key_value() {
        Some((index, why)) => Err(CommandError::OutputIncomplete(format!("job {job}, task {index}: {why}"))),
        None => Ok(()),
    }
}

pub(super) struct Follower<'a> {
    queue: QueueSession,
    job: &'a Job,
    results: Option<&'a mut Results>,
    output: Option<LiveOutput>,
    /// Why the failed array tasks with the lowest indices failed.
    failures: BTreeMap<u32, String>,
    /// See [`Delivery::undelivered`].
    undelivered: BTreeMap<u32, String>,
    /// The latest end of a task, in Unix milliseconds.
    ended_ms: u64,
}

impl<'a> Follower<'a> {
    pub(super) fn new(queue: &QueueSession, job: &'a Job, results: Option<&'a mut Results>) -> Follower<'a> {
        // The job is durable, so no outage is a reason to give up.
        let queue = queue.with_timeout(Duration::MAX);
        Follower {
            queue,
            job,
            results,
            output: None,
            failures: BTreeMap::new(),
            undelivered: BTreeMap::new(),
            ended_ms: 0,
        }
    }

    /// Follows the job in the foreground: prints a single job's output, and cancels on Ctrl-C. Returns the exit code.
    pub(super) fn attend(mut self) -> anyhow::Result<u8> {
        let (id, is_array) = (self.job.id, self.job.spec.array.is_some());
        interrupt::catch(&self.queue, Some(id))?;
        self.output = (!is_array).then(|| LiveOutput::start(&self.queue, self.job)).transpose()?;
        let view = self
            .collect()
            .with_context(|| format!("cannot follow job {id}; `mesos wait {id}` tries again"))?;
        if let Some(output) = self.output.take() {
            output.finish()?;
        }
        if is_array {
            outln!("{}", self.summary(&view));
        } else if exit_code(&view) != 0 {
            eprintln!("{}", self.summary(&view));
        }
        self.outcome(&view)
    }

    /// Returns the exit code for the job's state. Fails if the files of a success have not come where they belong.
    fn outcome(&self, view: &JobView) -> anyhow::Result<u8> {
        let id = self.job.id;
        check_delivered(id, &self.undelivered)?;
        let has_outputs =
            self.job.spec.shipment.as_ref().is_some_and(|shipment| !shipment.outputs.is_empty());
        if exit_code(view) != 0 || !has_outputs {
            return Ok(exit_code(view));
        }
        let name = &self.job.spec.name;
        let why = match self.results.as_ref().and_then(|results| results.job.as_ref()) {
            Some(file) if !file.is_recreated => return Ok(0),
            Some(_) => format!("the outputs of job {id} are only in {name}.results; copy them from there"),
            None if is_superseded(self.job) => format!(
                "another job has taken over {name}.results, and may have replaced the outputs of job {id}; `mesos wait {}` waits for that job",
                shell_word(name)
            ),
            None => format!(
                "the outputs of job {id} go only to its submitter, in the directory that it came from"
            ),
        };
        Err(CommandError::OutputIncomplete(why).into())
    }

    /// Returns once the job has ended and its results are recorded.
    fn collect(&mut self) -> anyhow::Result<JobView> {
        let queue = self.queue.clone();
        let mut results = self.results.take();
        let mut delivery = results.as_deref_mut().map(|results| Delivery::new(&queue, self.job, results));
        let followed = self.follow(delivery.as_mut());
        self.undelivered = delivery.map(|delivery| delivery.undelivered).unwrap_or_default();
        self.results = results;
        let view = followed?;
        self.mention_missing_files(&view);
        Ok(view)
    }

    #[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
    fn follow(&mut self, mut delivery: Option<&mut Delivery<'_>>) -> anyhow::Result<JobView> {
        let mut display = Display::new(self.job);
        let mut watch = Watch { id: self.job.id, ..Watch::default() };
        let mut awaits_predecessors = true;
        loop {
            let progress = self.queue.watch(&watch)?;
            let mut pause = Duration::ZERO;
            if let Some(delivery) = &mut delivery {
                // A task that was cancelled, and is retried now, may still wait for them.
                let has_run = progress.results.iter().any(|row| !row.nodes.is_empty());
                if awaits_predecessors && (progress.is_done || has_run) {
                    awaits_predecessors = false;
                    collect_predecessors(&self.queue, self.job, delivery.results)?;
                }
                delivery.deliver(&progress.results)?;
                if !progress.active.is_empty()
                    && let Some(fetcher) = &delivery.fetcher
                {
                    pause = fetcher.pause();
                }
            }
            self.note(&progress);
            display.update(&progress);
            if progress.is_done {
                break;
            }
            let n_pending = progress.counts.get(&State::Pending).copied().unwrap_or(0);
            if progress.results.len() < BATCH_SIZE && n_pending > BATCH_SIZE as u64 {
                pause = pause.max(BATCH_INTERVAL);
            }
            std::thread::sleep(pause);
            (watch.cursor, watch.counts) = (progress.cursor, progress.counts);
        }
        drop(display);
        let view = self.queue.view(self.job.id.into())?;
        if let Some(delivery) = delivery {
            delivery.deliver_unseen(&view)?;
            delivery.finish(&view)?;
        }
        Ok(view)
    }

    fn mention_missing_files(&self, view: &JobView) {
        let job = self.job;
        let id = job.id;
        match &job.spec.shipment {
            _ if !job.spec.returns_output() => {}
            Some(shipment) if shipment.is_hidden() => {
                eprintln!(
                    "the job's files were not fetched: only its submitter, {}, can fetch them",
                    shipment.namespace
                )
            }
            // A viewer may wait for a job, but has no shipments.
            Some(shipment)
                if self.results.is_none()
                    && stored_archives(&self.queue, shipment.id).is_ok_and(|all| !all.is_empty()) =>
            {
                eprintln!("the job's files were not fetched by this command; `mesos cp {id} DIR` does that")
            }
            _ => {}
        }
        if let ([row], None) = (&view.rows[..], &job.spec.array)
            && (row.state, row.n_archives) == (State::OutOfMemory, 0)
            && job.spec.runs_in_copy()
        {
            eprintln!(
                "warning: job {id} could not return its last files; `mesos cp {id}:work DIR` copies them"
            );
        }
        if let Some(lost) = describe::lost_attempts(view) {
            eprintln!("warning: a lost attempt of job {id} {lost}");
        }
    }

    /// Passes the progress on to the live output, and notes what the summary needs.
    fn note(&mut self, progress: &Progress) {
        if let (Some(output), Some(row)) = (&self.output, progress.active.first().or(progress.results.last()))
        {
            output.update(row);
        }
        for row in &progress.results {
            self.ended_ms = self.ended_ms.max(row.ended_at.unwrap_or_default().0);
            match (row.index, row.state) {
                (Some(index), State::Completed | State::Cancelled) => _ = self.failures.remove(&index),
                (Some(index), _) => _ = self.failures.insert(index, describe::failure(row)),
                (None, _) if row.group.is_some() && !row.message.is_empty() => {
                    eprintln!("job {} {}", self.job.id, describe::status(row));
                }
                (None, _) => {}
            }
            if self.failures.len() > FAILURES_SHOWN_MAX {
                self.failures.pop_last();
            }
        }
    }

    /// Formats a summary line, and for an array a second line that lists failures.
    fn summary(&self, view: &JobView) -> String {
        let Some(array) = &self.job.spec.array else {
            return format!(
                "job {} {}",
                self.job.id,
                view.rows.first().map(describe::status).unwrap_or_default()
            );
        };
        let count = |state| view.indices.get(&state).map_or(0, |tasks| tasks.len());
        let (n, n_cancelled) = (array.indices.len(), count(State::Cancelled));
        let n_completed = count(State::Completed).saturating_sub(self.undelivered.len() as u64);
        let n_failed = n.saturating_sub(n_completed + n_cancelled);
        let journal = self.results.as_ref().map(|results| &results.journal);
        let with_earlier = journal.map(|journal| journal.asked().intersection(&journal.succeeded).len());
        let n_succeeded = with_earlier.unwrap_or(0).max(n_completed);
        let mut text =
            format!("{} succeeded, {} failed", number(n_succeeded as f64), number(n_failed as f64));
        if n_cancelled > 0 {
            text += &format!(", {} cancelled", number(n_cancelled as f64));
        } else {
            let took_ms = self.ended_ms.saturating_sub(self.job.submitted_at.0) as f64;
            text += &format!("; {} in {}", array_tasks(n), span(took_ms / 1000.0));
        }
        if let Some(results) = &self.results {
            text += &format!("; see {}", results.directory.display());
        }
        if let Some(left_out) = journal.map(Journal::left_out).filter(|tasks| !tasks.is_empty()) {
            text += &format!("\nnot part of this job, and without success in earlier jobs: {left_out}");
        }
        if !self.failures.is_empty() {
            let named: Vec<_> = self.failures.iter().map(|(index, why)| format!("{index} ({why})")).collect();
            text += &format!("\nfailed: {}", named.join(", "));
            if let n_more @ 1.. = n_failed.saturating_sub(named.len() as u64) {
                text += &format!(" and {} more", number(n_more as f64));
            }
            text += &format!("; see `mesos why {}`", self.job.id);
        }
        text
    }
}

fn exit_code(view: &JobView) -> u8 {
    match (overall_state(view), &view.job.spec.array, view.rows.first()) {
        (State::Completed, ..) => 0,
        (_, None, Some(row)) => row.exit.status().max(1),
        _ => 1,
    }
}
