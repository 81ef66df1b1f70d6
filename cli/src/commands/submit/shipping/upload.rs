//! Decides when to upload the working directory, and uploads it.

use std::collections::BTreeMap;
use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use anyhow::bail;
use clap::{Args, ValueEnum};
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use libprocess::Upid;
use mesos_api::flag::Bytes;
use mesos_batch_api::{
    Dependency, Job, JobId, JobRef, JobSpec, JobView, ShipMode, Shipment, State, Submission,
};
use mesos_batch_shipping::protocol::{INPUT, RELEASED, REQUIRED, ResultName, SHARED, WANTED, WITHHELD};
use mesos_batch_shipping::{ARCHIVE_BYTES_MAX, Remote, ShipError, Stamp, Tree, Versions};

use super::{Marker, recreate_results};
use crate::commands::jobs::describe::overall_state;
use crate::commands::jobs::session::QueueSession;
use crate::commands::submit::SubmitFlags;
use crate::commands::submit::results::{Receipt, local_directory};
use crate::error::CommandError;
use crate::output::counted;

/// The types in statfs(2) of NFS, Lustre, GPFS, CephFS, BeeGFS, CIFS and SMB2.
const NETWORK_FILESYSTEMS: [u32; 7] =
    [0x6969, 0x0bd0_0bd0, 0x4750_4653, 0x00c3_6400, 0x1983_0326, 0xff53_4d42, 0xfe53_4d42];
const LIMIT_DEFAULT: Bytes = Bytes(256 << 20);
const TOO_LARGE_ADVICE: &str = "list large files in .gitignore or .mesosignore, or raise --ship_max";
const SHARED_ONLY: &str = "the job runs only on agents that share this directory";
/// Nobody can upload on demand for a detached job, so a directory up to this size is uploaded as a precaution.
const PRECAUTION_BYTES_MAX: u64 = 8 << 20;
/// The masters are asked whether a worker wants the directory at doubling intervals between these bounds.
const POLL_MIN: Duration = Duration::from_millis(100);
const POLL_MAX: Duration = Duration::from_secs(3);

#[derive(Args, Debug, Clone)]
pub(crate) struct ShipFlags {
    /// When the job runs in a copy of this directory, which lacks what .gitignore and .mesosignore list.
    #[arg(long = "ship", value_name = "WHEN", default_value = "auto", conflicts_with = "chdir")]
    ship: When,
    /// Maximum size of that copy, up to 2GB.
    #[arg(long = "ship_max", value_name = "SIZE", default_value_t = LIMIT_DEFAULT, value_parser = limit)]
    ship_max: Bytes,
}

#[derive(ValueEnum, Debug, Clone, Copy)]
enum When {
    /// On agents that do not share the directory.
    Auto,
    /// On all agents, so that later edits do not affect the job.
    Always,
    /// Run only on agents that share the directory.
    Never,
}

fn limit(text: &str) -> anyhow::Result<Bytes> {
    let Bytes(limit) = text.parse()?;
    anyhow::ensure!(limit <= ARCHIVE_BYTES_MAX, "the maximum is {}", Bytes(ARCHIVE_BYTES_MAX));
    Ok(Bytes(limit))
}

/// Writes the marker to the directory `output`, and uploads the working directory unless all agents seem to share it.
#[expect(clippy::disallowed_methods, reason = "not an actor")]
pub(crate) fn prepare(
    queue: &QueueSession,
    flags: &SubmitFlags,
    submission: &Submission,
    output: &Path,
) -> anyhow::Result<Shipment> {
    let root = std::env::current_dir()?;
    let is_in_copy = Shipment::copy_around(flags.chdir.as_ref().map_or(&root, Path::new)).is_some();
    let mode = match flags.shipping.ship {
        _ if flags.chdir.is_some() && is_in_copy => bail!(CommandError::Usage(
            "--chdir names a job's temporary copy, so another job cannot share it; omit --chdir".to_owned()
        )),
        _ if flags.chdir.is_some() => ShipMode::OutputOnly,
        // The new job may outlive the job that submits it, and with it this directory.
        When::Auto if is_in_copy => ShipMode::Always,
        When::Never if is_in_copy => bail!(CommandError::Usage(
            "this directory is a job's temporary copy, so another job cannot share it; omit --ship=never"
                .to_owned()
        )),
        When::Auto => ShipMode::Auto,
        When::Always => ShipMode::Always,
        When::Never => ShipMode::Never,
    };
    let mut shipment = Shipment { id: rand::random(), mode, ..Shipment::default() };
    if mode != ShipMode::OutputOnly {
        for view in ancestors(queue, &submission.spec, &root)? {
            add_dependency(queue, &mut shipment, &view, &root)?;
        }
    }
    let (path, limit) = (shipment.marker(output), Some(flags.shipping.ship_max.0));
    crate::output_file::write(&path, "{}")?;
    Marker { limit, submitted: Stamp::of(&path.metadata()?), ..Marker::default() }.write(&path)?;
    let upload = Upload { shipment: shipment.id, root, output: output.to_owned(), limit };
    let may_share = mode == ShipMode::Auto && submission.program.image.is_none();
    match shipment.mode {
        ShipMode::Never | ShipMode::OutputOnly => {}
        _ if may_share && seems_shared(queue, &upload.root) => {
            let small = Upload { limit: limit.min(Some(PRECAUTION_BYTES_MAX)), ..upload };
            shipment.is_uploaded =
                flags.detach && small.scan().and_then(|tree| small.send(queue, &tree)).is_ok();
        }
        _ => match upload.run(queue) {
            Ok(tree) => {
                shipment.is_uploaded = true;
                if let Some((job, path)) =
                    flags.after.iter().find_map(|it| Some((it, ignored_result(queue, it, &tree)?)))
                {
                    eprintln!(
                        "warning: {path:?} from job {job} is ignored and not shipped; see docs/shipping.md#what-is-shipped"
                    );
                }
            }
            // This machine may export the directory to the agents.
            Err(error @ ShipError::TooLarge { .. }) if may_share => {
                eprintln!("warning: {SHARED_ONLY}: {}", upload.explain(&error));
                shipment.mode = ShipMode::Never;
            }
            Err(error) => bail!(upload.explain(&error)),
        },
    }
    Ok(shipment)
}

/// Returns the jobs that must succeed before the job `spec`, directly or not, oldest first. A job in between may have been
/// fetched, or be from another directory, while the files of an earlier job are still on the masters.
fn ancestors(queue: &QueueSession, spec: &JobSpec, root: &Path) -> anyhow::Result<Vec<JobView>> {
    let parents = |spec: &JobSpec| -> Vec<JobRef> {
        let required = spec.dependencies.iter().filter_map(|it| match it {
            Dependency::AfterOk(job) => Some(job.clone()),
            _ => None,
        });
        required.collect()
    };
    let (mut found, mut pending) = (BTreeMap::new(), parents(spec));
    while let Some(job) = pending.pop() {
        if found.contains_key(&job.id) {
            continue;
        }
        // The history may have dropped an indirect dependency. The queue refuses a missing direct dependency.
        let Some(view) = queue.find(job)? else { continue };
        // A job's copy already has the files of the job's dependencies.
        if copy_of(view.job.id, root).is_none() {
            pending.extend(parents(&view.job.spec));
        }
        found.insert(view.job.id, view);
    }
    Ok(found.into_values().collect())
}

/// Returns the dependencies of `job` that have succeeded in copies of the same directory and were not collected, oldest first.
pub(crate) fn unfetched_ancestors(queue: &QueueSession, job: &Job) -> anyhow::Result<Vec<JobView>> {
    let mut unfetched = Vec::new();
    for view in ancestors(queue, &job.spec, Path::new(&job.directory))? {
        let Some(shipment) = view.job.spec.shipment.as_ref() else { continue };
        if view.job.directory != job.directory
            || overall_state(&view) != State::Completed
            || shipment.mode == ShipMode::OutputOnly
        {
            continue;
        }
        let records = Remote::new(queue, shipment.id).records()?;
        if records.iter().any(|it| ResultName::parse(it).is_some())
            && !records.iter().any(|it| it == RELEASED)
        {
            recreate_results(&view.job)?;
            if local_directory(&view.job).is_some_and(|it| shipment.marker(&it).exists()) {
                unfetched.push(view);
            }
        }
    }
    Ok(unfetched)
}

/// Returns the root of the copy around `directory`, if `job` runs in it.
fn copy_of(job: JobId, directory: &Path) -> Option<&Path> {
    Shipment::copy_around(directory).filter(|copy| {
        std::fs::read_to_string(copy.with_file_name(Shipment::COPY_MARKER))
            .is_ok_and(|it| it == job.to_string())
    })
}

/// Adds the shipment of a dependency, unless its files have come back to this directory.
fn add_dependency(
    queue: &QueueSession,
    shipment: &mut Shipment,
    view: &JobView,
    root: &Path,
) -> anyhow::Result<()> {
    let (job, Some(earlier)) = (view.job.id, &view.job.spec.shipment) else { return Ok(()) };
    let remote = Remote::new(queue, earlier.id);
    if let Some(copy) = copy_of(job, root) {
        // The job submits its own successor.
        anyhow::ensure!(copy == root, other_directory(job, copy));
        shipment.after.push(earlier.id);
        return Ok(remote.mark(REQUIRED)?);
    }
    let Some(output) = local_directory(&view.job) else { return Ok(()) };
    let Some(marker) = Marker::read(&earlier.marker(&output))? else { return Ok(()) };
    // A relative path means that the job is from this directory.
    let (is_from_here, directory) = (output.is_relative(), Path::new(&view.job.directory));
    let overlaps = directory.starts_with(root) || root.starts_with(directory);
    if !is_from_here && (!overlaps || earlier.mode == ShipMode::OutputOnly) {
        return Ok(());
    }
    if !marker.lost.is_empty() || earlier.is_uploaded && !remote.has(INPUT)? {
        bail!(CommandError::Conflict(format!(
            "the masters no longer have the files of job {job}; see `mesos jobs wait {job}`"
        )));
    }
    let (has_ended, results) = (overall_state(view) == State::Completed, remote.results()?);
    if has_ended && !results.is_empty() && results.iter().all(|it| marker.has_result(it)) {
        return Ok(());
    }
    if !is_from_here {
        // Its results cannot be merged into a copy of another directory, so both jobs must work on the originals.
        let stays_shared = matches!(earlier.mode, ShipMode::Auto | ShipMode::Never) && results.is_empty();
        let is_shared = || earlier.mode == ShipMode::Never || seems_shared(queue, root);
        match (stays_shared, has_ended) {
            (true, true) => {}
            (true, false) if shipment.mode != ShipMode::Always && is_shared() => {
                shipment.mode = ShipMode::Never;
            }
            _ => bail!(other_directory(job, directory)),
        }
        return Ok(());
    }
    let expects_sharing = !earlier.is_uploaded && earlier.mode != ShipMode::OutputOnly;
    if let Err(error) =
        [REQUIRED].into_iter().chain(expects_sharing.then_some(SHARED)).try_for_each(|it| remote.mark(it))
    {
        eprintln!("warning: {SHARED_ONLY}: {error}");
    }
    for id in earlier.after.iter().chain([&earlier.id]) {
        let remote = Remote::new(queue, *id);
        if !shipment.after.contains(id)
            && (*id == earlier.id || remote.has(REQUIRED)? && !remote.has(RELEASED)?)
        {
            shipment.after.push(*id);
        }
    }
    shipment.predates_dependencies |= !has_ended;
    Ok(())
}

fn other_directory(job: JobId, directory: &Path) -> CommandError {
    CommandError::Conflict(format!(
        "job {job} may write to a copy of {}, whose files cannot be passed to a job in this directory; submit both jobs from \
         one directory, pass --ship=never to both, or run `mesos jobs wait {job}` first",
        directory.display()
    ))
}

/// Returns a file that a dependency has brought to this directory, but that `shipped` lacks, if one is known.
fn ignored_result(queue: &QueueSession, dependency: &str, shipped: &Tree) -> Option<PathBuf> {
    let view = queue.resolve(dependency).and_then(|job| queue.view(job)).ok()?;
    let receipt = Receipt::read(&local_directory(&view.job).filter(|it| it.is_relative())?).ok()??;
    receipt.fetched.into_iter().find(|path| path.exists() && !shipped.contains(path))
}

/// A guess that only postpones the upload. Each worker looks for the marker.
fn seems_shared(queue: &QueueSession, directory: &Path) -> bool {
    let is_local = |ip: IpAddr| UdpSocket::bind((ip, 0)).is_ok();
    let filesystem = nix::sys::statfs::statfs(directory);
    if filesystem.is_ok_and(|it| NETWORK_FILESYSTEMS.contains(&(it.filesystem_type().0 as u32))) {
        return true;
    }
    // The master comes first, which spares a large cluster the list of its agents.
    queue.master.first().resolve().is_ok_and(|addresses| addresses.iter().any(|it| is_local(it.ip())))
        && queue.master.agents().is_ok_and(|agents| {
            agents
                .iter()
                .all(|agent| Upid::parse_ip(agent.pid()).is_some_and(|pid| is_local(pid.address().ip())))
        })
}

pub(super) struct Upload {
    pub(super) shipment: u64,
    pub(super) root: PathBuf,
    /// The results directory, relative to `root`. It is not shipped.
    pub(super) output: PathBuf,
    /// `None` is the default of `--ship_max`.
    pub(super) limit: Option<u64>,
}

impl Upload {
    fn run(&self, queue: &QueueSession) -> Result<Tree, ShipError> {
        let mut tree = self.scan()?;
        for error in tree.remove_unshippable(&self.root) {
            eprintln!("warning: {error}, so it is not shipped");
        }
        self.check_search_path(&tree);
        let n_sent = self.send(queue, &tree)?;
        let (files, size) = (counted(tree.paths().len() as f64, "file"), tree.archive_bytes());
        eprintln!(
            "shipped {files} ({}, of which {} had to be sent)",
            HumanBytes(size),
            HumanBytes(n_sent.min(size))
        );
        Ok(tree)
    }

    fn explain(&self, error: &ShipError) -> String {
        let text = format!("cannot ship {}: {error}", self.root.display());
        if matches!(error, ShipError::TooLarge { .. }) { format!("{text}; {TOO_LARGE_ADVICE}") } else { text }
    }

    fn scan(&self) -> Result<Tree, ShipError> {
        Tree::unignored(&self.root, &self.output, self.limit.unwrap_or(LIMIT_DEFAULT.0))
    }

    /// Without its virtualenv, for example, the job would run the node's `python`.
    fn check_search_path(&self, tree: &Tree) {
        for entry in std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()) {
            if let Ok(path) = entry.strip_prefix(&self.root)
                && entry.is_dir()
                && !tree.paths().any(|it| it.starts_with(path))
            {
                eprintln!(
                    "warning: `{}` is in PATH, but is ignored and not shipped; see docs/shipping.md#python",
                    path.display()
                );
            }
        }
    }

    /// Returns how many bytes were sent.
    fn send(&self, queue: &QueueSession, tree: &Tree) -> Result<u64, ShipError> {
        let style = ProgressStyle::with_template("shipping {wide_bar} {bytes}/{total_bytes}, {eta} left");
        let bar = ProgressBar::new(tree.archive_bytes()).with_style(style.expect("the template is valid"));
        Remote::new(queue, self.shipment)
            .upload(INPUT, &self.root, tree, &Versions::default(), &|n| bar.inc(n))
    }

    /// Starts a thread that uploads whenever a worker asks for the directory. After a restore, workers ask again.
    pub(super) fn on_demand(self, queue: QueueSession, mut is_uploaded: bool) -> std::io::Result<OnDemand> {
        let (stop, stopped) = channel();
        let run = move || {
            let (remote, mut interval) = (Remote::new(&queue, self.shipment), POLL_MIN);
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                interval = POLL_MAX.min(2 * interval);
                // The follower reports an outage of the masters.
                if remote.has(INPUT).unwrap_or(true) || !remote.has(WANTED).unwrap_or(false) {
                    continue;
                }
                if std::mem::replace(&mut is_uploaded, true) {
                    eprintln!(
                        "warning: the masters have lost the job's directory, so it is shipped again as it is now"
                    );
                }
                if let Err(error) = self.run(&queue) {
                    eprintln!("warning: {SHARED_ONLY}: {}", self.explain(&error));
                    // Without this record, the workers time out.
                    let _ = remote.mark(WITHHELD);
                    return;
                }
            }
        };
        std::thread::Builder::new().name("upload".to_owned()).spawn(run)?;
        Ok(OnDemand { _stop: stop })
    }
}

/// Dropping it stops the thread.
pub(super) struct OnDemand {
    _stop: Sender<()>,
}
