//! Follows a job until it ends, fetches its files, records its results, and reports the outcome.
//!
//! Following and fetching are mutually recursive: before a job's files are fetched, its dependencies are followed.

mod cp;
mod fetcher;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use mesos_batch_api::{IndexSet, Job, JobId, JobRow, JobView, Progress, Reason, State, Watch};
use mesos_batch_shipping::{Outputs, Writer};
use mesos_driver::run::ProgressObserver;

pub(crate) use self::cp::fetch;
pub use self::cp::fetch_remaining;
use self::fetcher::Fetcher;
use super::output::LiveOutput;
use super::results::{Journal, Receipt, Results, is_superseded, local_directory, removed_meanwhile};
use super::shipping::{mention_foreign, mention_unfetched, recreate_results, unfetched_ancestors};
use super::stages::{self, why_outputs_not_in_place};
use super::{array_tasks, interrupt, job_of};
use crate::commands::jobs::describe::{self, overall_state};
use crate::commands::jobs::session::QueueSession;
use crate::error::CommandError;
use crate::output::{now, number, outln, span};
use crate::progress::StderrProgress;

/// Maximum number of failed array tasks listed.
const FAILURES_SHOWN_MAX: usize = 10;
/// How long a job may be pending before the reason is shown.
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

/// Returns the job's results directory if it is on this machine, once no other process is writing to it.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for another process")]
fn lock_results(job: &Job) -> anyhow::Result<Option<Results>> {
    let mut report_at = Some(now() + QUIET_SECS);
    // The files are not here until another follower has finished, and that follower may be killed.
    // Others see no ID of the shipment, and must not write to the submitter's directory.
    while let Some(directory) =
        local_directory(job).filter(|_| job.spec.shipment.as_ref().is_none_or(|it| it.id != 0))
    {
        if let Some(results) = Results::lock(&directory)? {
            return Ok(local_directory(job).and(Some(results)));
        }
        if report_at.take_if(|at| now() > *at).is_some() {
            eprintln!("waiting: another process is writing results to `{}`", directory.display());
        }
        std::thread::sleep(LOCK_INTERVAL);
    }
    Ok(None)
}

/// Fetches the files of the job's dependencies, oldest first, so that the directory changes in the order in which the jobs ran.
fn fetch_dependencies(queue: &QueueSession, job: &Job) -> anyhow::Result<()> {
    for view in unfetched_ancestors(queue, job)? {
        let mut results = lock_results(&view.job)?;
        let fetched = Follower::new(queue, &view.job, results.as_mut()).collect();
        fetched.with_context(|| format!("cannot fetch the files of its dependency, job {}", view.job.id))?;
    }
    Ok(())
}

/// Fetches the jobs from this directory that are stopping or have ended unnoticed, and have one of these outputs, oldest first. A new job then starts
/// with their versions.
pub(super) fn fetch_predecessors(queue: &QueueSession, name: &str, outputs: &[String]) -> anyhow::Result<()> {
    let others = stages::all(Path::new(""))?.into_iter().filter(|it| it.name != name);
    let mut receipts = Vec::from_iter(others.map(|it| it.receipt));
    let outputs = Outputs::new(outputs.to_vec());
    receipts.retain(|it| !it.is_collected && Outputs::new(it.outputs.clone()).overlaps(&outputs));
    receipts.sort_by_key(|it| it.id);
    for receipt in receipts {
        if let Some(view) = job_of(queue, &receipt)?
            .filter(|it| !matches!(overall_state(it), State::Pending | State::Running))
        {
            eprintln!("fetching the outputs of job {} first", view.job.id);
            Follower::new(queue, &view.job, lock_results(&view.job)?.as_mut()).collect()?;
        }
    }
    Ok(())
}

pub(super) struct Follower<'a> {
    queue: QueueSession,
    job: &'a Job,
    results: Option<&'a mut Results>,
    output: Option<LiveOutput>,
    /// Why the failed array tasks with the lowest indices failed.
    failures: BTreeMap<u32, String>,
    /// The latest end of a task, in Unix milliseconds.
    ended_ms: u64,
}

impl<'a> Follower<'a> {
    pub(super) fn new(queue: &QueueSession, job: &'a Job, results: Option<&'a mut Results>) -> Follower<'a> {
        // The job is durable, so no outage is a reason to give up.
        let queue = queue.with_timeout(Duration::MAX);
        Follower { queue, job, results, output: None, failures: BTreeMap::new(), ended_ms: 0 }
    }

    /// Follows the job in the foreground: prints a single job's output, and cancels on Ctrl-C. Returns the exit code.
    pub(super) fn attend(mut self) -> anyhow::Result<u8> {
        let (id, is_array) = (self.job.id, self.job.spec.array.is_some());
        interrupt::catch(&self.queue, Some(id))?;
        if std::io::IsTerminal::is_terminal(&std::io::stderr()) {
            eprintln!("job {id}: Ctrl-C cancels it; it keeps running if this terminal closes");
        }
        self.output = (!is_array).then(|| LiveOutput::start(&self.queue, self.job)).transpose()?;
        let view = self
            .collect()
            .with_context(|| format!("cannot follow job {id}; `mesos wait {id}` tries again"))?;
        self.output.take().map(LiveOutput::finish).transpose()?;
        if is_array {
            outln!("{}", self.summary(&view));
        } else if exit_code(&view) != 0 {
            eprintln!("{}", self.summary(&view));
        }
        self.outcome(&view)
    }

    /// Returns the exit code for the job's state. Fails if an output is not in place, also for a task that had succeeded before this job.
    fn outcome(&self, view: &JobView) -> anyhow::Result<u8> {
        if let Some(Results { directory, journal, .. }) = self.results.as_deref() {
            let earlier = journal.succeeded.intersection(&journal.indices().unwrap_or_default());
            let is_selected = |it: Writer| it.job == self.job.id || earlier.contains(it.index);
            let loss = Receipt::read(directory)?.and_then(|it| it.loss());
            if let Some(why) = loss.or(why_outputs_not_in_place(directory, is_selected)?) {
                bail!(CommandError::OutputIncomplete(why));
            }
            if exit_code(view) == 0
                && let Some(why) = stages::why_outdated(directory)?
            {
                bail!(CommandError::OutputIncomplete(why));
            }
        } else if exit_code(view) == 0
            && self.job.spec.shipment.as_ref().is_some_and(|it| !it.outputs.is_empty())
        {
            let (id, name) = (self.job.id, &self.job.spec.name);
            bail!(CommandError::OutputIncomplete(match is_superseded(self.job) {
                true => format!(
                    "another job has taken over {name}.results, and may have replaced the outputs of job {id}; `mesos wait {name}` checks its own"
                ),
                false => format!(
                    "the outputs of job {id} go only to its submitter, in the directory that it came from"
                ),
            }));
        }
        Ok(exit_code(view))
    }

    /// Returns once the job has ended and its results are recorded.
    #[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
    pub(super) fn collect(&mut self) -> anyhow::Result<JobView> {
        let directory = self.results.as_ref().map(|it| it.directory.as_path());
        let queue = self.queue.clone();
        let mut fetcher = Fetcher::start(&queue, self.job, directory)?;
        let mut display = Display::new(self.job);
        let mut watch = Watch { id: self.job.id, ..Watch::default() };
        loop {
            let progress = self.queue.watch(&watch)?;
            self.check_results()?;
            fetcher.as_mut().map(|it| it.update(&progress)).transpose()?;
            self.record(&progress, fetcher.as_ref().map(Fetcher::lost))?;
            display.update(&progress);
            if progress.is_done {
                break;
            }
            let n_pending = progress.counts.get(&State::Pending).copied().unwrap_or(0);
            if progress.results.len() < BATCH_SIZE && n_pending > BATCH_SIZE as u64 {
                std::thread::sleep(BATCH_INTERVAL);
            }
            (watch.cursor, watch.counts) = (progress.cursor, progress.counts);
        }
        drop(display);
        let view = self.queue.view(self.job.id.into())?;
        // From here on, the masters may discard the files.
        self.check_results()?;
        if let Some(results) = &mut self.results {
            let mut unseen = view.indices.get(&State::Completed).cloned().unwrap_or_default();
            unseen.remove_all(&results.journal.succeeded);
            if let Some(fetcher) = &mut fetcher {
                fetcher.check_unseen(&unseen)?;
                unseen.remove_all(fetcher.lost());
            }
            record_expired(results, &unseen)?;
            results.close(fetcher.as_ref().map(|it| it.lost().clone()).unwrap_or_default())?;
        } else {
            mention_unfetched(&queue, self.job);
        }
        if let ([row], None) = (&view.rows[..], &self.job.spec.array)
            && (row.state, row.n_archives) == (State::OutOfMemory, 0)
            && self.job.spec.runs_in_copy()
        {
            let id = self.job.id;
            eprintln!(
                "warning: job {id} could not return its last files; `mesos cp {id}:work DIR` copies them"
            );
        }
        if let Some(lost) = describe::lost_attempts(&view) {
            eprintln!("warning: a lost attempt of job {} {lost}", self.job.id);
        }
        mention_foreign(self.job);
        fetcher.map(|it| it.finish(&view)).transpose()?;
        Ok(view)
    }

    fn check_results(&self) -> anyhow::Result<()> {
        self.results.iter().try_for_each(|it| it.check_present(self.job.id))
    }

    /// The tasks whose files are `lost` get no line in the journal, so that the same command runs them again.
    fn record(&mut self, progress: &Progress, lost: Option<&IndexSet>) -> anyhow::Result<()> {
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
        let rows =
            progress.results.iter().filter(|row| lost.is_none_or(|it| !it.contains(row.index.unwrap_or(1))));
        self.results.as_mut().map_or(Ok(()), |results| results.record(rows))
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
        let count = |state| view.indices.get(&state).map_or(0, |it| it.len());
        let (n, n_cancelled) = (array.indices.len(), count(State::Cancelled));
        let n_failed = n.saturating_sub(count(State::Completed) + n_cancelled);
        let journal = self.results.as_ref().map(|it| &it.journal);
        let with_earlier = journal.and_then(|it| Some(it.indices()?.intersection(&it.succeeded).len()));
        let n_succeeded = with_earlier.unwrap_or(0).max(count(State::Completed));
        let mut text =
            format!("{} succeeded, {} failed", number(n_succeeded as f64), number(n_failed as f64));
        if n_cancelled > 0 {
            text += &format!(", {} cancelled", number(n_cancelled as f64));
        } else {
            let took_ms = self.ended_ms.saturating_sub(self.job.submitted_at.0) as f64;
            text += &format!("; {} in {}", array_tasks(n), span(took_ms / 1000.0));
        }
        text.extend(self.results.iter().map(|it| format!("; see {}", it.directory.display())));
        if let Some(left_out) = journal.map(Journal::left_out).filter(|it| !it.is_empty()) {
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

/// Records the successes whose rows the history no longer has, so that they do not run again.
fn record_expired(results: &mut Results, missing: &IndexSet) -> anyhow::Result<()> {
    let mut rows =
        missing.iter().map(|it| JobRow { index: Some(it), state: State::Completed, ..JobRow::default() });
    while let batch @ [_, ..] = &Vec::from_iter(rows.by_ref().take(BATCH_SIZE))[..] {
        results.record(batch)?;
    }
    Ok(())
}

fn exit_code(view: &JobView) -> u8 {
    match (overall_state(view), &view.job.spec.array, view.rows.first()) {
        (State::Completed, ..) => 0,
        (_, None, Some(row)) => row.exit.status().max(1),
        _ => 1,
    }
}

/// Shows an array's progress, and why a job does not start.
struct Display {
    id: JobId,
    bar: Option<StderrProgress>,
    /// When a task was last seen running, in Unix seconds.
    active_at: f64,
    shown: Option<Reason>,
    /// The number of the latest attempt whose end was mentioned, from 1.
    n_mentioned: u32,
}

impl Display {
    fn new(job: &Job) -> Display {
        let bar = job.spec.array.is_some().then(|| StderrProgress::new("array tasks"));
        Display { id: job.id, bar, active_at: now(), shown: None, n_mentioned: 0 }
    }

    fn note(&mut self, text: &str) {
        self.bar.as_mut().map_or_else(|| eprintln!("{text}"), |bar| bar.note(text));
    }

    /// For an array, mentions only one task for each attempt.
    fn mention_restart(&mut self, progress: &Progress) {
        let previous =
            progress.active.iter().filter_map(|row| row.previous.as_deref()).max_by_key(|it| it.restarts);
        if let Some(row) = previous.filter(|it| it.restarts >= self.n_mentioned) {
            self.n_mentioned = row.restarts + 1;
            let task = row.index.map(|index| format!("_{index}")).unwrap_or_default();
            let host =
                if row.nodes.is_empty() { String::new() } else { format!(" on {}", describe::hosts(row)) };
            let (attempt, why) = (self.n_mentioned, describe::failure(row));
            self.note(&format!("job {}{task} is requeued; attempt {attempt}{host} ended: {why}", self.id));
        }
    }

    fn update(&mut self, progress: &Progress) {
        self.mention_restart(progress);
        let n_running = progress.counts.get(&State::Running).map_or(0, |n| *n as usize);
        if n_running > 0 || !progress.results.is_empty() {
            (self.active_at, self.shown) = (now(), None);
        } else if let Some(row) = progress.active.iter().find(|row| row.reason != Reason::None)
            && now() - self.active_at > QUIET_SECS
            && self.shown.replace(row.reason) != Some(row.reason)
        {
            self.note(&format!("job {} {}", self.id, describe::status(row)));
        }
        if let Some(bar) = self.bar.as_mut().filter(|_| !progress.counts.is_empty()) {
            let n_ended =
                progress.counts.iter().filter(|(state, _)| state.is_terminal()).map(|(_, n)| n).sum();
            bar.set(n_ended, progress.counts.values().sum(), format!("{n_running} running"));
        }
    }
}
