//! Fetches the files that a job wrote in copies of its directory.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{ArgAction, Args};
use mesos_batch_api::{Job, JobView, Output, Progress, ShipMode, Shipment, State};
use mesos_batch_shipping::Remote;
use mesos_batch_shipping::protocol::{RELEASED, worker_of, writer_of};

use super::Marker;
use super::merge::Merge;
use super::upload::{OnDemand, Upload};
use crate::client::ClusterFlags;
use crate::commands::jobs::describe::overall_state;
use crate::commands::jobs::session::{MASTER_TIMEOUT, QueueSession};
use crate::commands::submit::results::{Results, local_directory};
use crate::error::CommandError;
use crate::output::{counted, outln};

/// A listing costs the masters time for each record, so a follower lists a large shipment less often.
const PAUSE_PER_RECORD: Duration = Duration::from_micros(200);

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
        bail!(CommandError::Usage(format!("the directory of job {id} is not here; pass --to=DIR")));
    };
    let Some(_lock) = Results::lock(&directory)? else {
        bail!(CommandError::Conflict(format!("another process is fetching to `{}`", directory.display())));
    };
    let marker = Marker::read(&shipment.marker(&directory))?.unwrap_or_default();
    let mut fetcher = Fetcher::new(&queue, job, shipment, &directory, marker)?;
    let n_files = fetcher.fetch()?;
    outln!("fetched {} to {}", counted(n_files as f64, "file"), fetcher.root.display());
    if flags.release {
        release(&queue, shipment.id, &fetcher.marker_path)?;
    }
    Ok(())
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
    if records.iter().any(|it| worker_of(it).is_some()) && !records.iter().any(|it| it == RELEASED) {
        eprintln!(
            "the job's files were not fetched by this command; `mesos jobs fetch {} --to=DIR` does that",
            job.id
        );
    }
}

/// Releases the shipments of the jobs that had the results directory before `job`, and of failed submissions.
pub(crate) fn release_earlier(queue: &QueueSession, job: &Job, directory: &Path) -> anyhow::Result<()> {
    let own = job.spec.shipment.as_ref().map(|it| it.id);
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if let Some(id) = Shipment::id_of_marker(&path).filter(|id| Some(*id) != own) {
            release(queue, id, &path)?;
        }
    }
    Ok(())
}

/// The marker goes first: a marker without a shipment means that files have expired.
fn release(queue: &QueueSession, shipment: u64, marker: &Path) -> anyhow::Result<()> {
    fs::remove_file(marker).with_context(|| format!("cannot remove {}", marker.display()))?;
    Ok(Remote::new(queue, shipment).mark(RELEASED)?)
}

/// Brings the files of a job into a directory. Its caller holds the lock on the results.
pub(crate) struct Fetcher<'a> {
    queue: &'a QueueSession,
    job: &'a Job,
    shipment: u64,
    root: PathBuf,
    /// The results directory, relative to `root`.
    output: PathBuf,
    marker_path: PathBuf,
    marker: Marker,
    n_records: u32,
    upload: Option<OnDemand>,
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
            fetcher.upload = Some(upload.on_demand(queue.clone())?);
        }
        Ok(Some(fetcher))
    }

    fn new(
        queue: &'a QueueSession,
        job: &'a Job,
        shipment: &Shipment,
        results: &Path,
        marker: Marker,
    ) -> anyhow::Result<Fetcher<'a>> {
        let results = std::path::absolute(results)?;
        let (root, output) =
            results.parent().zip(results.file_name()).context("the results directory has no name")?;
        Ok(Fetcher {
            queue,
            job,
            shipment: shipment.id,
            root: root.to_owned(),
            output: output.into(),
            marker_path: shipment.marker(&results),
            marker,
            n_records: 0,
            upload: None,
        })
    }

    /// Fetches the files of the tasks that have ended. Call it before recording them, because a recorded success never runs again.
    #[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
    pub(crate) fn update(&mut self, progress: &Progress) -> anyhow::Result<()> {
        self.upload.as_mut().map(OnDemand::check).transpose()?;
        if progress.is_done || !progress.results.is_empty() {
            if !progress.active.is_empty() {
                std::thread::sleep(PAUSE_PER_RECORD * self.n_records);
            }
            self.fetch().context("cannot fetch the job's files")?;
        }
        Ok(())
    }

    /// Releases the shipment of a job that has succeeded. Any other job may be retried.
    pub(crate) fn finish(self, view: &JobView) -> anyhow::Result<()> {
        match overall_state(view) {
            State::Completed => release(self.queue, self.shipment, &self.marker_path),
            _ => Marker { is_collected: true, ..self.marker }.write(&self.marker_path),
        }
    }

    /// Returns the number of new files, once they are fsynced.
    fn fetch(&mut self) -> anyhow::Result<usize> {
        let (remote, marker) = (Remote::new(self.queue, self.shipment), &mut self.marker);
        let records = remote.records()?;
        if records.is_empty() {
            if marker.is_stored && !marker.is_collected {
                bail!(
                    "they have expired, or belong to another user; remove {} to run the job again",
                    self.output.display()
                );
            }
            return Ok(0);
        }
        (marker.is_stored, self.n_records) = (true, records.len() as u32);
        let mut dirty = BTreeSet::new();
        let downloaded =
            records.iter().filter_map(|it| Some((it, worker_of(it)?))).try_for_each(|(record, worker)| {
                if marker.fetched.get(worker) < Some(record) {
                    let writer = writer_of(record)
                        .with_context(|| format!("the result {record:?} names no attempt"))?;
                    let mut merge = Merge {
                        job: self.job,
                        output: &self.output,
                        worker,
                        writer,
                        marker,
                        dirty: &mut dirty,
                    };
                    remote.download(record, &self.root, &mut merge)?;
                    marker.fetched.insert(worker.to_owned(), record.clone());
                }
                anyhow::Ok(())
            });
        let paths = dirty.iter().map(|path| self.root.join(path));
        for path in paths.clone().filter(|path| !path.is_symlink()) {
            File::open(&path)
                .and_then(|it| it.sync_all())
                .with_context(|| format!("cannot fsync {}", path.display()))?;
        }
        marker.write(&self.marker_path)?;
        downloaded.map(|()| paths.filter(|path| !path.is_dir()).count())
    }
}
