//! Fetches the files that a job wrote in copies of its directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{ArgAction, Args};
use mesos_batch_api::{
    IndexSet, Job, JobId, JobRef, JobRow, JobView, Output, Progress, ShipMode, Shipment, State, Watch,
};
use mesos_batch_shipping::protocol::{INPUT, RELEASED, ResultName, SHARED};
use mesos_batch_shipping::{Remote, ShipError, Stamp, is_results_directory};

use super::merge::Merge;
use super::upload::{OnDemand, Upload};
use super::{Marker, repair_shipments};
use crate::client::ClusterFlags;
use crate::commands::jobs::describe::overall_state;
use crate::commands::jobs::session::{MASTER_TIMEOUT, QueueSession};
use crate::commands::submit::follow::fetch_dependencies;
use crate::commands::submit::results::{Receipt, Results, local_directory};
use crate::error::CommandError;
use crate::output::{counted, outln};

/// A listing costs the masters time for each record, so a follower lists a large shipment less often.
const PAUSE_PER_RECORD: Duration = Duration::from_micros(200);
/// How many results are downloaded before the queue is asked for the latest attempts again.
const TASKS_PER_QUERY: usize = 100;
/// Maximum number of task IDs in a warning.
const SANDBOXES_SHOWN_MAX: usize = 20;
/// How many of a job's paths go into [`Receipt::fetched`].
const SAMPLE_MAX: usize = 100;
const LOST: &str =
    "the masters no longer have its files: they were released, have expired, or were lost in a restore";

#[derive(Args, Debug, Clone)]
pub(crate) struct FetchFlags {
    /// A job's ID or name.
    job: String,
    /// Where the files go. Defaults to the directory that the job was submitted from.
    #[arg(long = "to", value_name = "DIR")]
    to: Option<PathBuf>,
    /// Afterwards, delete the masters' copy. The job must have ended, and cannot be retried in a copy of its directory.
    #[arg(long = "release", default_value_t = false, action = ArgAction::Set)]
    release: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// `mesos jobs fetch`.
pub(crate) fn fetch(flags: FetchFlags) -> anyhow::Result<()> {
    let queue = QueueSession::of(&flags.cluster.client()?).with_timeout(MASTER_TIMEOUT);
    let view = queue.view(queue.resolve(&flags.job)?.id.into())?;
    let (job, id) = (&view.job, view.job.id);
    let missing = || {
        CommandError::NotFound(format!(
            "the masters have no files of job {id} for you: it ran in a shared directory, or they were fetched or have expired"
        ))
    };
    let (Some(shipment), Output::Directory(name)) = (&job.spec.shipment, &job.output) else {
        bail!(missing())
    };
    if Remote::new(&queue, shipment.id).records()?.is_empty() {
        bail!(missing());
    }
    if flags.release && !overall_state(&view).is_terminal() {
        bail!(CommandError::Conflict(format!("job {id} has not ended; fetch its files without --release")));
    }
    if let Some(root) = &flags.to {
        fs::create_dir_all(root).with_context(|| format!("cannot create {}", root.display()))?;
    }
    let elsewhere = flags.to.zip(Path::new(name).file_name()).map(|(root, name)| root.join(name));
    let Some(directory) = elsewhere.or_else(|| local_directory(job)) else {
        bail!(CommandError::Usage(format!(
            "the results directory of job {id} is not here, or a later job has taken it over; pass --to=. or another directory"
        )));
    };
    let Some(_lock) = Results::lock(&directory)? else {
        bail!(CommandError::Conflict(format!("another process is fetching to `{}`", directory.display())));
    };
    let marker = Marker::read(&shipment.marker(&directory))?;
    // The masters delete released files with a delay. A second fetch could undo later changes.
    if marker.is_none()
        && Receipt::read(&directory)?.is_some()
        && Remote::new(&queue, shipment.id).has(RELEASED)?
    {
        bail!(missing());
    }
    let mut fetcher = Fetcher::new(&queue, job, shipment, &directory, marker.unwrap_or_default())?;
    fetcher.of_later_jobs = files_of_later_jobs(&fetcher.root, id);
    let n_files = fetcher.fetch()?;
    outln!("fetched {} to {}", counted(n_files as f64, "file"), fetcher.root.display());
    fetcher.verify()?;
    if flags.release {
        release(&queue, shipment.id, &fetcher.marker_path)?;
    }
    Ok(())
}

/// Returns the files that `mesos jobs fetch` has brought to `root` from jobs that were submitted after `job`.
fn files_of_later_jobs(root: &Path, job: JobId) -> Vec<BTreeMap<String, (Stamp, ResultName)>> {
    let entries =
        |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path());
    let is_results = |path: &PathBuf| path.strip_prefix(root).is_ok_and(is_results_directory);
    let paths = entries(root.to_owned()).filter(is_results).flat_map(entries);
    let markers =
        paths.filter(|it| Shipment::id_of_marker(it).is_some()).filter_map(|it| Marker::read(&it).ok()?);
    markers.filter(|it| it.job > Some(job)).map(|it| it.written).collect()
}

/// Tells a user who has waited outside the job's directory about its files.
pub(crate) fn mention_unfetched(queue: &QueueSession, job: &Job) {
    // A viewer may wait for a job, but has no shipments.
    let records = job
        .spec
        .shipment
        .as_ref()
        .and_then(|it| Remote::new(queue, it.id).records().ok())
        .unwrap_or_default();
    if records.iter().any(|it| ResultName::parse(it).is_some()) && !records.iter().any(|it| it == RELEASED) {
        eprintln!(
            "the job's files were not fetched by this command; `mesos jobs fetch {} --to=DIR` does that",
            job.id
        );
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

/// Fails if a retry could not start, or could not return its files. Otherwise says which directory it uses.
pub(crate) fn check_retry(queue: &QueueSession, view: &JobView) -> anyhow::Result<()> {
    let (job, id) = (&view.job, view.job.id);
    // The queue refuses to retry a success, or another user's job.
    if let (Some(shipment), Output::Directory(name)) = (&job.spec.shipment, &job.output)
        && shipment.id != 0
        && overall_state(view) != State::Completed
    {
        let (remote, original) = (Remote::new(queue, shipment.id), Path::new(&job.directory).join(name));
        let has_marker = [Path::new(name), &original].iter().any(|it| shipment.marker(it).exists());
        let is_replaced = !has_marker && matches!(Receipt::read(&original), Ok(Some(it)) if !it.is_of(job));
        let is_lost = shipment.is_uploaded && !remote.has(INPUT)?;
        let refusal =
            |why| CommandError::Conflict(format!("job {id} cannot be requeued: {why}; submit it again"));
        if is_replaced {
            bail!(refusal(format!("a later job has taken over `{name}`")));
        } else if is_lost && !has_marker || remote.has(RELEASED)? {
            bail!(refusal(LOST.to_owned()));
        } else if is_lost {
            eprintln!(
                "warning: the masters no longer have the directory of job {id}; run `mesos jobs wait {id}` to ship it again"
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

/// Creates the results directory again if the job was submitted from the current directory, and it has been removed.
pub(crate) fn recreate_results(job: &Job) -> anyhow::Result<()> {
    let (Some(shipment), Output::Directory(name)) = (&job.spec.shipment, &job.output) else { return Ok(()) };
    let directory = Path::new(name);
    // The job may be another user's, who must not choose where this user writes.
    let is_here = is_results_directory(directory)
        && std::env::current_dir().is_ok_and(|it| it == Path::new(&job.directory));
    if is_here
        && !directory.exists()
        && let Some(_lock) = Results::lock(directory)?
    {
        eprintln!("warning: {name:?} was removed; only output that the masters still have is restored");
        Marker::default().write(&shipment.marker(directory))?;
        Receipt { id: Some(job.id), submitted_at: job.submitted_at, ..Receipt::new() }.write(directory)?;
    }
    Ok(())
}

/// Releases the shipments of failed submissions, and of the collected jobs that had the results directory before `current`.
pub(crate) fn release_unused(
    queue: &QueueSession,
    current: Option<&Shipment>,
    directory: &Path,
) -> anyhow::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if let Some(id) = Shipment::id_of_marker(&path).filter(|id| current.is_none_or(|it| it.id != *id))
            && (Marker::read(&path)?.is_some_and(|it| it.is_collected)
                || Remote::new(queue, id).results()?.is_empty())
        {
            release(queue, id, &path)?;
        }
    }
    Ok(())
}

/// The marker goes first: a marker without a shipment means that files have expired.
fn release(queue: &QueueSession, shipment: u64, marker: &Path) -> anyhow::Result<()> {
    if marker.exists() {
        fs::remove_file(marker).with_context(|| format!("cannot remove {}", marker.display()))?;
    }
    Ok(Remote::new(queue, shipment).mark(RELEASED)?)
}

/// Brings the files of a job into a directory. Its caller holds the lock on the results.
pub(crate) struct Fetcher<'a> {
    queue: &'a QueueSession,
    job: &'a Job,
    shipment: &'a Shipment,
    root: PathBuf,
    /// The results directory, relative to `root`.
    output: PathBuf,
    marker_path: PathBuf,
    marker: Marker,
    /// See [`files_of_later_jobs`].
    of_later_jobs: Vec<BTreeMap<String, (Stamp, ResultName)>>,
    n_records: u32,
    /// The array indices that have succeeded with a warning.
    warned: BTreeSet<u32>,
    /// The IDs of the Mesos tasks that ran them.
    sandboxes: BTreeSet<String>,
    /// The index and the restarts of each attempt whose files were reported as not returned.
    stranded: BTreeSet<(Option<u32>, u32)>,
    /// Whether the files of the job's dependencies must come first. They go only to the directory of the submission.
    awaits_dependencies: bool,
    /// Dropping it stops the uploads.
    _upload: Option<OnDemand>,
}

impl<'a> Fetcher<'a> {
    /// Also uploads the directory if a worker asks for it. Returns `None` if the job has nothing left to fetch.
    pub(crate) fn start(
        queue: &'a QueueSession,
        job: &'a Job,
        results: Option<&Path>,
    ) -> anyhow::Result<Option<Fetcher<'a>>> {
        let Some((shipment, results)) = job.spec.shipment.as_ref().zip(results) else { return Ok(None) };
        let Some(marker) = Marker::read(&shipment.marker(results))? else { return Ok(None) };
        let mut fetcher = Fetcher::new(queue, job, shipment, results, marker)?;
        if matches!(shipment.mode, ShipMode::Auto | ShipMode::Always) {
            let (root, output) = (fetcher.root.clone(), fetcher.output.clone());
            let upload = Upload { shipment: shipment.id, root, output, limit: fetcher.marker.limit };
            fetcher._upload = Some(upload.on_demand(queue.clone(), shipment.is_uploaded)?);
        }
        Ok(Some(fetcher))
    }

    fn new(
        queue: &'a QueueSession,
        job: &'a Job,
        shipment: &'a Shipment,
        results: &Path,
        marker: Marker,
    ) -> anyhow::Result<Fetcher<'a>> {
        let results = std::path::absolute(results)?;
        let (root, output) =
            results.parent().zip(results.file_name()).context("the results directory has no name")?;
        Ok(Fetcher {
            queue,
            job,
            shipment,
            root: root.to_owned(),
            output: output.into(),
            marker_path: shipment.marker(&results),
            marker: Marker { job: Some(job.id), ..marker },
            of_later_jobs: Vec::new(),
            n_records: 0,
            warned: BTreeSet::new(),
            sandboxes: BTreeSet::new(),
            stranded: BTreeSet::new(),
            awaits_dependencies: local_directory(job)
                .is_some_and(|it| std::path::absolute(it).is_ok_and(|it| it == results)),
            _upload: None,
        })
    }

    /// Fetches the files of the tasks that have ended. A task whose files are lost becomes a failure.
    /// Call it before recording the tasks, because a recorded success never runs again.
    #[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
    pub(crate) fn update(&mut self, progress: &mut Progress) -> anyhow::Result<()> {
        if progress.is_done || progress.results.iter().any(|row| !self.marker.has_files_of(row)) {
            if !progress.active.is_empty() {
                std::thread::sleep(PAUSE_PER_RECORD * self.n_records);
            }
            self.fetch()?;
        }
        if self.marker.lost.is_empty() && progress.results.iter().any(|row| !self.marker.has_files_of(row)) {
            // The listing may have come from a master that has just joined.
            repair_shipments(self.queue)?;
            self.fetch()?;
        }
        self.mention_stranded(progress.results.iter());
        self.mention_stranded(progress.active.iter().filter_map(|row| row.previous.as_deref()));
        self.mention_unreturned(progress);
        for row in &mut progress.results {
            let index = row.index.unwrap_or(1);
            if self.marker.has_files_of(row) {
                self.marker.lost.remove(index);
            } else if row.state == State::Completed {
                self.marker.lost.insert(index);
                mark_lost(row);
            } else if row.index.is_none() {
                eprintln!("warning: job {}: {LOST}", self.job.id);
            }
        }
        Ok(())
    }

    /// The message of a success names changes that do not come back. The tasks of an array tend to be alike, so this prints
    /// the first message, and counts the others.
    fn mention_unreturned(&mut self, progress: &Progress) {
        for row in progress.results.iter().filter(|it| it.state == State::Completed && !it.message.is_empty())
        {
            let Some(node) = row.nodes.first() else { continue };
            if self.warned.is_empty() {
                let index = row.index.map(|it| format!("array task {it}: ")).unwrap_or_default();
                let others = if row.nodes.len() > 1 { ", or another node of the job" } else { "" };
                eprintln!("warning: {index}{} (task {} on {}{others})", row.message, node.task_id, node.host);
            }
            self.warned.insert(row.index.unwrap_or(1));
            self.sandboxes.extend(row.nodes.iter().map(|it| it.task_id.clone()));
        }
        if progress.is_done && self.warned.len() > 1 {
            let shown = Vec::from_iter(self.sandboxes.iter().take(SANDBOXES_SHOWN_MAX).map(String::as_str));
            let more = match self.sandboxes.len() - shown.len() {
                0 => String::new(),
                n => format!(" and {n} more"),
            };
            eprintln!(
                "warning: {} made changes that do not come back, in the sandboxes of {}{more}",
                counted(self.warned.len() as f64, "array task"),
                shown.join(", ")
            );
        }
    }

    /// A worker that is killed along with its job returns nothing.
    fn mention_stranded<'r>(&mut self, mut rows: impl Iterator<Item = &'r JobRow>) {
        let is_stranded = |row: &&JobRow| {
            matches!(row.state, State::OutOfMemory | State::NodeFail)
                && (row.n_archives as usize) < row.nodes.len()
        };
        if let Some(row) = rows.find(is_stranded)
            && self.stranded.insert((row.index, row.restarts))
            && runs_in_copy(self.queue, self.job)
        {
            // The row does not say which nodes have returned their files.
            let verb = if row.n_archives == 0 { "were not" } else { "may not have been" };
            for node in &row.nodes {
                eprintln!(
                    "warning: the job's files {verb} returned from {}; try `mesos cp {}:work DIR`",
                    node.host, node.task_id
                );
            }
        }
    }

    /// Fails unless the files of all tasks that have succeeded so far are here.
    fn verify(&mut self) -> anyhow::Result<()> {
        let mut watch = Watch { id: self.job.id, ..Watch::default() };
        loop {
            let mut progress = self.queue.watch(&watch)?;
            self.update(&mut progress)?;
            watch.cursor = progress.cursor;
            if progress.is_done || progress.results.is_empty() {
                anyhow::ensure!(
                    self.marker.lost.is_empty(),
                    "job {}, task {}: {LOST}",
                    watch.id,
                    self.marker.lost
                );
                return Ok(());
            }
        }
    }

    /// Turns the successes whose files are lost into failures. `recorded` has the successes that have passed `update`.
    pub(crate) fn correct(&mut self, view: &mut JobView, recorded: &IndexSet) -> anyhow::Result<()> {
        let lost = &mut self.marker.lost;
        if let Some(completed) = view.indices.get_mut(&State::Completed) {
            // The history has dropped the rows of these tasks, so only the loss of the whole shipment shows.
            let unchecked = completed.difference(recorded);
            if !unchecked.is_empty()
                && self.shipment.is_uploaded
                && !Remote::new(self.queue, self.shipment.id).has(INPUT)?
            {
                lost.insert_all(&unchecked);
            }
            completed.remove_all(lost);
            view.indices.entry(State::Failed).or_default().insert_all(lost);
        }
        view.rows.iter_mut().filter(|row| lost.contains(row.index.unwrap_or(1))).for_each(mark_lost);
        Ok(())
    }

    /// Releases the shipment of a job that has succeeded. Any other job may be retried.
    pub(crate) fn finish(self, view: &JobView) -> anyhow::Result<()> {
        self.record_fetched()?;
        match overall_state(view) {
            State::Completed => {
                // The job itself has returned nothing.
                if self.awaits_dependencies {
                    fetch_dependencies(self.queue, self.job)?;
                }
                release(self.queue, self.shipment.id, &self.marker_path)
            }
            _ => Marker { is_collected: true, ..self.marker }.write(&self.marker_path),
        }
    }

    fn record_fetched(&self) -> anyhow::Result<()> {
        let (directory, paths) = (self.root.join(&self.output), self.marker.written.keys());
        let step = paths.len().div_ceil(SAMPLE_MAX);
        let Some(receipt) = Receipt::read(&directory)?.filter(|_| step > 0) else { return Ok(()) };
        let earlier = receipt.fetched.iter().take(SAMPLE_MAX).cloned();
        let fetched = BTreeSet::from_iter(earlier.chain(paths.step_by(step).map(PathBuf::from)));
        Receipt { fetched: fetched.into_iter().collect(), ..receipt }.write(&directory)
    }

    /// Returns the number of new files, once they are fsynced. If a file cannot be written, fetches the others before it fails.
    fn fetch(&mut self) -> anyhow::Result<usize> {
        let (remote, marker) = (Remote::new(self.queue, self.shipment.id), &mut self.marker);
        let mut results = remote.results()?;
        self.n_records = results.len() as u32;
        results.retain(|it| !marker.has_result(it));
        if results.is_empty() {
            return Ok(0);
        }
        if std::mem::take(&mut self.awaits_dependencies) {
            fetch_dependencies(self.queue, self.job)?;
        }
        let (mut dirty, mut downloaded) = (BTreeSet::new(), Ok(()));
        // An attempt in the shared directory has no result, so only the queue knows about it.
        let may_share = !self.shipment.is_uploaded || remote.has(SHARED)?;
        let mut restarts = BTreeMap::new();
        for (n, &result) in results.iter().enumerate() {
            if may_share && n % TASKS_PER_QUERY == 0 {
                match latest_attempts(self.queue, self.job, results[n..].iter().take(TASKS_PER_QUERY)) {
                    Ok(found) => restarts = found,
                    Err(error) => {
                        downloaded = Err(ShipError::Transport(error.into()));
                        break;
                    }
                }
            }
            let is_superseded = restarts.get(&result.index).is_some_and(|it| *it > result.restarts);
            let mut merge = Merge {
                job: self.job.id,
                root: &self.root,
                output: &self.output,
                result,
                is_superseded,
                may_share,
                of_later_jobs: &self.of_later_jobs,
                marker,
                dirty: &mut dirty,
            };
            match remote.download(&result.to_string(), &self.root, &mut merge) {
                Ok(()) => marker.add_result(&result),
                // `update` reports the loss.
                Err(ShipError::Missing) => {}
                failed @ Err(ShipError::File { .. }) => downloaded = downloaded.and(failed),
                failed => {
                    downloaded = failed;
                    break;
                }
            }
        }
        let paths = dirty.iter().map(|path| self.root.join(path));
        for path in paths.clone().filter(|path| path.symlink_metadata().is_ok_and(|it| !it.is_symlink())) {
            File::open(&path)
                .and_then(|it| it.sync_all())
                .with_context(|| format!("cannot fsync {}", path.display()))?;
        }
        let saved = marker.write(&self.marker_path);
        downloaded.context("cannot fetch all of the job's files, which stay on the masters").and(saved)?;
        Ok(paths.filter(|path| !path.is_dir()).count())
    }
}

/// Returns the number of restarts before the latest attempt that has started, by the array indices of `results`.
fn latest_attempts<'a>(
    queue: &QueueSession,
    job: &Job,
    results: impl Iterator<Item = &'a ResultName>,
) -> anyhow::Result<BTreeMap<u32, u32>> {
    let indices = job.spec.array.is_some().then(|| results.map(|it| it.index).collect());
    let rows = queue.rows(JobRef { id: job.id, indices })?.into_iter();
    Ok(rows.filter(|it| !it.nodes.is_empty()).map(|it| (it.index.unwrap_or(1), it.restarts)).collect())
}

fn mark_lost(row: &mut JobRow) {
    (row.state, row.message) = (State::Failed, LOST.to_owned());
}
